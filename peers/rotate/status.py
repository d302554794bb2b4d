"""What Rotations, the log, events and gauges say about a credential, compared with PostgreSQL and the API server."""

import hashlib
import json
import re
import subprocess
from datetime import datetime
from typing import Any

import roles
from case import HOUR, RETIRE, Case
from cluster import CLUSTER, COFFER, kubectl
from logins import CHECK
from processes import TIMEOUT, until

COLUMNS = ["NAMESPACE", "NAME", "READY", "STAGE", "VALID", "LAST", "NEXT", "REASON"]
LAST_CHECK = "coffer_credential_last_check_timestamp_seconds"
IDLE_CHECKS = 5
# The trigger, the restarts and the outcome of each generation of `history`.
HISTORY = [
    ("First", 0, "Finished"),
    ("Request", 1, "Finished"),
    ("Request", 1, "Finished"),
    ("Emergency", 1, "Finished"),
    ("Request", 2, "Finished"),
    ("Request", 2, "Undone"),
    ("Undo", 2, "Finished"),
]


def history(case: Case) -> None:
    """Five rotations and an undo. The operator is killed between two of them, and in the middle of the last."""
    case.flags += ["--login-check-interval=3s", "--log-format=json"]
    viewer = create_viewer(case)
    case.begin(RETIRE | CHECK, HOUR)
    until("the Rotation", lambda: status(case))
    wait(case, viewer, "Ready")

    case.deploy("variable")
    case.rotate("--wait")
    case.rotate("--wait")
    restart_operator(case)
    case.rotate("--emergency", "--wait")
    case.deploy("file")
    case.rotate("--wait")

    case.add_bare_pod()
    case.rotate()
    wait(case, viewer, "Reconciling")
    wait(case, viewer, "Stalled")
    check_stalled(case, viewer)

    restart_operator(case)
    case.rotate("--undo")
    case.kubectl("delete", "pod/bare")
    wait(case, viewer, "Ready")
    case.check_one_user()
    case.check("the true conditions", true_conditions(case), ["Ready"])
    check_lists(case, viewer, ["True", "Done", "1"])

    check_history(case)
    check_no_digest(case)
    check_trail(case)
    check_events(case)
    check_gauges(case)
    check_idle(case)

    case.kubectl("delete", "deployments,externalsecrets", "--all")
    until("the end of the Rotation", lambda: not status(case))
    until("the end of the gauges", lambda: not re.search(r"coffer_\w+_(last|next)_.*\"db\"", case.metrics()))


def scheduled(case: Case) -> None:
    """The next user is created at the announced time."""
    case.begin(RETIRE | CHECK, HOUR, refreshInterval="1m")
    announced = seconds(until("the next date", lambda: status(case).get("next")))
    second = until("the second generation", lambda: status(case)["history"][1:])[0]
    case.check("the trigger", second["trigger"], "Schedule")

    delay = case.history()[1].created - announced
    case.check(f"the user is created {delay:.1f} s after that time", -2 < delay < 30, True)
    until("a later date", lambda: announced < seconds(status(case)["next"]))


def without_crd(case: Case) -> None:
    """Rotations work and are listed without the CRD, and a running operator notices a new one in five minutes."""
    kubectl("delete", "crd/rotations.coffer.dev")
    try:
        case.begin(RETIRE, HOUR)
        case.deploy("variable")
        case.rotate("--wait")
        case.check_one_user()
        case.check_logins()
        derived = listed_status(case)
        case.check("the triggers", [it["trigger"] for it in derived["history"]], ["First", "Request"])
    finally:
        roles.install_crds()
    case.check("the Rotation's history", until("the Rotation", lambda: status(case))["history"], derived["history"])


