"""What an operator does with the release `dynamo` in the current namespace."""

import json
import re
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

TREE = Path("/lab/current")
CHART = "deploy/helm/dynamo"
NODES = "--selector app.kubernetes.io/name=dynamo"
BALANCERS = "--selector app.kubernetes.io/name=dynamo-haproxy"
# Five pods must fit on two cores.
SMALL = "--set resources.requests.cpu=200m"


class Failed(Exception):
    """A command or a request has returned an error."""


def sh(command: str) -> str:
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", command], cwd=TREE, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{command}\n{done.stdout}{done.stderr}")
    return done.stdout


def refuses(text: str, action: Callable[[], object]) -> None:
    try:
        result = action()
    except (Failed, OSError) as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"expected an error with {text!r}, but got {result!r}")


def until(what: str, condition: Callable[[], object], seconds: int = 300) -> None:
    deadline = time.monotonic() + seconds
    last = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (Failed, OSError) as error:
            last = error
        time.sleep(1)
    raise AssertionError(f"waited {seconds} s for {what}; the last error: {last}")


def manual(page: str, heading: str) -> list[str]:
    """The blocks of commands in a section of the manual."""
    section = (TREE / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [re.sub(r"(?m)^ *\$ ", "", it) for it in re.findall(r"(?s)```console\n(.*?)```", section)]


def get(what: str) -> Any:
    return json.loads(sh(f"kubectl get {what} --output json"))


def pods(selector: str = NODES) -> list[Any]:
    return get(f"pods {selector}")["items"]


def pod_ids() -> set[str]:
    return {it["metadata"]["uid"] for it in pods()}


def container(pod: str) -> Any:
    return get(f"pod {pod}")["status"]["containerStatuses"][0]


def page(pod: Any, path: str) -> str:
    """A page of the pod's HTTP port, or nothing if it has an error."""
    if address := pod["status"].get("podIP"):
        try:
            with urllib.request.urlopen(f"http://{address}:8379{path}", timeout=5) as reply:
                return reply.read().decode()
        except OSError:
            pass
    return ""


def seat() -> str:
    return next(it["metadata"]["name"] for it in pods() if page(it, "/readyz?seat"))


def send_signal(pod: str, signal: str) -> None:
    sh(f"ctr --namespace k8s.io tasks kill --signal {signal} {container(pod)['containerID'].split('//')[1]}")


def admin(words: str) -> str:
    tls = "--addr rediss://$DYNAMO_PEER_ADVERTISE:6379 --cacert $DYNAMO_TLS_CA_FILE"
    tls += " --cert $DYNAMO_TLS_CERT_FILE --key $DYNAMO_TLS_KEY_FILE"
    return sh(f"kubectl exec dynamo-0 -- sh -c 'dynamo admin ${{DYNAMO_PEER_TLS:+{tls}}} \"$@\"' sh {words}")


def status() -> Any:
    return json.loads(admin("--json status"))


def has_members(count: int) -> bool:
    now = status()
    return now["members"] == now["reachable"] == count and now["change"] == "none"


def install(options: str = "") -> None:
    """Runs the manual's commands. The options override its values."""
    (block,) = manual("install.md", "Kubernetes")
    block = block.replace("REGISTRY/", "").replace("TAG", "current")
    helm, *others = block.replace("\\\n", "").splitlines()
    sh(f"{helm} {SMALL} {options}")
    if not options:
        sh("\n".join(others))


def upgrade(options: str = "") -> None:
    sh(f"helm upgrade dynamo {CHART} --reuse-values {options}")


def settle() -> None:
    """Waits until all pods are current and ready, and are the members of one healthy cluster."""
    sh("kubectl rollout status statefulset/dynamo --timeout 10m")
    count = get("statefulset dynamo")["spec"]["replicas"]
    until("ready pods", lambda: [bool(page(it, "/readyz")) for it in pods()] == [True] * count)
    until("a healthy cluster", lambda: has_members(count))


def lose_volumes(*names: str) -> None:
    sh(f"kubectl delete pvc --wait=false {' '.join(f'data-{it}' for it in names)}")
    sh(f"kubectl delete pod {' '.join(names)}")


def run_job(cron_job: str) -> str:
    """Returns the log of the job's first pod, which must succeed."""
    name = f"job-{time.monotonic_ns()}"
    sh(f"kubectl create job {name} --from cronjob/{cron_job}")
    until("the job", lambda: get(f"job {name}")["status"].keys() & {"succeeded", "failed"})
    log = sh(f"kubectl logs job/{name}")
    if get(f"job {name}")["status"].get("failed"):
        sh(f"kubectl patch job {name} --patch 'spec: {{backoffLimit: 0}}'")
        raise Failed(log)
    return log
