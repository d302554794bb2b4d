"""Writes objects to kube-apiserver, and plays the parts of its controllers and kubelets."""

import contextlib
import http.client
import json
import selectors
import socket
import ssl
import threading
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

# Generous, because the tests share their cores.
TIMEOUT_SECONDS = 600
GROUPS = {
    "customresourcedefinitions": ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    "safes": ("example.com/v1", "Safe"),
    "deployments": ("apps/v1", "Deployment"),
    "statefulsets": ("apps/v1", "StatefulSet"),
    "externalsecrets": ("external-secrets.io/v1", "ExternalSecret"),
    "secretstores": ("external-secrets.io/v1", "SecretStore"),
    "passwords": ("generators.external-secrets.io/v1alpha1", "Password"),
    "httpcredentials": ("generators.coffer.dev/v1alpha1", "HttpCredential"),
    "databaselogins": ("generators.coffer.dev/v1alpha1", "DatabaseLogin"),
    "generatorstates": ("generators.external-secrets.io/v1alpha1", "GeneratorState"),
    "ingresses": ("networking.k8s.io/v1", "Ingress"),
    "rotations": ("coffer.dev/v1alpha1", "Rotation"),
    "roles": ("rbac.authorization.k8s.io/v1", "Role"),
    "rolebindings": ("rbac.authorization.k8s.io/v1", "RoleBinding"),
}


def next_second() -> None:
    """Separates two events by more than the resolution of the API's times."""
    time.sleep(1.1)


def variable(secret: str) -> Json:
    env = [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}}]
    return {"nodeName": "worker-1", "containers": [{"name": "app", "image": "app", "env": env}]}


def volume(secret: str) -> Json:
    container = {"name": "app", "image": "app", "volumeMounts": [{"name": "credentials", "mountPath": "/credentials"}]}
    volumes = [{"name": "credentials", "secret": {"secretName": secret}}]
    return {"nodeName": "worker-1", "containers": [container], "volumes": volumes}


def owned_by(kind: str, name: str, api: str = "apps/v1") -> Json:
    return {"ownerReferences": [{"apiVersion": api, "kind": kind, "name": name, "uid": "1", "controller": True}]}


class Cluster:
    """One connection, as the administrator."""

    def __init__(self, url: str, pki: Path) -> None:
        self.url, self.pki = url, pki
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self.connection = http.client.HTTPSConnection(urlsplit(url).netloc, context=context)
        self.used = time.monotonic()
        self.lock = threading.Lock()

    def send(self, method: str, namespace: str, path: str, body: Json) -> Any:
        with self.lock:
            return self.exchange(method, namespace, path, body)

    def exchange(self, method: str, namespace: str, path: str, body: Json) -> Any:
        # The server closes idle connections.
        if time.monotonic() - self.used > 30:
            self.connection.close()
        self.used = time.monotonic()
        group, kind = GROUPS.get(path.split("/")[0], ("", ""))
        if group and method == "POST":
            body = {"apiVersion": group, "kind": kind, **body}
        url = (f"/apis/{group}" if group else "/api/v1") + (f"/namespaces/{namespace}" if namespace else "")
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.connection.request(method, f"{url}/{path}", json.dumps(body), {"Content-Type": media})
        response = self.connection.getresponse()
        # The cache of a new kind is still filling.
        if response.status == 429:
            response.read()
            time.sleep(1)
            return self.exchange(method, namespace, path, body)
        assert response.status < 300, (path, response.read())
        return json.load(response)

    def create(self, namespace: str, plural: str, name: str, metadata: Json | None = None, **fields: Any) -> Any:
        return self.send("POST", namespace, plural, {"metadata": {"name": name, **(metadata or {})}, **fields})

    def status(self, namespace: str, path: str, status: Json) -> None:
        self.send("PATCH", namespace, f"{path}/status", {"status": status})

    def pod(self, namespace: str, name: str, spec: Json, metadata: Json | None = None) -> None:
        pod = self.create(namespace, "pods", name, metadata, spec=spec)
        state = {"running": {"startedAt": pod["metadata"]["creationTimestamp"]}}
        containers = [{"name": "app", "state": state}]
        self.status(namespace, f"pods/{name}", {"phase": "Running", "containerStatuses": containers})

    def deployment(self, namespace: str, name: str, spec: Json) -> None:
        labels = {"app": name}
        template = {"metadata": {"labels": labels}, "spec": spec}
        # A scenario holds a rollout until the page shows it, which must not count as a failure on a busy machine.
        rollout = {"selector": {"matchLabels": labels}, "template": template, "progressDeadlineSeconds": 3600}
        self.create(namespace, "deployments", name, spec=rollout)

    def replica(self, namespace: str, name: str) -> None:
        """Starts the pod DEPLOYMENT-HASH-SUFFIX from its Deployment's present template."""
        deployment, digest, _ = name.rsplit("-", 2)
        template = self.send("GET", namespace, f"deployments/{deployment}", {})["spec"]["template"]
        metadata = template["metadata"] | owned_by("ReplicaSet", f"{deployment}-{digest}")
        metadata["labels"]["pod-template-hash"] = digest
        self.pod(namespace, name, template["spec"], metadata)

    def replace(self, namespace: str, old: str, new: str) -> None:
        self.replica(namespace, new)
        self.send("DELETE", namespace, f"pods/{old}", {"gracePeriodSeconds": 0})

    def await_restart(self, namespace: str, name: str) -> None:
        deadline, path = time.monotonic() + TIMEOUT_SECONDS, f"deployments/{name}"
        while "annotations" not in self.send("GET", namespace, path, {})["spec"]["template"]["metadata"]:
            assert time.monotonic() < deadline, f"{name} was not restarted"
            time.sleep(0.2)

    def finish_rollout(self, namespace: str, name: str) -> None:
        generation = self.send("GET", namespace, f"deployments/{name}", {})["metadata"]["generation"]
        counts = dict.fromkeys(["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"], 1)
        status = counts | {"observedGeneration": generation}
        self.send("PATCH", namespace, f"deployments/{name}/status", {"status": status})

    def kubeconfig(self, user: str, namespace: str = "default", url: str = "") -> Path:
        cluster = {"server": url or self.url, "certificate-authority": str(self.pki / "ca.crt")}
        credentials = {"client-certificate": f"{self.pki}/{user}.crt", "client-key": f"{self.pki}/{user}.key"}
        config = {
            "clusters": [{"name": "k", "cluster": cluster}],
            "users": [{"name": "u", "user": credentials}],
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u", "namespace": namespace}}],
            "current-context": "c",
        }
        path = self.pki / f"{user}-{urlsplit(url or self.url).port}.json"
        path.write_text(json.dumps(config))
        return path


class Cable:
    """Forwards a loopback port to the API server, except while it is cut or hangs."""

    def __init__(self, url: str) -> None:
        self.cut = False
        self.hangs = False
        self.target = ("127.0.0.1", urlsplit(url).port or 0)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"https://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.forward, args=(self.listener.accept()[0],), daemon=True).start()

    def forward(self, near: socket.socket) -> None:
        with near, contextlib.suppress(OSError), socket.create_connection(self.target) as far:
            selector = selectors.PollSelector()
            for source, sink in [(near, far), (far, near)]:
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(source, selectors.EVENT_READ, (source, sink))
            while True:
                source, sink = selector.select()[0][0].data
                data = source.recv(65536)
                while self.hangs:
                    time.sleep(0.1)
                if self.cut or not data:
                    return
                sink.sendall(data)