def check_stalled(case: Case, viewer: str) -> None:
    case.check("the true conditions", true_conditions(case), ["Stalled"])
    case.check("the reason", status(case)["reason"], "PodHasOldValue")
    case.check("a message names the pod", "Pod/bare" in str(status(case)["conditions"]), True)
    case.check("users in PostgreSQL", len(case.users()), 2)
    check_lists(case, viewer, ["False", "Rolling", "2"])


def check_lists(case: Case, viewer: str, expected: list[str]) -> None:
    # The command also looks for the operator's Lease and for a stall's cause, and must work without either.
    with roles.expect_denied(is_optional_read):
        tables = {"kubectl": kubectl("get", "rotations", "-A", viewer), "coffer": list_rotations(viewer)}
        listed = listed_status(case, viewer)

    for program, table in tables.items():
        header, *rows = map(str.split, table.splitlines())
        assert header == COLUMNS, table
        case.check(f"a viewer's row in {program}", [it[2:5] for it in rows if it[:2] == [case.name, "db"]], [expected])
    assert listed["history"] == status(case)["history"]


def is_optional_read(request: roles.Request) -> bool:
    reads = [("list", "/leases"), ("get", ".previous")]
    is_listed = any(request.verb == verb and request.path.endswith(end) for verb, end in reads)
    return request.account.endswith(":viewer") and is_listed


def check_history(case: Case) -> None:
    entries = status(case)["history"]
    case.check("the history", [(it["trigger"], it["restarts"], it["outcome"]) for it in entries], HISTORY)
    case.check("its generations", [it["generation"] for it in entries], list(range(1, len(HISTORY) + 1)))
    case.check("the Deployments' rollouts", sum(rollouts(case).values()), sum(it["restarts"] for it in entries))

    times = [it[field] for it in entries for field in ["delivered", "finished"]]
    assert times == sorted(times), entries

    # The undo creates no user. Times in the status are cut to whole seconds.
    for entry, user in zip(entries[:-1], case.history(), strict=True):
        assert -2 < seconds(entry["delivered"]) - user.created < 30, (entry, user.created)
        if user.dropped:
            assert -2 < seconds(entry["retired"]) - user.dropped < 30, (entry, user.dropped)
        else:
            assert "retired" not in entry, entry

    printed = case.run("--status").stdout
    assert all(it in printed for it in ["Next rotation", "Emergency", "Undone"]), printed


def check_no_digest(case: Case) -> None:
    """`check_secrecy` looks for the passwords. A keyed digest is unknown here, but it would be a long word."""
    text = json.dumps(status(case))
    found = [word for word in re.findall(r"[\w+/=]{12,}", text) if re.search(r"\d", word)]
    for user in case.history():
        digests = [hashlib.new(it, user.password.encode()).hexdigest()[:8] for it in ["sha256", "sha3_224"]]
        found += [it for it in [user.name, *digests] if it in text]
    case.check("user names and digests in the status", found, [])


def check_trail(case: Case) -> None:
    log = [json.loads(line) for line in case.log.read_text().splitlines() if line.startswith("{")]

    def lines(message: str) -> list[Any]:
        found = [it for it in log if it["msg"] == message]
        assert all((it["level"], it["namespace"]) == ("info", case.name) for it in found), found
        return found

    users = case.history()
    case.check("logged issues", len(lines("credential issued")), len(users))
    case.check("logged revocations", len(lines("credential revoked")), sum(bool(it.dropped) for it in users))
    deliveries = [(int(it["generation"]), it["trigger"]) for it in lines("credential delivered")]
    case.check("logged deliveries", deliveries, [(it["generation"], it["trigger"]) for it in status(case)["history"]])
    # The first generation replaces nothing.
    finished = [int(it["generation"]) for it in lines("rotation finished")]
    case.check("logged ends of rotations", finished, [2, 3, 4, 5, 7])


def check_events(case: Case) -> None:
    counts = dict.fromkeys(rollouts(case), 0)
    for event in case.get("events?fieldSelector=reason=Restarted,involvedObject.kind=Deployment")["items"]:
        assert event["type"] == "Normal" and re.search(r"(?i)secret[ /]db\b", event["message"]), event
        counts[event["involvedObject"]["name"]] += event.get("count", 1)
    case.check("events that name the Secret", counts, rollouts(case))


