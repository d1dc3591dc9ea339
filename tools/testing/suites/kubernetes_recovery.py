#!/usr/bin/env python3
"""Lose writes under a running kube-apiserver, and recover with the plain commands of the manual.

The cluster is restored twice from one snapshot, and then forced from a survivor that lagged. Each
recovery loses 50 ConfigMaps, and 10 others are created afterwards. The test fails unless
kube-apiserver then lists exactly the objects that exist, also from its cache, and tells a watcher
that resumes from before the loss to list again. It fails with --no-jump, which shows the harm of
revisions that are issued again.

Needs ip, openssl, unshare and kube-apiserver:

    micromamba create -y -p target/kubernetes -c conda-forge kubernetes-server=1.34.3

REEVE_BIN (default: target/release/reeve) and KUBERNETES_BIN_DIR (target/kubernetes/bin) override
the locations; reevectl and reeveutl must be next to the server. Data goes to TMPDIR, logs
to target/suites.
"""

import argparse
import contextlib
import functools
import json
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from kubeadm_switch import KUBERNETES, REEVE, ROOT, Failure, require, retry, run
from kubernetes_undo import LOGS, ControlPlane, isolate, path_of, process

CONFIG_MAPS = path_of("configmaps", "default")
MEMBERS = (1, 2, 3)
SURVIVOR = 3


def url(member: int, port: int) -> str:
    return f"http://127.0.0.{member}:{port}"


class Cluster:
    def __init__(self, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.directory = directory
        self.cleanup = cleanup
        self.members: dict[int, subprocess.Popen[bytes]] = {}
        self.starts = 0

    def membership(self, member: int) -> list[str]:
        """The flags that the server and a restore share."""
        return [
            f"--name=m{member}",
            f"--data-dir={self.directory}/m{member}",
            f"--initial-advertise-peer-urls={url(member, 2380)}",
            "--initial-cluster=" + ",".join(f"m{each}={url(each, 2380)}" for each in MEMBERS),
        ]

    def start(self, member: int, *flags: str) -> None:
        command = [
            str(REEVE),
            *self.membership(member),
            f"--listen-client-urls={url(member, 2379)}",
            f"--advertise-client-urls={url(member, 2379)}",
            f"--listen-peer-urls={url(member, 2380)}",
            *flags,
        ]
        self.starts += 1
        log = f"recovery-{self.starts}-m{member}.log"
        self.members[member] = self.cleanup.enter_context(process(command, log))

    def kill(self, member: int) -> None:
        self.members[member].kill()
        self.members[member].wait()

    def restore(self, snapshot: Path, flags: list[str]) -> None:
        for member in MEMBERS:
            self.kill(member)
        for member in MEMBERS:
            shutil.rmtree(self.directory / f"m{member}")
            run(REEVE.with_name("reeveutl"), "snapshot", "restore", snapshot, *self.membership(member), *flags)
            self.start(member)

    def wait_until_current(self, member: int) -> None:
        """The probe is a linearizable read."""
        retry(lambda: urllib.request.urlopen(f"{url(member, 2379)}/readyz", timeout=30).close())


def create(kubernetes: ControlPlane, prefix: str, count: int) -> set[str]:
    """A request can fail while kube-apiserver reconnects, and may still have taken effect."""

    def send(name: str) -> None:
        status, content = kubernetes.send("POST", CONFIG_MAPS, {"metadata": {"name": name}})
        require(status in (201, 409), f"creating {name}: {status} {content[:300]!r}")

    names = {f"{prefix}-{number}" for number in range(count)}
    for name in names:
        retry(functools.partial(send, name))
    return names


def check_lists(kubernetes: ControlPlane, expected: set[str]) -> None:
    for query in ("", "?resourceVersion=0"):
        listed = kubernetes.listing(CONFIG_MAPS + query).keys()
        require(listed == expected, f"list{query}: {len(listed - expected)} lost objects, {len(expected - listed)} missing")


def lose(kubernetes: ControlPlane, recovery: str, existing: set[str]) -> str:
    """Create the objects that a recovery will lose. Return the revision that a client has seen."""
    check_lists(kubernetes, existing | create(kubernetes, f"lost-{recovery}", 50))
    return str(kubernetes.request("GET", CONFIG_MAPS)["metadata"]["resourceVersion"])


def check_recovery(kubernetes: ControlPlane, recovery: str, kept: set[str], seen: str) -> set[str]:
    """Return the objects that exist afterwards."""
    expected = kept | create(kubernetes, f"new-{recovery}", 10)
    retry(lambda: check_lists(kubernetes, expected))

    _, events = kubernetes.send("GET", f"{CONFIG_MAPS}?watch=true&resourceVersion={seen}&timeoutSeconds=10")
    first = json.loads(events.splitlines()[0]) if events else {}
    require(first.get("object", {}).get("code") == 410, f"{recovery}: a resuming watcher got {events[:300]!r}")
    print(f"{recovery}: no lost object is listed", flush=True)
    return expected


def test(jumps: bool, cluster: Cluster) -> None:
    for member in MEMBERS:
        cluster.start(member)
    # The flag adds to the endpoint of member 1.
    servers = [f"--etcd-servers={url(2, 2379)},{url(3, 2379)}"]
    kubernetes = ControlPlane(cluster.directory, cluster.cleanup, servers)
    existing = kept = create(kubernetes, "kept", 5)

    snapshot = cluster.directory / "backup.db"
    cluster.wait_until_current(1)
    run(REEVE.with_name("reevectl"), f"--endpoints={url(1, 2379)}", "snapshot", "save", snapshot)
    for recovery in ("first-restore", "second-restore"):
        seen = lose(kubernetes, recovery, existing)
        cluster.restore(snapshot, [] if jumps else ["--bump-revision=0"])
        existing = check_recovery(kubernetes, recovery, kept, seen)

    cluster.wait_until_current(SURVIVOR)
    cluster.kill(SURVIVOR)
    seen = lose(kubernetes, "forced", existing)
    cluster.kill(1)
    cluster.kill(2)

    cluster.start(SURVIVOR, "--force-new-cluster", *([] if jumps else ["--force-new-cluster-bump-amount=0"]))
    cluster.wait_until_current(SURVIVOR)
    cluster.members[SURVIVOR].terminate()
    cluster.members[SURVIVOR].wait()
    cluster.start(SURVIVOR)
    check_recovery(kubernetes, "forced", existing, seen)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--no-jump", action="store_true", help="turn the revision jump off")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    for program in (REEVE, KUBERNETES / "kube-apiserver"):
        if not program.is_file():
            sys.exit(f"{program} does not exist: see --help")
    if not options.isolated:
        isolate()

    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        run("ip", "link", "set", "lo", "up")
        with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
            test(not options.no_jump, Cluster(Path(directory), cleanup))
    except Failure as failure:
        sys.exit(f"FAIL: {failure}\nlogs are in {LOGS.relative_to(ROOT)}")
    print("PASS")


if __name__ == "__main__":
    main()
