"""The measurements of perf/kubernetes.py. Each one starts its own server and returns its figures by name."""

import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from servers import ROOT, Kind, Program, Server, free_port, listening, started

Figures = dict[str, float]

CLUSTER = "--nodes=5000 --duration=35s --list-every=10s --compact-every=10s"
HEARTBEATS = "--nodes=1000000 --heartbeats-only --api-servers=5 --watchers=1 --clients=1000 --duration=15s"
PLAIN = "--key-space-size=20000 --conns=5 --clients=200 --duration=5s"
VALKEY_REQUESTS = 50_000

VALUE_SIZES = [1000, 2200, 4200, 6000, 8300, 10_000, 17_000, 70_000, 1_000_000]
KEY_BYTES = 50
BYTES_PER_SIZE = 100_000_000


def control_plane(arguments: str, program: Program, directory: Path) -> Figures:
    # kine recognizes the API server's compaction by its exact key, so the keys have no prefix.
    arguments += " --key-prefix="
    if program.kind == Kind.KINE:
        # With the default of 256 writes in flight, kine fails with "database is locked".
        arguments += " --no-key-versions --clients=12"
    with started(program, directory, tls=True) as server:
        return server.bench(f"kubernetes {arguments}")


def puts_and_gets(value_bytes: int, program: Program, directory: Path) -> Figures:
    """The server's CPU time per request."""
    if program.kind == Kind.VALKEY:
        return valkey_puts_and_gets(value_bytes, program, directory)
    with started(program, directory) as server:
        results = {name: server.bench(f"{name} {PLAIN} --val-size={value_bytes}") for name in ("put", "get")}
    return {name: result["servers"][0]["cpu_us_per_request"] for name, result in results.items()}


def cpu_seconds(task: Path) -> float:
    """The user and system time of a process or thread, given its directory in /proc."""
    fields = (task / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def valkey_puts_and_gets(value_bytes: int, program: Program, directory: Path) -> Figures:
    port = free_port()
    command = [str(program.path), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory)]
    command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    command += ["--auto-aof-rewrite-percentage", "0"]
    load = f"-p {port} -d {value_bytes} -r 20000 -c 5 -P 40 -n {VALKEY_REQUESTS} -q -t"
    figures = {}
    with listening(command, port) as pid:
        process = Path(f"/proc/{pid}")
        for operation, test in (("put", "set"), ("get", "get")):
            before = cpu_seconds(process)
            client = [str(program.path.with_name("valkey-benchmark")), *load.split(), test]
            subprocess.run(client, check=True, stdout=subprocess.DEVNULL)
            figures[operation] = (cpu_seconds(process) - before) * 1e6 / VALKEY_REQUESTS
    return figures


def applied_puts(server: Server) -> float:
    with urllib.request.urlopen(f"{server.url}/metrics") as response:
        lines = response.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("etcd_mvcc_put_total "))


def sequencer_time(server: Server, arguments: str, skipped_puts: int) -> float:
    """The sequencer thread's CPU time per put during a benchmark, in microseconds, leaving out the puts that load the store."""
    threads = sorted(Path(f"/proc/{server.pid}/task").iterdir(), key=lambda thread: int(thread.name))
    sequencer = next(thread for thread in threads if (thread / "comm").read_text() == "reactor\n")
    # The thread's CPU time when each number of puts was first seen.
    seconds_at: dict[float, float] = {}
    with ThreadPoolExecutor() as pool:
        benchmark = pool.submit(server.bench, arguments)
        while not benchmark.done():
            if (puts := applied_puts(server)) > skipped_puts:
                seconds_at.setdefault(puts, cpu_seconds(sequencer))
            time.sleep(0.25)
        benchmark.result()
    first, last = min(seconds_at), max(seconds_at)
    return (seconds_at[last] - seconds_at[first]) * 1e6 / (last - first)


def sequencer_times(program: Program, directory: Path) -> Figures:
    """Both workloads have 100,000 keys, three connections, 256 requests in flight and no watchers."""
    workloads = {
        "pod": "kubernetes --nodes=5000 --pod-updates-only --watchers=0",
        "small": "put --key-space-size=100000 --conns=3 --clients=256",
    }
    figures = {}
    for name, workload in workloads.items():
        with started(program, directory / name, "--reactors=4") as server:
            figures[name] = sequencer_time(server, f"{workload} --duration=6s", skipped_puts=110_000)
        with started(program, directory / f"{name}-fixed-rate", "--reactors=4") as server:
            figures[f"{name}_at_fixed_rate"] = sequencer_time(server, f"{workload} --rate=10000 --duration=17s", skipped_puts=110_000)
    return figures


def bytes_in_use(program: Program, directory: Path) -> Figures:
    """The bytes in use per byte of key and value, for incompressible values without history."""
    figures = {}
    for size in VALUE_SIZES:
        keys = BYTES_PER_SIZE // size
        with started(program, directory / str(size)) as server:
            shape = f"--val-size={size} --key-size={KEY_BYTES} --key-space-size={keys} --sequential-keys"
            server.bench(f"put {shape} --total={keys} --clients=50")
            # etcd updates its size when it commits, every 100 ms.
            time.sleep(0.5)
            command = [str(ROOT / "target/oracle/etcdctl"), f"--endpoints={server.url}", "endpoint", "status", "-w", "json"]
            status = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)[0]["Status"]
        figures[str(size)] = status["dbSizeInUse"] / keys / (size + KEY_BYTES)
    return figures


BOTH = {Kind.ETCD, Kind.REEVE}

# Each scenario's measurement, and the kinds of server that it applies to.
SCENARIOS: dict[str, tuple[Callable[[Program, Path], Figures], set[Kind]]] = {
    "full": (partial(control_plane, CLUSTER), BOTH | {Kind.KINE}),
    "steady": (partial(control_plane, f"{CLUSTER} --rate=500"), BOTH),
    "encrypted": (partial(control_plane, f"{CLUSTER} --incompressible"), BOTH),
    "custom": (partial(control_plane, f"{CLUSTER} --custom-resources"), BOTH),
    "custom_steady": (partial(control_plane, f"{CLUSTER} --custom-resources --rate=500"), BOTH),
    "heartbeats": (partial(control_plane, HEARTBEATS), BOTH),
    "sequencer": (sequencer_times, {Kind.REEVE}),
    "plain": (partial(puts_and_gets, 10_000), BOTH | {Kind.VALKEY}),
    "small": (partial(puts_and_gets, 256), {Kind.REEVE, Kind.BASELINE}),
    "sizes": (bytes_in_use, BOTH),
}
