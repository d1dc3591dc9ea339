#!/usr/bin/env python3
"""Run the chart's upgrade hook against a mock of five idle members. test_chart.py runs it against three real ones."""

import os
import subprocess
import tempfile
from pathlib import Path

from test_chart import DOMAIN, TIMEOUT_SECONDS, render

MEMBERS = range(5)
# This reevectl always picks the first endpoint. A hung member reports its stall three election timeouts after a write, and
# a partitioned one has missed the last scale-up. Waiting pods join one at a time, each when no surplus member is left.
MOCKS = {
    "reevectl": """
        pod=${ETCDCTL_ENDPOINTS#*//}
        case $* in *--consistency=s) ;; *) [ ! -e "${pod%%.*}.partitioned" ] || exit 1 ;; esac
        [ ! -e "${pod%%.*}.partitioned" ] || [ "$REPLICAS" = 5 ] || exec head -n "$REPLICAS" members
        case "$1 $2" in
            del*) touch written && $COMMITS ;;
            "member remove") $COMMITS && sed -i "/^$3,/d" members ;;
            *) cat members ;;
        esac
    """,
    "sleep": """
        [ ! -e written ] || [ "$1" -le "$STALL_DELAY" ] || touch stalled
        grep -q "^a[$REPLICAS-9]" members || { head -n 1 waiting >>members; sed -i 1d waiting; }
    """,
    "wget": """
        pod=${3#*//} pod=${pod%%.*}
        case $3 in */readyz*) [ -e "$pod.metrics" ] && [ ! -e "$pod.partitioned" ]; exit ;; esac
        cat "$pod.metrics"
        [ ! -e stalled ] || [ ! -e "$pod.hung" ] || echo 'reeve_server_stalled 1'
    """,
}


def member_line(pod):
    url = f"https://db-{pod}.{DOMAIN}"
    return f"a{pod}, started, db-{pod}, {url}:2380, {url}:2379, false\n"


