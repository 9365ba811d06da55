"""Checks every query of the dashboard and of the alert rules against a Prometheus that scrapes three nodes."""

import json
import math
import re
import subprocess
import urllib.parse
from pathlib import Path

from containers import DEPLOY, Container
from sandbox import get, until

API = "http://127.0.0.1:9090/api/v1"
VARIABLES = {"$job": "dynamo", "$instance": ".*", "$__rate_interval": "10m"}
SELECTOR = r"\b(?:dynamo_\w+|up\b)(?:\{[^}]*\})?"


def query(expression: str) -> list[dict]:
    for name, value in VARIABLES.items():
        expression = expression.replace(name, value)
    status, text = get(f"{API}/query?{urllib.parse.urlencode({'query': expression})}")
    assert status == 200, f"{expression}: {text}"
    return [it for it in json.loads(text)["data"]["result"] if math.isfinite(float(it["value"][1]))]


def rules() -> dict[str, dict]:
    (group,) = json.loads(get(f"{API}/rules")[1])["data"]["groups"]
    return {rule["name"]: rule for rule in group["rules"]}


def load(node: Container) -> None:
    for words in ["mset", *(f"key:{n // 2}" for n in range(100))], ["mget", *(f"key:{n}" for n in range(50))]:
        node.attempt("dynamo", "admin", *words)
    for words in ["set", "key", "written"], ["get", "key"], ["incr", "key"]:
        node.attempt("dynamo", "admin", *words)


def check(directory: Path, tools: Path, nodes: list[Container]) -> None:
    targets = [f"{node.address}:8379" for node in nodes]
    configuration = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "scrape_configs": [{"job_name": "dynamo", "static_configs": [{"targets": targets}]}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(configuration))
    with open(directory / "prometheus.log", "w") as log:
        command = [tools / "prometheus", "--web.listen-address=127.0.0.1:9090"]
        prometheus = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
    until("Prometheus is up", lambda: get(f"{API}/rules")[0] == 200 or prometheus.poll() is not None)
    assert prometheus.poll() is None, (directory / "prometheus.log").read_text()
    until("three targets", lambda: len(query("dynamo_ready == 1")) == 3)
    check_dashboard(nodes[0])
    check_alerts(nodes)
    prometheus.kill()


def check_dashboard(node: Container) -> None:
    dashboard = json.loads((DEPLOY / "dashboard.json").read_text())
    targets = [target for panel in dashboard["panels"] for target in panel.get("targets", [])]
    assert len(targets) > 20
    for target in targets:
        until(f"data for {target['expr']}", lambda target=target: query(target["expr"]) or load(node))
        labels = re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))
        assert all(label in series["metric"] for series in query(target["expr"]) for label in labels), target
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            assert label in query(selector)[0]["metric"], variable


def check_alerts(nodes: list[Container]) -> None:
    until("every rule is evaluated", lambda: all(rule["health"] == "ok" for rule in rules().values()))
    for name, rule in rules().items():
        # An alert on a series that does not exist would never fire.
        selectors = re.findall(SELECTOR, rule["query"])
        assert selectors, name
        for selector in selectors:
            until(f"{name}: {selector}", lambda selector=selector: query(selector))
    outage = "DynamoNobodyReady", "DynamoNodeDown", "DynamoPeerDown", "DynamoBelowQuorum", "DynamoNotReady"
    for name in outage:
        until(f"{name} is quiet", lambda name=name: rules()[name]["state"] == "inactive")
    for node in nodes[1:]:
        node.process.kill()
    for name in outage:
        until(f"{name} notices", lambda name=name: rules()[name]["state"] != "inactive")
    assert nodes[0].stop() == 0
