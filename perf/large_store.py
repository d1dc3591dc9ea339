#!/usr/bin/env python3
"""Take a store that is larger than memory through a restart, a compaction, a snapshot and a new member.

Every pod is listed and checked after the load, after the compaction and on the new member, and the
members' hashes are compared. Needs `cargo build --release`, `perf/etcd/build`, and free disk space
of 1.5 times the data. Prints the time of each step.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from servers import BENCH, ROOT, free_port

PODS_PER_GB = 100_000
STEP_TIMEOUT_SECONDS = 1800


@dataclass(frozen=True)
class Member:
    """The settings of a member."""

    name: str
    directory: Path
    url: str
    peer_url: str
    cgroup: Path | None

    @contextlib.contextmanager
    def running(self, *flags: str) -> Iterator[None]:
        """Run the member for the length of the block, and kill it at the end."""
        command = [str(ROOT / "target/release/reeve"), f"--name={self.name}"]
        command += [f"--data-dir={self.directory / self.name}", f"--quota-backend-bytes={1 << 39}"]
        command += [f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}"]
        command += [f"--listen-peer-urls={self.peer_url}", f"--initial-advertise-peer-urls={self.peer_url}"]
        if self.cgroup:
            command = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.cgroup / "cgroup.procs"), *command]
        with subprocess.Popen([*command, *flags], stderr=subprocess.DEVNULL) as process:
            try:
                yield
            finally:
                process.kill()

    def etcdctl(self, *arguments: str, timeout: float = STEP_TIMEOUT_SECONDS) -> str:
        command = [str(ROOT / "target/oracle/etcdctl"), f"--endpoints={self.url}", f"--command-timeout={timeout}s"]
        return subprocess.run([*command, *arguments], check=True, capture_output=True, text=True).stdout

    def status(self) -> dict[str, int]:
        status = json.loads(self.etcdctl("endpoint", "status", "-w", "json"))[0]["Status"]
        return {"revision": status["header"]["revision"], "bytes": status["dbSizeInUse"]}

    def wait_for_read(self) -> None:
        """Wait until a linearizable read succeeds."""
        deadline = time.monotonic() + STEP_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            with contextlib.suppress(subprocess.CalledProcessError):
                self.etcdctl("get", "key", timeout=0.5)
                return
            time.sleep(0.1)
        sys.exit(f"{self.name} does not serve")

    def bench(self, *arguments: str) -> dict[str, float]:
        result = self.directory / "result.json"
        command = [str(BENCH), "kubernetes", "--nodes=5000", f"--endpoints={self.url}", "--timeout=600s", "--quiet"]
        subprocess.run([*command, f"--json={result}", *arguments], check=True, stdout=subprocess.DEVNULL)
        return dict(json.loads(result.read_text()))

    def hash_at(self, revision: int) -> int:
        printed = self.etcdctl("endpoint", "hashkv", f"--rev={revision}", "-w", "json")
        return int(json.loads(printed)[0]["HashKV"]["hash"])


@contextlib.contextmanager
def timed(step: str) -> Iterator[None]:
    start = time.monotonic()
    yield
    print(f"{step}: {time.monotonic() - start:.1f} s", flush=True)


def check_pods(member: Member, expected: float) -> None:
    with timed(f"list and check all pods on {member.name}"):
        found = member.bench("--no-load", "--list=stream")["pods_checked"]
    if found != expected:
        sys.exit(f"{member.name} has {found:.0f} pods instead of {expected:.0f}")


def add_member(first: Member, second: Member, pods: float) -> None:
    added = first.etcdctl("member", "add", second.name, f"--peer-urls={second.peer_url}", "--learner", "-w", "json")
    member_id = f"{json.loads(added)['member']['ID']:x}"
    cluster = f"--initial-cluster={first.name}={first.peer_url},{second.name}={second.peer_url}"
    with second.running(cluster, "--initial-cluster-state=existing"):
        with timed("a new member catches up"):
            deadline = time.monotonic() + STEP_TIMEOUT_SECONDS
            while time.monotonic() < deadline:
                with contextlib.suppress(subprocess.CalledProcessError):
                    first.etcdctl("member", "promote", member_id)
                    break
                time.sleep(1)
            second.wait_for_read()
        check_pods(second, pods)
        revision = first.status()["revision"]
        with timed("HashKV on both members"):
            if first.hash_at(revision) != second.hash_at(revision):
                sys.exit("the members' hashes differ")


def run(first: Member, second: Member, gigabytes: float) -> None:
    alone = f"--initial-cluster={first.name}={first.peer_url}"
    with first.running(alone):
        first.wait_for_read()
        with timed("load, update for 20 s, list and check"):
            loaded = first.bench(f"--pods={int(gigabytes * PODS_PER_GB)}", "--duration=20s", "--list=pages")
        print(f"{loaded['pods_gb']:.1f} GB of pods take {first.status()['bytes'] / 1e9:.1f} GB", flush=True)
    with first.running(alone):
        with timed("restart after SIGKILL"):
            first.wait_for_read()
        with timed("physical compaction"):
            first.etcdctl("compact", "--physical", str(first.status()["revision"]))
        check_pods(first, loaded["pods_checked"])
        snapshot = first.directory / "snapshot.db"
        with timed("snapshot"):
            first.etcdctl("snapshot", "save", str(snapshot))
        print(f"the snapshot has {snapshot.stat().st_size / 1e9:.1f} GB", flush=True)
        snapshot.unlink()
        add_member(first, second, loaded["pods_checked"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=float, default=30, help="logical size of the pods")
    parser.add_argument("--cgroup", type=Path, help="a cgroup with a memory limit, for both members")
    options = parser.parse_args()
    os.environ["ETCDCTL_DIAL_TIMEOUT"] = "0.5s"
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as directory:
        urls = [f"http://127.0.0.1:{free_port()}" for _ in range(4)]
        first = Member("first", Path(directory), urls[0], urls[1], options.cgroup)
        second = Member("second", Path(directory), urls[2], urls[3], options.cgroup)
        run(first, second, options.gigabytes)


if __name__ == "__main__":
    main()
