"""Argo CD's controller and repo server beside a cluster without nodes, and an Application with its own repository."""

import base64
import json
import os
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import roles
import yaml
from lab import Cluster
from machine import Process, free_port, run, until

Json = dict[str, Any]

ROOT = Path(__file__).resolve().parents[3]
API = "/apis/argoproj.io/v1alpha1/namespaces/argocd"
SERVER = "https://kubernetes.default.svc"
HEALTH: Json = yaml.safe_load((ROOT / "deploy/platforms/argocd-cm.yaml").read_text())["data"]
# A step that takes longer is blocked. Nothing in the sequences waits for a timer.
BLOCKED_SECONDS = 240


def send(cluster: Cluster, method: str, path: str, body: Json | None = None) -> Any:
    """The response, or None if the object to get does not exist."""
    code, response = cluster.call(path, method, body, "merge-patch+json" if method == "PATCH" else "json")
    if code == 429:
        # The server's cache of a new kind is not filled yet.
        time.sleep(1)
        return send(cluster, method, path, body)
    assert 200 <= code < 300 or (method, code) == ("GET", 404), f"{method} {path}: {response}"
    return response if code < 300 else None


def install(cluster: Cluster) -> None:
    """The package has no manifests, and the controller needs no schemas."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ["Application", "AppProject"]:
        plural = f"{kind.lower()}s"
        spec: Json = {"group": "argoproj.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
        spec["versions"] = [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}]
        crd = {"metadata": {"name": f"{plural}.argoproj.io"}, "spec": spec}
        send(cluster, "POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    until("Argo CD's kinds are served", lambda: send(cluster, "GET", f"{API}/appprojects"))

    send(cluster, "POST", "/api/v1/namespaces", {"metadata": {"name": "argocd"}})
    labels = {"app.kubernetes.io/part-of": "argocd"}
    secret = {"metadata": {"name": "argocd-secret", "labels": labels}, "stringData": {"server.secretkey": "example"}}
    send(cluster, "POST", "/api/v1/namespaces/argocd/secrets", secret)
    settings = {"metadata": {"name": "argocd-cm", "labels": labels}, "data": HEALTH}
    send(cluster, "POST", "/api/v1/namespaces/argocd/configmaps", settings)

    spec = {"sourceRepos": ["*"], "destinations": [{"server": SERVER, "namespace": "*"}]}
    spec["clusterResourceWhitelist"] = [{"group": "*", "kind": "*"}]
    project = {"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "default"}}
    send(cluster, "POST", f"{API}/appprojects", project | {"spec": spec})


def start(stack: ExitStack, cluster: Cluster, settings: Json) -> None:
    """Runs Argo CD as the cluster's administrator, with these entries of argocd-cm."""
    send(cluster, "PATCH", "/api/v1/namespaces/argocd/configmaps/argocd-cm", {"data": settings})
    redis_port, repo_port = free_port(), free_port()
    Process(stack, "redis", "redis-server", "--bind", "127.0.0.1", "--port", str(redis_port), "--save", "")

    home = Path(f"argocd-{repo_port}").resolve()
    home.mkdir()
    variables = {
        "TMPDIR": str(home),
        "KUBECONFIG": cluster.kubeconfig(namespace="argocd"),
        "ARGOCD_ASK_PASS_SOCK": str(home / "askpass"),
        "ARGOCD_FAKE_IN_CLUSTER": "true",
        "ARGOCD_GPG_ENABLED": "false",
        "ARGOCD_PLUGINSOCKFILEPATH": str(home),
    }
    for name, flags in [
        ("repo-server", ["--address=127.0.0.1", f"--port={repo_port}", "--disable-tls"]),
        ("application-controller", [f"--repo-server=127.0.0.1:{repo_port}", "--repo-server-plaintext"]),
    ]:
        # The program has each part under another name, which is also the field manager of a `Replace`.
        program = home / f"argocd-{name}"
        program.symlink_to(os.environ["ARGOCD"])
        flags += [f"--redis=127.0.0.1:{redis_port}", f"--metrics-port={free_port()}", "--logformat=text"]
        Process(stack, program.name, str(program), *flags, **variables)


