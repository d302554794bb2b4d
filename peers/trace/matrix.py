"""Compares trace's verdicts with what processes hold. Run by `cargo xtask conformance trace`.

Each change has its own Secret and Deployment, whose pod has one container for each kind of use. The truth
comes from the containers' main processes, which log their value on request; trace reads no logs.
"""

import base64
import json
import os
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any

import roles
from cluster import ADMIN, IMAGE, SYNC, coffer, items, kubectl, marked, until

CHANGES = ["rotate", "label", "unrelated", "recreate", "back", "restart"]
# The uses, with the keys that each receives.
USES = {"env": "a", "envfrom": "ab", "volume": "ab", "projected": "a", "subpath": "a", "expr": "a", "sidecar": "a"}
CLUSTER = Path(os.environ["CLUSTER"])
# Containers poll files here, so that neither the truth nor a restart depends on exec.
CONTROL = CLUSTER / "control"
# The namespace's user may not list Secrets, and so has no access to their earlier versions.
USERS = {"admin": ADMIN, "namespace": str(CLUSTER / "namespace.kubeconfig")}
SCRIPT = """trap exit TERM; exec 3<> <(:); read -r life </control/NAME
while read -r now </control/NAME && [ "$now" = "$life" ]; do
  read -r round </control/round
  [ "$round" = "$seen" ] || echo "$round VALUES"
  seen=$round; read -t 1 -u 3
done"""

Cell = tuple[str, str]


def signal(name: str) -> str:
    token = str(time.monotonic_ns())
    (CONTROL / "next").write_text(token + "\n")
    (CONTROL / "next").rename(CONTROL / name)
    return token


