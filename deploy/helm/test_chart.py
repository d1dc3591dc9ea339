#!/usr/bin/env python3
"""Run the pod commands that the Helm chart renders, as processes, through a cluster's life.

Each pod gets a network namespace of its own on a private bridge. Run it as root, with helm on PATH:
`unshare --net --mount deploy/helm/test_chart.py target/debug`.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
DOMAIN = "db-headless.infra.svc.cluster.local"
PASSWORD = "it's a $ecret: `true`"
PODS = 4
POD_DELETION_DELAY_SECONDS = 15
TIMEOUT_SECONDS = 120
VALUES = (
    "image.repository=example.org/reeve,tls.enabled=true,tls.issuerRef.name=ca,auth.existingSecret=root,"
    "backup.enabled=true,backup.existingClaim=backups,monitoring.serviceMonitor=true,monitoring.alerts=true"
)


def run(command, **options):
    return subprocess.run(command.split(), check=True, capture_output=True, text=True, **options)


def render(replicas, *, upgrade, values=""):
    command = f"helm template db {HERE}/reeve --namespace infra --set {VALUES},replicas={replicas}{values}"
    documents = yaml.safe_load_all(run(command + " --is-upgrade" * upgrade).stdout)
    return {document["kind"]: document for document in documents if document}


def wait_until(what, condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)
    print(f"ok: {what}", flush=True)


class Cluster:
    def __init__(self, root, binaries):
        self.root, self.pods, self.uids = root, {}, {}
        # The image has BusyBox, which is called as: httpd -f -p PORT -h DIRECTORY
        (root / "httpd").write_text(f'#!/bin/sh\nexec {sys.executable} -m http.server "$3" --directory "$5" 2>/dev/null\n')
        (root / "httpd").chmod(0o755)
        self.path = f"{binaries}:{root}:{HERE.parent}/image:{os.environ['PATH']}"
        self.objects = render(3, upgrade=False)
        self.hosts = root / "hosts"
        self.make_network()
        self.make_certificate()
        (root / "peer-secret").mkdir()
        (root / "peer-secret/password").write_text(PASSWORD)

    def make_network(self):
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "run it under unshare"
        run("mount -t tmpfs none /run")
        for step in ("link set lo up", "link add hub up type bridge", "addr add 10.9.0.1/24 dev hub"):
            run(f"ip {step}")
        hosts = "127.0.0.1 localhost\n"
        for pod in range(PODS):
            run(f"ip netns add pod{pod}")
            run(f"ip link add pod{pod} up master hub type veth peer eth0 netns pod{pod}")
            for step in ("link set lo up", "link set eth0 up", f"addr add 10.9.0.1{pod}/24 dev eth0"):
                run(f"ip -n pod{pod} {step}")
            hosts += f"10.9.0.1{pod} db-{pod}.{DOMAIN}\n"
        for name, text in (("hosts", hosts), ("resolv.conf", "nameserver 127.0.0.1\n")):
            (self.root / name).write_text(text)
            run(f"mount --bind {self.root / name} /etc/{name}")

    def make_certificate(self):
        """What cert-manager would issue for the chart's Certificate."""
        names = ",".join(f"DNS:{name}" for name in self.objects["Certificate"]["spec"]["dnsNames"])
        (self.root / "tls").mkdir()
        request = "openssl req -x509 -newkey rsa:2048 -nodes"
        run(f"{request} -subj /CN=ca -keyout ca.key -out ca.crt", cwd=self.root / "tls")
        run(
            f"{request} -subj /O=db -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key"
            f" -addext subjectAltName={names} -addext basicConstraints=CA:FALSE"
            " -addext extendedKeyUsage=serverAuth,clientAuth",
            cwd=self.root / "tls",
        )
        run(f"{request} -subj /CN=app -keyout app.key -out app.crt -CA ca.crt -CAkey ca.key", cwd=self.root / "tls")

    def container(self, template, pod="", uid=""):
        """The command and environment of a pod's container, with its volumes below the root."""
        container = template["spec"]["containers"][0]
        env = {"PATH": self.path}
        if "envFrom" in container:
            env |= self.objects["ConfigMap"]["data"]
        fields = {"metadata.name": pod, "metadata.uid": uid}
        for variable in container["env"]:
            field = variable.get("valueFrom", {}).get("fieldRef")
            env[variable["name"]] = variable.get("value", fields[field["fieldPath"]] if field else PASSWORD)
            if reference := variable.get("valueFrom", {}).get("configMapKeyRef"):
                env[variable["name"]] = self.objects["ConfigMap"]["data"][reference["key"]]
        command = [re.sub(r"\$\$", "$", word) for word in container["command"]]
        for mount in container["volumeMounts"] or []:
            volume = self.root / (pod if mount["name"] == "data" else mount["name"])
            volume.mkdir(exist_ok=True)
            env = {name: text.replace(mount["mountPath"], str(volume)) for name, text in env.items()}
            command = [word.replace(mount["mountPath"], str(volume)) for word in command]
        return command, env

    def start(self, pod):
        uid = self.uids.setdefault(pod, str(uuid.uuid4()))
        command, env = self.container(self.objects["StatefulSet"]["spec"]["template"], f"db-{pod}", uid)
        with (self.root / f"db-{pod}.log").open("a") as log:
            self.pods[pod] = subprocess.Popen(
                ["ip", "netns", "exec", f"pod{pod}", *command],
                env=env,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def kill(self, pod):
        process = self.pods.pop(pod)
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        process.wait()

    def ctl(self, arguments, *, login=True):
        _, env = self.container(self.objects["Job"]["spec"]["template"])
        if not login:
            del env["ETCDCTL_USER"], env["ETCDCTL_PASSWORD"]
        command = ["reevectl", *arguments.split()]
        result = subprocess.run(command, env=env, check=False, capture_output=True, text=True)
        return result.stdout if result.returncode == 0 else None

    def has_started(self, pod: int, values: str) -> bool:
        """Whether the pod's startup probe passes."""
        template = render(3, upgrade=True, values=values)["StatefulSet"]["spec"]["template"]
        _, env = self.container(template, f"db-{pod}")
        probe = template["spec"]["containers"][0]["startupProbe"]["exec"]["command"]
        command = ["ip", "netns", "exec", f"pod{pod}", *probe]
        return subprocess.run(command, env=env, check=False, capture_output=True).returncode == 0

    def restart_exited(self):
        for pod in [pod for pod, process in self.pods.items() if process.poll() is not None]:
            self.kill(pod)
            self.start(pod)

    def voters(self):
        """Member IDs by name. Meanwhile pods that have exited are restarted, as by the kubelet."""
        self.restart_exited()
        rows = [line.split(", ") for line in (self.ctl("member list") or "").splitlines()]
        return {row[2]: row[0] for row in rows} if all(r[4] and r[5] == "false" for r in rows) else {}

    def scale(self, replicas):
        """Returns the IDs of the removed members, in the order of their removal."""
        self.objects = render(replicas, upgrade=True)
        command, env = self.container(self.objects["Job"]["spec"]["template"])
        hook = subprocess.run(command, env=env, check=True, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS)
        if replicas < len(self.pods):
            # The kubelet restarts the containers of removed members until their pods are deleted.
            for _ in range(POD_DELETION_DELAY_SECONDS):
                self.restart_exited()
                time.sleep(1)
        for pod in range(PODS):
            if pod >= replicas and pod in self.pods:
                self.kill(pod)
                del self.uids[pod]
            elif pod < replicas and pod not in self.pods:
                self.start(pod)
        wait_until(f"the cluster has {replicas} voters", lambda: len(self.voters()) == replicas)
        return re.findall(r"Member +(\w+) removed", hook.stdout)


def run_hook_before_install(cluster: Cluster) -> None:
    """Argo CD runs the upgrade hook before the first sync, when no Secret and no DNS record exists."""
    template = cluster.objects["Job"]["spec"]["template"]
    [volume] = template["spec"]["volumes"]
    [password, *recorded] = [variable for variable in template["spec"]["containers"][0]["env"] if "valueFrom" in variable]
    assert volume["secret"]["optional"] and password["valueFrom"]["secretKeyRef"]["optional"]
    assert all(variable["valueFrom"]["configMapKeyRef"]["optional"] for variable in recorded)
    assert "optional" not in json.dumps(cluster.objects["StatefulSet"])
    command, env = cluster.container(template)
    for variable in (password, *recorded):
        del env[variable["name"]]
    env = {name: text.replace("/tls/", "/missing/").replace(DOMAIN, "absent.invalid") for name, text in env.items()}
    subprocess.run(command, env=env, stdin=subprocess.DEVNULL, check=True, timeout=TIMEOUT_SECONDS)


def replace_volume_next_to_learner(cluster: Cluster, learner: str) -> None:
    """The voter is removed only once the other pods have a place for its replacement, whatever its own limit is."""
    members = cluster.ctl("member list")
    [old] = [line.split(",")[0] for line in members.splitlines() if ", db-1, " in line]
    cluster.kill(1)
    shutil.rmtree(cluster.root / "db-1")
    objects, cluster.objects = cluster.objects, render(3, upgrade=False, values=",env.ETCD_MAX_LEARNERS=2,leaderRanks={0,7}")
    cluster.start(1)
    cluster.objects = objects
    wait_until("the pod waits for a place", lambda: "--max-learners=1 leaves no place" in (cluster.root / "db-1.log").read_text())
    assert cluster.ctl("member list") == members

    assert cluster.ctl(f"member remove {learner}")
    wait_until("a lost volume is replaced", lambda: cluster.voters().get("db-1", old) != old)
    assert b"\0ETCD_LEADER_RANK=7\0" in b"\0" + Path(f"/proc/{cluster.pods[1].pid}/environ").read_bytes()


def join_with_other_password(cluster: Cluster) -> None:
    """After a restore, the cluster has the backup's root password. A new pod must not advise creating another cluster."""
    command, env = cluster.container(render(4, upgrade=True)["StatefulSet"]["spec"]["template"], "db-3", "uid")
    env |= render(4, upgrade=True)["ConfigMap"]["data"] | {"ETCDCTL_PASSWORD": "other"}
    with subprocess.Popen(["timeout", "60", "ip", "netns", "exec", "pod3", *command], env=env, stderr=subprocess.PIPE, text=True) as pod:
        assert pod.stderr
        advice = pod.stderr.readline()
        pod.terminate()
    assert "user passwd root" in advice, advice


def check_peer_port(cluster: Cluster) -> None:
    """A client's certificate opens only the client port, and the members' certificate does not replace the password."""

    def status(identity: str, port: int) -> str:
        files = f"--cacert ca.crt --cert {identity}.crt --key {identity}.key"
        command = f"ip netns exec pod3 curl -so /dev/null --noproxy * -w %{{http_code}} {files} https://db-0.{DOMAIN}:{port}/version"
        return subprocess.run(command.split(), cwd=cluster.root / "tls", check=False, capture_output=True, text=True).stdout

    assert [status("app", 2379), status("app", 2380), status("tls", 2380)] == ["200", "000", "401"]


def live_through(cluster):
    for pod in range(3):
        cluster.start(pod)
    wait_until("three members have bootstrapped", lambda: len(cluster.voters()) == 3)
    assert cluster.ctl("get key", login=False) is None and cluster.ctl("put key precious")
    check_peer_port(cluster)
    join_with_other_password(cluster)

    # The upgrade hook leaves a member that is not one of the pods alone.
    wait_until("a foreign learner is added", lambda: cluster.ctl("member add x --learner --peer-urls=http://10.9.0.7:2380"))
    command, env = cluster.container(cluster.objects["Job"]["spec"]["template"])
    subprocess.run(command, env=env, check=True, timeout=TIMEOUT_SECONDS)
    [foreign] = [line for line in cluster.ctl("member list").splitlines() if "10.9.0.7" in line]
    replace_volume_next_to_learner(cluster, foreign.split(",")[0])

    cluster.scale(4)
    voters = cluster.voters()
    os.killpg(cluster.pods[2].pid, signal.SIGSTOP)
    assert cluster.scale(2) == [voters["db-2"], voters["db-3"]], "an unhealthy member is removed first"
    # The volume of the removed member is still there.
    cluster.scale(3)
    voters = cluster.voters()
    for pod in range(3):
        cluster.kill(pod)
    for pod in range(3):
        cluster.start(pod)
    wait_until("all members are back with their IDs", lambda: cluster.voters() == voters)
    assert cluster.ctl("get key --print-value-only") == "precious\n"

    backup = cluster.objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]
    command, env = cluster.container(backup)
    subprocess.run(command, env=env, check=True, timeout=TIMEOUT_SECONDS)
    assert list((cluster.root / "backups").glob("backup-*.db"))