def is_allowed(
    *,
    hung=None,
    partitioned=None,
    broken_links=(),
    election_timeout_ms=1000,
    replicas=5,
    old_replicas=None,
    values="",
    voters=MEMBERS,
    waiting=(),
    restarts=True,
    removes=True,
):
    """`partitioned` does not reach the leader, and `waiting` pods try to join. A refusal must fail the Job without a retry."""
    old_replicas = old_replicas or len(voters)
    values += f",env.ETCD_ELECTION_TIMEOUT={election_timeout_ms}" * (election_timeout_ms != 1000)
    job = render(replicas, upgrade=True, values=values)["Job"]["spec"]
    [container] = job["template"]["spec"]["containers"]
    [rule] = job["podFailurePolicy"]["rules"]
    assert rule["action"] == "FailJob"
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        for program, script in MOCKS.items():
            (root / program).write_text(f"#!/bin/sh\n{script}")
            (root / program).chmod(0o755)
        (root / f"db-{hung}.hung").touch()
        (root / f"db-{partitioned}.partitioned").touch()
        for pod in voters:
            peers = {peer: int({pod, peer} not in broken_links) for peer in voters if peer != pod}
            lines = [f'etcd_network_active_peers{{Local="a{pod}",Remote="a{peer}"}} {active}\n' for peer, active in peers.items()]
            (root / f"db-{pod}.metrics").write_text("".join(lines))
        (root / "members").write_text("".join(map(member_line, voters)))
        (root / "waiting").write_text("".join(map(member_line, waiting)))
        env = {variable["name"]: variable["value"] for variable in container["env"] if "value" in variable}
        env |= {"PATH": f"{root}:{os.environ['PATH']}", "STALL_DELAY": str(3 * election_timeout_ms // 1000)}
        env["COMMITS"] = "true" if len(set(voters) - {hung, partitioned}) > len(voters) // 2 else "false"
        env |= {"OLD_REPLICAS": str(old_replicas), "POD_CHECKSUM": "other" if restarts else env["NEW_POD_CHECKSUM"]}
        command = [word.replace("$$", "$") for word in container["command"]]
        result = subprocess.run(command, env=env, cwd=root, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        # Some time passes before the pods are deleted.
        subprocess.run([root / "sleep", "1"], env=env, cwd=root, check=True)
        remaining = [pod for pod in voters if pod < replicas or result.returncode != 0 or not removes]
        assert (root / "members").read_text() == "".join(map(member_line, remaining))
    is_final_refusal = "would end the quorum" in result.stderr and result.returncode in rule["onExitCodes"]["values"]
    assert result.returncode == 0 or is_final_refusal or "cannot scale down" in result.stderr, result.stderr
    assert max(voters) < replicas or "roll back with --no-hooks" not in result.stderr, "that would not remove the surplus members"
    return result.returncode == 0


def main():
    assert is_allowed(hung=0) and is_allowed(partitioned=0), "five members tolerate one fault and a restart"
    assert not is_allowed(hung=0, partitioned=1)
    assert not is_allowed(hung=1, partitioned=0), "the write goes to another member if the first is partitioned"
    assert is_allowed(hung=0, election_timeout_ms=5000)
    assert not is_allowed(hung=0, partitioned=1, election_timeout_ms=5000), "the hook waits until a stall is reported"
    assert is_allowed(broken_links=[{3, 0}, {3, 1}, {3, 2}]), "one member's broken links are one fault"
    assert not is_allowed(broken_links=[{0, 1}, {0, 4}, {3, 1}, {3, 4}]), "only db-2 connects two zones"
    assert is_allowed(partitioned=4, broken_links=[{4, 1}])
    assert not is_allowed(partitioned=4, broken_links=[{4, 1}], hung=0), "another leader would make db-4 ready without a repair"
    assert not is_allowed(hung=4, partitioned=0), "db-4 becomes ready whenever its volume works for a moment"
    assert is_allowed(partitioned=4, broken_links=[{4, pod} for pod in range(4)], hung=0), "the rollout waits until db-4 is repaired"
    assert is_allowed(voters=[0], replicas=3) and is_allowed(voters=[0, 1], replicas=3), "higher pods join before the restart"
    assert not is_allowed(voters=[1], replicas=3), "the rollout does not wait for db-0 to rejoin a forced new cluster"
    assert is_allowed(hung=0, partitioned=1, values=",allowQuorumLoss=true")
    assert not is_allowed(hung=0, replicas=2, values=",allowQuorumLoss=true"), "the setting permits only restarts"
    assert is_allowed(partitioned=0, replicas=3, restarts=False), "another pod provides the current member list"
    assert not is_allowed(partitioned=0, replicas=1, restarts=False)
    assert not is_allowed(hung=0, replicas=3) and is_allowed(hung=0, replicas=3, values=",allowQuorumLoss=true")
    assert is_allowed(hung=0, replicas=3, restarts=False) and is_allowed(partitioned=4, replicas=3, restarts=False)
    assert not is_allowed(hung=0, partitioned=4, replicas=3, restarts=False), "a rollout may be waiting for db-4"
    undo = {"replicas": 3, "old_replicas": 6, "restarts": False}
    assert is_allowed(voters=range(4), waiting=[4, 5], **undo), "pods that join during the hook are removed too"
    assert is_allowed(voters=range(3), waiting=[3], **undo) and is_allowed(voters=range(3), **undo)
    assert not is_allowed(voters=range(3), hung=0, **undo), "a rollout may be waiting for a pod that has never joined"
    leftover = {"voters": [0, 1, 2, 4], "partitioned": 4, "replicas": 3, "old_replicas": 3}
    assert is_allowed(restarts=False, **leftover) and not is_allowed(hung=0, **leftover)
    force = ",forceNewCluster=db-1"
    assert is_allowed(hung=0, values=force, removes=False, **leftover), "a cluster that only serves reads must be recoverable"
    assert not is_allowed(partitioned=1, restarts=False, values=force), "the other members have writes that db-1 lacks"
    assert is_allowed(partitioned=1, restarts=False, values=force + ",allowQuorumLoss=true")
    assert is_allowed(voters=[0, 1], hung=0, replicas=1, old_replicas=1, removes=False), "a leftover member must not block a recovery"
    assert not is_allowed(voters=[0, 1], hung=0, replicas=1)
    print("ok: the hook's decisions for five members")


if __name__ == "__main__":
    main()
