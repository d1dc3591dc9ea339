#!/usr/bin/env python3
"""Compare Reeve with etcd on the Kubernetes workload, in interleaved rounds.

Needs `cargo build --release`, `perf/etcd/build` and openssl. Prints a Markdown table of medians;
with --write-docs it also replaces the Kubernetes section of docs/performance.md.
"""

import argparse
import contextlib
import datetime
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BENCH = ROOT / "target/release/reeve-bench"
START_TIMEOUT_SECONDS = 60
VALKEY_REQUESTS = 50_000

Figures = dict[str, float]


@dataclass(frozen=True)
class Server:
    """A running server."""

    pid: int
    port: int
    client_flags: list[str]


CLUSTER = "kubernetes --nodes=5000 --duration=35s --list-every=10s --compact-every=10s"
SCENARIOS = {
    "full": CLUSTER,
    "steady": f"{CLUSTER} --rate=500",
    "encrypted": f"{CLUSTER} --incompressible",
    "heartbeats": "kubernetes --nodes=1000000 --heartbeats-only --api-servers=5 --watchers=1"
    " --clients=1000 --duration=15s",
    "plain": "--val-size=10000 --key-space-size=20000 --conns=5 --clients=200 --duration=5s",
}

ROWS = [
    ("Writes per second at full rate", "full.writes_per_second"),
    ("Server CPU per write, watches and lists included, µs", "full.server_cpu_us_per_write"),
    ("Watch lag p99, ms", "full.watch_lag_p99_ms"),
    ("Lists completed during the run", "full.lists_during_writes"),
    ("Device bytes written per byte", "full.device_bytes_per_byte"),
    ("Server CPU per GB listed, s", "full.server_cpu_s_per_gb_listed"),
    ("At 500 writes/s: database size, MB", "steady.database_mb"),
    ("At 500 writes/s: database in use, MB", "steady.database_in_use_mb"),
    ("At 500 writes/s: anonymous memory, MB", "steady.server_anonymous_mb"),
    ("At 500 writes/s: write p99, ms", "steady.write_p99_ms"),
    ("Encrypted objects: server CPU per write, µs", "encrypted.server_cpu_us_per_write"),
    ("Encrypted objects: device bytes written per byte", "encrypted.device_bytes_per_byte"),
    ("Heartbeats of a million nodes, per second", "heartbeats.writes_per_second"),
    ("Server CPU per put of 10 KB random bytes, µs", "plain.put"),
    ("Server CPU per get of 10 KB random bytes, µs", "plain.get"),
]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def listening(command: list[str], port: int) -> Iterator[int]:
    """Run a server for the length of the block, from when its port accepts connections."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            deadline = time.monotonic() + START_TIMEOUT_SECONDS
            while process.poll() is None and time.monotonic() < deadline:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.1)
            else:
                sys.exit(f"{command[0]} did not start")
            # The first election.
            time.sleep(1.5)
            yield process.pid
        finally:
            process.kill()


@contextlib.contextmanager
def started(binary: Path, directory: Path, *, tls: bool) -> Iterator[Server]:
    port, peer = free_port(), f"http://127.0.0.1:{free_port()}"
    url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
    command = [str(binary), f"--data-dir={directory}/data", f"--quota-backend-bytes={16 << 30}"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    command += [f"--initial-cluster=default={peer}"]
    if tls:
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout key.pem -out cert.pem"
        subprocess.run(["openssl", *request.split()], cwd=directory, check=True, capture_output=True)
        command += [f"--cert-file={directory}/cert.pem", f"--key-file={directory}/key.pem"]
    with listening(command, port) as pid:
        flags = [f"--endpoints={url}", f"--server-pid={pid}", "--timeout=120s", "--quiet"]
        yield Server(pid, port, flags + ["--insecure-skip-tls-verify"] * tls)


def bench(server: Server, arguments: str, directory: Path) -> str:
    """Run reeve-bench and return its JSON result."""
    result = directory / "result.json"
    command = [str(BENCH), *arguments.split(), *server.client_flags, f"--json={result}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return result.read_text()


def measure(binary: Path, scenario: str, directory: Path) -> Figures:
    arguments = SCENARIOS[scenario]
    with started(binary, directory, tls=scenario != "plain") as server:
        if scenario != "plain":
            return dict(json.loads(bench(server, arguments, directory)))
        figures = {}
        for operation in ("put", "get"):
            result = json.loads(bench(server, f"{operation} {arguments}", directory))
            figures[operation] = float(result["servers"][0]["cpu_us_per_request"])
        return figures


def measure_valkey(binary: Path, directory: Path) -> Figures:
    """Valkey has no watches or revisions, so only puts and gets compare."""
    port = free_port()
    command = [str(binary), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory)]
    command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    command += ["--auto-aof-rewrite-percentage", "0"]
    load = f"-p {port} -d 10000 -r 20000 -c 5 -P 40 -n {VALKEY_REQUESTS} -q -t"
    figures = {}
    with listening(command, port) as pid:
        for operation, test in (("put", "set"), ("get", "get")):
            before = cpu_seconds(pid)
            client = [str(binary.with_name("valkey-benchmark")), *load.split(), test]
            subprocess.run(client, check=True, stdout=subprocess.DEVNULL)
            figures[operation] = (cpu_seconds(pid) - before) * 1e6 / VALKEY_REQUESTS
    return figures


def shown(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(results: dict[str, dict[str, list[float]]]) -> str:
    lines = [f"| | {' | '.join(results)} | Reeve / etcd |", "|---|" + "---:|" * (len(results) + 1)]
    for title, name in ROWS:
        medians = {server: statistics.median(figures[name]) for server, figures in results.items() if name in figures}
        if medians:
            cells = [shown(medians[server]) if server in medians else "" for server in results]
            ratio = shown(medians["Reeve"] / medians["etcd"]) if medians.get("etcd") else ""
            lines.append(f"| {title} | {' | '.join(cells)} | {ratio} |")
    return "\n".join(lines)


def write_docs(figures: str, rounds: int) -> None:
    page = ROOT / "docs/performance.md"
    begin, end = "<!-- kubernetes -->", "<!-- end of kubernetes -->"
    before, _, rest = page.read_text().partition(begin)
    today = datetime.datetime.now(tz=datetime.UTC).date()
    method = "One round" if rounds == 1 else f"Medians of {rounds} interleaved rounds"
    section = f"""
