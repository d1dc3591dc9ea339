#!/usr/bin/env python3
"""Undo the deletion of namespaces under a real kube-apiserver and kube-controller-manager.

Each namespace has 60 Deployments, an encrypted Secret, and a StatefulSet that deletes its claims
and was re-created with --cascade=orphan, so that the claims are older than their owner. The test
fails unless undo refuses until the controller manager has been restarted, and every object then
keeps its UID for a minute. All namespaces share one restart and one minute.

Needs ip, openssl, unshare, kube-apiserver and kube-controller-manager:

    micromamba create -y -p target/kubernetes -c conda-forge kubernetes-server=1.34.3

REEVE_BIN (default: target/release/reeve), REEVECTL_BIN (target/release/reevectl) and
KUBERNETES_BIN_DIR (target/kubernetes/bin) override the locations. Data goes to TMPDIR, logs to
target/suites.
"""

import argparse
import base64
import contextlib
import functools
import http.client
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

from kubeadm_switch import (
    KUBERNETES,
    REEVE,
    ROOT,
    TOKEN,
    Failure,
    Json,
    require,
    retry,
    run,
)

REEVECTL = Path(os.environ.get("REEVECTL_BIN", ROOT / "target/release/reevectl")).resolve()
LOGS = ROOT / "target/suites/kubernetes-undo-logs"

DEPLOYMENTS = 60
CLAIMS = 3
KEEP_SECONDS = 60
POLL_SECONDS = 2
APPS = ("deployments", "replicasets", "statefulsets", "controllerrevisions")
CORE = ("pods", "persistentvolumeclaims", "secrets", "serviceaccounts", "configmaps")
METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


@contextlib.contextmanager
def process(command: Sequence[str | Path], log: str) -> Iterator[subprocess.Popen[bytes]]:
    with (LOGS / log).open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as child:
        try:
            yield child
        finally:
            child.kill()


def path_of(resource: str, namespace: str) -> str:
    return f"{'/apis/apps/v1' if resource in APPS else '/api/v1'}/namespaces/{namespace}/{resource}"


