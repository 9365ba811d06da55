"""Runs the compose file and the rendered chart: the same user, arguments, environment, names and files."""

import base64
import json
import re
import shutil
import subprocess
from pathlib import Path

from sandbox import BASE_ENVIRONMENT, Host, run, until

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm" / "dynamo"
POLICIES = {"": "STRONG", "ann's $cache:": "LWW TTL 86400"}


class Container(Host):
    """A host as the last stage of the Dockerfile leaves it, with the given binary."""

    def __init__(self, directory: Path, binary: Path) -> None:
        super().__init__(directory)
        stage = (DEPLOY / "Dockerfile").read_text().replace("\\\n", "").rsplit("\nFROM ", 1)[1]
        for instruction, text in re.findall(r"^([A-Z]+) (.*)", stage, re.MULTILINE):
            if instruction == "RUN":
                # The sandbox has the packages of this machine, and installs none.
                if not text.startswith("apt-get "):
                    self.run("sh", "-c", text)
            elif instruction == "COPY":
                run("mount", "--bind", binary, self.write(text.split()[-1], ""))
            elif instruction == "ENV":
                self.environment.update([text.split("=", 1)])
            elif instruction == "USER":
                self.user = text
            elif instruction == "ENTRYPOINT":
                self.entrypoint = json.loads(text)
            else:
                assert instruction in ("VOLUME", "EXPOSE"), instruction
        assert not self.user.startswith("0")

    def seal(self, volume: str, names: str) -> None:
        """Makes everything but the volume read-only."""
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{names}")
        run("mount", "--bind", self.path(volume), self.path(volume))
        run("mount", "-o", "remount,bind,ro", self.root)

    def launch(self) -> None:
        self.start(*self.entrypoint, *self.arguments)


def until_one_cluster(nodes: list[Container], admin: list[str]) -> None:
    def is_whole(node: Container) -> bool:
        wanted = ["dynamo_ready 1", "dynamo_ring_members 3", "dynamo_ring_members_reachable 3"]
        return all(line in node.page("/metrics")[1].splitlines() for line in wanted)

    until("three members", lambda: all(map(is_whole, nodes)))
    assert all("dynamo_ring_layout 1\n" in node.page("/metrics")[1] for node in nodes)
    until("a write", lambda: "OK" in nodes[0].attempt(*admin, "set", "key", "written").stdout)
    for node in nodes:
        until("a read", lambda node=node: "written" in node.attempt(*admin, "get", "key").stdout)
    assert "close" in nodes[0].run(*admin, "config", "get", "client.when_cut_off")
    # The doctor contacts each member at the address that it advertises.
    until("the doctor", lambda: '"not_asked":[]' in nodes[1].attempt(*admin, "--json", "doctor").stdout)
    anonymous = ["env", "-u", "REDISCLI_AUTH", *admin]
    until("a refusal without the password", lambda: "NOAUTH" in nodes[0].attempt(*anonymous, "get", "key").stderr)
    for node in nodes:
        assert "is not used" not in node.log.read_text()


def compose(directory: Path, binary: Path, tools: Path) -> list[Container]:
    """Returns the running nodes."""
    command = [tools / "docker-compose", "-f", DEPLOY / "compose.yaml", "config", "--format", "json"]
    without_secrets = subprocess.run(command, env=BASE_ENVIRONMENT, capture_output=True, text=True)
    assert without_secrets.returncode != 0 and "set it to" in without_secrets.stderr
    secrets = {"DYNAMO_CLIENT_PASSWORD": "only-for-this-test", "DYNAMO_PEER_SECRET": "also-only-for-this-test"}
    project = json.loads(run(*command, env=BASE_ENVIRONMENT | secrets))
    switched = json.loads(run(*command, env=BASE_ENVIRONMENT | secrets | {"CLUSTER_PURPOSE": "replace-redis"}))
    assert "partitions = 1" in Path(switched["configs"]["purpose"]["file"]).read_text()
    services = project["services"]
    balancer = services.pop("redis")
    nodes = {name: Container(directory, binary) for name in services}
    names = "".join(f"{node.address} {name}\n" for name, node in nodes.items())
    for name, node in nodes.items():
        service = services[name]
        assert (Path(service["build"]["context"]) / service["build"]["dockerfile"]).is_file()
        node.environment |= service["environment"]
        node.arguments = service["command"]
        for config in service["configs"]:
            node.write(config["target"], Path(project["configs"][config["source"]]["file"]).read_text())
        node.seal(service["volumes"][0]["target"], names)
    first, *others = nodes.values()
    health_check = services["n1"]["healthcheck"]["test"][1:]
    first.launch()
    until("the first node waits", lambda: "found 1 of 3" in first.page("/readyz")[1])
    assert first.attempt(*health_check).returncode != 0
    for node in others:
        node.launch()
    until_one_cluster([first, *others], ["dynamo", "admin"])
    until("the health check", lambda: first.attempt(*health_check).returncode == 0)
    check_balancer(Host(directory), balancer, tools, names, first)
    return [first, *others]


