#!/usr/bin/env python3
"""Records a release in the middle of its work, for crates/coffer/tests/keys/release/unfinished.rs.

Usage: unfinished.py COFFER PEERS ARCHIVE.tar.gz

The archive's data directory has generated passwords, pushed values, a replaced copy, two halted restarts, an escrow
under a key of its own, and the rotation of a lease in each stage. Each rotation is in the namespace with its stage's
name. recorded.json has the same objects, and what was pushed.
"""

import base64
import contextlib
import copy
import json
import os
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

from api import Api
from record import KUBECONFIG, Recorder, free_url, main

# Receipts name the server, so it has a fixed name. OpenBao is the HTTP proxy for it, on any port.
PROVIDER = {"server": "http://bao.invalid", "auth": {"tokenSecretRef": {"name": "login", "key": "token"}}}
# Nothing that is recorded may expire or become due.
CENTURY = "876000h"
STAGES = ["issuing", "delivering", "rolling", "verifying", "retiring", "finished"]
ESO, GENERATORS = "external-secrets.io/v1", "generators.external-secrets.io/v1alpha1"
PASSWORD = {"apiVersion": GENERATORS, "kind": "Password", "name": "password"}
TEMPLATES = {
    "plain": {},
    "url": {"url": "postgres://app:{{ .password }}@db"},
    "encoded": {"basic": "{{ .password | b64enc }}"},
    "salted": {"password": "{{ .password }}", "auth": '{{ htpasswd "app" .password "bcrypt" }}'},
    "random": {"password": "{{ .password }}", "cookie": "{{ randAlphaNum 24 }}"},
}
# The files of `coffer up`. With a separate operator, a recording can change objects while none runs.
SERVER_FLAGS = [
    "--bind-address=127.0.0.1",
    "--data-dir=data/store",
    "--encryption-provider-config=data/encryption.yaml",
    "--client-ca-file=data/pki/ca.crt",
    "--tls-cert-file=data/pki/server.crt",
    "--tls-private-key-file=data/pki/server.key",
    "--service-account-issuer=https://kubernetes.default.svc",
    "--service-account-key-file=data/pki/service-account.key",
    "--service-account-signing-key-file=data/pki/service-account.key",
]


