#!/usr/bin/env python3
"""Compare Reeve with etcd on the Kubernetes workload, in interleaved rounds.

Needs `cargo build --release`, `perf/etcd/build` and openssl. kine is measured if `perf/kine/build` has been run, and Valkey if it
is installed. Prints a Markdown table of medians.
"""

import argparse
import itertools
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from kubernetes_scenarios import SCENARIOS, VALUE_SIZES, Figures
from servers import ROOT, Kind, Program

# The measurements of one server: the value of each round, by figure.
Rounds = dict[str, list[float]]

ROWS = [
    ("Writes per second at full rate", "full.writes_per_second"),
    ("Server CPU per write, watches and lists included, µs", "full.server_cpu_us_per_write"),
    ("Watch lag p99, ms", "full.watch_lag_p99_ms"),
    ("Lists completed during the run", "full.lists_during_writes"),
    ("Device bytes written per byte, compaction included", "full.device_bytes_per_byte"),
    ("Server CPU per GB listed, s", "full.server_cpu_s_per_gb_listed"),
    ("At 500 writes/s: database size, MB", "steady.database_mb"),
    ("At 500 writes/s: database in use, MB", "steady.database_in_use_mb"),
    ("At 500 writes/s: anonymous memory, MB", "steady.server_anonymous_mb"),
    ("At 500 writes/s: write p99, ms", "steady.write_p99_ms"),
    ("Encrypted objects: server CPU per write, µs", "encrypted.server_cpu_us_per_write"),
    ("Encrypted objects: device bytes written per byte", "encrypted.device_bytes_per_byte"),
    ("Custom resources as JSON: server CPU per write, µs", "custom.server_cpu_us_per_write"),
    ("Custom resources as JSON at 500 writes/s: database size, MB", "custom_steady.database_mb"),
    ("Heartbeats of a million nodes, per second", "heartbeats.writes_per_second"),
    ("Sequencer CPU per guarded update of a pod, µs", "sequencer.pod"),
    ("Sequencer CPU per put of 256 bytes, µs", "sequencer.small"),
    ("At 10,000 writes/s: sequencer CPU per guarded update of a pod, µs", "sequencer.pod_at_fixed_rate"),
    ("At 10,000 writes/s: sequencer CPU per put of 256 bytes, µs", "sequencer.small_at_fixed_rate"),
    ("Server CPU per put of 10 KB random bytes, µs", "plain.put"),
    ("Server CPU per get of 10 KB random bytes, µs", "plain.get"),
    ("Server CPU per put of 256 bytes, µs", "small.put"),
    ("Server CPU per get of 256 bytes, µs", "small.get"),
    *((f"Bytes in use per byte, random values of {size:,} bytes", f"sizes.{size}") for size in VALUE_SIZES),
]

# Encrypted objects add a quarter to the run time, and sizes do not vary between rounds.
OPTIONAL_SCENARIOS = {"encrypted"}
SINGLE_ROUND_SCENARIOS = {"sizes"}


def shown(value: float) -> str:
    if value >= 100:
        return f"{value:,.0f}"
    return f"{value:.4g}" if 1 <= value < 1.1 else f"{value:.3g}"


def table(results: dict[str, Rounds]) -> str:
    lines = [f"| | {' | '.join(results)} | Reeve / etcd |", "|---|" + "---:|" * (len(results) + 1)]
    for title, name in ROWS:
        medians = {server: statistics.median(rounds[name]) for server, rounds in results.items() if name in rounds}
        if medians:
            cells = [shown(medians[server]) if server in medians else "" for server in results]
            ratio = shown(medians["Reeve"] / medians["etcd"]) if medians.get("etcd") else ""
            lines.append(f"| {title} | {' | '.join(cells)} | {ratio} |")
    return "\n".join(lines)


def programs(options: argparse.Namespace) -> dict[str, Program]:
    found = {
        "etcd": Program(Kind.ETCD, ROOT / "target/oracle/etcd"),
        "Reeve": Program(Kind.REEVE, ROOT / "target/release/reeve"),
    }
    if options.baseline:
        found["Baseline"] = Program(Kind.BASELINE, options.baseline)
    if (ROOT / "target/kine/kine").exists():
        found["kine"] = Program(Kind.KINE, ROOT / "target/kine/kine")
    if options.valkey:
        found["Valkey"] = Program(Kind.VALKEY, options.valkey)
    return found


def measured(scenario: str, server: str, program: Program) -> Figures:
    """Run one scenario. If kine or Valkey fails, its cells stay empty and the run continues."""
    try:
        with tempfile.TemporaryDirectory(dir=ROOT / "target") as directory:
            figures = SCENARIOS[scenario][0](program, Path(directory))
    except (OSError, subprocess.CalledProcessError, SystemExit) as error:
        if program.kind not in {Kind.KINE, Kind.VALKEY}:
            raise
        print(scenario, server, error, file=sys.stderr, flush=True)
        return {}
    print(scenario, server, json.dumps(figures), file=sys.stderr, flush=True)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    default_scenarios = [name for name in SCENARIOS if name not in OPTIONAL_SCENARIOS]
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=default_scenarios)
    parser.add_argument("--baseline", type=Path, help="an earlier Reeve binary, for the rows of 256-byte requests")
    parser.add_argument("--valkey", type=Path, default=shutil.which("valkey-server"))
    parser.add_argument("--json", type=Path, help="also write the figures of every round to this file")
    options = parser.parse_args()
    servers = programs(options)
    results: dict[str, Rounds] = {server: {} for server in servers}
    for number in range(options.rounds):
        # A server inherits the state of the host's memory and disk from the one before it, so the order alternates.
        order = list(servers.items())[:: -1 if number % 2 else 1]
        for scenario, (server, program) in itertools.product(options.scenarios, order):
            # Loading kine takes as long as half a round.
            runs_once = scenario in SINGLE_ROUND_SCENARIOS or program.kind == Kind.KINE
            if program.kind in SCENARIOS[scenario][1] and not (runs_once and number > 0):
                for name, value in measured(scenario, server, program).items():
                    results[server].setdefault(f"{scenario}.{name}", []).append(value)
    print(table(results))
    if options.json:
        options.json.write_text(json.dumps(results) + "\n")


if __name__ == "__main__":
    main()