def check_gauges(case: Case) -> None:
    for field, name in [("last", "last_change"), ("next", "next")]:
        gauge = case.gauge(f"coffer_rotation_{name}_timestamp_seconds")
        case.check(f"the gauge of `{field}`", int(gauge or 0), int(seconds(status(case)[field])))


def check_idle(case: Case) -> None:
    def await_checks(count: int) -> None:
        seen: set[float | None] = {None, case.gauge(LAST_CHECK)}
        wanted = len(seen) + count

        def has_checked() -> bool:
            seen.add(case.gauge(LAST_CHECK))
            return len(seen) == wanted

        until("the login checks", has_checked)

    def writes() -> list[str]:
        own = [it for it in roles.requests(CLUSTER) if it.account.startswith(f"{case.name}:coffer")]
        # The operator renews its Lease with or without rotations.
        own = [it for it in own if "/leases" not in it.path]
        return [f"{it.verb} {it.path}" for it in own if it.verb not in ("get", "list", "watch")]

    await_checks(1)
    earlier = writes()
    assert any(it.endswith("/rotations/db/status") for it in earlier), "the audit log lacks the operator's writes"
    await_checks(IDLE_CHECKS)
    case.check(f"writes during {IDLE_CHECKS} login checks", writes()[len(earlier) :], [])

    restart_operator(case)
    await_checks(2)
    later = writes()[len(earlier) :]
    case.check("writes of the status after a restart", [it for it in later if re.search("/rotations|/secrets", it)], [])


def create_viewer(case: Case) -> str:
    """The flag for the kubeconfig of a user who has only Kubernetes' role `view`, which the chart's role extends."""
    flags = ["--set=installCRDs=false", "--show-only=templates/user-roles.yaml"]
    roles.run("kubectl", "apply", "-f-", given=roles.run("helm", "template", "users", roles.CHART, *flags))
    case.kubectl("create", "serviceaccount", "viewer")
    kubectl("create", "clusterrolebinding", "viewer", "--clusterrole=view", f"--serviceaccount={case.name}:viewer")

    role = json.loads(kubectl("get", "clusterrole/users-coffer-view", "-o=json"))
    return f"--kubeconfig={roles.kubeconfig_of(case.name, 'viewer', [role])}"


def restart_operator(case: Case) -> None:
    case.kill_operator()
    case.start_operator()


def wait(case: Case, viewer: str, condition: str) -> None:
    case.kubectl("wait", "rotation/db", f"--for=condition={condition}", f"--timeout={TIMEOUT}s", viewer)


def status(case: Case) -> Any:
    return (case.get("rotations/db", "apis/coffer.dev/v1alpha1") or {}).get("status", {})


def true_conditions(case: Case) -> list[str]:
    return [it["type"] for it in status(case)["conditions"] if it["status"] == "True"]


def list_rotations(*flags: str) -> str:
    done = subprocess.run([COFFER, "rotate", "--status", "-A", *flags], capture_output=True, text=True, check=False)
    # The exit code also depends on the rotations of other cases.
    assert done.returncode in (0, 1, 4) and done.stdout, done.stderr
    return done.stdout


def listed_status(case: Case, *flags: str) -> Any:
    items = json.loads(list_rotations("-o=json", *flags))["items"]
    (own,) = (it["status"] for it in items if it["metadata"]["namespace"] == case.name)
    return own


def rollouts(case: Case) -> dict[str, int]:
    """How often each Deployment has replaced its pods."""
    deployments = [it["metadata"] for it in case.get("deployments", "apis/apps/v1")["items"]]
    return {it["name"]: int(it["annotations"]["deployment.kubernetes.io/revision"]) - 1 for it in deployments}


def seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()