class ControlPlane:
    """kube-apiserver and kube-controller-manager for the store on port 2379. Without nodes, pods stay pending."""

    def __init__(self, directory: Path, cleanup: contextlib.ExitStack, flags: Sequence[str] = ()) -> None:
        self.directory = directory
        self.cleanup = cleanup
        self.certificate = directory / "apiserver.crt"
        self.start_api_server(flags)
        retry(lambda: require({"default", "kube-system"} <= self.listing("/api/v1/namespaces").keys(), "not ready"))

    def write(self, name: str, content: Json) -> Path:
        (self.directory / name).write_text(json.dumps(content))
        return self.directory / name

    def start_api_server(self, extra_flags: Sequence[str]) -> None:
        key, tokens = self.directory / "service-account.key", self.directory / "tokens.csv"
        run("openssl", "genrsa", "-out", key, "2048")
        tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
        provider = {"aescbc": {"keys": [{"name": "key", "secret": base64.b64encode(secrets.token_bytes(32)).decode()}]}}
        encryption = {
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [provider]}],
        }
        flags = [
            "--etcd-servers=http://127.0.0.1:2379",
            # A slow run would otherwise need a continuous backup.
            "--etcd-compaction-interval=0",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=192.0.2.0/24",
            f"--cert-dir={self.directory}",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--encryption-provider-config={self.write('encryption.json', encryption)}",
            *extra_flags,
        ]
        self.cleanup.enter_context(process([KUBERNETES / "kube-apiserver", *flags], "kube-apiserver.log"))

    @contextlib.contextmanager
    def controller_manager(self, log: str) -> Iterator[None]:
        """Run a controller manager, and check at both ends that its garbage collector works."""
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": str(self.certificate)}
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        flags = [
            f"--kubeconfig={self.write('kubeconfig.json', kubeconfig)}",
            f"--flex-volume-plugin-dir={self.directory}/volume-plugins",
            "--secure-port=0",
            "--kube-api-qps=500",
            "--kube-api-burst=500",
            # With the defaults, a loaded machine can cost it the leadership.
            "--leader-elect-lease-duration=40s",
            "--leader-elect-renew-deadline=35s",
        ]
        with process([KUBERNETES / "kube-controller-manager", *flags], log):
            self.wait_for_garbage_collector()
            yield
            self.wait_for_garbage_collector()

    def wait_for_garbage_collector(self) -> None:
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "missing", "uid": str(uuid.uuid4())}
        self.create("configmaps", "default", {"metadata": {"name": "orphan", "ownerReferences": [owner]}})
        retry(lambda: require("orphan" not in self.objects("configmaps", "default"), "no garbage is collected"))

    def send(self, method: str, path: str, body: Json | None = None, accept: str = "*/*") -> tuple[int, bytes]:
        context = ssl.create_default_context(cafile=self.certificate)
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json", "Accept": accept}
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=90)) as server:
            server.request(method, path, json.dumps(body) if body else None, headers)
            response = server.getresponse()
            return response.status, response.read()

    def request(self, method: str, path: str, body: Json | None = None, accept: str = "application/json") -> Json:
        status, content = self.send(method, path, body, accept)
        require(status < 300, f"{method} {path}: {status} {content[:300]!r}")
        return dict(json.loads(content))

    def create(self, resource: str, namespace: str, body: Json) -> str:
        return str(self.request("POST", path_of(resource, namespace), body)["metadata"]["uid"])

    def listing(self, path: str) -> dict[str, Json]:
        items = self.request("GET", path, accept=METADATA_ONLY)["items"] or []
        return {item["metadata"]["name"]: item["metadata"] for item in items}

    def objects(self, resource: str, namespace: str) -> dict[str, Json]:
        """The metadata of each object, by name."""
        return self.listing(path_of(resource, namespace))

    def wait_for(self, resource: str, namespace: str, count: int, owner: str | None = None) -> None:
        """Wait until there are this many objects, or this many of an owner."""

        def check() -> None:
            found = self.objects(resource, namespace).values()
            owned = [each for each in found if not owner or owner in owner_uids(each)]
            if len(owned) != count:
                time.sleep(POLL_SECONDS)
                raise Failure(f"{namespace} has {len(owned)} {resource} instead of {count}")

        retry(check)

    def inventory(self, namespace: str) -> set[tuple[str, ...]]:
        """The identity and owners of every object that is not terminating."""
        return {
            (resource, name, metadata["uid"], *owner_uids(metadata))
            for resource in APPS + CORE
            for name, metadata in self.objects(resource, namespace).items()
            if "deletionTimestamp" not in metadata
        }


def owner_uids(metadata: Json) -> list[str]:
    return [owner["uid"] for owner in metadata.get("ownerReferences", [])]


def workload(name: str, **spec: object) -> Json:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "app", "image": "app"}]}}
    return {
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec},
    }


def populate(plane: ControlPlane, namespace: str) -> None:
    plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    plane.wait_for("serviceaccounts", namespace, 1)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    stateful_set = workload(
        "db",
        replicas=CLAIMS,
        podManagementPolicy="Parallel",
        persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"},
        volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": claim}],
    )
    uid = plane.create("statefulsets", namespace, stateful_set)
    for number in range(DEPLOYMENTS):
        plane.create("deployments", namespace, workload(f"web-{number}"))
    plane.wait_for("persistentvolumeclaims", namespace, CLAIMS, uid)
    plane.wait_for("pods", namespace, CLAIMS + DEPLOYMENTS)
    plane.request("DELETE", f"{path_of('statefulsets', namespace)}/db", {"propagationPolicy": "Orphan"})
    plane.wait_for("statefulsets", namespace, 0)
    uid = plane.create("statefulsets", namespace, stateful_set)
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": uid}
    plane.create("secrets", namespace, {"metadata": {"name": "db", "ownerReferences": [owner]}})
    for resource in ("persistentvolumeclaims", "pods"):
        plane.wait_for(resource, namespace, CLAIMS, uid)


