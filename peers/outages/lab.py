"""The servers of the suite, and the namespace and controllers of one case."""

import base64
import json
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import roles
from machine import Json, Process, call, free_port, run, until

COFFER = os.environ["COFFER"]
AUDIT_POLICY = Path(roles.__file__).resolve().with_name("audit-policy.yaml")
# The time within which the manual promises a recovery.
RECOVERY_SECONDS = 60
KINDS = {
    "v1": "ConfigMap Event Namespace Pod Secret",
    "admissionregistration.k8s.io/v1": "ValidatingWebhookConfiguration",
    "apps/v1": "Deployment ReplicaSet",
    "external-secrets.io/v1": "ExternalSecret SecretStore",
    "generators.coffer.dev/v1alpha1": "DatabaseLogin",
}
VERSIONS = {kind: version for version, kinds in KINDS.items() for kind in kinds.split()}
KUBECONFIG_LOCK = threading.Lock()


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Etcd:
    def __init__(self, stack: ExitStack, name: str, *flags: str, scheme: str = "http") -> None:
        self.stack = stack
        self.directory = f"{name}.etcd"
        self.port = free_port()
        self.url = f"{scheme}://127.0.0.1:{self.port}"
        self.flags = [f"--data-dir={self.directory}", f"--listen-peer-urls=http://127.0.0.1:{free_port()}", *flags]
        self.flags += [f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}"]
        self.start()

    def start(self) -> None:
        Path(f"{self.directory}.log").unlink(missing_ok=True)
        self.process = Process(self.stack, self.directory, "etcd", "--unsafe-no-fsync", *self.flags)
        self.process.wait_until("etcd serves", lambda: self.process.log("serving client traffic"))

    def request(self, method: str, **body: Any) -> Any:
        code, response = call(self.url, f"/v3/kv/{method}", "POST", body)
        assert code == 200, response
        return response

    def put(self, key: str, value: str = "{}") -> int:
        """Returns the new revision."""
        return int(self.request("put", key=encode(key), value=encode(value))["header"]["revision"])

    def has(self, key: str) -> bool:
        return "kvs" in self.request("range", key=encode(key))


