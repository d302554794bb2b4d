"""The table of commits and their outcomes. README.md lists what every row checks besides its outcome."""

import sys
from collections.abc import Sequence
from dataclasses import replace

from manifests import BASE, ROTATES, api_token, database_login, namespace, session_key, stored, web
from neighbours import DEBUG_POD, GATE, SUBSTITUTED, TASKS, UNSCHEDULABLE, VALUES_FROM, reader
from table import Action, Commit, Create, HelmRelease, Installation, Operation, Outcome, Row, Run, Scenario, Store

SECRETS = [*BASE, api_token(), session_key()]
APPLICATION = [*SECRETS, database_login(), web()]
WITH_A_NEW_LOGIN = [*SECRETS, database_login(annotations=ROTATES | {"external-secrets.io/force-sync": "2"}), web()]
WITHOUT_THE_LOGIN = [*SECRETS, web(login=[])]
WITH_RELOADER = [
    *BASE,
    api_token(annotations={}),
    session_key(annotations={}),
    web(login=[], annotations={"reloader.stakater.com/auto": "true"}),
]
WITH_A_DEADLINE = [*SECRETS, database_login(annotations=ROTATES | {"coffer.dev/retire-after": "1m"}), web()]
WITH_NEIGHBOURS = [
    *(it for it in APPLICATION if it["metadata"]["name"] != "db-admin"),
    *(stored("db-admin", "@NAMESPACE@/db-admin", "1h", ROTATES), TASKS, UNSCHEDULABLE),
]
HOOK = database_login(annotations=ROTATES | {"helm.sh/hook": "pre-install,pre-upgrade"})
RELEASE_WITH_HOOK = Commit(SECRETS, HelmRelease([HOOK, web()]))
CHOSEN = {"coffer.dev/rotate": "true"}

ROTATE = Run("coffer rotate es/db --wait")
ROTATE_SESSION = Run("coffer rotate es/session --wait")
DELETE_IN_FOREGROUND = Run("kubectl delete es/db --cascade=foreground")
# The directory has the name of the namespace.
AWAIT_DELETION = Run('kubectl wait --for=delete --timeout=5m "namespace/$(basename "$PWD")"')
ROTATE_AMONG_JOBS = Run("""
    (while [ ! -e rotated ]; do kubectl create job --from=cronjob/task "task-$(date +%s)"; sleep 15; done) &
    sleep 5; coffer rotate es/db --wait; code=$?; touch rotated; wait; exit $code""")
FORGET_POD: list[Action] = [Create([DEBUG_POD]), Run("kubectl wait --for=condition=Ready --timeout=5m pod/debug")]
FORGET_COPY = Run("""
    kubectl get secret/db -ojsonpath={.data.uri} | base64 -d >uri
    kubectl create secret generic notes --from-file=uri""")
DELETE_POD = Run("kubectl delete pod/debug")
POD_LOGS_IN = Run("kubectl exec debug -- psql -Xwc 'SELECT FROM visits'")
READER = '--namespace="$(basename "$PWD")-reader"'
END_LEFTOVER = Run('coffer rotate es/db --force --revoke-leftover "$(basename "$PWD")_a"')


def await_rollout(number: int) -> Run:
    revision = r"{.metadata.annotations.deployment\.kubernetes\.io/revision}"
    begun = f"kubectl wait --timeout=5m deploy/web --for=jsonpath='{revision}'={number}"
    return Run(f"{begun} && kubectl rollout status deploy/web")


def await_gate(is_ready: bool, message: str) -> Run:
    wait = f"kubectl wait kustomization/gate --timeout=6m --for=condition=Ready={is_ready}"
    return Run(f"{wait} -ojsonpath={{.status.conditions}}", prints=message)


GATE_OPENS = await_gate(True, "Health check passed")
GATE_FAILS = await_gate(False, "failed early due to stalled resources: [Rotation/")

INSTALLED = Outcome(rollouts=1, new={"token", "session", "login"})
NEW_LOGIN = Outcome(rollouts=1, new={"login"})
NEW_TOKEN = Outcome(rollouts=1, new={"token"})
NEW_SESSION = Outcome(rollouts=1, new={"session"})
NO_LOGIN = Outcome(rollouts=1, logins=0)
HELD = replace(NEW_LOGIN, logins=2, is_held=True)
UNCHANGED = Outcome(rollouts=0)

