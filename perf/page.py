"""Generates docs/performance.md and the README's headline figures from the results of one run."""

import json
import statistics
import string
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from kubernetes import Rounds, shown, table
from servers import ROOT

HEADLINES = [
    ("Writes per second, with watches and lists", "full.writes_per_second"),
    ("Server CPU per write (µs)", "full.server_cpu_us_per_write"),
    ("Database size at 500 writes/s (MB)", "steady.database_mb"),
]


def markdown_table(headings: list[str], rows: dict[str, list[float]]) -> str:
    lines = [f"| {' | '.join(headings)} |", "|---|" + "---:|" * (len(headings) - 1)]
    lines += [f"| {title} | {' | '.join(map(shown, values))} |" for title, values in rows.items()]
    return "\n".join(lines)


def failover_table(figures: dict[str, list[float]]) -> str:
    servers = [figures["etcd_ms"], figures["reeve_ms"]]
    rows = {
        f"Median of {len(servers[0])} kills": [statistics.median(times) for times in servers],
        "Slowest": [max(times) for times in servers],
    }
    return markdown_table(["Time from `kill -9` of the leader to the next acknowledged write, ms", "etcd", "Reeve"], rows)


def migration_table(figures: dict[str, Any]) -> str:
    rows = {
        "Across all members": [figures["pause_seconds"]],
        "For a client that is connected to only one member": [max(figures["pause_seconds_by_member"])],
    }
    return markdown_table(["Longest time in which no write was acknowledged", "s"], rows)


def write_headlines(results: dict[str, Rounds]) -> None:
    readme = ROOT / "README.md"
    before, begin, rest = readme.read_text().partition("<!-- kubernetes -->")
    _, end, after = rest.partition("<!-- end of kubernetes -->")
    if not end:
        sys.exit("README.md lacks the markers of the Kubernetes table")
    servers = ["etcd", "Reeve"]
    rows = {title: [statistics.median(results[server][name]) for server in servers] for title, name in HEADLINES}
    heading = "[Kubernetes workload](docs/performance.md#kubernetes-workload) on the same host: 100,000 pods, 10 KB each"
    readme.write_text(f"{before}{begin}\n\n{markdown_table([heading, *servers], rows)}\n\n{end}{after}")


def render(run: Path) -> None:
    figures = {name: json.loads((run / f"{name}.json").read_text()) for name in ("kubernetes", "failover", "migration")}
    # The page describes one commit. An earlier Reeve is measured only to detect regressions.
    figures["kubernetes"].pop("Baseline", None)
    page = string.Template((ROOT / "perf/page.md.in").read_text()).substitute(
        everyday=(run / "everyday.md").read_text().strip(),
        kubernetes=table(figures["kubernetes"]),
        failover=failover_table(figures["failover"]),
        migration=migration_table(figures["migration"]),
    )
    write_headlines(figures["kubernetes"])
    (ROOT / "docs/performance.md").write_text(page)
    # `perf/run readme` publishes the newest run in a directory, so give it a directory with only this run.
    with tempfile.TemporaryDirectory() as results:
        (Path(results) / run.name).symlink_to(run)
        subprocess.run([ROOT / "perf/run", "readme", f"--results={results}"], check=True)