class Cluster:
    """An API server. It has an etcd of its own, unless `flags` name one. A denied request of a controller fails it."""

    def __init__(self, stack: ExitStack, name: str, *flags: str, program: Sequence[str] = ("kube-apiserver",)) -> None:
        self.stack = stack
        self.name = name
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        Path(name).mkdir()
        Path(name, "tokens.csv").write_text("admin,admin,1,system:masters\nnode,system:node:one,2,system:nodes\n")
        Path(name, roles.AUDIT_LOG).touch()
        if not any(it.startswith("--etcd-servers") for it in flags):
            self.etcd = Etcd(stack, name)
            flags += (f"--etcd-servers={self.etcd.url}",)
        self.command = [
            *program,
            *(f"--secure-port={self.port}", "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1"),
            *("--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key", f"--token-auth-file={name}/tokens.csv"),
            *("--service-account-signing-key-file=tls.key", "--service-account-key-file=tls.crt"),
            *("--service-account-issuer=https://api.lab.test", "--service-cluster-ip-range=10.96.0.0/24"),
            *("--authorization-mode=Node,RBAC", "--disable-admission-plugins=ServiceAccount"),
            *(f"--audit-policy-file={AUDIT_POLICY}", f"--audit-log-path={name}/{roles.AUDIT_LOG}"),
            *flags,
        ]
        self.start()
        stack.callback(self.check_denials)

    def start(self) -> None:
        self.process = Process(self.stack, self.name, *self.command)
        self.process.wait_until("the API server is ready", lambda: self.call("/readyz")[0] == 200)

    def check_denials(self) -> None:
        denied = {f"{it.account} {it.verb} {it.path}" for it in roles.requests(Path(self.name)) if it.is_denied}
        assert not denied, f"denied requests: {sorted(denied)}"

    def call(self, path: str, method: str = "GET", body: Json | None = None, media: str = "json") -> tuple[int, Any]:
        headers = {"Authorization": "Bearer admin", "Content-Type": f"application/{media}"}
        return call(self.url, path, method, body, headers)

    def kubeconfig(self, token: str = "admin", server: str = "", namespace: str = "default") -> str:
        cluster = {"server": server or self.url, "certificate-authority": os.path.abspath("ca.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": cluster}],
            "users": [{"name": "lab", "user": {"token": token}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab", "namespace": namespace}}],
        }
        path = Path(self.name, f"{free_port()}.kubeconfig").resolve()
        path.write_text(json.dumps(config))
        return str(path)

    @contextmanager
    def selected(self) -> Iterator[None]:
        """Makes this the cluster of $KUBECONFIG, which `roles` uses."""
        with KUBECONFIG_LOCK:
            os.environ["KUBECONFIG"] = self.kubeconfig()
            yield

    def install_crds(self) -> None:
        with self.selected():
            roles.install_crds()

    def token(self, template: str, namespace: str, values: Json) -> str:
        """Applies the account and roles of one template of the chart, and returns a token of that account."""
        render = ["helm", "template", namespace, roles.CHART, f"--namespace={namespace}", "--values=-"]
        render += ["--set=installCRDs=false", f"--show-only=templates/{template}.yaml"]
        with self.selected():
            documents = roles.run(*render, given=json.dumps(values)).split("\n---")
            access = "\n---".join(it for it in documents if roles.ACCESS_KIND.search(it))
            apply = ["kubectl", "apply", "--server-side", "--validate=false", "-o=json", "-f-"]
            objects = json.loads(roles.run(*apply, given=access))["items"]
            (account,) = (it["metadata"] for it in objects if it["kind"] == "ServiceAccount")
            kubeconfig = Path(roles.kubeconfig_of(account["namespace"], account["name"], objects))
            return str(json.loads(kubeconfig.read_text())["users"][0]["user"]["token"])


class Controller(Process):
    def __init__(self, stack: ExitStack, name: str, command: str, *flags: str, **variables: str) -> None:
        self.probes = f"127.0.0.1:{free_port()}"
        self.exporter = f"127.0.0.1:{free_port()}"
        probe_flag = "--live-addr" if command == "operator" else "--healthz-addr"
        flags += ("--loglevel=info", f"{probe_flag}={self.probes}", f"--metrics-addr={self.exporter}")
        super().__init__(stack, name, COFFER, command, *flags, **variables)

    def passes(self, probe: str = "readyz") -> bool:
        return call(f"http://{self.probes}", f"/{probe}")[0] == 200

    def series(self, name: str, *texts: str) -> list[str]:
        """Those of the metric `name` that have all these texts."""
        code, text = call(f"http://{self.exporter}", "/metrics")
        assert code == 200, text
        return [line for line in text.splitlines() if line.startswith(name) and all(it in line for it in texts)]

    def outages(self, *texts: str) -> list[str]:
        return self.series("coffer_failing_since_timestamp_seconds", *texts)


class Case:
    """It has a namespace of its own, and what it adds to `stack` ends with it."""

    def __init__(self, name: str, stack: ExitStack, cluster: Cluster) -> None:
        self.name = name
        self.stack = stack
        self.cluster = cluster
        self.namespace = name.replace("_", "-")
        self.put("Namespace", self.namespace)

    def note(self, result: str) -> None:
        print(f"     {self.name}: {result}", flush=True)

    def within(self, what: str, holds: Callable[[], object], seconds: float = RECOVERY_SECONDS) -> None:
        """Fails unless this happens in time, and prints the time."""
        self.note(f"{what} after {until(what, holds, seconds):.0f} s")

    def start(
        self, command: str, *flags: str, server: str = "", values: Json | None = None, **variables: str
    ) -> Controller:
        """Runs the operator, restarter or monitor in this namespace, under the chart's role for these `values`."""
        defaults: Json = {"createOperator": False, command: {"create": True}}
        if command == "monitor":
            defaults[command]["scopedNamespace"] = self.namespace
        if command == "operator":
            defaults = roles.one_namespace(self.namespace) | {"leaderElectionID": "external-secrets-controller"}
        token = self.cluster.token(command, self.namespace, defaults | (values or {}))
        flags += (f"--namespace={self.namespace}", f"--kubeconfig={self.cluster.kubeconfig(token, server)}")
        controller = Controller(self.stack, f"{self.name}-{command}-{free_port()}", command, *flags, **variables)
        controller.wait_until(f"the {command} is ready", controller.passes)
        return controller

    def coffer(self, *arguments: str) -> str:
        """The output of an administrator's command, whatever its exit code."""
        kubeconfig = self.cluster.kubeconfig(namespace=self.namespace)
        return run(COFFER, *arguments, f"--kubeconfig={kubeconfig}", check=False)

    def path(self, kind: str, name: str = "") -> str:
        root = "/api/v1" if VERSIONS[kind] == "v1" else f"/apis/{VERSIONS[kind]}"
        scope = "" if kind in ("Namespace", "ValidatingWebhookConfiguration") else f"/namespaces/{self.namespace}"
        return f"{root}{scope}/{kind.lower()}s/{name}".rstrip("/")

    def put(self, kind: str, name: str, metadata: Json | None = None, **fields: Any) -> Any:
        body = {"apiVersion": VERSIONS[kind], "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}
        path = f"{self.path(kind, name)}?fieldManager=suite&force=true"
        code, response = self.cluster.call(path, "PATCH", body, "apply-patch+yaml")
        assert code in (200, 201), response
        return response

    def get(self, kind: str, name: str = "") -> Any:
        """The object or the list. An absent object is empty."""
        code, response = self.cluster.call(self.path(kind, name))
        assert code in (200, 404), response
        return response if code == 200 else {}

    def delete(self, kind: str, name: str) -> None:
        code, response = self.cluster.call(self.path(kind, name), "DELETE")
        assert code == 200, response

    def data(self, secret: str = "app") -> dict[str, str]:
        return {key: base64.b64decode(it).decode() for key, it in self.get("Secret", secret).get("data", {}).items()}

    def warnings(self, text: str) -> list[str]:
        """The messages of the warning events that have `text`."""
        return [it["message"] for it in self.get("Event")["items"] if it["type"] == "Warning" and text in it["message"]]

    def fake_store(self, value: str = "one") -> None:
        data = [{"key": self.namespace, "value": json.dumps({"value": value})}]
        self.put("SecretStore", "store", spec={"provider": {"fake": {"data": data}}})

    def external_secret(self, name: str = "app", interval: str = "1h", **spec: Any) -> None:
        """It extracts the key that is named after the namespace from the SecretStore `store`."""
        spec |= {"refreshInterval": interval, "secretStoreRef": {"name": "store"}}
        self.put("ExternalSecret", name, spec={"dataFrom": [{"extract": {"key": self.namespace}}], **spec})

    def sync(self, name: str = "app", **spec: Any) -> None:
        """Creates an ExternalSecret on a fake store, and waits for its Secret."""
        self.fake_store()
        self.external_secret(name, **spec)
        until(f"{name} is synced", lambda: self.data(name))

    def sees_new_object(self) -> None:
        self.external_secret("new")
        self.within("a new ExternalSecret is synced", lambda: self.data("new"))
