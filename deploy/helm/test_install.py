#!/usr/bin/env python3
"""Install and upgrade the Helm chart on a real kube-apiserver that stores its data in Reeve.

No pod runs; test_chart.py covers the pods' commands. Run it as root, with helm, kube-apiserver and
openssl on PATH: `unshare --net deploy/helm/test_install.py target/debug`.
"""

import contextlib
import http.client
import json
import secrets
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

CHART = str(Path(__file__).resolve().parent / "reeve")
TOKEN = secrets.token_hex(16)
TIMEOUT_SECONDS = 300
DEFAULTS = "image.repository=example.org/reeve"
ALL_FEATURES = (
    f"{DEFAULTS},tls.enabled=true,tls.issuerRef.name=ca,auth.existingSecret=root,backup.enabled=true,"
    "backup.existingClaim=backups,monitoring.serviceMonitor=true,monitoring.alerts=true,serviceAccountName=db"
)
# The API group and resource name of each kind that the chart may contain.
BUILT_IN = {
    "ConfigMap": ("", "configmaps"),
    "Service": ("", "services"),
    "StatefulSet": ("apps", "statefulsets"),
    "Job": ("batch", "jobs"),
    "CronJob": ("batch", "cronjobs"),
    "PodDisruptionBudget": ("policy", "poddisruptionbudgets"),
}
CUSTOM = {
    "Certificate": ("cert-manager.io", "certificates"),
    "ServiceMonitor": ("monitoring.coreos.com", "servicemonitors"),
    "PrometheusRule": ("monitoring.coreos.com", "prometheusrules"),
}


class ApiError(Exception):
    """The API server rejected a request, or warned about it."""


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def server(log: Path, *command: str | Path) -> Iterator[None]:
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield
        except BaseException:
            print(log.name, *log.read_text().splitlines()[-10:], sep="\n")
            raise
        finally:
            process.kill()


def request(root: Path, method: str, path: str, body: str | None = None) -> None:
    context = ssl.create_default_context(cafile=root / "tls.crt")
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=60)) as api:
        api.request(method, path, body, {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/yaml"})
        response = api.getresponse()
        if response.status >= 300 or response.getheader("Warning"):
            raise ApiError(f"{method} {path}: {response.status} {response.getheader('Warning')} {response.read()!r}")


def wait_for(root: Path, path: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return request(root, "GET", path)
        except (OSError, ApiError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def api_server_command(root: Path) -> list[str]:
    """Write the API server's certificate and token file, and return its command line."""
    key, certificate = root / "tls.key", root / "tls.crt"
    subject = ["-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate)
    (root / "tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    return [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--service-cluster-ip-range=10.96.0.0/24",
        f"--tls-cert-file={certificate}",
        f"--tls-private-key-file={key}",
        f"--token-auth-file={root}/tokens.csv",
        "--service-account-issuer=https://127.0.0.1:6443",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
    ]


def resource_path(kind: str) -> str:
    group, plural = (BUILT_IN | CUSTOM)[kind]
    return f"{f'/apis/{group}' if group else '/api'}/v1/namespaces/default/{plural}"


def define_custom_resources(root: Path) -> None:
    """Stand in for cert-manager and the Prometheus operator. These definitions accept any fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind, (group, plural) in CUSTOM.items():
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions},
        }
        request(root, "POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", json.dumps(definition))
        wait_for(root, resource_path(kind))


def check_release(root: Path, release: str, values: str) -> None:
    # Helm would wait forever for the hook's Job, so the Job is covered only by this strict dry run.
    kinds = set()
    for document in run("helm", "template", release, CHART, "--is-upgrade", "--set", values).split("\n---\n"):
        for kind in [line.removeprefix("kind: ") for line in document.splitlines() if line.startswith("kind: ")]:
            request(root, "POST", f"{resource_path(kind)}?dryRun=All&fieldValidation=Strict", document)
            kinds.add(kind)
    assert {"StatefulSet", "Job"} <= kinds, kinds
    api = ["--kube-apiserver=https://127.0.0.1:6443", f"--kube-token={TOKEN}", f"--kube-ca-file={root}/tls.crt"]
    flags = [*api, "--kubeconfig=/dev/null", "--namespace=default", "--no-hooks"]
    run("helm", "install", release, CHART, *flags, "--set", values)
    assert "BOOTSTRAP_UNTIL: " in run("helm", "get", "manifest", release, *flags[:-1])
    # An upgrade fails if it changes an immutable field.
    run("helm", "upgrade", release, CHART, *flags, "--reuse-values", "--set", "replicas=5")
    print(f"ok: {release} is installed and upgraded, with {', '.join(sorted(kinds))}", flush=True)
    check_retry_of_failed_upgrade(release, flags)
    check_server_side_apply(release, flags)


def check_server_side_apply(release: str, flags: list[str]) -> None:
    """Helm 4 applies on the server side, which refuses duplicate variables and keeps defaulted fields."""
    for values in (
        "env.ETCD_SELF_REPAIR=false",
        "continuousBackup.enabled=true,continuousBackup.destination=s3://bucket/prefix",
        "continuousBackup.destination=,continuousBackup.existingClaim=archive",
        "continuousBackup.destination=s3://bucket/prefix,continuousBackup.existingClaim=",
    ):
        run("helm", "upgrade", release, CHART, *flags, "--reuse-values", "--set", values)
    print(f"ok: {release} overrides a variable and moves its archive", flush=True)


def check_retry_of_failed_upgrade(release: str, flags: list[str]) -> None:
    """The hook must not take the checksum that a failed upgrade has recorded for that of the running pods."""
    upgrade = ["helm", "upgrade", release, CHART, *flags, "--reuse-values", "--set", "resources.limits.memory=2Gi"]

    def trusts_checksum() -> bool:
        run(*upgrade)
        return "key: POD_CHECKSUM" in run("helm", "get", "hooks", release, *flags[:-1])

    immutable = subprocess.run([*upgrade, "--set", "persistence.size=99Gi"], check=False, capture_output=True, text=True)
    assert "Forbidden" in immutable.stderr, immutable.stderr
    assert not trusts_checksum()
    assert trusts_checksum()
    print(f"ok: {release} checks the quorum when a failed upgrade is repeated", flush=True)


def main() -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run it under unshare"
    run("ip", "link", "set", "lo", "up")
    binaries = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory(dir=binaries) as directory:
        root = Path(directory)
        with (
            server(root / "reeve.log", binaries / "reeve", f"--data-dir={root}/data"),
            server(root / "kube-apiserver.log", *api_server_command(root)),
        ):
            wait_for(root, "/api/v1/namespaces/default")
            wait_for(root, "/readyz")
            define_custom_resources(root)
            check_release(root, "defaults", DEFAULTS)
            check_release(root, "all-features", ALL_FEATURES)


if __name__ == "__main__":
    main()
