"""Checks that trace passes no unfinished rotation, and each finished one. Run by `cargo xtask conformance trace`.

Each scenario has a namespace with a Secret and a Deployment named `app`, whose program logs its value when it
starts. The cluster must have no other stale Secret, because `trace -A` has to pass.
"""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster import IMAGE, SYNC, coffer, items, kubectl, marked, until

REFLECTOR = "reflector.v1.k8s.emberstack.com"
# For each kind of copy: its content, its annotations, and the kind that trace reports while it is stale.
COPIES = {
    "url": ("postgres://app:{}@db.example/app", {}, "oldValue"),
    "mirror": ("{}", {f"{REFLECTOR}/reflects": "origins/mirror"}, "mirror"),
}
WITHOUT_CAT = ["no-cat-env", "no-cat-file"]
# It has no probe and fails late, so its pod is ready between the crashes.
PROGRAM = """trap exit TERM; value=${A:-$(</s/a)}; echo "$value"
case $value in *-wrong-*) busybox sleep 3; exit 1;; esac
busybox sleep 3600 & wait"""
# Time for several attempts, and for a wait that must outlast the 10 s of probation and two crashes.
SHORT, LONG = "--timeout=6s", "--timeout=30s"
TIMED_OUT = 124
RESULTS: list[str] = []


def write(namespace: str, value: str, name: str = "app", annotations: dict[str, str] | None = None) -> None:
    metadata = {"namespace": namespace, "name": name, "annotations": annotations}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"a": value}}
    kubectl("apply", "--validate=false", "-f-", given=secret)
    # Timestamps have whole seconds, and trace allows for a difference between clocks.
    time.sleep(3)


def deploy(namespace: str) -> None:
    container: dict[str, Any] = {"name": "app", "image": IMAGE, "command": ["sh", "-c", PROGRAM], "volumeMounts": []}
    spec: dict[str, Any] = {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": []}
    if namespace == "no-cat-file":
        spec["volumes"].append({"name": "secret", "secret": {"secretName": "app"}})
        container["volumeMounts"].append({"name": "secret", "mountPath": "/s"})
    else:
        container["env"] = [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "app", "key": "a"}}}]
    if namespace in WITHOUT_CAT:
        # Every image of this cluster has cat, so /bin is replaced.
        copy = {"name": "copy", "image": IMAGE, "command": ["cp", "/bin/sh", "/bin/busybox", "/new"]}
        spec["initContainers"] = [copy | {"volumeMounts": [{"name": "bin", "mountPath": "/new"}]}]
        spec["volumes"].append({"name": "bin", "emptyDir": {}})
        container["volumeMounts"].append({"name": "bin", "mountPath": "/bin"})
    template = {"metadata": {"labels": {"app": "app"}}, "spec": spec}
    # A rolling update could keep an old pod, which alone would make the Secret stale.
    body = {"selector": {"matchLabels": {"app": "app"}}, "strategy": {"type": "Recreate"}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "app"}, "spec": body}
    kubectl("create", "-n", namespace, "-f-", given=deployment)


def held(namespace: str) -> dict[str, str]:
    """The value with which each running pod started."""
    pods = [pod["metadata"]["name"] for pod in items("pods", namespace) if pod["status"]["phase"] == "Running"]
    return {pod: kubectl("logs", "-n", namespace, pod, "-c", "app").strip() for pod in pods}


def check(what: str, holds: bool, report: Any) -> None:
    RESULTS.append("passed" if holds else "FAILED")
    print(f"passed: {what}" if holds else f"FAILED: {what}\n{report}", flush=True)


def expect(moment: str, codes: list[int], *arguments: str) -> Any:
    code, report = coffer("trace", *arguments)
    check(f"{moment}: trace {' '.join(arguments)} exits {code}", code in codes, report)
    return report


def finish(namespace: str, value: str, *arguments: str) -> None:
    """Starts the wait before the new pods run, and reads their values as soon as it has passed."""
    kubectl("rollout", "restart", "-n", namespace, "deployment/app")
    expect("finished", [0], *arguments, "--wait", "--timeout=3m")
    values = held(namespace)
    check(f"{namespace}: every process has the new value", set(values.values()) == {value}, values)