def check_balancer(host: Host, service: dict, tools: Path, names: str, client: Container) -> None:
    """Runs Debian's HAProxy with the file and the environment of the Compose service."""
    (volume,), (port,) = service["volumes"], service["ports"]
    host.environment |= service["environment"]
    start_haproxy(host, tools, volume["target"], Path(volume["source"]).read_text(), names)
    admin = ["dynamo", "admin", "--addr", f"{host.address}:{port['target']}"]
    until("a read through HAProxy", lambda: "written" in client.attempt(*admin, "get", "key").stdout)
    host.stop()


def start_haproxy(host: Host, tools: Path, path: str, text: str, names: str) -> None:
    host.write(path, text)
    host.write("/etc/hosts", names)
    host.write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
    host.path(str(tools.parent)).mkdir(parents=True, exist_ok=True)
    run("mount", "--bind", tools.parent, host.path(str(tools.parent)))
    host.start(str(tools / "haproxy"), "-f", path)


def check_chart_balancer(directory: Path, tools: Path, names: str, client: Container) -> None:
    """Runs Debian's HAProxy with the file and the environment of the chart's DaemonSet."""
    objects, host = render(directory, tools, ["--set", "haproxy.enabled=true"]), Host(directory)
    template = objects["DaemonSet", "shop-dynamo-haproxy"]["spec"]["template"]
    service, labels = objects["Service", "shop-dynamo"]["spec"], template["metadata"]["labels"]
    assert service["internalTrafficPolicy"] == "Local" and service["selector"] == labels
    assert not objects["Service", "shop-dynamo-nodes"]["spec"]["selector"].items() <= labels.items()
    (container,), (volume,) = template["spec"]["containers"], template["spec"]["volumes"]
    for variable in container["env"]:
        host.environment[variable["name"]] = variable.get("value", "").replace("$(POD_IP)", host.address)
    ((name, text),) = objects["ConfigMap", volume["configMap"]["name"]]["data"].items()
    start_haproxy(host, tools, f"{container['volumeMounts'][0]['mountPath']}/{name}", text, names)
    admin = ["dynamo", "admin", "--addr", f"{host.address}:6379"]
    until("a read through HAProxy", lambda: "written" in client.attempt(*admin, "get", "key").stdout)
    host.stop()


def render(directory: Path, tools: Path, values: list[str]) -> dict[tuple[str, str], dict]:
    """The objects of the chart, by kind and name. A second chart converts them to JSON, which Python can read."""
    helm = {"env": BASE_ENVIRONMENT | {"HOME": str(directory)}}
    run(tools / "helm", "lint", "--strict", CHART, *values, **helm)
    converter = directory / "converter"
    (converter / "templates").mkdir(parents=True, exist_ok=True)
    (converter / "Chart.yaml").write_text("{apiVersion: v2, name: converter, version: 1.0.0}")
    (converter / "input").write_text(run(tools / "helm", "template", "shop", CHART, "-n", "web", *values, **helm))
    each = '{{ range .Files.Get "input" | splitList "\\n---\\n" }}{{ fromYaml . | toJson }},{{ end }}'
    (converter / "templates" / "output").write_text('{"objects": [' + each + "null]}")
    text = run(tools / "helm", "template", converter, **helm)
    objects = json.loads(text[text.index("{") :])["objects"]
    return {(it["kind"], it["metadata"]["name"]): it for it in objects if it}


def tls_secret(directory: Path, names: list[str]) -> dict:
    """A Secret as values.yaml describes it."""
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    (directory / "extensions").write_text("subjectAltName=" + ",".join(f"DNS:{name}" for name in names))
    for words in (
        f"req -x509 {key} -keyout ca.key -out ca.crt -days 365 -subj /CN=ca",
        f"req -new {key} -keyout tls.key -out request -subj /CN=dynamo",
        "x509 -req -in request -CA ca.crt -CAkey ca.key -CAcreateserial -days 365 -extfile extensions -out tls.crt",
    ):
        run("openssl", *words.split(), cwd=directory)
    files = "ca.crt", "tls.crt", "tls.key"
    return {"data": {name: base64.b64encode((directory / name).read_bytes()) for name in files}}


