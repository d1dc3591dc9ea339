#!/usr/bin/env python3
"""Replace three etcd members by Reeve, one at a time, under load from kube-apiserver.

Each member runs in its own network namespace, with the certificates and command line that kubeadm
generates. Writers create and update ConfigMaps while a watcher follows them. The test fails if an
acknowledged write is lost, a resourceVersion goes back, or the watch misses an event.

Needs curl, ip, nsenter, unshare, etcd and etcdctl (perf/etcd/build), and kubeadm and kube-apiserver:

    micromamba create -y -p target/kubernetes -c conda-forge kubernetes-server=1.34.3

REEVE_BIN (default: target/release/reeve), REEVE_ORACLE (target/oracle) and KUBERNETES_BIN_DIR
(target/kubernetes/bin) override the locations. Data goes to TMPDIR, logs to target/suites.
"""

import argparse
import base64
import contextlib
import functools
import http.client
import itertools
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
REEVE = Path(os.environ.get("REEVE_BIN", ROOT / "target/release/reeve")).resolve()
ORACLE = Path(os.environ.get("REEVE_ORACLE", ROOT / "target/oracle")).resolve()
KUBERNETES = Path(os.environ.get("KUBERNETES_BIN_DIR", ROOT / "target/kubernetes/bin")).resolve()
LOGS = ROOT / "target/suites/kubeadm-switch-logs"

# A range reserved for documentation. It exists only inside the test's namespaces.
SUBNET = "192.0.2"
TOKEN = secrets.token_hex(16)
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
POD_BYTES = 10_000
PODS_PER_TXN = 100
WRITES_PER_OBJECT = 10
WRITE_INTERVAL_SECONDS = 0.05
STEP_SECONDS = 5
REQUEST_TIMEOUT_SECONDS = 10
WAIT_TIMEOUT_SECONDS = 300
REQUEST_ERRORS = (OSError, http.client.HTTPException)

Json = dict[str, Any]


class Failure(Exception):
    """A check failed, or a step did not finish."""


def require(condition: bool, message: str) -> None:
    if not condition:
        raise Failure(message)


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, capture_output=True, text=True, env=env, check=False)
    require(done.returncode == 0, f"{' '.join(map(str, command))}: {done.stderr.strip()}")
    return done.stdout


def retry(action: Callable[[], object]) -> None:
    """Repeat an action until it no longer fails. Raise its last error after the timeout."""
    deadline = time.monotonic() + WAIT_TIMEOUT_SECONDS
    while True:
        try:
            action()
            return
        except (Failure, *REQUEST_ERRORS):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.25)


@contextlib.contextmanager
def process(command: Sequence[str | Path], log: str) -> Iterator[subprocess.Popen[bytes]]:
    with (LOGS / log).open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as child:
        try:
            yield child
        finally:
            child.kill()


