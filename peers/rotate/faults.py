"""Rotations that are held up, fail or are interrupted, and the ends of an ExternalSecret."""

import json
import subprocess
import time

from case import HOUR, LIFETIME, RETIRE, SETTLING, Case
from cluster import COFFER, kubectl
from processes import until
from servers import CREATE, POLICY

DEADLINE = "coffer_rotation_deadline_timestamp_seconds"


def held(case: Case) -> None:
    """A pod that cannot restart keeps its user until the maximum lifetime, which a gauge announces."""
    maximum = 5 * LIFETIME
    case.begin(RETIRE, maximum=maximum)
    case.add_bare_pod()
    case.deploy("file")
    (old,) = case.history()
    case.rotate()

    def limit() -> float | None:
        """Before the first renewal, only the end of the first lifetime is known."""
        return case.gauge(DEADLINE) if "limit" in case.record()["generations"][0] else None

    announced = until("the gauge", limit)
    case.check("the gauge has the end of the maximum lifetime", abs(old.created + maximum - announced) < 5, True)
    until("the holder in the record", lambda: "Pod/bare" in case.record().get("holders", []))
    case.check("the status names the pod", "Pod/bare" in case.rotate("--status", code=1)["holders"], True)
    time.sleep(max(0, announced - time.time()))
    dropped = until("the end of the lease", lambda: case.history()[0].dropped)
    case.check(f"the user is dropped {dropped - announced:.1f} s after that time", announced - 1 < dropped, True)
    case.bao.role()
    failures = until("a failed login", lambda: case.history()[0].failures)
    case.check("failed logins before that", [it for it in failures if it < dropped], [])
    case.kubectl("delete", "pod/bare")
    case.rotate("--wait")
    case.check("the gauge afterwards", case.gauge(DEADLINE), None)
    case.check("failed logins of the Deployment", case.results("file-*").count("failed"), 0)
    case.check_logins(old.name)
    case.check_one_user()


def undo(case: Case) -> None:
    """A credential that does not work reaches one new pod, and `--undo` brings back the old one."""
    case.begin(RETIRE)
    case.deploy("variable", "file", progressDeadlineSeconds=60)
    good, pods = case.current(), {it["metadata"]["name"] for it in case.get("pods")["items"]}
    case.bao.role(CREATE.replace("LOGIN", "NOLOGIN"))
    case.check("the command offers the undo", "--undo --wait" in case.run("--wait", code=1).stderr, True)
    report = case.rotate("--status", code=1)
    bad = str(case.current())
    case.check("the rotation has halted", (report["stuck"], bool(report["halt"])), (True, True))
    until("the gauge of stuck rotations", lambda: case.gauge("coffer_rotation_stuck") == 1)
    case.check("users during the halt", case.users(), [good, bad])
    case.check("new pods", len({it["metadata"]["name"] for it in case.get("pods")["items"]} - pods), 1)
    case.check_secrecy()
    case.rotate("--undo", "--wait")
    case.check("the user after the undo", case.current(), good)
    case.check_one_user()
    case.check("failed logins of the first pods", sum(case.results(it).count("failed") for it in pods), 0)
    case.bao.role()
    case.rotate("--wait")
    case.check_logins(bad)
    case.check_one_user()


def revoked(case: Case) -> None:
    """`--undo` does not bring back a user that somebody has revoked by hand."""
    case.begin(RETIRE, HOUR)
    case.add_bare_pod()
    (old,) = case.states()
    case.rotate()
    new = case.current()
    case.bao.write("sys/leases/revoke", lease_id=old["spec"]["state"]["leaseId"], sync=True)
    case.check("the undo is refused", "no longer valid" in case.run("--undo", "--wait", code=1).stderr, True)
    case.check("the user in the target", case.current(), new)