KUSTOMIZATION = [
    Row("one commit installs the application", [Commit(APPLICATION)], INSTALLED),
    Row("a command rotates the login", [ROTATE], NEW_LOGIN),
    Row("a commit rotates the login", [Commit(WITH_A_NEW_LOGIN)], NEW_LOGIN),
    Row("pruning the ExternalSecret disables the login", [Commit(WITHOUT_THE_LOGIN)], NO_LOGIN),
]
HELM_RELEASE = [
    Row("one commit installs the release", [Commit(release=HelmRelease(APPLICATION))], INSTALLED),
    Row("a command rotates the login", [ROTATE], NEW_LOGIN),
    Row("Flux corrects a drift, and keeps the restart", [Run("kubectl scale deploy/web --replicas=1")], UNCHANGED),
    Row("an upgrade rotates the login", [Commit(release=HelmRelease(WITH_A_NEW_LOGIN))], NEW_LOGIN),
    Row("pruning the ExternalSecret disables the login", [Commit(release=HelmRelease(WITHOUT_THE_LOGIN))], NO_LOGIN),
]
OTHER_VALUES = [
    Row("one commit installs the application", [Commit(APPLICATION)], INSTALLED),
    Row("a changed stored value restarts it", [Store("second-Hq4Zt8Wc1Ln6")], NEW_TOKEN),
    Row("a command rotates the generated password", [ROTATE_SESSION], NEW_SESSION),
]
LATER_NAMESPACE = [
    Row("one commit creates a namespace with the label", [Commit([namespace(CHOSEN), *APPLICATION])], INSTALLED),
    Row("a command rotates the login", [ROTATE], NEW_LOGIN),
    Row("pruning the ExternalSecret disables the login", [Commit([namespace(CHOSEN), *WITHOUT_THE_LOGIN])], NO_LOGIN),
]
LATER_LABEL = [
    Row("one commit creates a namespace without the label", [Commit([namespace({}), *APPLICATION])], INSTALLED),
    Row("a rotation is rejected", [replace(ROTATE, code=1, prints="--rotation-namespace-selector")], UNCHANGED),
    Row("after a commit adds the label, it rotates", [Commit([namespace(CHOSEN), *APPLICATION]), ROTATE], NEW_LOGIN),
]
RENAMES = [
    Row("one commit installs the application", [Commit(APPLICATION)], INSTALLED),
    Row("a rename ends the old login", [Commit([*SECRETS, database_login("db2"), web()])], NEW_LOGIN),
    Row("so does its revert", [Commit(APPLICATION)], NEW_LOGIN),
    Row("and a deletion in the foreground", [DELETE_IN_FOREGROUND, Commit(APPLICATION)], NEW_LOGIN),
]
PREVIEW = [
    Row("one commit creates the namespace", [Commit([namespace(CHOSEN), *APPLICATION])], INSTALLED),
    Row("deleting it disables the login", [Commit(), AWAIT_DELETION], Outcome(rollouts=0, logins=0, pods=0)),
    Row("it can be created again", [Commit([namespace(CHOSEN), *APPLICATION])], INSTALLED),
    Row(
        "a rebuilt cluster reports the lost login",
        [Operation("lose_records"), Commit(), AWAIT_DELETION, Commit([namespace(CHOSEN), *APPLICATION])],
        Outcome(rollouts=1, new={"session", "login"}, logins=2, leftovers=1),
    ),
    Row("and rotates beside it", [ROTATE], replace(NEW_LOGIN, logins=2, leftovers=1)),
]
BACKUPS = [
    Row("one commit installs the application", [Commit(APPLICATION)], INSTALLED),
    Row("a restore reports the old login", [Operation("restore")], replace(NEW_LOGIN, logins=2, leftovers=1)),
    Row("one command ends that leftover", [END_LEFTOVER], UNCHANGED),
    Row("a clone shares the role and leaves the login alone", [Operation("drill")], UNCHANGED),
]
HELM_HOOK = [
    Row("the ExternalSecret is a hook of the release", [RELEASE_WITH_HOOK], INSTALLED),
    Row(
        "a release comes before the last retirement",
        [*FORGET_POD, RELEASE_WITH_HOOK, await_rollout(2), RELEASE_WITH_HOOK, await_rollout(3), POD_LOGS_IN, DELETE_POD],
        replace(NEW_LOGIN, rollouts=2),
    ),
]
NEIGHBOURS = [
    Row("one commit installs them", [Operation("store_administrator"), Commit(WITH_NEIGHBOURS)], INSTALLED),
    Row(
        "the generator does not hold its administrator's rotation",
        [Operation("store_administrator"), Run("coffer rotate es/db-admin --wait")],
        UNCHANGED,
    ),
    Row("a Job every 15 s and a pod without a node hold nothing", [ROTATE_AMONG_JOBS], NEW_LOGIN),
]
FORGOTTEN_POD = [
    Row("one commit installs the application", [Commit(APPLICATION), *FORGET_POD, FORGET_COPY], INSTALLED),
    # A pod holds whatever the Secret had within five minutes of its start.
    Row("a forgotten pod and a copy keep their login", [Run("sleep 290"), Run("coffer rotate es/db")], HELD),
    Row("and no later one", [Run("coffer rotate es/db")], HELD),
    Row("until the deadline", [POD_LOGS_IN, Commit(WITH_A_DEADLINE)], replace(UNCHANGED, is_held=True)),
    Row("the rotation ends with them", [DELETE_POD, Run("kubectl delete secret/notes")], UNCHANGED),
]
HEALTH_CHECK = [
    Row(
        "Flux's health check of the Rotation fails while a pod holds it, and passes before and after",
        [
            *(Commit(APPLICATION), await_rollout(1), Create([GATE]), GATE_OPENS),
            *(*FORGET_POD, Run("coffer rotate es/db"), GATE_FAILS),
            *(DELETE_POD, GATE_OPENS),
        ],
        replace(INSTALLED, rollouts=2),
    ),
]
SUBSTITUTION = [
    Row("Flux substitutes the login", [Commit([*SECRETS, database_login()], substituted=[SUBSTITUTED])], INSTALLED),
    Row("a rotation waits for Flux", [ROTATE], NEW_LOGIN),
]
CHART_VALUES = [
    Row("a release has the login in valuesFrom", [Commit([*SECRETS, database_login()], VALUES_FROM)], INSTALLED),
    Row("a rotation restarts the pods of the chart's Secret", [ROTATE], NEW_LOGIN),
]
COPY = [
    Row("one commit creates the namespace", [Commit([namespace(CHOSEN), *APPLICATION])], INSTALLED),
    Row(
        "a synced copy in another namespace follows",
        [Create(reader(CHOSEN)), Run(f"kubectl rollout status deploy/export {READER}"), ROTATE],
        NEW_LOGIN,
    ),
]
RELOADER = [
    Row(
        "one commit installs an application with Reloader's annotation",
        [Commit([namespace({}), *WITH_RELOADER])],
        Outcome(rollouts=1, new={"token", "session"}, logins=0),
    ),
    Row("a changed stored value restarts it", [Store("second-Hq4Zt8Wc1Ln6")], replace(NEW_TOKEN, logins=0)),
]

