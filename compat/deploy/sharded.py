"""Runs docs/recipes/sharded.md as written, and then adds a machine, changes a setting and cuts a zone off.

Meanwhile two cart services use the Python helper through their own HAProxy, and a cluster client scans (shop.py).
"""

import re
import shutil
import subprocess
from pathlib import Path

from replace_redis import BRIDGE, commands, start_s3
from sandbox import Host, get, run, until
from tasks import HERE, ROOT, Site


class Program:
    """A command of shop.py, and its output."""

    def __init__(self, site: Site, host: Host, *words: str) -> None:
        host.write("/root/shop.py", (HERE / "shop.py").read_text())
        shutil.copytree(ROOT / "clients/python/dynamo_siblings", host.path("/root/dynamo_siblings"), dirs_exist_ok=True)
        self.log = host.write(f"/root/{words[0]}.log", "")
        python = str(site.tools.parent / "venv/bin/python")
        inside = host.inside((python, "/root/shop.py", words[0], site.url, *words[1:]))
        with self.log.open("a") as log:
            self.process = subprocess.Popen(inside, env=host.environment, stdout=log, stderr=log)

    def lines(self, outcome: str) -> list[str]:
        return re.findall(rf"^{outcome}\b ?(.*)\n", self.log.read_text(), re.MULTILINE)

    def await_more(self, outcome: str, count: int = 3) -> None:
        goal = len(self.lines(outcome)) + count
        try:
            until(outcome, lambda: len(self.lines(outcome)) >= goal or self.process.poll() is not None)
            assert self.process.poll() is None
        except AssertionError as error:
            error.add_note(self.log.read_text()[-2000:])
            raise

    def output(self) -> str:
        assert self.process.wait() == 0, self.log.read_text()
        return self.log.read_text()


def type_the_page(site: Site, directory: Path) -> None:
    script, shown = commands(ROOT / "docs/recipes/sharded.md")
    s3 = start_s3(directory, site.tools)
    site.home.environment["AWS_ENDPOINT_URL"] = f"http://{BRIDGE}:8333"
    output = site.type(script)
    assert output.splitlines()[-1] == shown, output
    assert "dynamo-" in get(f"http://{BRIDGE}:8888/buckets/my-bucket/shop/")[1]
    s3.kill()
    site.url = site.type("cat cluster/url").strip()


def zones(site: Site) -> str:
    nodes = re.findall(r'"name":"(n\d)","id":"[^"]*","zone":"(.*?)"', site.type("cluster/admin status --json"))
    return "".join(zone for _, zone in sorted(nodes))


def plug(hosts: list[Host], bridge: str) -> None:
    for host in hosts:
        run("ip", "link", "set", host.namespace, "master", bridge)


def check(directory: Path, binary: Path, tools: Path) -> None:
    site = Site(directory, binary, tools, 7)
    type_the_page(site, directory)
    assert zones(site) == "aabbc"
    print("ok      sharded/the page", flush=True)

    # Step 4, on a second machine of the application, which is in the first zone.
    web = site.nodes["db7"]
    web.write("/etc/haproxy/haproxy.cfg", site.type("cat cluster/haproxy.cfg"))
    site.type("ssh db7 systemctl start haproxy; echo db7 >>cluster/balancers")
    Program(site, site.home, "fill").output()
    shops = [Program(site, site.home, "carts", "home"), Program(site, web, "carts", "web")]
    scanner = Program(site, site.home, "scan")

    def verify(stage: str) -> None:
        for shop in shops:
            shop.await_more("added")
        scanner.await_more("complete")
        assert not scanner.lines("incomplete"), f"{stage}: scans have missed {scanner.lines('incomplete')} keys"
        counts = [len(it.lines(outcome)) for it in (*shops, scanner) for outcome in ("(?:added|complete)", "failed")]
        print(f"ok      sharded/{stage}: successes and failures of both shops and the scanner: {counts}", flush=True)

    verify("the applications")
    assert "--zone ZONE=db6" in site.refuses("dynamo init --update --add db6")
    site.type("dynamo init --update --add db6 --zone c; cluster/apply")
    assert zones(site) == "aabbcc"
    verify("a new machine")
    site.type("dynamo init --update --set node.max_workers=2; cluster/apply")
    assert site.type("cluster/admin --all --json config get node.max_workers").count('"2"') == 6
    verify("a rolling restart")

    apart = [site.nodes["db1"], site.nodes["db2"], web]
    run("sh", "-ec", "ip link add br1 type bridge; ip link set br1 up")
    plug(apart, "br1")
    for shop in shops:
        shop.await_more("added", 20)
        shop.await_more("removed")
    plug(apart, "br0")
    until("the cluster is whole", lambda: site.home.attempt("/root/cluster/admin", "doctor").returncode == 0)
    verify("a split")

    for program in *shops, scanner:
        program.process.terminate()
        program.process.wait()
    added, tried, removed = ({it for shop in shops for it in shop.lines(of)} for of in ("added", "removing", "removed"))
    held = set(Program(site, site.home, "items").output().split())
    assert added - tried <= held, f"lost: {added - tried - held}"
    assert not removed & held, f"revived: {removed & held}"
    print(f"ok      sharded/{len(added)} additions and {len(removed)} removals have lasted", flush=True)
