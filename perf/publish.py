#!/usr/bin/env python3
"""Run every benchmark of the performance page on the current commit, then generate that page.

Needs Rust, Go, openssl, 15 GB of free disk space, and root for a memory cgroup. Valkey is measured if it is installed. Benchmarks
that already have a result for this commit and day are skipped.
"""

import argparse
import datetime
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from page import render
from servers import BENCH, ROOT

# The number of rounds for each row of perf/run. Row 7 is slow, and its sizes hardly vary.
ROUNDS_BY_ROW = {1: 3, 2: 3, 3: 3, 4: 3, 6: 3, 7: 1}
REEVE = ROOT / "target/release/reeve"
CLUSTER_TESTS = "cargo test --workspace --locked --test cluster"
CLUSTER_BENCHMARKS = {"failover.json": "failover_benchmark", "migration.json": "switch_pause_benchmark"}


def execute(command: str, *arguments: Path | str, **environment: str) -> None:
    # The page describes the default settings, and the scripts expect the binaries in `target`.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("REEVE_", "CARGO_TARGET_DIR"))}
    subprocess.run([*command.split(), *arguments], cwd=ROOT, env=inherited | environment, check=True)


def git(arguments: str) -> str:
    return subprocess.run(["git", *arguments.split()], cwd=ROOT, check=True, capture_output=True, text=True).stdout.strip()


def run_directory() -> Path:
    """The directory in which perf/run stores today's results for this commit."""
    if git("status --porcelain --untracked-files=no"):
        sys.exit("the working tree has changes; commit them first, so that the page can name the measured commit")
    today = datetime.datetime.now(tz=datetime.UTC).date()
    return ROOT / "perf/results" / f"{today}-{git('rev-parse --short=12 HEAD')}"


def measured_rows(run: Path) -> set[int]:
    results = run / "results.json"
    rows = json.loads(results.read_text())["rows"] if results.exists() else []
    # A remark reports a failed measurement.
    return {row["number"] for row in rows if not row["measured"]["remarks"]}


def measure(baseline: Path | None) -> Path:
    run = run_directory()
    execute("cargo build --release --workspace --locked --bin reeve --bin reeve-bench")
    execute(f"{CLUSTER_TESTS} --no-run")
    execute("perf/etcd/build")
    execute("perf/kine/build")
    for row, rounds in ROUNDS_BY_ROW.items():
        if row not in measured_rows(run):
            if run_directory() != run:
                sys.exit("the commit or the date (UTC) has changed during the run; start it again")
            execute(f"perf/run row {row} --rounds={rounds}", REEVE_LAB_REEVE=str(REEVE), REEVE_LAB_BENCH=str(BENCH))
    for file, test in CLUSTER_BENCHMARKS.items():
        if not (run / file).exists():
            execute(f"{CLUSTER_TESTS} -- --ignored {test}", REEVE_BIN=str(REEVE), REEVE_FIGURES=str(run / file))
    if not (run / "everyday.md").exists():
        flags = [f"--valkey={valkey}"] if (valkey := shutil.which("valkey-server")) else []
        binaries = {"REEVE_LAB_REEVE": str(REEVE), "REEVE_LAB_BENCH": str(BENCH)}
        # The table is written as it grows, so only a complete one gets the final name.
        partial = run / "everyday.partial.md"
        execute("perf/run everyday --scenarios=cluster,saturation,density,iops --output", partial, *flags, **binaries)
        partial.rename(run / "everyday.md")
    if not (run / "kubernetes.json").exists():
        flags = [f"--baseline={baseline.resolve()}"] if baseline else []
        execute("perf/kubernetes.py --json", run / "kubernetes.json", *flags)
    return run


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--render", type=Path, metavar="DIRECTORY", help="only generate the page, from the results of this run")
    parser.add_argument("--baseline", type=Path, help="an earlier Reeve binary, whose figures are only recorded in kubernetes.json")
    options = parser.parse_args()
    if options.baseline and not options.baseline.is_file():
        parser.error(f"--baseline: {options.baseline} is not a file")
    render(options.render.resolve() if options.render else measure(options.baseline))


if __name__ == "__main__":
    main()
