#!/usr/bin/env python3
"""Check the procedures of docs/operating/try.md with real servers.

kubernetes  Records etcd under kube-apiserver and kube-controller-manager, plainly and anonymized.
            The replays must have etcd's final state, sizes within 25 %, and no planted secret.
            A key that disappears during a replay must be reported.
events      Moves Events to Reeve, wipes that store, and moves them back.
memory      Records --megabytes of etcd under load. That may add 200 MB to etcd's anonymous memory
            and nothing to its Raft log. The replay must stay under 500 MB.
readme      Runs the README's two commands against a busy etcd, within ten minutes.

Needs ip, openssl, unshare, zstd, etcd (.ci/run build_oracle) and, for the first two checks:

    micromamba create -y -p target/kubernetes -c conda-forge kubernetes-server=1.34.3

REEVE_ORACLE (default: target/oracle) and KUBERNETES_BIN_DIR (target/kubernetes/bin) override the
locations. Data goes to TMPDIR; logs and HTML reports go to target/suites/try-reeve-logs.
"""

import argparse
import base64
import contextlib
import json
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import kubernetes_undo
from kubeadm_switch import ORACLE, ROOT, Failure, Json, require, retry, run
from kubernetes_undo import ControlPlane, path_of, process, workload

LOGS = ROOT / "target/suites/try-reeve-logs"
ETCD = ORACLE / "etcd"
SOURCE, OTHER = 2379, 3379
Child = subprocess.Popen[bytes]


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"


def call(port: int, path: str, **request: object) -> Json:
    with urllib.request.urlopen(f"{url(port)}/v3/{path}", json.dumps(request).encode(), timeout=60) as response:
        return dict(json.load(response))


def contents(port: int, revision: int = 0) -> dict[bytes, str]:
    found = call(port, "kv/range", key="AA==", range_end="AA==", revision=revision).get("kvs", [])
    return {base64.b64decode(each["key"]): each.get("value", "") for each in found}


@contextlib.contextmanager
def server(program: Path, port: int) -> Iterator[Child]:
    """Run an empty server."""
    flags = [
        f"--listen-client-urls={url(port)}",
        f"--advertise-client-urls={url(port)}",
        f"--listen-peer-urls={url(port + 1)}",
        f"--quota-backend-bytes={64 << 30}",
    ]
    with (
        tempfile.TemporaryDirectory() as data,
        process([program, f"--data-dir={data}", *flags], f"{program.name}-{port}.log") as child,
    ):
        retry(lambda: contents(port))
        yield child


def log(name: str) -> str:
    return (LOGS / f"{name}.log").read_text()


def memory_mb(child: Child, field: str) -> float:
    found = re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{child.pid}/status").read_text())
    return int(found[1]) * 1024 / 1e6 if found else 0


def peak_mb(child: Child, field: str, until: Child) -> float:
    peak = 0.0
    while until.poll() is None:
        peak = max(peak, memory_mb(child, field))
        time.sleep(0.05)
    require(until.returncode == 0, f"{until.args!r} failed")
    return peak


def require_similar(what: str, size: int, reference: int) -> None:
    print(f"{what}: {size} / {reference} bytes = {size / reference:.2f}")
    require(abs(size / reference - 1) <= 0.25, "the sizes differ by more than 25 %")


@contextlib.contextmanager
def recording(binaries: Path, name: str, *flags: str) -> Iterator[None]:
    with process([binaries / "reeve-bench", "record", "--duration=1h", *flags, name], f"{name}.log") as child:
        retry(lambda: require("listed" in log(name), log(name)))
        yield
        child.send_signal(signal.SIGINT)
        require(child.wait() == 0, log(name))