class Application:
    """It has a namespace and a Git repository of its name."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.path = f"{API}/applications/{name}"
        self.repository = Path("git", name).resolve()
        self.source: Json = {"repoURL": f"file://{self.repository}", "path": "."}
        self.options: list[str] = []
        # The values of its Secret when each pod was started.
        self.seen: list[dict[str, str]] = []
        run("git", "init", "--quiet", str(self.repository))
        send(cluster, "POST", "/api/v1/namespaces", {"metadata": {"name": name}})

    def send(self, method: str, path: str, body: Json | None = None, api: str = "/api/v1") -> Any:
        return send(self.cluster, method, f"{api}/namespaces/{self.name}/{path}", body)

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return str(roles.run("kubectl", f"--namespace={self.name}", *arguments, given=given))

    def values(self, secret: str) -> dict[str, str]:
        data = (self.send("GET", f"secrets/{secret}") or {}).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def sync(self, *objects: Json) -> None:
        """Applies these objects, which have to be healthy and in sync then."""
        self.apply(*objects)
        until("it is healthy", lambda: self.status()["health"].get("status") == "Healthy", BLOCKED_SECONDS)
        self.check_in_sync()

    def apply(self, *objects: Json) -> None:
        """Commits these objects and syncs with pruning, without a retry."""
        (self.repository / "objects.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
        git = ["git", "-C", str(self.repository), "-c", "user.name=suite", "-c", "user.email=suite@example.com"]
        run(*git, "add", "--all")
        run(*git, "commit", "--allow-empty", "--no-gpg-sign", "--message=Next")
        revision = run(*git, "rev-parse", "HEAD").strip()

        spec = {"project": "default", "destination": {"server": SERVER, "namespace": self.name}}
        body: Json = {
            "apiVersion": "argoproj.io/v1alpha1",
            "kind": "Application",
            "metadata": {"name": self.name, "finalizers": ["resources-finalizer.argocd.argoproj.io"]},
            "spec": spec,
            "operation": {"sync": {"revision": revision, "prune": True, "syncOptions": self.options}},
        }
        body["spec"]["source"] = self.source | {"targetRevision": revision}
        body["spec"]["syncPolicy"] = {"syncOptions": self.options}
        if send(self.cluster, "GET", self.path):
            # As Argo CD's API does, or the results of the last sync would count for this one.
            send(self.cluster, "PATCH", self.path, body | {"status": {"operationState": None}})
        else:
            send(self.cluster, "POST", f"{API}/applications", body)

        until("the sync has ended", self.has_ended, BLOCKED_SECONDS)
        result = self.status()["operationState"]
        assert result["phase"] == "Succeeded", result

    def status(self) -> Json:
        return dict(send(self.cluster, "GET", self.path).get("status", {}))

    def has_ended(self) -> bool:
        """Meanwhile, it stands in for the kubelet: a pod waits for its Secret, reads it and succeeds."""
        for pod in self.send("GET", "pods")["items"]:
            values = self.values(pod["spec"]["containers"][0]["envFrom"][0]["secretRef"]["name"])
            if values and pod["status"]["phase"] == "Pending":
                self.seen.append(values)
                self.send("PATCH", f"pods/{pod['metadata']['name']}/status", {"status": {"phase": "Succeeded"}})
        return "operation" not in send(self.cluster, "GET", self.path)

    def check_in_sync(self) -> None:
        """Has Argo CD render and compare again."""
        send(self.cluster, "PATCH", self.path, {"metadata": {"annotations": {"argocd.argoproj.io/refresh": "hard"}}})
        until("it has compared", lambda: not send(self.cluster, "GET", self.path)["metadata"].get("annotations"))
        # Its cache of the cluster can be behind. No sync is automatic, so a real difference stays.
        with suppress(AssertionError):
            until("it is in sync", lambda: self.status()["sync"]["status"] == "Synced", BLOCKED_SECONDS)
        status = self.status()
        different = [f"{it['kind']}/{it['name']}" for it in status["resources"] if it.get("status") == "OutOfSync"]
        assert status["sync"]["status"] == "Synced", (different, status.get("conditions"))

    def delete(self) -> None:
        """Deletes the Application with its objects."""
        send(self.cluster, "DELETE", self.path)
        until("the Application is gone", lambda: not send(self.cluster, "GET", self.path), BLOCKED_SECONDS)
