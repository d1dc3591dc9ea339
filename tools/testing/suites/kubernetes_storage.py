#!/usr/bin/env python3
"""Run the tests of Kubernetes' storage layer (k8s.io/apiserver, pkg/storage/etcd3 and cacher) against Reeve.

Needs Go 1.27, unshare and ip. REEVE_BIN names the server (default: a release build). The tests are unmodified: the module in
kubernetes-storage/etcd-server replaces their embedded etcd. They run in a network namespace with only loopback. The command
fails if a test fails, or if no test has started the server.
"""

import argparse
import sys
import tempfile
from collections import Counter

import go_tests
from go_tests import OUTPUT, ROOT

MODULE = ROOT / "tools/testing/suites/kubernetes-storage"
APISERVER = "k8s.io/apiserver"
PACKAGES = ("etcd3", "cacher", "cacher/delegator")
# These generated packages take most of the build time, and the tests barely execute them.
UNOPTIMIZED = [f"-gcflags=k8s.io/{module}/...=-N -l -dwarf=false" for module in ("api", "client-go")]


def run_package(package: str, pattern: str, server: str) -> bool:
    """Run the tests of one package, and return whether they passed."""
    file_name = "kubernetes-" + package.replace("/", "-")
    binary = go_tests.build(MODULE, f"{APISERVER}/pkg/storage/{package}", file_name, *UNOPTIMIZED)
    sources = go_tests.module_directory(MODULE, APISERVER) / "pkg/storage" / package
    log = OUTPUT / f"{file_name}.log"
    with tempfile.TemporaryDirectory() as scratch:
        flags = [f"-test.run={pattern}", "-test.timeout=30m"]
        results = go_tests.run(binary, flags, sources, {"TMPDIR": scratch, "REEVE_BIN": server}, log)
    for name, status in results.items():
        if status != "PASS":
            print(status, name)
    counts = Counter(results.values())
    servers = log.read_text(errors="replace").count("started REEVE_BIN")
    print(f"{package}: {counts['PASS']} passed, {counts['FAIL']} failed, {counts['SKIP']} skipped, {servers} servers started")
    print(f"  see {log}", flush=True)
    return counts["FAIL"] == 0 and servers > 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("package", nargs="?", choices=PACKAGES, help="the package to test (default: all)")
    parser.add_argument("pattern", nargs="?", default=".", help="selects tests, as in `go test -run`")
    options = parser.parse_args()
    server = str(go_tests.reeve_program("reeve"))
    packages = [options.package] if options.package else PACKAGES
    passed = [run_package(package, options.pattern, server) for package in packages]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
