"""Builds Go tests, runs them in a network namespace with only loopback, and reads their results."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
OUTPUT = TARGET / "suites"


def reeve_program(name: str) -> Path:
    """The program in NAME_BIN, or else the release build, which is brought up to date first."""
    configured = os.environ.get(f"{name.upper()}_BIN")
    if configured is None:
        subprocess.check_call(["cargo", "build", "--quiet", "--locked", "--release", "--bin", name], cwd=ROOT)
        return TARGET / "release" / name
    if not Path(configured).is_file():
        sys.exit(f"{name.upper()}_BIN: {configured} does not exist")
    return Path(configured).resolve()


def module_directory(module: Path, dependency: str) -> Path:
    """The source directory of a dependency of the Go module in `module`."""
    described = subprocess.check_output(["go", "mod", "download", "-json", dependency], cwd=module)
    return Path(json.loads(described)["Dir"])


def build(module: Path, package: str, name: str, *extra_flags: str) -> Path:
    """Compile the tests of a package, and return the test binary."""
    binary = OUTPUT / name
    flags = ["-mod=readonly", "-trimpath", "-vet=off", "-ldflags=-s -w", *extra_flags]
    subprocess.check_call(["go", "test", "-c", *flags, "-o", str(binary), package], cwd=module)
    return binary


def run(binary: Path, flags: Sequence[str], directory: Path, environment: Mapping[str, str], log: Path) -> dict[str, str]:
    """Run a test binary with its output in `log`. Return its results: see `parse_results`."""
    # The tests use fixed ports. The PID namespace ends the servers that a failed test leaves behind.
    isolate = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    if os.geteuid() != 0:
        isolate.append("--map-root-user")
    if mode := os.environ.get("REEVE_FOLLOWER_COMMIT"):
        environment = {"ETCD_FOLLOWER_COMMIT": mode, **environment}
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("wb") as output:
        exit_code = subprocess.call(
            [*isolate, "sh", "-c", 'ip link set lo up && "$@"', "sh", str(binary), "-test.v", *flags],
            cwd=directory,
            env={"PATH": os.environ["PATH"], **environment},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
    return parse_results(log.read_text(errors="replace"), exit_code)


def parse_results(log: str, exit_code: int) -> dict[str, str]:
    """The status (PASS, FAIL or SKIP) of each test and subtest, omitting a parent whose subtests account for its status.

    >>> parse_results("=== RUN   A\\n=== RUN   A/b\\n--- PASS: A (0s)\\n    --- SKIP: A/b (0s)\\nPASS\\n", 0)
    {'A/b': 'SKIP'}
    >>> parse_results("=== RUN   A\\n=== RUN   A/b\\n--- FAIL: A (0s)\\n    --- PASS: A/b (0s)\\nFAIL\\n", 1)
    {'A': 'FAIL', 'A/b': 'PASS'}
    >>> parse_results("=== RUN   A\\npanic: test timed out\\n", 2)
    {'A': 'FAIL'}
    >>> parse_results("=== RUN   A\\n--- PASS: A (0s)\\npanic: after A\\n", 2)
    {'A': 'PASS', '(process)': 'FAIL'}
    >>> parse_results("testing: warning: no tests to run\\nPASS\\n", 0)
    {'(process)': 'FAIL'}
    """
    # A test that was started but has no verdict was ended by a panic or a timeout.
    statuses = dict.fromkeys(re.findall(r"^=== RUN +(\S+)$", log, re.MULTILINE), "FAIL")
    for status, name in re.findall(r"^ *--- (PASS|FAIL|SKIP): (\S+) \(", log, re.MULTILINE):
        statuses[name] = status
    parents = {name.rsplit("/", depth)[0] for name in statuses for depth in range(1, name.count("/") + 1)}

    def has_failed_subtest(parent: str) -> bool:
        return any(status == "FAIL" and name.startswith(parent + "/") for name, status in statuses.items())

    results = {
        name: status
        for name, status in statuses.items()
        if name not in parents or status == "SKIP" or (status == "FAIL" and not has_failed_subtest(name))
    }
    # Some of etcd's tests signal a server and return without waiting for it. If such a test is the last one in its process,
    # etcd's goroutine leak check fails, whichever server is used.
    only_leaked_goroutines = "\nPASS\nUnexpected goroutines running" in log
    if not results or (exit_code != 0 and "FAIL" not in results.values() and not only_leaked_goroutines):
        results["(process)"] = "FAIL"
    return results