def undo(*arguments: str) -> subprocess.Popen[str]:
    command = [str(REEVECTL), "--command-timeout=60s", "undo", "--yes", *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def test(options: argparse.Namespace, plane: ControlPlane) -> None:
    namespaces = [f"shop-{number}" for number in range(options.namespaces)]
    with plane.controller_manager("kube-controller-manager-1.log"):
        for namespace in namespaces:
            populate(plane, namespace)
        # This shows undo that the encryption key is still in use.
        plane.create("secrets", "default", {"metadata": {"name": "remaining"}})
        expected = {namespace: plane.inventory(namespace) for namespace in namespaces}
        print(f"created {sum(map(len, expected.values()))} objects")
        scopes = [[f"--kubernetes-namespace={namespace}"] for namespace in namespaces]
        if options.by_prefix:
            revision = plane.request("GET", "/api/v1/namespaces")["metadata"]["resourceVersion"]
            scopes = [["/registry/", f"--to-revision={revision}"]]

        def check_deleted(namespace: str) -> None:
            require(namespace not in plane.listing("/api/v1/namespaces"), f"{namespace} is still terminating")

        for namespace in namespaces:
            plane.request("DELETE", f"/api/v1/namespaces/{namespace}")
        for namespace in namespaces:
            retry(functools.partial(check_deleted, namespace))
        output = undo(*scopes[-1]).communicate()[0]
        require("Restart its leader" in output, f"undo did not ask for a restart:\n{output}")
        check_deleted(namespaces[-1])
        print("deleted the namespaces; undo refuses until the controller manager is restarted")

    with plane.controller_manager("kube-controller-manager-2.log"):
        undos = [undo(*scope) for scope in scopes]
        outputs = [each.communicate()[0] for each in undos]
        (LOGS / "undo.log").write_text("\n".join(outputs))
        failed = sum(each.returncode != 0 for each in undos)
        print(f"{len(undos) - failed} of {len(undos)} undo commands succeeded")
        time.sleep(KEEP_SECONDS)
        lost = {namespace: expected[namespace] - plane.inventory(namespace) for namespace in namespaces}
    kept = sum(not objects for objects in lost.values())
    print(f"{kept} of {len(namespaces)} namespaces kept every object for {KEEP_SECONDS} s")
    require(not failed and kept == len(namespaces), f"lost objects: {lost}")


def isolate() -> None:
    """Run the script again, with --isolated, in a network namespace of its own."""
    unshare = ["unshare", "--net"] if os.geteuid() == 0 else ["unshare", "--net", "--map-root-user"]
    # The servers must not inherit proxy settings or ETCD_* variables.
    env = {name: value for name, value in os.environ.items() if not re.search("^ETCD|_PROXY$", name.upper())}
    os.execvpe("unshare", [*unshare, sys.executable, "-u", *sys.argv, "--isolated"], env)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--namespaces", type=int, default=20, help="namespaces to delete and restore (default: 20)")
    parser.add_argument("--by-prefix", action="store_true", help="restore them with one undo of /registry/")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.namespaces < 1:
        parser.error("--namespaces must be at least 1")
    for program in (REEVE, REEVECTL, KUBERNETES / "kube-apiserver", KUBERNETES / "kube-controller-manager"):
        if not program.is_file():
            sys.exit(f"{program} does not exist: see --help")
    if not options.isolated:
        isolate()

    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    try:
        run("ip", "link", "set", "lo", "up")
        with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
            cleanup.enter_context(process([REEVE, f"--data-dir={directory}/data"], "reeve.log"))
            test(options, ControlPlane(Path(directory), cleanup))
    except Failure as failure:
        sys.exit(f"FAIL: {failure}\nlogs are in {LOGS.relative_to(ROOT)}")
    print("PASS")


if __name__ == "__main__":
    main()