def deployment(name: str) -> dict[str, Any]:
    def container(use: str, values: str, mount: dict[str, str] | None = None, **more: Any) -> dict[str, Any]:
        mounts = [{"name": "control", "mountPath": "/control"}] + ([{"mountPath": "/s"} | mount] if mount else [])
        command = ["sh", "-c", "set +o posix\n" + SCRIPT.replace("NAME", name).replace("VALUES", values)]
        return {"name": use, "image": IMAGE, "command": command, "volumeMounts": mounts} | more

    variable = [{"name": "A", "valueFrom": {"secretKeyRef": {"name": name, "key": "a"}}}]
    projection = {"secret": {"name": name, "items": [{"key": "a", "path": "dir/x"}]}}
    spec = {
        "terminationGracePeriodSeconds": 2,
        "initContainers": [container("sidecar", "$A", env=variable, restartPolicy="Always")],
        "containers": [
            container("env", "$A", env=variable),
            container("envfrom", "$P_a $P_b", envFrom=[{"prefix": "P_", "secretRef": {"name": name}}]),
            container("volume", "`cat /s/a` `cat /s/b`", {"name": "plain"}),
            container("projected", "`cat /s/dir/x`", {"name": "projected"}),
            container("subpath", "`cat /s`", {"name": "plain", "subPath": "a"}),
            container("expr", "`cat /s`", {"name": "plain", "subPathExpr": "$(K)"}, env=[{"name": "K", "value": "a"}]),
        ],
        "volumes": [
            {"name": "control", "hostPath": {"path": str(CONTROL)}},
            {"name": "plain", "secret": {"secretName": name}},
            {"name": "projected", "projected": {"sources": [projection]}},
        ],
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    body = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": body}


def write(name: str, a: str = "old", b: str = "other", **labels: str) -> None:
    """One field manager makes every change, which leaves the least evidence."""
    secret = {"metadata": {"name": name, "labels": labels}, "stringData": {"a": marked(name, a), "b": marked(name, b)}}
    kubectl("apply", "--validate=false", "-f-", given={"apiVersion": "v1", "kind": "Secret"} | secret)


def running(name: str, restarts: int = 0) -> bool:
    pods = [pod["status"] for pod in items("pods") if pod["metadata"]["labels"]["app"] == name]
    statuses = [it for pod in pods for it in pod.get("containerStatuses", []) + pod.get("initContainerStatuses", [])]
    ready = ["running" in it["state"] and restarts <= it["restartCount"] for it in statuses]
    return len(pods) == 1 and ready == [True] * len(USES)


def truth() -> dict[Cell, str]:
    token, held = signal("round"), {}

    def collect() -> bool:
        for log in CLUSTER.glob("kubelet/logs/default_*/*/*.log"):
            for line in log.read_text().splitlines():
                if token in line:
                    held[log.parts[-3].split("_")[1].split("-")[0], log.parts[-2]] = line.split(token)[1].split()
        return len(held) == len(CHANGES) * len(USES)

    until("every container's value", collect)
    data = {secret["metadata"]["name"]: secret["data"] for secret in items("secrets")}
    wanted = {(name, use): [base64.b64decode(data[name][key]).decode() for key in USES[use]] for name, use in held}
    return {cell: "current" if values == wanted[cell] else "stale" for cell, values in held.items()}


def claim(consumer: Any) -> str:
    """What trace says about the value. Health may lower the verdict of the restarted pod, but of no other."""
    restarted = consumer["workload"] == "Deployment/restart"
    return "current" if restarted and consumer["state"] == "current" else str(consumer["verdict"])


def compare(moment: str, totals: Counter[str]) -> None:
    """Traces in all four ways. A file that changes meanwhile may have either verdict."""
    for verify in [[], ["--verify"]]:
        before = truth()
        reports = {user: coffer("trace", "secret", *CHANGES, *verify, kubeconfig=USERS[user])[1] for user in USERS}
        rows = coffer("trace", "--all")[1]["secrets"]
        after = truth()
        for name in (row["name"] for row in rows if row["verdict"] == "current"):
            if any(before[name, use] == after[name, use] == "stale" for use in USES):
                totals["FAILED"] += 1
                print("FAILED: trace --all reports", name, "as current")
        for user, report in reports.items():
            found = {(life["name"], it["container"]): it for life in report["items"] for it in life["consumers"]}
            assert found.keys() == before.keys(), found.keys()
            print(f"\n{moment}, {user} user", *verify, "(truth/verdict; ? is uncertain)")
            print(" " * 10, *(f"{use:<17}" for use in USES))
            for name in CHANGES:
                real = {use: before[name, use] if before[name, use] == after[name, use] else "changed" for use in USES}
                row = [(real[use], found[name, use]) for use in USES]
                cells = [f"{held}/{claim(it)}{'?' * (not it['certain'])}" for held, it in row]
                print(f"{name:<10}", *(text.ljust(17) for text in cells))
            for cell, it in found.items():
                said = claim(it)
                right = said in (before[cell], after[cell])
                result = "right" if right else "unknown" if said == "unknown" else f"false {said}"
                totals[f"{'verified' if verify else 'inferred'}: {result}"] += 1
                if not right and (verify or it["certain"] or said == "current"):
                    totals["FAILED"] += 1
                    print("FAILED", cell, it)


def set_up() -> None:
    CONTROL.mkdir()
    signal("round")
    for name in CHANGES:
        signal(name)
        write(name)
    kubectl("create", "-f-", given={"apiVersion": "v1", "kind": "List", "items": [deployment(it) for it in CHANGES]})
    kubectl("annotate", "deployment", *CHANGES, "coffer.dev/files-reread=true")
    for verbs, resources in [("get", "secrets"), ("list", "pods"), ("get,create", "pods/exec")]:
        role = resources.replace("/", "-")
        kubectl("create", "role", role, f"--verb={verbs}", f"--resource={resources}")
        kubectl("create", "rolebinding", role, f"--role={role}", "--serviceaccount=default:default")
    config = json.loads(kubectl("config", "view", "--flatten", "-o", "json"))
    config["users"][0]["user"] = {"token": kubectl("create", "token", "default").strip()}
    Path(USERS["namespace"]).write_text(json.dumps(config))
    until("the pods", lambda: all(running(name) for name in CHANGES))


def change() -> None:
    write("back", a="new")
    write("restart", a="new")
    signal("restart")
    until("the restarted containers", lambda: running("restart", 1))
    until("the temporary value", lambda: truth()["back", "volume"] == "current")
    write("label", team="a")
    write("unrelated", b="new")
    kubectl("delete", "secret", "recreate")
    write("recreate", a="new")
    write("back")
    write("rotate", a="new")


def finish_rotation() -> None:
    stale = {f"Deployment/{name}" for (name, _), real in truth().items() if real == "stale"}
    code, report = coffer("restart", "secret", *CHANGES, "--verify", "--probation=0s")
    assert (code, {it["name"] for it in report["workloads"] if it["action"] == "restarted"}) == (0, stale), report
    code, report = coffer("trace", "secret", *(name.split("/")[1] for name in stale), "--wait", "--files-reread")
    assert code == 0, report
    assert set(truth().values()) == {"current"}
    print("\nrestart rolled exactly", *sorted(stale), "and after --wait every process has the current value")


def main() -> None:
    totals: Counter[str] = Counter()
    set_up()
    assert coffer("trace", "secret", *CHANGES, kubeconfig=USERS["namespace"])[0] == 0
    change()
    settled = time.monotonic() + 2 * SYNC + 1
    compare("just after the change", totals)
    time.sleep(max(0, settled - time.monotonic()))
    compare("after the sync period", totals)
    print("", *(f"{number:>4} {result}" for result, number in sorted(totals.items())), sep="\n")
    finish_rotation()
    sys.exit("some verdicts are wrong" if totals["FAILED"] else 0)


# The user of one namespace lacks most permissions on purpose.
with roles.expect_denied(lambda request: request.account == "default:default"):
    main()