def make_pod(node: Container, name: str, zone: str, objects: dict, pod: dict) -> None:
    """Does what the kubelet does with the pod's environment, arguments and Secret volumes."""
    (container,) = pod["containers"]
    security = pod["securityContext"]
    assert node.user == f"{security['runAsUser']}:{security['runAsGroup']}"
    variables: dict[str, str] = {}

    def expand(text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

    for variable in container["env"]:
        match variable:
            case {"value": str(value)}:
                value = expand(value)
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                value = name
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}}:
                value = zone
            case {"valueFrom": {"configMapKeyRef": source}}:
                value = objects["ConfigMap", source["name"]]["data"][source["key"]]
            case {"valueFrom": {"secretKeyRef": source}}:
                value = base64.b64decode(objects["Secret", source["name"]]["data"][source["key"]]).decode()
            case _:
                raise AssertionError(variable)
        variables[variable["name"]] = value
    node.environment |= variables
    node.arguments = [expand(argument) for argument in container["args"]]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"] or []}
    for volume in pod["volumes"] or []:
        if "configMap" in volume:
            for key, content in objects["ConfigMap", volume["configMap"]["name"]]["data"].items():
                node.write(f"{mounts[volume['name']]}/{key}", content)
            continue
        for key, content in objects["Secret", volume["secret"]["secretName"]]["data"].items():
            file = node.write(f"{mounts[volume['name']]}/{key}", base64.b64decode(content))
            file.chmod(volume["secret"]["defaultMode"])
            shutil.chown(file, 0, security["fsGroup"])
    node.volume = mounts.get("data")