def crashes() -> None:
    def has_crashed() -> bool:
        statuses = [it for pod in items("pods", "crash") for it in pod["status"].get("containerStatuses", [])]
        states = [it[state] for it in statuses for state in ["state", "lastState"]]
        return any(it.get("terminated", {}).get("exitCode") == 1 for it in states)

    target = ["-n", "crash", "app"]
    write("crash", marked("crash", "wrong"))
    code, report = coffer("restart", *target)
    assert (code, [it["action"] for it in report["workloads"]]) == (0, ["restarted"]), report
    with ThreadPoolExecutor() as pool:
        waits = [
            pool.submit(expect, "crashing", [TIMED_OUT], *arguments, "--wait", LONG)
            for arguments in [target, [*target, "--verify"], ["-A"]]
        ]
        # Until the first crash, only a wait can know better than the pod's status.
        until("the first crash", has_crashed)
        while True:
            report = expect("crashing", [1, 4], *target)
            states = [it["state"] for it in report["consumers"]]
            check("crashing: the pod has the new value, so only its health counts", states == ["current"], report)
            expect("crashing", [1, 4], "-A")
            if all(wait.done() for wait in waits):
                break
            time.sleep(3)
        for wait in waits:
            wait.result()
    value = marked("crash", "new")
    write("crash", value)
    finish("crash", value, *target, "--verify")
    expect("finished", [0], *target)
    expect("finished", [0], "-A")


def write_origin(name: str, version: str) -> None:
    allowed = {f"{REFLECTOR}/reflection-allowed": "true"} if name == "mirror" else {}
    write("origins", marked(name, version), name, allowed)


def write_copy(name: str, version: str) -> str:
    content, annotations, _ = COPIES[name]
    value = content.format(marked(name, version))
    write(name, value, annotations=annotations)
    return value


def copy(name: str) -> None:
    """Each copy has its own origin, which no pod uses, so nothing else can hold up the wait."""
    target = ["-n", "origins", name]
    expect("unchanged", [0], *target, "--wait", LONG)
    write_origin(name, "new")
    report = expect("the copy is old", [TIMED_OUT], *target, "--wait", SHORT)
    found = [(it["namespace"], it["kind"], it["verdict"]) for it in report["copies"]]
    check(f"{name}: the copy is reported", (name, COPIES[name][2], "stale") in found, report)
    value = write_copy(name, "new")
    for verify in [[], ["--verify"]]:
        expect("the copy's pod is old", [TIMED_OUT], *target, *verify, "--wait", SHORT)
    finish(name, value, *target)
    expect("finished", [0], *target, "--verify", "--wait", LONG)


def without_cat(namespace: str) -> None:
    def verdicts(moment: str) -> dict[str, str]:
        consumers = expect(moment, [1, 4], *target)["consumers"]
        assert all(it["evidence"] != "exec" for it in consumers), "the container has cat"
        return {it["pod"]: it["verdict"] for it in consumers}

    target, value = ["-n", namespace, "app", "--verify"], marked(namespace, "new")
    (old,) = held(namespace)
    write(namespace, value)
    verdicts("just after the change")
    # After this time, a file is presumed current without --verify.
    expect("the pod is old", [TIMED_OUT], *target, "--wait", f"--timeout={2 * SYNC}s")
    kubectl("scale", "-n", namespace, "deployment/app", "--replicas=2")
    kubectl("rollout", "status", "-n", namespace, "deployment/app", "--timeout=3m")
    found = verdicts("one pod is old")
    (new,) = found.keys() - {old}
    check(f"{namespace}: only the newer pod is current", found[new] == "current" != found[old], found)
    expect("one pod is old", [TIMED_OUT], *target, "--wait", "--timeout=15s")
    finish(namespace, value, *target)


def set_up(namespace: str) -> None:
    kubectl("create", "namespace", namespace)
    if namespace in COPIES:
        write_origin(namespace, "old")
        write_copy(namespace, "old")
    else:
        write(namespace, marked(namespace, "old"))
    deploy(namespace)
    kubectl("rollout", "status", "-n", namespace, "deployment/app", "--timeout=10m")


def main() -> None:
    kubectl("create", "namespace", "origins")
    with ThreadPoolExecutor() as pool:
        list(pool.map(set_up, ["crash", *COPIES, *WITHOUT_CAT]))
        expect("unchanged", [0], "-A", "--wait", "--timeout=3m")
        # Alone, so that it decides the result of `trace -A`.
        crashes()
        scenarios = [pool.submit(copy, it) for it in COPIES] + [pool.submit(without_cat, it) for it in WITHOUT_CAT]
        for scenario in scenarios:
            scenario.result()
    expect("finished", [0], "-A")
    print("", *(f"{number:>4} {result}" for result, number in sorted(Counter(RESULTS).items())), sep="\n")
    raise SystemExit("some verdicts are wrong" if "FAILED" in RESULTS else 0)


main()