def change_objects(plane: ControlPlane, count: int, secret: str) -> None:
    # Secrets are encrypted, so only a ConfigMap puts the text into a value.
    plane.create("configmaps", "default", {"metadata": {"name": secret}, "data": {"password": secret}})
    paths = {f"web-{number}": f"{path_of('deployments', 'default')}/web-{number}" for number in range(count)}
    for name in paths:
        plane.create("deployments", "default", workload(name, replicas=2))
    plane.wait_for("pods", "default", 2 * count)
    call(SOURCE, "kv/compaction", revision=call(SOURCE, "maintenance/status")["header"]["revision"])
    for name, path in paths.items():
        plane.request("PUT", path, workload(name, replicas=4))
    plane.wait_for("pods", "default", 4 * count)
    for path in list(paths.values())[count // 2 :]:
        plane.request("DELETE", path)
    plane.wait_for("pods", "default", 4 * (count // 2))


def replay_command(binaries: Path, *arguments: str) -> list[str | Path]:
    return [binaries / "reeve-bench", "replay", f"--endpoints={url(OTHER)}", *arguments]


def check_kubernetes(options: argparse.Namespace) -> None:
    binaries, secret = options.binaries, "s" + secrets.token_hex(4)[1:]
    with server(ETCD, SOURCE), contextlib.ExitStack() as cleanup:
        plane = ControlPlane(Path.cwd(), cleanup)
        cleanup.enter_context(plane.controller_manager("kube-controller-manager.log"))
        with recording(binaries, "plain"), recording(binaries, "anonymized", "--anonymize"):
            change_objects(plane, options.deployments, secret)
        expected = contents(SOURCE, int(re.findall(r"up to revision (\d+)", log("plain"))[0]))
    for name in ("plain", "anonymized"):
        raw = subprocess.run(["zstd", "-dc", name], capture_output=True, check=True).stdout
        print(f"the {name} trace has the secret {raw.count(secret.encode())} times")
        require((secret.encode() in raw) == (name == "plain"), "only the plain trace must have the secret")

    flags = [f"--etcd={ETCD}", "--members=1", "--json=versus.json", f"--html={LOGS}/kubernetes.html"]
    print(run(binaries / "reeve-bench", "versus", *flags, "replay", "plain"))
    result = json.loads(Path("versus.json").read_text())
    source, (etcd, reeve) = result["trace"]["source"], (each["run"] for each in result["servers"])
    cores = etcd["servers"][0]["cpu_seconds"] / etcd["seconds"]
    print(f"etcd's CPU, replayed / recorded: {cores:.3f} / {source['cores']:.3f} cores")
    require_similar("etcd, replayed / recorded", etcd["samples"][-1]["bytes_in_use"], source["bytes_in_use"])
    with server(binaries / "reeve", OTHER):
        run(*replay_command(binaries, "anonymized", "--json=anonymized.json"))
    anonymized = json.loads(Path("anonymized.json").read_text())["samples"][-1]["bytes_in_use"]
    require_similar("Reeve, anonymized / plain", anonymized, reeve["samples"][-1]["bytes_in_use"])

    for program in (ETCD, binaries / "reeve"):
        with server(program, OTHER):
            run(*replay_command(binaries, "plain", "--speed=max"))
            require(contents(OTHER) == expected, f"{program.name} differs from the recorded etcd")
        print(f"{program.name} has the {len(expected)} keys and values of the recorded etcd")
    check_lost_write(binaries, f"/registry/configmaps/default/{secret}")


def check_lost_write(binaries: Path, key: str) -> None:
    encoded = base64.b64encode(key.encode()).decode()
    with server(binaries / "reeve", OTHER), process(replay_command(binaries, "plain"), "lost.log") as replay:
        retry(lambda: require("deleted" in call(OTHER, "kv/deleterange", key=encoded), f"{key} was not written"))
        require(replay.wait() == 4 and f'"{key}" is missing' in log("lost"), log("lost"))
    print(f"a lost write is reported: {log('lost').splitlines()[-1]}")


def check_events(options: argparse.Namespace) -> None:
    override = f"--etcd-servers-overrides=/events#{url(OTHER)}"
    reeve = options.binaries / "reeve"

    def add_event(plane: ControlPlane, name: str, port: int, visible: set[str]) -> None:
        event = {"metadata": {"name": name}, "involvedObject": {"kind": "Pod", "namespace": "default", "name": "a"}}
        started = time.monotonic()
        # After a wipe, the API server uses its old lease for up to a minute.
        retry(lambda: plane.create("events", "default", event))
        require(f"/registry/events/default/{name}".encode() in contents(port), f"{name} is in the wrong store")
        for group in ("/api/v1", "/apis/events.k8s.io/v1"):
            # The API server's own Events have a dot in their names.
            found = {each for each in plane.listing(f"{group}/namespaces/default/events") if "." not in each}
            require(found == visible, f"{group} lists {found} instead of {visible}")
        print(f"{name}: stored on port {port} after {time.monotonic() - started:.0f} s; the API lists {sorted(visible)}")

    with server(ETCD, SOURCE), contextlib.ExitStack() as api_server:
        add_event(ControlPlane(Path.cwd(), api_server), "before", SOURCE, {"before"})
        api_server.close()
        with server(reeve, OTHER):
            plane = ControlPlane(Path.cwd(), api_server, [override])
            add_event(plane, "moved", OTHER, {"moved"})
            retry(lambda: require(plane.send("GET", "/readyz")[0] == 200, "the API server is not ready"))
            require(all(key.startswith(b"/registry/events/") for key in contents(OTHER)), "Reeve has other objects")
        plane.create("configmaps", "default", {"metadata": {"name": "during-outage"}})
        time.sleep(3)  # The API server caches the results of its health checks.
        for probe in ("/livez", "/readyz"):
            exclusions = "?exclude=etcd-override-0&exclude=etcd-override-readiness-0"
            plain, excluded = (plane.send("GET", probe + query)[0] for query in ("", exclusions))
            print(f"while Reeve is down, {probe} returns {plain}, and {excluded} with the exclusions")
            require(excluded == 200, f"{probe} depends on the Events store")
        with server(reeve, OTHER):
            add_event(plane, "wiped", OTHER, {"wiped"})
            api_server.close()
        plane = ControlPlane(Path.cwd(), api_server)
        add_event(plane, "back", SOURCE, {"before", "back"})
        require("during-outage" in plane.objects("configmaps", "default"), "an object was lost")


def check_memory(options: argparse.Namespace) -> None:
    bench, keys = options.binaries / "reeve-bench", options.megabytes * 100
    put = [bench, "put", "--val-size=10000", f"--key-space-size={keys}"]

    def entries_without_revision() -> int:
        status = call(SOURCE, "maintenance/status")
        return int(status["raftIndex"]) - int(status["header"]["revision"])

    with server(ETCD, SOURCE) as etcd:
        run(*put, "--sequential-keys", f"--total={keys}", "--clients=32")
        entries = entries_without_revision()
        # The load alone makes etcd grow, so it first runs for as long as the listing should take.
        seconds = max(10, options.megabytes // 20)
        load = [*put, "--rate=100", "--min-rate=0", f"--total={100 * seconds}"]
        with process(load, "load.log") as writer:
            alone = peak_mb(etcd, "RssAnon", writer)
        peaks = []
        with process([bench, "record", f"--duration={seconds}s", "trace"], "record.log") as recorder:
            while recorder.poll() is None:
                with process([*put, "--rate=100", "--min-rate=0", "--total=500"], "load.log") as writer:
                    peaks.append(peak_mb(etcd, "RssAnon", writer))
        require(recorder.returncode == 0, log("record"))
        recorded, writes = max(peaks), keys + 100 * seconds + 500 * len(peaks)
        print(f"{log('record')}etcd's peak anonymous memory: {alone:.0f} MB alone, {recorded:.0f} MB while recorded")
        require(recorded - alone <= 200, "the recording added more than 200 MB")
        revision = int(call(SOURCE, "maintenance/status")["header"]["revision"])
        require(revision == 1 + writes, "etcd has other revisions than the load's")
        require(entries_without_revision() == entries, "etcd has other Raft entries than the load's")
    command = replay_command(options.binaries, "trace", "--speed=max")
    with server(options.binaries / "reeve", OTHER), process(command, "replay.log") as replay:
        peak = peak_mb(replay, "VmHWM", replay)
    print(f"the replay's peak RSS: {peak:.0f} MB")
    require(peak < 500, "the replay needs 500 MB or more")


def check_readme(options: argparse.Namespace) -> None:
    bench, started = options.binaries / "reeve-bench", time.monotonic()
    with server(ETCD, SOURCE), process([bench, "watch-latency", "--rate=50", "--duration=10m"], "load.log"):
        print(run(bench, "record", "--endpoints", "127.0.0.1:2379", "--duration", "1m", "prod.trace"))
    print(run(bench, "versus", "--etcd", ETCD, "replay", "prod.trace"))
    shutil.copy("replay.html", LOGS)
    require(time.monotonic() - started < 600, "the commands took more than ten minutes")


CHECKS = {"kubernetes": check_kubernetes, "events": check_events, "memory": check_memory, "readme": check_readme}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", type=lambda text: Path(text).resolve(), help="directory of reeve and reeve-bench")
    parser.add_argument("--only", action="append", choices=CHECKS, help="run this check; may be repeated")
    parser.add_argument("--deployments", type=int, default=100, help="size of the kubernetes check (default: 100)")
    parser.add_argument("--megabytes", type=int, default=1000, help="size of the memory check (default: 1000)")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        kubernetes_undo.isolate()
    kubernetes_undo.LOGS = LOGS
    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        run("ip", "link", "set", "lo", "up")
        for name in options.only or CHECKS:
            started = time.monotonic()
            with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
                CHECKS[name](options)
            print(f"PASS: {name}, in {time.monotonic() - started:.0f} s")
    except (Failure, FileNotFoundError) as failure:
        sys.exit(f"FAIL: {failure}\nlogs are in {LOGS.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
