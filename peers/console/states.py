"""In each state, the command, the console and the metric agree, for an administrator and for a user of one namespace."""

import json
import re
import tempfile
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import roles
import situations
from databases import PostgreSQL
from issuer import Issuer
from playwright.sync_api import expect
from processes import free_port
from situations import NAMESPACE, Credential, Situation
from stage import Program, Stage

CANNOT_TELL = "cannot tell whether an operator runs"
NO_OPERATOR = "found no running operator"


class Rotation(NamedTuple):
    situation: Situation
    # The reason in the Rotation's conditions.
    reason: str
    # The `state` in the list of `coffer rotate --status`. The metric coffer_rotation_stuck is 1 for `stalled`.
    state: str
    # The exit code of `coffer rotate es/NAME --status`.
    code: int
    # The badge on the page Rotations.
    label: str
    # What both the list and that page say about it.
    text: str


ROTATIONS = [
    Rotation(situations.rotated, "Rotated", "ready", 0, "healthy", ""),
    Rotation(situations.undone, "Rotated", "ready", 0, "healthy", ""),
    Rotation(situations.kept, "Keeping", "ready", 0, "keeping", "keeps a replaced credential valid until 2"),
    Rotation(situations.paused, "Paused", "paused", 0, "paused", "coffer.dev/paused stops its rotations"),
    Rotation(situations.suspended, "Paused", "paused", 1, "paused", "coffer.dev/paused stops its rotations"),
    Rotation(situations.crashed, "WorkloadFailed", "stalled", 1, "stalled", "Deployment/crashed"),
    Rotation(situations.held, "PodHasOldValue", "stalled", 1, "stalled", "Pod/held"),
    Rotation(situations.copied, "CopyHasOldValue", "stalled", 1, "stalled", "ConfigMap/copied"),
    Rotation(situations.referenced, "Blocked", "stalled", 1, "stalled", "Ingress/referenced"),
    Rotation(situations.saved, "OldLoginInUse", "stalled", 1, "stalled", "still logs in"),
    Rotation(situations.withheld, "ConsumerWouldFail", "stalled", 1, "stalled", "Deployment/withheld"),
    Rotation(situations.unissued, "RefreshFailed", "stalled", 1, "failing", "500"),
    Rotation(situations.unrevoked, "RevocationFailed", "stalled", 1, "stalled", "403"),
    Rotation(situations.unconfirmed, "RevocationUnconfirmed", "stalled", 1, "stalled", "may still be valid"),
    Rotation(situations.rejected, "LoginRejected", "stalled", 1, "failing", "401"),
    Rotation(situations.expired, "CredentialExpired", "stalled", 1, "failing", "has expired"),
    Rotation(situations.leaked, "EmergencyIncomplete", "stalled", 1, "stalled", "could not revoke everything"),
    Rotation(situations.unrecorded, "EmergencyImpossible", "stalled", 1, "stalled", "no emergency could run"),
]
TONES = {"ready": "current", "paused": "warning", "stalled": "stale", "unknown": "unknown"}


class Keys(NamedTuple):
    # The exit code of `coffer keys status`, the badge of the page Keys, and what both say.
    code: int
    label: str
    text: str
    # A pattern for the manager's metrics.
    metric: str


HEALTHY_KEYS = Keys(0, "healthy", "", r'coffer_keys_health\{health="Healthy"\} 1')
SEALED_KMS = Keys(1, "has a problem", "KMSUnavailable", r'coffer_keys_health\{health="Failed"\} 1')
MISSING_ESCROW = Keys(0, "has a warning", "backups may need", r"coffer_keys_unsaved [1-9]")


class User(NamedTuple):
    # The flags with which `coffer` acts as this user.
    flags: str
    console: Program
    is_administrator: bool


def scenarios(stage: Stage) -> None:
    roles.install_crds()
    stage.cluster.create("", "namespaces", NAMESPACE)
    with ExitStack() as stack:
        users = sign_in(stage, stack, stage.admin)
        rotations_agree(stage, stack, users)
        a_sealed_kms_is_shown(stage, stack, users)
    with ExitStack() as stack:
        a_missing_escrow_is_shown(stage, stack)


