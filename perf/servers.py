"""Starts the servers that the benchmark scripts compare, and runs reeve-bench against them."""

import contextlib
import enum
import json
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
BENCH = ROOT / "target/release/reeve-bench"
START_TIMEOUT_SECONDS = 60

# kine's default settings for SQLite, except that each transaction is fsynced.
SQLITE_OPTIONS = "_journal_mode=WAL&_busy_timeout=30000&_synchronous=FULL&_txlock=immediate&_stmt_cache_size=20&cache=shared"


class Kind(enum.Enum):
    """The products that are compared. The baseline is an earlier Reeve."""

    ETCD = enum.auto()
    REEVE = enum.auto()
    BASELINE = enum.auto()
    KINE = enum.auto()
    VALKEY = enum.auto()


@dataclass(frozen=True)
class Program:
    """A server binary."""

    kind: Kind
    path: Path


@dataclass(frozen=True)
class Server:
    """A running server that implements the etcd API."""

    pid: int
    url: str
    directory: Path

    def bench(self, arguments: str) -> dict[str, Any]:
        """Run reeve-bench and return its JSON result."""
        result = self.directory / "result.json"
        command = [str(BENCH), *arguments.split(), f"--endpoints={self.url}", f"--server-pid={self.pid}"]
        command += ["--timeout=120s", "--quiet", f"--json={result}"]
        command += ["--insecure-skip-tls-verify"] * self.url.startswith("https")
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        return dict(json.loads(result.read_text()))


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def listening(command: list[str], port: int) -> Iterator[int]:
    """Run a server for the length of the block, from when its port accepts connections. Yields its process ID."""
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
            # Wait for the first election.
            time.sleep(1.5)
            yield process.pid
        finally:
            process.kill()


def etcd_flags(directory: Path, url: str) -> list[str]:
    peer = f"http://127.0.0.1:{free_port()}"
    flags = [f"--data-dir={directory}/data", f"--quota-backend-bytes={16 << 30}"]
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    return [*flags, f"--initial-cluster=default={peer}"]


def kine_flags(directory: Path, port: int) -> list[str]:
    flags = [f"--listen-address=127.0.0.1:{port}", f"--endpoint=sqlite://{directory}/state.db?{SQLITE_OPTIONS}"]
    # With an interval of 0, kine compacts when a client asks it to, as the other servers do.
    return [*flags, "--metrics-bind-address=0", "--compact-interval=0"]


@contextlib.contextmanager
def started(program: Program, directory: Path, *flags: str, tls: bool = False) -> Iterator[Server]:
    """Run a server with an empty store in `directory` for the length of the block."""
    directory.mkdir(exist_ok=True)
    port = free_port()
    url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
    is_kine = program.kind == Kind.KINE
    command = [str(program.path), *(kine_flags(directory, port) if is_kine else etcd_flags(directory, url)), *flags]
    if tls:
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout key.pem -out cert.pem"
        subprocess.run(["openssl", *request.split()], cwd=directory, check=True, capture_output=True)
        prefix = "--server-" if is_kine else "--"
        command += [f"{prefix}cert-file={directory}/cert.pem", f"{prefix}key-file={directory}/key.pem"]
    with listening(command, port) as pid:
        yield Server(pid, url, directory)