@contextlib.contextmanager
def hung_volume(cluster: Cluster, pod: int) -> Iterator[None]:
    """Moves a pod's data to a file system of its own, and freezes that."""
    volume, image = cluster.root / f"db-{pod}", cluster.root / "volume.img"
    cluster.kill(pod)
    run(f"mkfs.ext4 -q -d {volume} {image} 2G")
    run(f"mount -o loop {image} {volume}")
    cluster.start(pod)
    wait_until("the pod serves from its new volume", lambda: is_ready(pod))
    run(f"fsfreeze --freeze {volume}")
    try:
        yield
    finally:
        run(f"fsfreeze --unfreeze {volume}")
        cluster.kill(pod)
        run(f"cp --archive {volume} {volume}.copy")
        run(f"umount --lazy {volume}")
        shutil.rmtree(volume)
        Path(f"{volume}.copy").rename(volume)
        cluster.start(pod)


def is_ready(pod: int) -> bool:
    probe = f"ip netns exec pod{pod} wget -qO /dev/null --tries=1 http://127.0.0.1:2381/readyz"
    return subprocess.run(probe.split(), check=False).returncode == 0


def upgrade_while_degraded(cluster: Cluster) -> None:
    """The hook refuses only an upgrade that would restart a member that the quorum needs."""
    restart = ",resources.limits.memory=2Gi"
    refusal = "(restarting db-2|removing members|forcing a new cluster) would end|cannot scale down"

    def is_allowed(values: str, password: str = PASSWORD, replicas: int = 3) -> bool:
        command, env = cluster.container(render(replicas, upgrade=True, values=values)["Job"]["spec"]["template"])
        env["ETCDCTL_PASSWORD"] = password
        result = subprocess.run(command, env=env, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        assert result.returncode == 0 or re.search(refusal, result.stderr), result.stderr
        return result.returncode == 0

    assert cluster.ctl("put x kept")
    wait_until("a healthy cluster may restart", lambda: is_allowed(restart))
    assert cluster.ctl("get x --print-value-only") == "kept\n", "the hook's write changes no key"
    assert is_allowed(restart, password="outdated")
    assert not is_allowed("", password="outdated", replicas=2), "no member can be removed without a login"
    with hung_volume(cluster, 0):
        wait_until("a member whose volume hangs counts as down", lambda: not is_allowed(restart))
        assert not is_allowed("", replicas=2)
    wait_until("it counts again once its volume works", lambda: is_allowed(restart))
    routes = [f"ip -n pod{pod} route {{}} unreachable 10.9.0.1{1 - pod}" for pod in (0, 1)]
    for route in routes:
        run(route.format("add"))
    wait_until("members that do not reach each other are no quorum", lambda: not is_allowed(restart))
    for route in routes:
        run(route.format("delete"))
    cluster.kill(0)
    wait_until("two members have a leader", lambda: cluster.ctl("member list"))
    assert not is_allowed(restart)
    assert not is_allowed(restart, password="outdated"), "a failed login does not mean that the quorum is lost"
    assert not is_allowed(",forceNewCluster=db-0") and not is_allowed(",forceNewCluster=db-0", password="outdated")
    assert is_allowed(restart + ",allowQuorumLoss=true")
    assert is_allowed(",backup.keep=3"), "this restarts no pod"
    cluster.kill(2)
    assert is_allowed(restart), "the quorum is lost already"
    assert is_allowed(",forceNewCluster=db-1")
    cluster.start(0)
    wait_until("two members have a leader", lambda: cluster.ctl("member list"))
    assert is_allowed(restart), "the broken pod restarts first, as in a rollback of a bad image"
    cluster.start(2)


def restart_with_stale_names(cluster: Cluster) -> None:
    """Two pods return with new addresses, while their names still resolve to the old ones. Reverse lookups are not cached."""
    patient = ",minReadySeconds=3600"
    original = cluster.hosts.read_text()
    for pod in (1, 2):
        cluster.kill(pod)
        run(f"ip -n pod{pod} addr flush dev eth0")
        run(f"ip -n pod{pod} addr add 10.9.0.2{pod}/24 dev eth0")
        with cluster.hosts.open("a") as hosts:
            hosts.write(f"10.9.0.2{pod} new-{pod}.{DOMAIN}\n")
        cluster.start(pod)

    def serving() -> list[int]:
        """If one of the two leads, the other cannot serve."""
        return [pod for pod in (1, 2) if is_ready(pod)]

    wait_until("a pod that reaches one peer serves", lambda: bool(serving()))
    pod = serving()[0]
    assert not cluster.has_started(pod, patient), "the next pod may be stopped, although this one cannot reach the other"
    assert cluster.has_started(pod, ",minReadySeconds=0"), "a peer that is down keeps this pod unready"
    cluster.hosts.write_text(original.replace("10.9.0.11", "10.9.0.21").replace("10.9.0.12", "10.9.0.22"))
    wait_until("the pods have started once their names resolve", lambda: all(cluster.has_started(pod, patient) for pod in range(3)))


def lose_volumes(cluster: Cluster, pods: list[int]) -> None:
    for pod in list(cluster.pods):
        cluster.kill(pod)
    for pod in pods:
        shutil.rmtree(cluster.root / f"db-{pod}")


def lose_volumes_under_argo(cluster: Cluster) -> None:
    """Argo CD keeps the permission to bootstrap. Empty pods must still wait for one that may have data."""
    lose_volumes(cluster, [0, 2])
    cluster.objects = render(3, upgrade=False)
    logs = [cluster.root / f"db-{pod}.log" for pod in (0, 2)]
    for pod, log in zip((0, 2), logs):
        log.unlink()
        cluster.start(pod)
    wait_until("the empty pods wait, or serve", lambda: is_ready(0) or all(log.read_text().count("waiting") > 3 for log in logs))
    assert not is_ready(0), "the empty pods have formed a cluster"

    cluster.start(1)
    wait_until("the survivor's cluster refuses a founder", lambda: any("cannot serve" in log.read_text() for log in logs))


def force_with_late_survivor(cluster: Cluster) -> None:
    """The other pods start first, and must not form a cluster, with or without their data."""
    cluster.objects = render(3, upgrade=True, values=",forceNewCluster=db-1,bootstrap=true")
    logs = [cluster.root / f"db-{pod}.log" for pod in (0, 2)]
    for pod, log in zip((0, 2), logs):
        log.unlink()
        cluster.start(pod)
    wait_until("the other pods wait, or serve", lambda: is_ready(0) or all(log.read_text().count("names db-1") > 2 for log in logs))
    assert not is_ready(0), "the other pods have formed a cluster beside the survivor's"
    cluster.start(1)


def replace_volume_of_forced_pod(cluster: Cluster) -> None:
    """The value is still set, and must not take effect on the pod's new member."""
    wait_until("the pods are ready", lambda: all(is_ready(pod) for pod in range(3)))
    old = cluster.voters()["db-1"]
    cluster.kill(1)
    shutil.rmtree(cluster.root / "db-1")
    cluster.start(1)
    wait_until("the forced pod has replaced its member", lambda: cluster.voters().get("db-1", old) != old)

    lose_volumes(cluster, [])
    log = cluster.root / "db-1.log"
    log.unlink()
    cluster.start(1)
    wait_until("it restarts alone", lambda: "restarting local member" in log.read_text())
    assert "--force-new-cluster is ignored" in log.read_text()


def recover(cluster: Cluster) -> None:
    """The procedures of docs/operating/kubernetes.md."""
    lose_volumes(cluster, [])
    cluster.uids.clear()
    force_with_late_survivor(cluster)
    wait_until("the old members have rejoined", lambda: len(cluster.voters()) == 3)
    assert json.loads(cluster.ctl("get key --write-out=json"))["header"]["revision"] > 10**12, "the revision has not jumped"
    assert all((cluster.root / f"db-{pod}/data/member.removed").is_dir() for pod in (0, 2))
    for what, objects in (("while the value is set", cluster.objects), ("without the value", render(3, upgrade=True))):
        lose_volumes(cluster, [])
        cluster.objects = objects
        for pod in range(3):
            cluster.start(pod)
        wait_until(f"the forced cluster restarts {what}", lambda: len(cluster.voters()) == 3)
    assert not list(cluster.root.glob("db-*/data.recovery")), "old members would not wait in the next recovery"

    lose_volumes_under_argo(cluster)
    lose_volumes(cluster, [0, 2])
    force_with_late_survivor(cluster)
    wait_until("the survivor's cluster has three voters", lambda: len(cluster.voters()) == 3)
    assert cluster.ctl("get key --print-value-only") == "precious\n"

    replace_volume_of_forced_pod(cluster)

    lose_volumes(cluster, [0, 1, 2])
    # What a rollback to revision 1 restores.
    cluster.objects = render(1, upgrade=False)
    cluster.objects["ConfigMap"]["data"]["BOOTSTRAP_UNTIL"] = str(int(time.time()))
    (cluster.root / "db-0.log").unlink()
    cluster.start(0)
    wait_until("no empty cluster is created", lambda: (cluster.root / "db-0.log").read_text().count("bootstrap=true") > 3)
    cluster.kill(0)

    [backup] = (cluster.root / "backups").glob("backup-*.db")
    restore = f",bootstrap=true,restore.existingClaim=backups,restore.file={backup.name}"
    cluster.objects = render(1, upgrade=True, values=restore)
    headers = []
    for _ in range(2):
        lose_volumes(cluster, [0])
        cluster.start(0)
        wait_until("the backup is restored", lambda: cluster.ctl("get key --print-value-only") == "precious\n")
        headers.append(json.loads(cluster.ctl("get key --write-out=json"))["header"])
    assert headers[0]["cluster_id"] != headers[1]["cluster_id"], "two restores have the same cluster ID"
    assert 10**12 < headers[0]["revision"] < headers[1]["revision"], "a restore reuses revisions"
    cluster.scale(2)


def skip_continuous_restore(cluster: Cluster) -> None:
    """The init container skips the restore after an upgrade. With bootstrap=true, the kubelet restarts only the member's container."""
    lose_volumes(cluster, [0])
    restore = ",bootstrap=true,restoreContinuous.enabled=true,restoreContinuous.existingClaim=archive"
    cluster.objects = render(1, upgrade=True, values=restore)
    log = cluster.root / "db-0.log"
    log.unlink()
    cluster.start(0)
    wait_until("no empty cluster replaces the restore", lambda: log.read_text().count("delete this pod") > 3)


def check_values() -> None:
    """Values that would be ignored, or would override each other, are refused."""
    for values, expected in (
        (",restore.existingClaim=a,restore.file=b,restoreContinuous.enabled=true,restoreContinuous.existingClaim=c", "set only one of"),
        (",tls.enabled=false", "need tls.enabled=true"),
        (",tls.enable=true", "enable'"),
        (",auth.rbac.rootPassword=secret", "rbac"),
        (",adoptBackups={0123456789abcdef}", "adoptBackups"),
        (",backup.encryptTo={age1}", "encryptTo"),
        (",leaderRanks={0,far}", "leaderRanks"),
    ):
        try:
            render(1, upgrade=False, values=values)
        except subprocess.CalledProcessError as error:
            assert expected in error.stderr, error.stderr
        else:
            raise AssertionError(f"the chart accepts {values}")
    pair = "0123456789abcdef:fedcba9876543210"
    archiver = "continuousBackup.enabled=true,continuousBackup.existingClaim=backups"
    objects = render(1, upgrade=False, values=f",{archiver},adoptBackups={{{pair}}}")
    assert all(f"'--adopt={pair}'" in str(objects[kind]) for kind in ("CronJob", "Deployment"))
    objects = render(3, upgrade=True, values=",jobResources.limits.memory=99Mi")
    assert all("'resources': {'limits': {'memory': '99Mi'}}" in str(objects[kind]) for kind in ("Job", "CronJob"))
    # null removes the default, as --reuse-values does in an upgrade from a chart without the value.
    for values in ("", ",minReadySeconds=null"):
        assert render(3, upgrade=True, values=values)["StatefulSet"]["spec"]["minReadySeconds"] > 30
    for values, amount in (("=null,leaderRanks=null", ""), ("=1000000000", "1000000000"), ("=0", "0"), ("=30000000000", "30000000000")):
        objects = render(3, upgrade=True, values=f",forceNewCluster=db-1,forceNewClusterBumpAmount{values}")
        assert objects["ConfigMap"]["data"]["FORCE_BUMP_AMOUNT"] == amount
    values = ",tls.enabled=false,tls.issuerRef=null,env.ETCD_SELF_REPAIR=false"
    variables = render(3, upgrade=True, values=values)["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["env"]
    assert [variable["value"] for variable in variables if variable["name"] == "ETCD_SELF_REPAIR"] == ["false"]
    assert any(variable["name"] == "ETCD_PEER_SECRET_FILE" for variable in variables)
    affinity = objects["StatefulSet"]["spec"]["template"]["spec"]["affinity"]
    assert "topology.kubernetes.io/zone" in str(affinity) and "required" not in str(affinity)
    assert "topology.kubernetes.io" not in str(render(3, upgrade=True, values=",affinity.nodeAffinity.x=y")["StatefulSet"])


def main():
    run(f"helm lint {HERE}/reeve --set {VALUES}")
    check_values()
    binaries = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory(dir=binaries) as root:
        cluster = Cluster(Path(root), binaries)
        try:
            run_hook_before_install(cluster)
            live_through(cluster)
            upgrade_while_degraded(cluster)
            restart_with_stale_names(cluster)
            recover(cluster)
            skip_continuous_restore(cluster)
        except BaseException:
            for log in sorted(Path(root).glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-15:], sep="\n")
            raise
        finally:
            for pod in list(cluster.pods):
                cluster.kill(pod)


if __name__ == "__main__":
    main()