def block_delivery(case: Case) -> None:
    """Lets nobody change the target."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["secrets"]}
    namespace = {"matchLabels": {"kubernetes.io/metadata.name": case.name}}
    match = {"resourceRules": [rule | {"resourceNames": ["db"]}], "namespaceSelector": namespace}
    version, kind = "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"
    case.create(version, kind, case.name, spec={"matchConstraints": match, "validations": [{"expression": "false"}]})
    case.create(version, f"{kind}Binding", case.name, spec={"policyName": case.name, "validationActions": ["Deny"]})
    write = ["kubectl", "label", "-n", case.name, "secret/db", "a=b", "--dry-run=server"]
    until("the policy", lambda: b"denied" in subprocess.run(write, capture_output=True, check=False).stderr)


def killed(case: Case) -> None:
    """The operator gets SIGKILL in each stage of one rotation. Something holds it in that stage meanwhile."""
    case.begin(RETIRE, 2 * LIFETIME)
    case.deploy("variable", "file")
    (old,) = case.history()

    def crash(stage: str) -> None:
        case.kill_operator()
        case.check(f"killed while {stage}; the old user exists", old.name in case.users(), True)
        case.start_operator()

    block_delivery(case)
    case.bao.role(f"{CREATE}; SELECT pg_sleep(10) AS {case.prefix}")
    case.run(timeout=3, code=124)
    sleeping = f"SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%{case.prefix}%'"
    until("the request for a user", lambda: case.postgres.query(sleeping))
    case.bao.role()
    crash("issuing")

    until("a second GeneratorState", lambda: len(case.states()) > 1)
    case.check("the user in the target", case.current(), old.name)
    crash("delivering")
    case.kubectl("create", "secret", "generic", "copy", f"--from-literal=password={old.password}")
    kubectl("delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", case.name)

    until("a new pod", lambda: len(case.get("pods")["items"]) > 2)
    case.reach("rolling")
    crash("rolling")

    case.reach("verifying", "copy")
    crash("verifying")
    time.sleep(3 * SETTLING)
    case.check("the copy keeps the old user", old.name in case.users(), True)
    case.check_secrecy("Secret/copy")
    case.bao.policy("\n".join(line for line in POLICY.splitlines() if "revoke" not in line))
    case.kubectl("delete", "secret/copy")

    case.reach("retiring")
    crash("retiring")
    case.bao.policy(POLICY)
    case.rotate("--status", "--wait")
    case.check("the old user exists", old.name in case.users(), False)
    case.check("ReplicaSets of the two Deployments", len(case.get("replicasets", "apis/apps/v1")["items"]), 4)
    # The first kill may have left a lease that nobody has recorded. It ends with its first lifetime.
    unrecorded = case.history()[1].name
    case.check("recorded users", [it for it in case.users() if it != unrecorded], [case.current()])
    until("the end of the unrecorded lease", lambda: unrecorded not in case.users())
    case.check_logins()
    case.check_one_user()


def sealed(case: Case) -> None:
    """OpenBao is sealed for a minute of a rotation. Each lease misses a renewal."""
    lifetime = 4 * LIFETIME
    case.begin(RETIRE, lifetime)
    case.deploy("variable", "file")
    case.rotate()
    case.bao.write("sys/seal")
    time.sleep(60)
    case.rotate("--status", code=1)
    case.check("a renewal has failed", "cannot renew a lease" in case.log.read_text(), True)
    case.check("users while OpenBao is sealed", len(case.users()), 2)
    case.bao.write("sys/unseal", key=case.bao.key)
    case.rotate("--status", "--wait")
    time.sleep(max(0, case.history()[1].created + lifetime + 10 - time.time()))
    case.rotate("--status", "--wait")
    case.check_logins()
    case.check_one_user()


def emergency(case: Case) -> None:
    """`--emergency` lists the holders, and revokes although one of them cannot restart."""
    case.begin(RETIRE, HOUR)
    case.deploy("variable")
    case.add_bare_pod()
    old = str(case.current())
    plan = case.rotate("--emergency", "--dry-run")
    case.check("holders in the dry run", plan["holders"], ["Deployment/variable", "Pod/bare"])
    case.check("users after the dry run", case.users(), [old])
    display = case.run("--emergency").stderr
    case.check("the first line lists them", ", ".join(plan["holders"]) in display.splitlines()[0], True)
    case.check("the old user exists", old in case.users(), False)
    until("a failed login", lambda: "failed" in case.results("bare"))
    case.kubectl("delete", "pod/bare")
    case.rotate("--status", "--wait")
    case.check_logins(old)
    case.check_one_user()


def adopted(case: Case) -> None:
    """The first rotation revokes the lease from before the annotation."""
    case.begin({}, HOUR)
    case.deploy("variable")
    case.rotate("--wait")
    case.check("users that were created", len(case.history()), 2)
    case.check_logins()
    case.check_one_user()


def reread(case: Case) -> None:
    """With `files-reread`, the pod is not restarted, and has the new files before the revocation."""
    case.begin(RETIRE | {"coffer.dev/files-reread": "true"})
    case.deploy("reread")
    case.rotate("--wait")
    until("a login of the new user", lambda: case.history()[1].logins)
    case.check("ReplicaSets", len(case.get("replicasets", "apis/apps/v1")["items"]), 1)
    case.check_logins()
    case.check_one_user()


def deleted(case: Case) -> None:
    """Deleting the ExternalSecret with its Secret revokes the lease."""
    case.begin(RETIRE, HOUR)
    case.kubectl("delete", "externalsecret/db")
    until("the revocation", lambda: not case.states())
    case.check("remaining users", case.users(), [])
    until("the deletion of both Secrets", lambda: not case.current() and not case.record())


def revoke_by_hand(case: Case) -> None:
    deadline = '{"spec": {"garbageCollectionDeadline": "2000-01-01T00:00:00Z"}}'
    case.kubectl("patch", f"generatorstate/{case.states()[0]['metadata']['name']}", "--type=merge", "-p", deadline)
    until("the revocation", lambda: not case.users())


def copied(case: Case) -> None:
    """Deleting the ExternalSecret revokes nothing that has a copy."""
    case.begin(RETIRE, HOUR)
    user = case.current()
    case.create("v1", "Secret", "copy", data=case.get("secrets/db")["data"])
    case.kubectl("delete", "externalsecret/db")
    until("the condition", lambda: "Secret/copy" in str(case.states()[0].get("status")))
    until("the deletion of both Secrets", lambda: not case.current() and not case.record())
    time.sleep(10)
    case.check("users after the deletion", case.users(), [user])
    case.kubectl("delete", "secret/copy")
    until("the revocation", lambda: not case.users())


def broken(case: Case, is_deleted: bool = False) -> None:
    """A workload that fails for another reason does not make the others lose their user."""
    case.begin(RETIRE | {"coffer.dev/refresh-at": "30%"}, maximum=5 * LIFETIME)
    old = case.current()
    case.deploy("file", "variable", progressDeadlineSeconds=10)
    case.break_new_pods("file")
    until("the halt", lambda: "Deployment/file" in case.record().get("halt", ""))
    if is_deleted:
        case.kubectl("delete", "deployment/file")
    until("the end of the first user", lambda: old not in case.users())
    time.sleep(5)
    case.check("failed logins of the other Deployment", case.results("variable-*").count("failed"), 0)


def abandoned(case: Case) -> None:
    """Neither does one that was deleted after its failure."""
    broken(case, is_deleted=True)


def unrecorded(case: Case) -> None:
    """An emergency is no success if a pod has an older lease than the one that it can revoke."""
    case.begin({}, HOUR)
    case.deploy("variable")
    old = case.current()
    time.sleep(2)
    case.kubectl("annotate", "externalsecret/db", "force-sync=1")
    until("the second user", lambda: case.current() != old)
    errors = case.run("--emergency", "--wait", code=1).stderr
    case.check("the command names the holder", "Deployment/variable may have had an older lease" in errors, True)
    errors = case.run("--status", "--wait", code=1).stderr
    case.check("so does the status", "Deployment/variable may have had an older lease" in errors, True)
    case.check("remaining users", sorted(case.users()), sorted([str(old), str(case.current())]))


def withheld(case: Case) -> None:
    """No other command withdraws or inherits an emergency that is still waiting for its new credential."""
    case.begin(RETIRE, HOUR)
    case.add_bare_pod()
    old = str(case.current())
    patch = ["patch", "vaultdynamicsecret/db", "--type=merge", "-p"]
    case.kubectl(*patch, json.dumps({"spec": {"path": "database/creds/missing"}}))
    case.run("--emergency", code=124, timeout=10)
    for flags in ([], ["--dry-run"], ["--undo"]):
        case.check(f"the refusal of {flags}", "an emergency is unfinished" in case.run(*flags, code=1).stderr, True)
    case.kubectl(*patch, json.dumps({"spec": {"path": "database/creds/app"}}))
    subprocess.run([COFFER, "refresh", "es/db", "-n", case.name], check=True, capture_output=True)
    until("the revocation", lambda: old not in case.users())


def inherited(case: Case) -> None:
    """An emergency also revokes the lease of a predecessor."""
    case.begin(RETIRE, HOUR)
    case.add_bare_pod()
    old, spec = case.current(), case.get("externalsecrets/db", "apis/external-secrets.io/v1")["spec"]
    case.kubectl("delete", "externalsecret/db")
    until("the deletion of both Secrets", lambda: not case.current() and not case.record())
    case.create("external-secrets.io/v1", "ExternalSecret", "db", RETIRE, spec=spec)
    until("the successor", case.record)
    case.check("the first user before the emergency", old in case.users(), True)
    case.rotate("--emergency")
    case.check_one_user()


def borrowed(case: Case) -> None:
    """The pod of a copy that the rotation has seen holds it after the copy is overwritten."""
    case.begin(RETIRE, HOUR)
    old = case.current()
    case.create("v1", "Secret", "copy", data=case.get("secrets/db")["data"])
    pod = json.loads(json.dumps(case.pod("variable")).replace('"name": "db"', '"name": "copy"'))
    until("the service account", lambda: case.get("serviceaccounts/default"))
    case.create("v1", "Pod", "borrower", spec=pod)
    case.kubectl("wait", "--for=condition=Ready", "--timeout=3m", "pod/borrower")
    case.run("--wait", code=124, timeout=10 * SETTLING)
    case.kubectl("patch", "secret/copy", "-p", '{"stringData": {"username": "own", "password": "Another-one-1"}}')
    case.run("--status", "--wait", code=124, timeout=10 * SETTLING)
    case.check("the holders", (case.record()["holders"], old in case.users()), (["Secret/copy"], True))
    case.kubectl("delete", "pod/borrower")
    case.rotate("--status", "--wait")
    case.check_one_user()


def outlast(case: Case, *flags: str) -> None:
    """A Secret that outlasts its ExternalSecret keeps its lease, which is renewed until a person ends it."""
    case.deploy("variable")
    case.kubectl("delete", "externalsecret/db", *flags)
    time.sleep(LIFETIME + 15)
    case.check_logins()
    case.check_one_user()
    case.kubectl("delete", "deployment/variable", "--cascade=foreground")
    revoke_by_hand(case)


def kept(case: Case) -> None:
    case.begin(RETIRE, target={"creationPolicy": "Orphan"})
    outlast(case)


def orphaned(case: Case) -> None:
    case.begin(RETIRE)
    outlast(case, "--cascade=orphan")


def recreated(case: Case) -> None:
    """The pods of a deleted ExternalSecret keep their user. Its successor restarts them, and then revokes it."""
    case.begin(RETIRE)
    case.deploy("variable")
    old, spec = case.current(), case.get("externalsecrets/db", "apis/external-secrets.io/v1")["spec"]
    case.kubectl("delete", "externalsecret/db")
    until("the deletion of both Secrets", lambda: not case.current() and not case.record())
    time.sleep(LIFETIME + 5)
    case.check("users after the deletion", case.users(), [old])
    case.create("external-secrets.io/v1", "ExternalSecret", "db", RETIRE, spec=spec)
    until("the revocation", lambda: old not in case.users())
    case.check_logins()
    case.check_one_user()


def untried(case: Case) -> None:
    """While no pod has tried the new user, the last good one stays, and those in between go."""
    case.begin(RETIRE, HOUR)
    case.deploy("variable")
    good = case.current()
    case.kubectl("scale", "deployment/variable", "--replicas=0")
    for _ in range(2):
        case.rotate()
        case.reach("verifying", "no pod has worked")
    until("the revocation of the user in between", lambda: case.users() == [good, case.current()])
    case.kubectl("scale", "deployment/variable", "--replicas=1")
    case.rotate("--status", "--wait")
    case.check_one_user()
