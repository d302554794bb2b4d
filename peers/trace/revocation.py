"""Old values that only a container still has. Run by `cargo xtask conformance trace`."""

import tempfile
import time
from typing import Any

from cluster import IMAGE, SYNC, coffer, items, kubectl, marked, until

NAMESPACE = "revocation"
SLEEP = "exec sleep 9999"
# The script and the container of each pod. It is named after the Secret whose old value it keeps.
PODS: dict[str, tuple[str, dict[str, Any]]] = {
    "exported": (f"export A=`cat /s/a`; {SLEEP}", {"volumeMounts": [{"name": "s", "mountPath": "/s"}]}),
    "removed": (SLEEP, {"envFrom": [{"secretRef": {"name": "removed"}}]}),
    "optional": (SLEEP, {"envFrom": [{"configMapRef": {"name": "optional", "optional": True}}]}),
}


def apply(kind: str, name: str, **fields: Any) -> None:
    body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}} | fields
    kubectl("apply", "-n", NAMESPACE, "--validate=false", "-f-", given=body)


def wait(name: str, seconds: int) -> tuple[int, Any]:
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(marked(name, "old"))
        file.flush()
        # Without --files-reread, the start of a pod with a volume would hold the wait, whatever its process has.
        flags = ["--wait", "--verify", "--files-reread", f"--old-value-file={file.name}", f"--timeout={seconds}s"]
        return coffer("trace", "-n", NAMESPACE, f"secret/{name}", *flags)


def check(name: str) -> None:
    apply("Secret", name, stringData={"a": marked(name, "old"), "b": "1"})
    if name == "optional":
        apply("ConfigMap", name, data={"a": marked(name, "old")})
    script, fields = PODS[name]
    container = {"name": "c", "image": IMAGE, "command": ["sh", "-c", script]} | fields
    volumes = [{"name": "s", "secret": {"secretName": name}}] if "volumeMounts" in fields else []
    apply("Pod", name, spec={"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 1})
    until("the pod", lambda: [it["status"]["phase"] for it in items("pods", NAMESPACE)] == ["Running"])
    # A new Secret has no history that could show the change.
    kubectl("delete", "-n", NAMESPACE, "--ignore-not-found", f"secret/{name}", f"configmap/{name}")
    apply("Secret", name, stringData={"b": "1"} if name == "removed" else {"a": marked(name, "new"), "b": "1"})

    code, report = wait(name, 2 * SYNC + 10 if volumes else 15)
    stale = [it["object"] for it in report["copies"] if it["verdict"] == "stale"]
    assert (code, stale) == (124, [f"Pod/{name}"]), report
    kubectl("delete", "-n", NAMESPACE, f"pod/{name}")
    code, report = wait(name, 30)
    assert code == 0, report
    print(f"{name}: the wait lasts until the pod has gone")


def start(name: str, secret: str, has_cat: bool = True) -> None:
    variable = {"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": "a"}}}
    variables = [variable] if has_cat else [variable, {"name": "PATH", "value": "/absent"}]
    container = {"name": "c", "image": IMAGE, "command": ["/bin/sleep", "9999"], "env": variables}
    # The API's times are whole seconds.
    time.sleep(2)
    apply("Pod", name, spec={"containers": [container], "terminationGracePeriodSeconds": 1})
    until("the pods", lambda: all(it["status"]["phase"] == "Running" for it in items("pods", NAMESPACE)))
    time.sleep(2)


def cached() -> None:
    name = "cached"
    apply("Secret", name, stringData={"a": marked(name, "old")}, immutable=True)
    start("first", name)
    kubectl("delete", "-n", NAMESPACE, f"secret/{name}")
    apply("Secret", name, stringData={"a": marked(name, "new")})
    start("readable", name)
    kubectl("delete", "-n", NAMESPACE, "pod/first")
    code, report = wait(name, 15)
    assert code == 124 and any("immutable predecessor" in it for it in report["broken"]), report
    kubectl("delete", "-n", NAMESPACE, "pod/readable")
    print("cached: the wait does not pass a new pod with an immutable predecessor's value")


def updated() -> None:
    name = "updated"
    for version in ["old", "new"]:
        apply("Secret", name, stringData={"a": marked(name, version)})
        time.sleep(2)
    start("unreadable", name, has_cat=False)
    code, report = wait(name, 30)
    assert code == 0 and "the image has no cat" in report["consumers"][0]["message"], report
    print("updated: the wait passes a new pod without cat")


kubectl("create", "namespace", NAMESPACE)
until("the service account", lambda: items("serviceaccounts", NAMESPACE))
for case in PODS:
    check(case)
cached()
updated()
kubectl("delete", "namespace", NAMESPACE)
