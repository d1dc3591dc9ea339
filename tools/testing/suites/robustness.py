#!/usr/bin/env python3
"""Run etcd's robustness framework against Reeve: its exploratory and regression scenarios, and all its validators.

Needs Go, unshare and ip. REEVE_BIN names the server (default: a release build). The tests run in a network namespace with
only loopback. The command fails if a scenario fails or is skipped, and saves the data directories and the clients'
histories of failed scenarios. The framework also fails a scenario if the machine is too busy to reach its request rate.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import go_tests
from go_tests import OUTPUT, ROOT, TARGET

MODULE = ROOT / "tools/testing/suites/etcd"
LOG = OUTPUT / "robustness.log"
REPORTS = OUTPUT / "robustness-reports"


def wal_converter() -> str:
    """The program in WAL_TO_ETCD_BIN, or else a debug build of tools/utl/examples/wal_to_etcd.rs."""
    if "WAL_TO_ETCD_BIN" in os.environ:
        return os.path.abspath(os.environ["WAL_TO_ETCD_BIN"])
    subprocess.check_call(["cargo", "build", "--quiet", "--locked", "--workspace", "--example", "wal_to_etcd"], cwd=ROOT)
    return str(TARGET / "debug/examples/wal_to_etcd")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pattern", nargs="?", default=".", help="selects scenarios, as in `go test -run`")
    options = parser.parse_args()
    server, converter = go_tests.reeve_program("reeve"), wal_converter()
    binary = go_tests.build(MODULE, "./robustness", "robustness")
    certificates = go_tests.module_directory(MODULE, "go.etcd.io/etcd/tests/v3") / "fixtures"
    shutil.rmtree(REPORTS, ignore_errors=True)
    print(f"logging to {LOG}", flush=True)
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "etcd").symlink_to(server)
        environment = {"TMPDIR": scratch, "RESULTS_DIR": str(REPORTS), "WAL_TO_ETCD_BIN": converter}
        flags = [f"-bin-dir={scratch}", f"-cert-dir={certificates}", f"-test.run={options.pattern}", "-test.timeout=1h"]
        results = go_tests.run(binary, flags, Path(scratch), environment, LOG)

    for name, status in results.items():
        print(status, name)
    log = LOG.read_text(errors="replace")
    validated = re.findall(r"validated (\d+) operations and (\d+) watch events", log)
    operations, events = (sum(int(counts[column]) for counts in validated) for column in (0, 1))
    snapshots = sum(map(int, re.findall(r"snapshots received after the partition: (\d+)", log)))
    passed = list(results.values()).count("PASS")
    print(f"{passed} of {len(results)} scenarios passed: {operations} operations, {events} watch events, {snapshots} snapshots")
    # A pattern that matches no scenario would otherwise pass.
    return 0 if passed == len(results) == len(validated) else 1


if __name__ == "__main__":
    sys.exit(main())