def check_cron_job(job: Container, objects: dict, names: str) -> None:
    pod = objects["CronJob", "shop-dynamo-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    claim, *secrets = pod["volumes"]
    assert ("PersistentVolumeClaim", claim["persistentVolumeClaim"]["claimName"]) in objects
    make_pod(job, "backup", "", objects, pod | {"volumes": secrets})
    job.seal(job.volume, names)
    assert "has passed its check" in job.run(*pod["containers"][0]["command"], *job.arguments)
    assert len(list(job.path(job.volume).glob("dynamo-*/backup.dyn"))) == 1 and job.arguments[2] == "--incremental"
    restore = objects["CronJob", "shop-dynamo-restore"]["spec"]
    pod = restore["jobTemplate"]["spec"]["template"]["spec"]
    assert restore["schedule"] == "0 0 31 2 *"
    assert restore["suspend"] and pod["volumes"] == [claim, *secrets]
    admin = ["dynamo", "admin", *job.arguments[3:]]
    job.run(*admin, "DEL", "saved")
    assert "Restored" in job.run(*pod["containers"][0]["command"], *pod["containers"][0]["args"])
    assert "value" in job.run(*admin, "GET", "saved")
    (binder,) = (it["spec"]["template"]["spec"] for (kind, _), it in objects.items() if kind == "Job")
    assert claim in binder["volumes"]
    job.run(*binder["containers"][0]["command"], *binder["containers"][0]["args"])


def check_s3_jobs(directory: Path, tools: Path) -> None:
    """With S3, both jobs get its URL and credentials, and nothing waits for a volume."""
    values = "backup.enabled=true,backup.s3.url=s3://bucket/shop,backup.s3.existingSecret=aws,backup.s3.caSecret=ca"
    objects = render(directory, tools, ["--set", values])
    assert not any(kind in ("PersistentVolumeClaim", "Job") for kind, _ in objects)
    for name in "shop-dynamo-backup", "shop-dynamo-restore":
        pod = objects["CronJob", name]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        (container,), (volume,) = pod["containers"], pod["volumes"]
        assert container["args"][0] == "s3://bucket/shop" and container["envFrom"] == [{"secretRef": {"name": "aws"}}]
        (mount,) = container["volumeMounts"]
        assert {"name": "AWS_CA_BUNDLE", "value": f"{mount['mountPath']}/ca.crt"} in container["env"]
        assert (volume["name"], volume["secret"]["secretName"]) == (mount["name"], "ca")


def check_policy_job(job: Container, objects: dict, names: str) -> None:
    pod = objects["Job", "shop-dynamo-policies"]["spec"]["template"]["spec"]
    make_pod(job, "policies", "", objects, pod)
    job.seal("/data", names)
    for _ in "install", "upgrade":
        until("the policies", lambda: job.attempt(*pod["containers"][0]["command"], *job.arguments).returncode == 0)
    for prefix, policy in POLICIES.items():
        assert policy.split()[-1].lower() in job.run("dynamo", "admin", *job.arguments, "POLICY", "GET", prefix)


def chart(directory: Path, binary: Path, tools: Path, uses_tls: bool) -> None:
    """The run without TLS has the purpose `replace-redis`, and names with only IPv6 addresses."""
    tls = ["--set", "tls.enabled=true,tls.existingSecret=certificate"] if uses_tls else []
    values = ["--set-json", 'settings={"storage.cache_bytes": 100000000}', "--set", "preStopSeconds=0"]
    if uses_tls:
        values += ["--set-string", r"settings.tls\.auth_clients=yes"]
    else:
        values += ["--set", "purpose=replace-redis"]
    objects = render(directory, tools, [*values, *tls])
    # A Secret that was made from a file ends with a line break.
    secret = objects["Secret", "shop-dynamo"]["data"]
    secret["password"] = base64.b64encode(base64.b64decode(secret["password"]) + b"\n")
    stateful_set = objects["StatefulSet", "shop-dynamo"]["spec"]
    headless = objects["Service", stateful_set["serviceName"]]["spec"]
    assert stateful_set["podManagementPolicy"] == "Parallel" and headless["publishNotReadyAddresses"]
    labels = stateful_set["template"]["metadata"]["labels"].items()
    budget = objects["PodDisruptionBudget", "shop-dynamo"]["spec"]["selector"]["matchLabels"]
    for selector in budget, headless["selector"], objects["Service", "shop-dynamo"]["spec"]["selector"]:
        assert selector and selector.items() <= labels
    domain = f"{stateful_set['serviceName']}.web.svc.cluster.local"
    objects["Secret", "certificate"] = tls_secret(directory, ["shop-dynamo.web.svc", f"*.{domain}"])

    pod = stateful_set["template"]["spec"]
    pods = {f"shop-dynamo-{n}": Container(directory, binary) for n in range(stateful_set["replicas"])}
    addresses = {name: node.address if uses_tls else node.ipv6_address for name, node in pods.items()}
    names = "".join(f"{address} {name}.{domain} {domain}\n" for name, address in addresses.items())
    for (name, node), zone in zip(pods.items(), ("east", "west", ""), strict=True):
        make_pod(node, name, zone, objects, pod)
        node.seal(node.volume, names)
    (container,) = pod["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}

    def probe(node: Container, kind: str) -> int:
        request = container[kind]["httpGet"]
        return node.page(request["path"], ports[request["port"]])[0]

    nodes = list(pods.values())
    nodes[2].launch()
    until("the liveness probe of a waiting pod", lambda: probe(nodes[2], "livenessProbe") == 200)
    assert probe(nodes[2], "readinessProbe") == 503
    for node in nodes[:2]:
        node.launch()
    address = ["--addr", f"rediss://shop-dynamo-0.{domain}:6379", "--cacert", "/etc/dynamo/tls/ca.crt"]
    address += ["--cert", "/etc/dynamo/tls/tls.crt", "--key", "/etc/dynamo/tls/tls.key"]
    admin = ["dynamo", "admin", *(address if uses_tls else [])]
    until_one_cluster(nodes, admin)
    until("the readiness probes", lambda: all(probe(node, "readinessProbe") == 200 for node in nodes))
    if not uses_tls:
        check_chart_balancer(directory, tools, names, nodes[0])
    nodes[0].run(*admin, "SET", "saved", "value")
    assert ("strong" in nodes[0].run(*admin, "POLICY", "LIST")) != uses_tls
    assert json.loads(nodes[0].run(*admin, "--json", "status"))["partitions"] == (256 if uses_tls else 1)
    backup = "backup.enabled=true,backup.restoreOptions={--replace}"
    if uses_tls:
        nodes[0].run(*admin, "ACL", "SETUSER", "operator", "on", ">its-own", "~*", "+@all")
        objects["Secret", "operator"] = {"data": {"password": base64.b64encode(b"its-own")}}
        backup += ",backup.user=operator,backup.passwordSecret=operator,backup.certificateSecret=certificate"
    objects = render(directory, tools, ["--set", backup, *tls]) | objects
    check_cron_job(Container(directory, binary), objects, f"{nodes[0].address} shop-dynamo.web.svc\n")
    check_s3_jobs(directory, tools)
    policies = f"policies={json.dumps(POLICIES)}"
    objects = render(directory, tools, ["--set", backup, "--set-json", policies, *tls]) | objects
    check_policy_job(Container(directory, binary), objects, f"{nodes[0].address} shop-dynamo.web.svc\n")
    status = json.loads(nodes[0].attempt(*admin, "--json", "status").stdout)
    assert sorted(node["zone"] for node in status["nodes"]) == ["default", "east", "west"], status
    pre_stop = tuple(container["lifecycle"]["preStop"]["exec"]["command"])
    nodes[0].run(*admin, "drain", "shop-dynamo-1")
    until("one unready pod", lambda: [probe(node, "readinessProbe") for node in nodes] == [200, 503, 200])
    nodes[1].run("timeout", "120", *pre_stop)
    until("a second pod waits", lambda: nodes[0].attempt("timeout", "2", *pre_stop).returncode == 124)
    nodes[0].run(*admin, "undrain", "shop-dynamo-1")
    nodes[0].run("timeout", "120", *pre_stop)
    assert [node.stop() for node in nodes] == [0, 0, 0]
    assert all(json.loads(line)["message"] for node in nodes for line in node.log.read_text().splitlines())
