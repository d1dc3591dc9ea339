#!/usr/bin/env python3
"""Run etcd's tests/e2e with reeve, reevectl and reeveutl in place of etcd, etcdctl and etcdutl.

Needs Go, curl, unshare and ip. REEVE_BIN, REEVECTL_BIN and REEVEUTL_BIN name the programs (default: a release build).

Each test runs in its own network namespace with only loopback. The command fails unless the tests that fail or are
skipped are exactly those that etcd_e2e.md lists.
"""

import argparse
import re
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import go_tests
from go_tests import OUTPUT, ROOT, TARGET

MODULE = ROOT / "tools/testing/suites/etcd"
ETCD_TESTS = "go.etcd.io/etcd/tests/v3"
LOGS = OUTPUT / "etcd-e2e-logs"
# The tests whose latest result was unexpected, one per line.
UNEXPECTED = LOGS / "unexpected.txt"
PROGRAMS = {"etcd": "reeve", "etcdctl": "reevectl", "etcdutl": "reeveutl"}
SAMPLE_CONFIG = "etcd.conf.yml.sample"

# These tests measure latency or start hundreds of processes, so they run one at a time.
RUN_ALONE = ("TestWatchDelay", "TestCurlV3_MaxStreams")
# Tests that depend on one of etcd's own tools. etcd_e2e.md gives the reasons.
ETCD_TOOLS = {
    "TestCtlV3GetRevokedCRL": "etcdctl",
    "TestCtlV3GetRevokedCRLGRPCOnly": "etcdctl",
}
# These tests have 20 seconds to exceed a quota, with one process per put. Their values compress so well that this would take
# hundreds of puts instead of a few.
WITHOUT_COMPRESSION = ("TestHTTPHealthHandler", "TestHTTPLivezReadyzHandler")


@dataclass(frozen=True)
class Listed:
    """A test or subtest that etcd_e2e.md lists. The entry covers all its subtests that have this status."""

    pattern: str
    status: str

    def belongs_to(self, top_level_test: str) -> bool:
        return fnmatchcase(top_level_test, self.pattern.split("/")[0])

    def covers(self, name: str, status: str) -> bool:
        return status == self.status and (fnmatchcase(name, self.pattern) or fnmatchcase(name, self.pattern + "/*"))


def read_listed() -> list[Listed]:
    statuses = {"Fails": "FAIL", "Skipped": "SKIP"}
    page = (ROOT / "tools/testing/suites/etcd_e2e.md").read_text()
    rows = re.findall(r"^\| (`Test[^|]+) \| (Fails|Skipped) \| [^|]+ \|$", page, re.MULTILINE)
    return [Listed(pattern, statuses[result]) for tests, result in rows for pattern in re.findall(r"`(.+?)`", tests)]


def differences(test: str, results: dict[str, str], listed: list[Listed]) -> list[str]:
    """How the results of a top-level test differ from the list.

    >>> differences("TestA", {"TestA/b": "SKIP", "TestA/c": "FAIL"}, [Listed("Test*", "SKIP")])
    ['unlisted FAIL: TestA/c']
    >>> differences("TestA", {"TestA": "PASS"}, [Listed("TestA", "FAIL"), Listed("TestB", "SKIP")])
    ['listed as FAIL, but did not have that result: TestA']
    >>> differences("TestA", {"TestA/b": "FAIL", "TestA/c": "FAIL"}, [Listed("TestA/b", "FAIL")])
    ['unlisted FAIL: TestA/c']
    """
    entries = [entry for entry in listed if entry.belongs_to(test)]
    unlisted = [
        f"unlisted {status}: {name}"
        for name, status in results.items()
        if status != "PASS" and not any(entry.covers(name, status) for entry in entries)
    ]
    stale = [
        f"listed as {entry.status}, but did not have that result: {entry.pattern}"
        for entry in entries
        if not any(entry.covers(name, status) for name, status in results.items())
    ]
    return unlisted + stale