# Each is an upgrade of the one before. The narrowest role comes first, because a wider one would hide what it lacks.
INSTALLATIONS = [
    Installation(
        "the role for named namespaces",
        [
            Scenario("forgotten-pod", FORGOTTEN_POD),
            Scenario("kustomization", KUSTOMIZATION),
            Scenario("helm-release", HELM_RELEASE),
            Scenario("other-values", OTHER_VALUES),
            Scenario("renames", RENAMES),
            Scenario("backups", BACKUPS),
            Scenario("helm-hook", HELM_HOOK),
            Scenario("neighbours", NEIGHBOURS),
            Scenario("health-check", HEALTH_CHECK),
            Scenario("substitution", SUBSTITUTION),
            Scenario("values-from", CHART_VALUES),
        ],
        names_namespaces=True,
    ),
    Installation(
        "a namespace selector",
        [
            Scenario("later-namespace", LATER_NAMESPACE),
            Scenario("later-label", LATER_LABEL),
            Scenario("preview", PREVIEW),
            Scenario("copy", COPY),
        ],
        {"rotations.namespaceSelector": "coffer.dev/rotate=true"},
    ),
    Installation("automatic restarts", [Scenario("reloader", RELOADER)], {"restarts.enabled": True}),
]


def select(names: Sequence[str]) -> list[Installation]:
    """The installations with only these scenarios, or with all if none is named."""
    known = [scenario.name for installation in INSTALLATIONS for scenario in installation.scenarios]
    if unknown := [name for name in names if name not in known]:
        sys.exit(f"unknown scenario {', '.join(unknown)}; choose from {', '.join(known)}")

    selected = []
    for installation in INSTALLATIONS:
        if scenarios := [it for it in installation.scenarios if it.name in (names or known)]:
            selected.append(replace(installation, scenarios=scenarios))
    return selected


if __name__ == "__main__":
    # xtask checks the names before it spends minutes on a cluster.
    select(sys.argv[1:])