def sign_in(stage: Stage, stack: ExitStack, kubeconfig: Path) -> list[User]:
    """Starts a console for the administrator, and one for a user who may read everything in one namespace."""
    kubectl = f"kubectl -n {NAMESPACE} create"
    stage.shell(f"{kubectl} role reader --verb=get,list --resource='*.*'", kubeconfig)
    stage.shell(f"{kubectl} rolebinding reader --role=reader --user=developer", kubeconfig)
    users = []
    for more in ["", "--as=developer"]:
        flags = f"--kubeconfig={kubeconfig} {more}"
        users.append(User(flags, stack.enter_context(stage.coffer(f"ui -n {NAMESPACE} {flags}", kubeconfig)), not more))
    return users


def run(stage: Stage, user: User, arguments: str) -> tuple[int, str]:
    """Returns the exit code of `coffer`, and all its output."""
    scope = "" if arguments.startswith("keys") else f"-n {NAMESPACE}"
    output, _, code = stage.shell(f"coffer {arguments} {scope} {user.flags} 2>&1; echo -n \" $?\"").rpartition(" ")
    return int(code), output


def scrape(port: int) -> str:
    """Returns no metrics if nothing listens."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/metrics") as it:
            return str(it.read().decode())
    except OSError:
        return ""


def rotations_agree(stage: Stage, stack: ExitStack, users: list[User]) -> None:
    # PostgreSQL has to stop last, because it waits for the operator's connection.
    database = PostgreSQL(stack, "postgres", Path(stack.enter_context(tempfile.TemporaryDirectory())))
    port = free_port()
    account = Path(roles.install("operator", NAMESPACE, roles.rotating(NAMESPACE)))
    flags = f"--live-addr=0 --metrics-addr=127.0.0.1:{port} -n {NAMESPACE} --rotation-namespaces={NAMESPACE}"
    pace = "--rotation-settling-time=3s --restart-probation=1s --restart-interval=1s --login-check-interval=10s"
    operator = stack.enter_context(stage.coffer(f"operator {flags} {pace}", account))
    operator.printed("until Ctrl-C")
    issuer = Issuer()

    def reach(row: Rotation) -> None:
        credential = Credential(row.situation.__name__, stage, issuer, database, stack)
        row.situation(credential)
        kind = "Stalled" if row.code else "Ready"

        def has_arrived() -> bool:
            conditions = credential.status().get("conditions", [])
            return any((it["type"], it["status"], it["reason"]) == (kind, "True", row.reason) for it in conditions)

        roles.wait_for(f"{row.reason} of {credential.name}", has_arrived)

    # Some failures count only after two minutes, so all situations run at once.
    with ThreadPoolExecutor(len(ROTATIONS)) as pool:
        list(pool.map(reach, ROTATIONS))

    metrics = scrape(port)
    for row in ROTATIONS:
        stuck = f'coffer_rotation_stuck{{name="{row.situation.__name__}",namespace="{NAMESPACE}"}}'
        assert f"{stuck} {int(row.state == 'stalled')}" in metrics, row
    for user in users:
        check_rotations(stage, user, ROTATIONS, "" if user.is_administrator else CANNOT_TELL)

    # Prometheus sees a stopped operator by the failure of its scrape. Its Lease lasts for 45 seconds more.
    operator.process.kill()
    administrator, tenant = users
    roles.wait_for("the end of the Lease", lambda: NO_OPERATOR in run(stage, administrator, "rotate --status")[1])
    assert not scrape(port)
    ready = [it for it in ROTATIONS if it.state == "ready"]
    unknown = [it._replace(state="unknown", code=4, label="unknown", text="no running operator") for it in ready]
    check_rotations(stage, administrator, unknown, NO_OPERATOR)
    check_rotations(stage, tenant, ROTATIONS[:1], CANNOT_TELL)
    stage.shot("states-stopped")


def check_rotations(stage: Stage, user: User, rows: list[Rotation], warning: str) -> None:
    page = stage.page
    _, table = run(stage, user, "rotate --status")
    listed = json.JSONDecoder().raw_decode(run(stage, user, "rotate --status -o json")[1])[0]
    states = {it["metadata"]["name"]: it["state"] for it in listed["items"]}

    def warns(output: str) -> None:
        assert [it for it in [CANNOT_TELL, NO_OPERATOR] if it in output] == [warning] * bool(warning), output
        expect(page.locator("#operator")).to_contain_text([warning] * bool(warning))

    def await_note(row: Rotation) -> None:
        """A stalled rotation repeats its steps, and the progress of one can replace the cause for a moment."""
        start = f"{NAMESPACE}/{row.situation.__name__}:"

        def has_note(output: str) -> bool:
            return row.text in " ".join(it for it in output.splitlines() if it.startswith(start))

        if not has_note(table):
            roles.wait_for(f"the note of {row}", lambda: has_note(run(stage, user, "rotate --status")[1]))

    page.goto(user.console.link().replace("#/", "#/rotations"))
    for row in rows:
        name = row.situation.__name__
        assert states[name] == row.state, (row, table)
        await_note(row)
        code, output = run(stage, user, f"rotate es/{name} --status")
        assert code == row.code, (row, code, output)
        shown = page.locator(f'.credential[data-key="{NAMESPACE}/{name}"]')
        expect(shown.locator(".identity .badge")).to_have_text(row.label)
        expect(shown).to_have_attribute("data-tone", TONES[row.state])
        expect(shown).to_contain_text(row.text)
    warns(table)
    stage.shot("states")

    # The page of a Secret is red exactly if its rotation needs a person.
    for row in rows:
        stage.go(f"/secrets/{NAMESPACE}/{row.situation.__name__}")
        headline = page.locator(".heading .badge")
        expect(headline).to_be_visible()
        assert (headline.get_attribute("data-tone") == "stale") == (row.state == "stalled"), row
        if row.state == "paused":
            expect(page.locator("#rotation h2 .badge")).to_have_text("paused")
    stage.go(f"/secrets/{NAMESPACE}/rotated")
    warns(run(stage, user, "trace secret/rotated")[1])


def check_keys(stage: Stage, users: list[User], row: Keys, metrics: str) -> None:
    """`metrics` is the command that prints them."""
    administrator, tenant = users
    roles.wait_for(row.metric, lambda: bool(re.search(row.metric, stage.shell(metrics))))

    def is_reported() -> bool:
        code, output = run(stage, administrator, "keys status")
        return code == row.code and row.text in output

    roles.wait_for(f"the status {row}", is_reported)
    stage.page.goto(administrator.console.link().replace("#/", "#/keys"))
    expect(stage.page.locator(".heading .badge")).to_have_text(row.label)
    stage.shows(row.text)
    stage.shot(f"states-keys-{row.label.split()[-1]}")

    # The keys are the cluster's, so a user of one namespace gets no verdict in either view.
    assert run(stage, tenant, "keys status")[0] == 3
    stage.page.goto(tenant.console.link().replace("#/", "#/keys"))
    expect(stage.page.locator(".notice h3").first).to_have_text("Forbidden")
    expect(stage.page.locator(".heading .badge")).to_have_count(0)


def a_sealed_kms_is_shown(stage: Stage, stack: ExitStack, users: list[User]) -> None:
    port = free_port()
    agent = f"keys agent --node-name=worker-1 --config={stage.flags.encryption}"
    for arguments in [agent, f"keys run --etcd-servers={stage.flags.etcd} --listen=127.0.0.1:{port}"]:
        stack.enter_context(stage.coffer(arguments, stage.admin))
    stage.shell("until coffer keys init --follow-kms; do sleep 1; done")
    metrics = f"curl -s --noproxy '*' 127.0.0.1:{port}/metrics || true"
    check_keys(stage, users, HEALTHY_KEYS, metrics)
    stage.shell(f"curl -sf --noproxy '*' -X PUT -H 'X-Vault-Token: root' {stage.flags.openbao}/v1/sys/seal")
    check_keys(stage, users, SEALED_KMS, metrics)


def a_missing_escrow_is_shown(stage: Stage, stack: ExitStack) -> None:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    kubeconfig = directory / "data/kubeconfig"
    server = stack.enter_context(stage.coffer(f"up --data-dir={directory}/data --listen=127.0.0.1:0", stage.admin))
    server.printed("is up")
    stage.shell(f"kubectl create namespace {NAMESPACE} && coffer keys rotate --wait --no-escrow", kubeconfig)
    metrics = f"kubectl --kubeconfig={kubeconfig} get --raw /metrics"
    check_keys(stage, sign_in(stage, stack, kubeconfig), MISSING_ESCROW, metrics)