class Cluster:
    """The released API server and operator, and OpenBao. It has no kubelet, so it writes the pods' status itself."""

    def __init__(self, recorder: Recorder) -> None:
        self.recorder = recorder
        self.bao_url = free_url()
        self.proxy = self.bao_url
        self.namespace = "default"

    @property
    def api(self) -> Api:
        return Api(self.recorder.directory / "data", self.namespace)

    @contextlib.contextmanager
    def running(self, *command: str) -> Iterator[None]:
        environment = os.environ | {"HTTP_PROXY": self.proxy}
        with subprocess.Popen(command, cwd=self.recorder.directory, env=environment) as process:
            try:
                yield
            finally:
                process.terminate()

    def up(self, *flags: str) -> contextlib.AbstractContextManager[None]:
        return self.running(*self.recorder.coffer, "up", "--data-dir=/proc/self/cwd/data", *flags)

    @contextlib.contextmanager
    def api_server(self, has_escrow: bool) -> Iterator[None]:
        """Lets `coffer up` create the data directory, and then serves that without an operator."""
        coffer, address = self.recorder.coffer, free_url().removeprefix("http://")
        escrow = [f"--escrow-recipient={self.recorder.recipient()}"] if has_escrow else []
        with self.up(f"--listen={address}", *escrow):
            self.kubectl("get", "externalsecrets")
            if has_escrow:
                # This rule encrypts the agent's report, so the manager copies the escrow out of it.
                settings = ["--resources=secrets,*.cluster.alauda.io", f"--rotation-interval={CENTURY}"]
                self.recorder.retry(*coffer, "keys", "init", *settings, KUBECONFIG)
                self.recorder.retry(*coffer, "keys", "status", "--wait", KUBECONFIG)
        with self.running(*coffer, "apiserver", *SERVER_FLAGS, f"--secure-port={address.partition(':')[2]}"):
            self.kubectl("get", "externalsecrets")
            yield
        # The history would be two thirds of the archive.
        self.recorder.retry(*coffer, "defrag", "--data-dir=data")

    def operator(self) -> contextlib.AbstractContextManager[None]:
        flags = ["--metrics-addr=0", "--live-addr=0", "--rotation-namespaces=*", "--rotation-settling-time=2s"]
        # The servers are on loopback. A release without isolation lacks the flag.
        if "--trusted-namespaces" in str(self.recorder.retry(*self.recorder.coffer, "operator", "--help")):
            flags.append("--trusted-namespaces=*")
        return self.running(*self.recorder.coffer, "operator", KUBECONFIG, *flags)

    def bao(self, path: str, method: str = "POST", **body: Any) -> Any:
        request = urllib.request.Request(f"{self.bao_url}/v1/{path}", json.dumps(body).encode(), method=method)
        request.add_header("X-Vault-Token", "root")
        with urllib.request.urlopen(request) as response:
            return json.loads(response.read() or "{}").get("data")

    def kubectl(self, *arguments: str) -> str:
        return str(self.recorder.retry(*self.recorder.kubectl, f"--namespace={self.namespace}", *arguments))

    def create(self, version: str, kind: str, name: str, metadata: dict[str, Any] | None = None, **body: Any) -> Any:
        """Returns an owner reference to the new object."""
        head = {"apiVersion": version, "kind": kind}
        manifest = head | {"metadata": {"name": name, **(metadata or {})}} | body
        uid = self.api.create(manifest)["metadata"]["uid"]
        return head | {"name": name, "uid": uid, "controller": True}

    def until(self, name: str, annotation: str, text: str) -> None:
        for _ in range(180):
            found = (self.api.get(name) or {}).get("metadata", {}).get("annotations", {})
            if text in found.get(annotation, ""):
                return
            time.sleep(1)
        sys.exit(f"{name} in {self.namespace} lacks {text}: {found}")

    def within(self, namespace: str) -> Cluster:
        other = copy.copy(self)
        other.namespace = namespace
        return other

    def enter(self, namespace: str) -> None:
        self.namespace = namespace
        self.create("v1", "Namespace", namespace)
        self.create("v1", "Secret", "login", stringData={"token": "operator"})

    def passwords(self) -> None:
        self.enter("passwords")
        self.create(GENERATORS, "Password", "password", spec={"length": 24, "symbols": 0, "allowRepeat": True})
        for name, data in TEMPLATES.items():
            spec = {"dataFrom": [{"sourceRef": {"generatorRef": PASSWORD}}], "target": {"template": {"data": data}}}
            self.create(ESO, "ExternalSecret", f"{name}-once", spec=spec | {"refreshInterval": "0"})
            self.create(ESO, "ExternalSecret", f"{name}-periodic", spec=spec | {"refreshInterval": CENTURY})
        self.create(ESO, "SecretStore", "bao", spec={"provider": {"vault": PROVIDER | {"path": "secret"}}})
        self.create("v1", "Secret", "source", stringData={"password": "pushed-by-the-release"})
        for name, selector in [("copied", {"secret": {"name": "source"}}), ("generated", {"generatorRef": PASSWORD})]:
            push = {
                "refreshInterval": CENTURY,
                "deletionPolicy": "Delete",
                "secretStoreRefs": [{"name": "bao"}],
                "selector": selector,
                "data": [{"match": {"secretKey": "password", "remoteRef": {"remoteKey": name, "property": "value"}}}],
            }
            self.create("external-secrets.io/v1alpha1", "PushSecret", name, spec=push)
        self.kubectl("wait", "--for=condition=Ready", "externalsecrets,pushsecrets", "--all")

    def replaced_copy(self) -> None:
        """An ExternalSecret takes over a Secret that somebody has written by hand."""
        self.enter("replaced")
        self.create("v1", "Secret", "db", stringData={"password": "written-by-hand"})
        store = {"fake": {"data": [{"key": "db", "value": "from-the-store"}]}}
        self.create(ESO, "SecretStore", "fake", spec={"provider": store})
        data = [{"secretKey": "password", "remoteRef": {"key": "db"}}]
        self.create(ESO, "ExternalSecret", "db", spec={"secretStoreRef": {"name": "fake"}, "data": data})
        self.kubectl("wait", "--for=condition=Ready", "externalsecret/db", "--timeout=3m")
        self.kubectl("annotate", "--overwrite", "secret/db.replaced", "coffer.dev/delete-after=2126-01-01T00:00:00Z")

    def deployment(self, name: str) -> None:
        container = {"name": "app", "image": "app", "envFrom": [{"secretRef": {"name": "db"}}]}
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
        self.create("apps/v1", "Deployment", name, spec=spec)
        self.roll(name, works=True)

    def roll(self, name: str, works: bool) -> None:
        """Starts a pod from the Deployment's current template."""
        deployment = self.api.get(f"deployments/{name}")
        generation, template = deployment["metadata"]["generation"], deployment["spec"]["template"]
        owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "controller": True}
        owners, pod = [owner | {"uid": deployment["metadata"]["uid"]}], f"{name}-{generation}"
        template["metadata"]["labels"]["pod-template-hash"] = str(generation)
        spec = {"selector": deployment["spec"]["selector"], "template": template}
        owners = [self.create("apps/v1", "ReplicaSet", pod, {"ownerReferences": owners}, spec=spec)]
        metadata = template["metadata"] | {"ownerReferences": owners}
        self.create("v1", "Pod", pod, metadata, spec=template["spec"] | {"nodeName": "elsewhere"})
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        running = {"restartCount": 0, "state": {"running": {"startedAt": now}}}
        crashing = {
            "restartCount": 3,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "startedAt": now, "finishedAt": now}},
        }
        container = {"name": "app", "image": "app", "ready": works} | (running if works else crashing)
        ready = {"type": "Ready", "status": str(works), "lastTransitionTime": now}
        self.status(f"pods/{pod}", phase="Running", startTime=now, conditions=[ready], containerStatuses=[container])
        counts = {"replicas": 1 if works else 2, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1}
        self.status(f"deployments/{name}", observedGeneration=generation, **counts)

    def status(self, name: str, **status: Any) -> None:
        self.api.patch(f"{name}/status", status=status)

    def halted_restart(self, namespace: str) -> None:
        self.enter(namespace)
        self.create("v1", "Secret", "db", stringData={"password": "the-working-password"})
        time.sleep(5)
        self.deployment("first")
        self.deployment("second")
        time.sleep(35)
        self.kubectl("patch", "secret/db", "-p", json.dumps({"stringData": {"password": "the-wrong-password"}}))
        restart = [*self.recorder.coffer, "restart", "secret/db", f"--namespace={namespace}", "--wait", KUBECONFIG]
        with subprocess.Popen(restart, cwd=self.recorder.directory) as command:
            self.until("deployments/first", "coffer.dev/restart", '"attempt"')
            time.sleep(3)
            self.roll("first", works=False)
        if command.returncode != 1:
            sys.exit(f"the restart in {namespace} has not halted")

    def deleted_failure(self) -> None:
        """Without the failed workload and its annotation, only the restart record knows of the failure."""
        self.halted_restart("recorded")
        self.kubectl("delete", "deployment/first")
        self.kubectl("delete", "replicasets,pods", "--selector=app=first", "--force", "--wait=false")

    def rotation(self, stage: str) -> None:
        """Begins a rotation, with an obstacle in that stage."""
        self.enter(stage)
        path, old, new = f"leased/{stage}", *(base64.b32encode(os.urandom(15)).decode() for _ in range(2))
        self.bao(path, password=old, ttl=CENTURY)
        self.create(GENERATORS, "VaultDynamicSecret", "db", spec={"provider": PROVIDER, "path": path})
        source = {"sourceRef": {"generatorRef": {"kind": "VaultDynamicSecret", "name": "db"}}}
        metadata = {"annotations": {"coffer.dev/retire": "when-unused"}}
        self.create(ESO, "ExternalSecret", "db", metadata, spec={"refreshInterval": CENTURY, "dataFrom": [source]})
        self.until("secrets/db.previous", "coffer.dev/rotation", '"stage":"finished"')
        self.bao(path, password=new, ttl=CENTURY)
        if stage in ("issuing", "delivering"):
            self.bao(path, "DELETE")
        if stage == "delivering":
            self.kubectl("delete", "secret/db")
        if stage == "rolling":
            self.deployment("web")
            time.sleep(5)
        if stage == "verifying":
            self.create("v1", "ConfigMap", "copy", data={"password": old})
        self.kubectl("annotate", "externalsecret/db", "coffer.dev/rotate=")
        if stage in ("issuing", "delivering"):
            self.kubectl("wait", "--for=condition=Ready=False", "externalsecret/db")
        else:
            self.until("secrets/db.previous", "coffer.dev/rotation", '"number":2')
        if stage == "rolling":
            self.until("deployments/web", "coffer.dev/restart", '"attempt"')
        # The companion does not change before a credential is issued.
        if stage != "issuing":
            self.until("secrets/db.previous", "coffer.dev/rotation", f'"stage":"{stage}"')

    def record(self) -> dict[str, Any]:
        bao = [str(self.recorder.peers / "bao"), "server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token"]
        with (
            self.running(*bao, "-log-level=error", f"-dev-listen-address={self.bao_url.removeprefix('http://')}"),
            self.api_server(has_escrow=True),
        ):
            self.recorder.retry(bao[0], "status", f"-address={self.bao_url}")
            self.halted_restart("halted")
            self.deleted_failure()
            leased = {"type": "kv", "options": {"leased_passthrough": "true"}, "config": {"max_lease_ttl": CENTURY}}
            self.bao("sys/mounts/leased", "POST", **leased)
            self.bao("sys/auth/token/tune", max_lease_ttl=CENTURY)
            policy = """path "*" {capabilities = ["create", "read", "update", "list"]}
                path "sys/leases/revoke" {capabilities = ["deny"]}
                path "sys/leases/revoke/leased/retiring/*" {capabilities = ["deny"]}"""
            self.bao("sys/policies/acl/operator", policy=policy)
            self.bao("auth/token/create", id="operator", policies=["operator"], ttl=CENTURY)
            with self.operator():
                self.passwords()
                self.replaced_copy()
                for stage in STAGES:
                    self.rotation(stage)
            kinds = "secrets,externalsecrets,pushsecrets,generatorstates,deployments"
            return {
                "objects": json.loads(self.kubectl("get", kinds, "-A", "-ojson", "--show-managed-fields"))["items"],
                "pushed": {key: self.bao(f"secret/data/{key}", "GET") for key in ["copied", "generated"]},
            }


if __name__ == "__main__":
    main(__doc__, lambda recorder: Cluster(recorder).record())