class Node:
    """A control plane node: a network namespace with kubeadm's files and one member."""

    member: subprocess.Popen[bytes]

    def __init__(self, number: int, directory: Path, peers: list["Node"], cleanup: contextlib.ExitStack) -> None:
        self.name = f"node{number}"
        self.address = f"{SUBNET}.{number}"
        self.peer_url = f"https://{self.address}:2380"
        self.directory = directory / self.name
        self.pki = self.directory / "pki"
        self.cleanup = cleanup
        self.enter = self.create_network()
        self.run_kubeadm(peers)

    def create_network(self) -> list[str]:
        """Connect a new namespace to the bridge, and return the command prefix that enters it."""
        holder = self.cleanup.enter_context(process(["unshare", "--net", "sleep", "infinity"], f"{self.name}-net.log"))
        namespace = Path(f"/proc/{holder.pid}/ns/net")
        retry(lambda: require(not namespace.samefile("/proc/self/ns/net"), "no network namespace"))
        enter = ["nsenter", f"--net={namespace}"]
        run("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", str(holder.pid))
        run("ip", "link", "set", self.name, "master", "bridge0", "up")
        run(*enter, "ip", "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run(*enter, "ip", "link", "set", device, "up")
        return enter

    def run_kubeadm(self, peers: list["Node"]) -> None:
        """Write certificates and manifests. A later node gets what `kubeadm join` would add."""
        (self.pki / "etcd").mkdir(parents=True)
        join_flags = {}
        if peers:
            for pattern in ("ca.*", "sa.*", "front-proxy-ca.*", "etcd/ca.*"):
                for shared in peers[0].pki.glob(pattern):
                    shutil.copy(shared, self.pki / shared.relative_to(peers[0].pki))
            members = ",".join(f"{node.name}={node.peer_url}" for node in [*peers, self])
            join_flags = {"initial-cluster": members, "initial-cluster-state": "existing"}
        init = {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": self.address},
            "nodeRegistration": {"name": self.name, "criSocket": f"unix://{self.directory}/unused.sock"},
        }
        extra_args = [{"name": name, "value": value} for name, value in join_flags.items()]
        cluster = {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": run(KUBERNETES / "kubeadm", "version", "--output=short").strip(),
            "certificatesDir": str(self.pki),
            "etcd": {"local": {"dataDir": str(self.directory / "data"), "extraArgs": extra_args}},
        }
        config = self.directory / "kubeadm.yaml"
        documents = [json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", **part}) for part in (init, cluster)]
        config.write_text("".join(f"---\n{document}\n" for document in documents))
        phase = [*self.enter, str(KUBERNETES / "kubeadm"), "init", "phase"]
        run(*phase, "certs", "all", f"--config={config}")
        # A dry run writes the manifests here rather than to /etc/kubernetes.
        env = {**os.environ, "KUBEADM_INIT_DRYRUN_DIR": str(self.directory)}
        run(*phase, "etcd", "local", f"--config={config}", "--dry-run", env=env)
        run(*phase, "control-plane", "apiserver", f"--config={config}", "--dry-run", env=env)

    def start(self, program: Path, manifest: str, *extra_flags: str) -> subprocess.Popen[bytes]:
        flags = re.findall(r"^ +- (--.*)$", (self.directory / manifest).read_text(), re.MULTILINE)
        command = [*self.enter, str(program), *flags, *extra_flags]
        return self.cleanup.enter_context(process(command, f"{self.name}-{program.name}.log"))

    def start_member(self, program: Path) -> None:
        """Start the member, and wait for the manifest's readiness probe."""
        self.member = self.start(program, "etcd.yaml")
        retry(lambda: self.member.poll() is not None or self.probe("readyz"))
        require(self.member.poll() is None, f"{program.name} exited on {self.name}")

    def probe(self, path: str) -> str:
        return run(*self.enter, "curl", "-fsS", "--noproxy", "*", "--max-time", "15", f"http://127.0.0.1:2381/{path}")

    def start_api_server(self) -> None:
        tokens = self.directory / "tokens.csv"
        tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
        # Without a cache for ConfigMaps, the test's reads and watch reach the store.
        # Without compaction, the preloaded revision can still be hashed at the end.
        flags = [f"--token-auth-file={tokens}", "--watch-cache-sizes=configmaps#0", "--etcd-compaction-interval=0"]
        self.start(KUBERNETES / "kube-apiserver", "kube-apiserver.yaml", *flags)

    def etcdctl(self, *arguments: str) -> Any:
        client = self.pki / "etcd/healthcheck-client"
        tls = [f"--cacert={self.pki}/etcd/ca.crt", f"--cert={client}.crt", f"--key={client}.key"]
        flags = [f"--endpoints=https://{self.address}:2379", "--command-timeout=60s", "--write-out=json"]
        return json.loads(run(ORACLE / "etcdctl", *tls, *flags, *arguments))

    def add_member(self, node: "Node") -> None:
        """Add a learner, start it and promote it, as `kubeadm join` does."""
        retry(lambda: self.etcdctl("member", "add", node.name, "--learner", f"--peer-urls={node.peer_url}"))
        learner = next(member for member in self.etcdctl("member", "list")["members"] if member.get("isLearner"))
        node.member = node.start(ORACLE / "etcd", "etcd.yaml")
        retry(lambda: self.etcdctl("member", "promote", f"{learner['ID']:x}"))
        retry(lambda: node.probe("readyz"))

    def hash_at(self, revision: int) -> int:
        return int(self.etcdctl("endpoint", "hashkv", f"--rev={revision}")[0]["HashKV"]["hash"])


class ApiClient:
    """A connection to one API server. After an error it moves to the next, like a load balancer."""

    def __init__(self, nodes: list[Node], first: int = 0) -> None:
        self.context = ssl.create_default_context(cafile=nodes[0].pki / "ca.crt")
        self.addresses = itertools.islice(itertools.cycle(node.address for node in nodes), first, None)
        self.connection: http.client.HTTPSConnection | None = None

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def send(self, method: str, path: str, body: Json | None = None) -> http.client.HTTPResponse:
        self.connection = self.connection or http.client.HTTPSConnection(
            next(self.addresses), 6443, context=self.context, timeout=REQUEST_TIMEOUT_SECONDS
        )
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
        try:
            self.connection.request(method, path, json.dumps(body).encode() if body else None, headers)
            response = self.connection.getresponse()
            if response.status >= 300:
                raise http.client.HTTPException(f"{method} {path}: {response.status} {response.read(300)!r}")
        except REQUEST_ERRORS:
            self.disconnect()
            raise
        return response

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        return dict(json.load(self.send(method, path, body)))


@dataclass(frozen=True)
class Version:
    """One version of a ConfigMap. Every write adds a unique key to its data."""

    name: str
    revision: int
    keys: frozenset[str]

    @staticmethod
    def of(config_map: Json) -> "Version":
        metadata = config_map["metadata"]
        return Version(metadata["name"], int(metadata["resourceVersion"]), frozenset(config_map.get("data", {})))


@dataclass(frozen=True)
class Write:
    """An acknowledged write, with the times of its request and response."""

    version: Version
    sent: float
    acknowledged: float


class Load:
    """The writers and the watcher, and the history that they record."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.writes: list[Write] = []
        self.errors: list[str] = []
        self.events: list[Version] = []
        self.watch_requests = 0
        self.stop_writers = threading.Event()
        self.stop_watcher = threading.Event()

    def write(self, writer: int) -> None:
        client = ApiClient(self.nodes, writer)
        name, written = "", 0
        for attempt in itertools.count():
            if self.stop_writers.wait(WRITE_INTERVAL_SECONDS):
                return
            key = f"w{writer}-{attempt}"
            sent = time.monotonic()
            try:
                if written % WRITES_PER_OBJECT == 0:
                    name = key
                    response = client.request("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": {key: "x"}})
                else:
                    response = client.request("PATCH", f"{CONFIG_MAPS}/{name}", {"data": {key: "x"}})
            except REQUEST_ERRORS as error:
                # The write may or may not have been applied.
                self.errors.append(str(error))
                continue
            self.writes.append(Write(Version.of(response), sent, time.monotonic()))
            written += 1

    def watch(self, revision: int) -> None:
        """Follow the ConfigMaps. After an error, resume from the last event without a new list."""
        client = ApiClient(self.nodes)
        while not self.stop_watcher.wait(0.1):
            self.watch_requests += 1
            with contextlib.suppress(*REQUEST_ERRORS):
                for line in client.send("GET", f"{CONFIG_MAPS}?watch=true&resourceVersion={revision}"):
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        require(event["object"]["code"] != 410, f"the watch cannot resume: {event}")
                        break
                    self.events.append(Version.of(event["object"]))
                    revision = self.events[-1].revision
            client.disconnect()

    def wait_for_writes(self) -> None:
        """Wait for a write that was sent after this call, then let the load run for a while."""
        now = time.monotonic()
        retry(lambda: require(bool(self.writes) and self.writes[-1].sent > now, f"no writes: {self.errors[-1:]}"))
        time.sleep(STEP_SECONDS)

    def longest_pause(self, start: float, end: float) -> float:
        """The longest time without any acknowledgement, of those that end in this interval."""
        times = sorted(write.acknowledged for write in self.writes)
        return max(later - earlier for earlier, later in itertools.pairwise(times) if start < later <= end)


def check_history(writes: list[Write], events: list[Version], stored: dict[str, Version]) -> None:
    for write in writes:
        final = stored.get(write.version.name)
        require(final is not None and write.version.keys <= final.keys, f"lost write {write.version}: found {final}")

    # A write has a higher revision than every write that was acknowledged before it was sent.
    earliest_acknowledgement = float("inf")
    for write in sorted(writes, key=lambda write: write.version.revision, reverse=True):
        require(write.sent <= earliest_acknowledgement, f"resourceVersion went back at {write.version}")
        earliest_acknowledgement = min(earliest_acknowledgement, write.acknowledged)
    require(len({write.version.revision for write in writes}) == len(writes), "two writes share a resourceVersion")

    for earlier, later in itertools.pairwise(events):
        require(earlier.revision < later.revision, f"the watch went back from {earlier} to {later}")
    missed = {write.version for write in writes} - set(events)
    require(not missed, f"the watch missed {len(missed)} acknowledged writes")
    # This covers unacknowledged writes too: each event adds exactly one key to its object.
    watched: dict[str, Version] = {}
    for event in events:
        before = watched[event.name].keys if event.name in watched else frozenset()
        require(before < event.keys and len(event.keys - before) == 1, f"the watch skipped a version before {event}")
        watched[event.name] = event
    require(watched == stored, "the watch's final state differs from the list")


def preload(node: Node, megabytes: int) -> None:
    """Store pods directly in etcd, which is much faster than creating them through the API server."""
    context = ssl.create_default_context(cafile=node.pki / "etcd/ca.crt")
    context.load_cert_chain(node.pki / "apiserver-etcd-client.crt", node.pki / "apiserver-etcd-client.key")

    def put(name: str) -> Json:
        padding = {"padding": secrets.token_urlsafe((POD_BYTES - 250) * 3 // 4)}
        metadata = {"name": name, "namespace": "default", "uid": str(uuid.uuid4()), "annotations": padding}
        spec = {"containers": [{"name": "app", "image": "app"}]}
        pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        fields = {"key": f"/registry/pods/default/{name}", "value": pod}
        return {"requestPut": {field: base64.b64encode(text.encode()).decode() for field, text in fields.items()}}

    def commit(body: bytes) -> None:
        with contextlib.closing(http.client.HTTPSConnection(node.address, 2379, context=context, timeout=60)) as etcd:
            etcd.request("POST", "/v3/kv/txn", body)
            response = etcd.getresponse()
            require(response.status == 200, f"cannot preload pods: {response.read(300)!r}")

    for batch in range(megabytes * 1_000_000 // (POD_BYTES * PODS_PER_TXN)):
        body = json.dumps({"success": [put(f"pod-{batch}-{index}") for index in range(PODS_PER_TXN)]}).encode()
        retry(functools.partial(commit, body))


def start_etcd(directory: Path, cleanup: contextlib.ExitStack) -> list[Node]:
    run("ip", "link", "add", "bridge0", "type", "bridge")
    run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "bridge0")
    run("ip", "link", "set", "bridge0", "up")
    nodes = [Node(1, directory, [], cleanup)]
    nodes[0].start_member(ORACLE / "etcd")
    for number in (2, 3):
        nodes.append(Node(number, directory, nodes, cleanup))
        nodes[0].add_member(nodes[-1])
    return nodes


def replace_members(nodes: list[Node], load: Load) -> None:
    load.wait_for_writes()
    print(f"before: longest write pause {load.longest_pause(0, time.monotonic()):.2f} s")
    for node in nodes:
        start = time.monotonic()
        node.member.terminate()
        # The kubelet kills a container that outlasts the default grace period.
        with contextlib.suppress(subprocess.TimeoutExpired):
            node.member.wait(30)
        node.member.kill()
        node.member.wait()
        stopped = time.monotonic()
        node.start_member(REEVE)
        ready = time.monotonic()
        load.wait_for_writes()
        print(
            f"{node.name}: etcd stopped in {stopped - start:.2f} s, Reeve ready in {ready - stopped:.2f} s,"
            f" longest write pause {load.longest_pause(start, time.monotonic()):.2f} s"
        )


def switch_under_load(nodes: list[Node], api_nodes: list[Node], writers: int) -> tuple[Load, dict[str, Version]]:
    """Return the history of the switch, and the ConfigMaps that exist afterwards."""
    load = Load(api_nodes)
    revision = int(ApiClient(api_nodes).request("GET", CONFIG_MAPS)["metadata"]["resourceVersion"])
    with ThreadPoolExecutor(writers + 1) as pool:
        watcher = pool.submit(load.watch, revision)
        writing = [pool.submit(load.write, writer) for writer in range(writers)]
        try:
            replace_members(nodes, load)
            load.stop_writers.set()
            for writer in writing:
                writer.result()
            stored = [Version.of(item) for item in ApiClient(api_nodes).request("GET", CONFIG_MAPS)["items"]]
            last = max((version.revision for version in stored), default=0)
            retry(lambda: require(watcher.done() or any(e.revision >= last for e in load.events), "the watch stalled"))
        finally:
            load.stop_writers.set()
            load.stop_watcher.set()
        watcher.result()
    return load, {version.name: version for version in stored}


def test(options: argparse.Namespace, directory: Path, cleanup: contextlib.ExitStack) -> None:
    nodes = start_etcd(directory, cleanup)
    preload(nodes[0], options.preload_mb)
    status = nodes[0].etcdctl("endpoint", "status")[0]["Status"]
    preloaded = status["header"]["revision"]
    preloaded_hash = nodes[0].hash_at(preloaded)
    members = nodes[0].etcdctl("member", "list")["members"]
    print(f"etcd {status['version']} is running with {status['dbSize'] / 1e6:.0f} MB")

    api_nodes = nodes[: options.api_servers]
    for node in api_nodes:
        node.start_api_server()
        retry(functools.partial(ApiClient([node]).send, "GET", "/readyz"))
    load, stored = switch_under_load(nodes, api_nodes, options.writers)

    check_history(load.writes, load.events, stored)
    last = max(version.revision for version in stored.values())
    require(nodes[0].etcdctl("member", "list")["members"] == members, "the member list has changed")
    for node in nodes:
        require((node.directory / "data/member/reeve.imported").is_file(), f"{node.name} has no Reeve data")
        header = node.etcdctl("get", "/")["header"]
        require(header["cluster_id"] == status["header"]["cluster_id"], f"{node.name} has another cluster ID")
        require(node.hash_at(preloaded) == preloaded_hash, f"the preloaded data differs on {node.name}")
    require(len({node.hash_at(last) for node in nodes}) == 1, f"the members differ at revision {last}")
    for node in api_nodes:
        retry(functools.partial(ApiClient([node]).send, "GET", "/readyz"))
    print(f"{len(load.writes)} writes acknowledged and none lost; {len(load.errors)} requests failed")
    print(f"{len(load.events)} watch events over {load.watch_requests} watch requests, and none missed")
    print(f"longest write pause: {load.longest_pause(0, time.monotonic()):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--preload-mb", type=int, default=0, help="MB of pods to store first; needs 12 times the space")
    parser.add_argument("--api-servers", type=int, default=3, choices=(1, 2, 3), help="nodes that run one (default: 3)")
    parser.add_argument("--writers", type=int, default=4, help="concurrent writers (default: 4)")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    for program in (REEVE, ORACLE / "etcd", ORACLE / "etcdctl", KUBERNETES / "kubeadm", KUBERNETES / "kube-apiserver"):
        if not program.is_file():
            sys.exit(f"{program} does not exist: see --help")
    if not options.isolated:
        isolate = ["unshare", "--net"] if os.geteuid() == 0 else ["unshare", "--net", "--map-root-user"]
        # The servers must not inherit proxy settings or ETCD_* variables.
        env = {name: value for name, value in os.environ.items() if not re.search("^ETCD|_PROXY$", name.upper())}
        os.execvpe("unshare", [*isolate, sys.executable, "-u", *sys.argv, "--isolated"], env)

    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    try:
        with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
            test(options, Path(directory), cleanup)
    except Failure as failure:
        sys.exit(f"FAIL: {failure}\nlogs are in {LOGS.relative_to(ROOT)}")
    print("PASS")


if __name__ == "__main__":
    main()