def repository_files() -> dict[str, Path]:
    """The files that the tests use, by their paths in etcd's repository."""
    files = {f"bin/{etcd_name}": go_tests.reeve_program(name) for etcd_name, name in PROGRAMS.items()}
    files["tests/fixtures"] = go_tests.module_directory(MODULE, ETCD_TESTS) / "fixtures"
    # The sample is in etcd's root module, which the benchmark already depends on.
    files[SAMPLE_CONFIG] = go_tests.module_directory(ROOT / "perf/etcd/benchmark", "go.etcd.io/etcd/v3") / SAMPLE_CONFIG
    return files


def summary_status(results: dict[str, str]) -> str:
    return next(status for status in ("FAIL", "SKIP", "PASS") if status in results.values())


def run_test(binary: Path, test: str, files: dict[str, Path], timeout: int) -> dict[str, str]:
    if tool := ETCD_TOOLS.get(test):
        files = {**files, f"bin/{tool}": TARGET / "oracle" / tool}
    # Each test has its own tree, because some create a data directory in the working directory.
    with tempfile.TemporaryDirectory() as scratch:
        for directory in ("bin", "tests/e2e"):
            Path(scratch, directory).mkdir(parents=True)
        for path, target in files.items():
            Path(scratch, path).symlink_to(target)
        flags = [f"-test.run=^{test}$", f"-test.timeout={timeout}s"]
        environment = {"HOME": scratch, "TMPDIR": scratch}
        if test in WITHOUT_COMPRESSION:
            environment["ETCD_COMPRESS_VALUES"] = "false"
        results = go_tests.run(binary, flags, Path(scratch, "tests/e2e"), environment, LOGS / f"{test}.log")
    print(f"{summary_status(results)} {test}\n", end="", flush=True)
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pattern", nargs="?", default=".", help="regular expression that selects top-level tests")
    parser.add_argument("--failed", action="store_true", help="run only the tests whose latest result was unexpected")
    parser.add_argument("--jobs", type=int, default=4, help="tests to run at once (default: 4)")
    parser.add_argument("--timeout", type=int, default=300, help="seconds per test (default: 300)")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    binary = go_tests.build(MODULE, f"{ETCD_TESTS}/e2e", "etcd-e2e")
    all_tests = re.findall(r"^Test\w+$", subprocess.check_output([binary, "-test.list=."], text=True), re.MULTILINE)
    listed = read_listed()
    for entry in listed:
        if not any(entry.belongs_to(test) for test in all_tests):
            sys.exit(f"etcd_e2e.md lists {entry.pattern}, which is not a test")
    unexpected = set(UNEXPECTED.read_text().split()) if UNEXPECTED.exists() else set()
    tests = [test for test in all_tests if re.search(options.pattern, test) and (test in unexpected or not options.failed)]
    if not tests:
        sys.exit("no test is selected")
    files = repository_files()
    if any(test in ETCD_TOOLS for test in tests):
        subprocess.check_call([ROOT / "perf/etcd/build"])

    results: dict[str, dict[str, str]] = {}
    for jobs, runs_alone in ((options.jobs, False), (1, True)):
        batch = [test for test in tests if test.startswith(RUN_ALONE) == runs_alone]
        with ThreadPoolExecutor(jobs) as pool:
            results.update(zip(batch, pool.map(lambda test: run_test(binary, test, files, options.timeout), batch), strict=True))

    found = {test: lines for test in tests if (lines := differences(test, results[test], listed))}
    UNEXPECTED.write_text("".join(f"{test}\n" for test in sorted(unexpected.difference(tests).union(found))))
    for test, lines in found.items():
        print(*lines, f"  see {LOGS / test}.log", sep="\n")
    counts = Counter(summary_status(result) for result in results.values())
    print(f"{len(tests)} tests: {counts['PASS']} passed, {counts['FAIL']} failed, {counts['SKIP']} skipped in whole or in part")
    print(f"{len(found)} tests differ from etcd_e2e.md")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