## Kubernetes workload

{method} of `perf/kubernetes.py` on {today}, with one member and the load generator
on the same {os.cpu_count()} cores. The cluster has 5,000 nodes and 100,000 pods of 10 KB. Three API servers send guarded
transactions over TLS and watch every resource with `prev_kv`.
A run lasts 35 s. Every 10 s it lists all pods, and compacts the history up to the previous compaction request.
The last two rows use plain TCP, 5 connections and 200 requests in flight. Every server fsyncs each write.

{figures}
"""
    page.write_text(f"{before}{begin}\n{section}\n{end}{rest.partition(end)[2]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--baseline", type=Path, help="another Reeve binary to measure")
    parser.add_argument("--valkey", type=Path, default=shutil.which("valkey-server"))
    parser.add_argument("--write-docs", action="store_true")
    options = parser.parse_args()
    binaries = {"etcd": ROOT / "target/oracle/etcd", "Reeve": ROOT / "target/release/reeve"}
    binaries |= {"Baseline": options.baseline} if options.baseline else {}
    binaries |= {"Valkey": options.valkey} if options.valkey else {}
    results: dict[str, dict[str, list[float]]] = {server: {} for server in binaries}
    for scenario in options.scenarios * options.rounds:
        for server, binary in binaries.items():
            with tempfile.TemporaryDirectory(dir=ROOT / "target") as directory:
                if server != "Valkey":
                    figures = measure(binary, scenario, Path(directory))
                else:
                    figures = measure_valkey(binary, Path(directory)) if scenario == "plain" else {}
            print(scenario, server, json.dumps(figures), file=sys.stderr, flush=True)
            for name, value in figures.items():
                results[server].setdefault(f"{scenario}.{name}", []).append(value)
    print(table(results))
    if options.write_docs:
        write_docs(table(results), options.rounds)


if __name__ == "__main__":
    main()
