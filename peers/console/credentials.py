"""The operator rotates three credentials: one finishes, one halts at a crash, and one is stuck at a forgotten pod."""

import base64
import contextlib
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import roles
from cluster import Json, next_second, variable
from health import CRASHING, UNREADY
from layout import fits, red, screens
from pages import MARKUP
from playwright.sync_api import Locator, expect
from stage import Stage

NAMESPACE = "payments"
HEALTHY, HALTED, STUCK = "session-signing-key", "db", "partner-api-key"
USERS = {"storefront": HEALTHY, "checkout": HALTED, "orders": HALTED, "reconciliation": HALTED}
OLD, NEW = "6d5f7c9b8-h2kqx", "84b9d6f57-m7wzt"


def scenarios(stage: Stage) -> None:
    with operator(stage):
        stage.go(f"/rotations?namespace={NAMESPACE}")
        stage.shows("No credential rotates here")
        install(stage)
        a_healthy_rotation_alarms_nobody(stage)
        a_stuck_rotation_names_its_holder(stage)
        red_marks_the_cause_of_a_halt(stage)
        the_lists_lead_with_what_needs_a_person(stage)
        no_generated_value_was_sent(stage)
    months_of_history_fit_into_a_row(stage)


@contextlib.contextmanager
def operator(stage: Stage) -> Iterator[None]:
    stage.cluster.create("", "namespaces", NAMESPACE)
    account = Path(roles.install("operator", NAMESPACE, roles.rotating(NAMESPACE)))
    scope = f"-n {NAMESPACE} --rotation-namespaces={NAMESPACE}"
    pace = "--rotation-settling-time=1s --restart-probation=1s --restart-interval=1s"
    with stage.coffer(f"operator --live-addr=0 --metrics-addr=0 {scope} {pace}", account) as program:
        program.printed("until Ctrl-C")
        yield


def install(stage: Stage) -> None:
    cluster = stage.cluster
    cluster.create(NAMESPACE, "passwords", "random", spec={"length": 32, "symbols": 0, "allowRepeat": True})
    source = {"sourceRef": {"generatorRef": {"kind": "Password", "name": "random"}}}
    metadata = {"annotations": {"coffer.dev/retire": "when-unused"}}
    for name in [HEALTHY, HALTED, STUCK]:
        spec = {"refreshInterval": "720h", "dataFrom": [source]}
        cluster.create(NAMESPACE, "externalsecrets", name, metadata, spec=spec)
    ready = f"kubectl wait -n {NAMESPACE} --for=condition=Ready rotations {HEALTHY} {HALTED} {STUCK}"
    # kubectl fails at once while an object does not exist.
    stage.shell(f"until {ready}; do sleep 1; done")
    next_second()
    for workload, secret in USERS.items():
        cluster.deployment(NAMESPACE, workload, variable(secret))
        cluster.replica(NAMESPACE, f"{workload}-{OLD}")
        cluster.finish_rollout(NAMESPACE, workload)
    cluster.pod(NAMESPACE, "debug", variable(STUCK))
    next_second()


def rotate(stage: Stage, name: str) -> None:
    stage.shell(f"kubectl annotate -n {NAMESPACE} externalsecret {name} force-sync=1")


def start_new_pod(stage: Stage, workload: str, status: Json) -> None:
    stage.cluster.await_restart(NAMESPACE, workload)
    next_second()
    stage.cluster.replica(NAMESPACE, f"{workload}-{NEW}")
    stage.cluster.status(NAMESPACE, f"pods/{workload}-{NEW}", status)


def row(stage: Stage, name: str) -> Locator:
    return stage.page.locator(f'.credential[data-key="{NAMESPACE}/{name}"]')


def has_generations(parent: Locator, *states: str) -> None:
    titles = [re.compile(f"^Generation {number}, {state}: from") for number, state in enumerate(states, 1)]
    expect(parent.locator(".generation title")).to_have_text(titles)


def is_next_rotation(stage: Stage, time: Locator) -> None:
    expect(time).to_have_text(re.compile(r"in \d\d days"))

    def is_that_of_the_server() -> bool:
        due = stage.cluster.send("GET", NAMESPACE, f"rotations/{HEALTHY}", {})["status"].get("next")
        return bool(time.evaluate("(it, due) => it.title === new Date(due).toLocaleString()", due))

    roles.wait_for("the date of the next rotation", is_that_of_the_server)


def a_healthy_rotation_alarms_nobody(stage: Stage) -> None:
    page, cluster = stage.page, stage.cluster
    verdict = page.locator(".heading .badge")
    alarms = page.locator('main :is([data-tone="stale"], [data-tone="unknown"]):not(rect, .legend *)')
    row(stage, HEALTHY).locator(".name").click()
    rotate(stage, HEALTHY)

    # As with the strategy Recreate, the old pod ends first.
    cluster.await_restart(NAMESPACE, "storefront")
    cluster.send("DELETE", NAMESPACE, f"pods/storefront-{OLD}", {"gracePeriodSeconds": 3600})
    stage.shows("but none runs")
    expect(verdict).to_have_text("in progress")
    expect(alarms).to_have_count(0)

    start_new_pod(stage, "storefront", UNREADY)
    cluster.send("DELETE", NAMESPACE, f"pods/storefront-{OLD}", {"gracePeriodSeconds": 0})
    expect(stage.badge(f"pod storefront-{NEW}")).to_have_text(["starting", "current"])
    expect(alarms).to_have_count(0)
    stage.shot("rolling")

    cluster.status(NAMESPACE, f"pods/storefront-{NEW}", {"conditions": [{"type": "Ready", "status": "True"}]})
    cluster.finish_rollout(NAMESPACE, "storefront")
    for _ in screens(stage):
        expect(page.locator(".stages li")).to_have_text(["issued", "delivered", "rolled", "verified", "retired"])
        expect(verdict).to_have_text("current")
        is_next_rotation(stage, page.locator("#rotation h2 time"))
        has_generations(page.locator("#rotation"), "retired", "current")
        expect(alarms).to_have_count(0)
        fits(stage)
    stage.shot("healthy")


def a_stuck_rotation_names_its_holder(stage: Stage) -> None:
    page = stage.page
    rotate(stage, STUCK)
    stage.go(f"/secrets/{NAMESPACE}/{STUCK}")
    for _ in screens(stage):
        expect(page.locator(".heading .badge")).to_have_text("rotation stalled")
        expect(page.locator("#findings li").first).to_contain_text("Pod/debug")
        expect(stage.badge("pod debug")).to_have_text(["stale"])
        has_generations(page.locator("#rotation"), "kept", "current")
        assert red(page.locator(".diagram button")) == []
        fits(stage)
    stage.shot("stuck")


def red_marks_the_cause_of_a_halt(stage: Stage) -> None:
    page = stage.page
    rotate(stage, HALTED)
    start_new_pod(stage, "checkout", CRASHING)
    stage.go(f"/secrets/{NAMESPACE}/{HALTED}")
    for _ in screens(stage):
        has_generations(page.locator("#rotation"), "kept", "failed")
        expect(page.locator(".heading .badge")).to_have_text("rotation stalled")
        expect(stage.badge(f"pod checkout-{NEW}")).to_have_text(["failing", "current"])
        for protected in ["orders", "reconciliation"]:
            expect(stage.badge(f"workload Deployment/{protected}")).to_have_text(["held back"])
        found = red(page.locator(".diagram button"))
        assert found == [f"secret Secret/{HALTED}", "workload Deployment/checkout", f"pod checkout-{NEW}"], found
        expect(page.locator('#findings [data-tone="stale"]')).to_have_text([re.compile("Deployment/checkout")] * 2)
        fits(stage)
    stage.shot("rotation", until=".tabs")


def the_lists_lead_with_what_needs_a_person(stage: Stage) -> None:
    page = stage.page
    page.keyboard.press("Escape")
    expect(row(stage, HALTED).locator(".name")).to_be_focused()
    row(stage, HEALTHY).get_by_role("link", name="History").click()
    for _ in screens(stage):
        expect(page.locator(".identity .badge")).to_have_text(["stalled", "stalled", "healthy"])
        expect(page.locator(".obstacle strong")).to_have_text([re.compile("has failed"), re.compile("Pod/debug")])
        has_generations(row(stage, HALTED), "kept", "failed")
        has_generations(row(stage, STUCK), "kept", "current")
        has_generations(row(stage, HEALTHY), "retired", "current")
        is_next_rotation(stage, row(stage, HEALTHY).locator('dt:text("Next") + dd time'))
        expect(page.locator('td[data-label="Trigger"]')).to_have_text(["request", "first"])
        expect(page.locator('td[data-label="Restarts"]')).to_have_text(["1", "0"])
    stage.shot("rotations")
    assert "--undo" in stage.shell(stage.copy(f"es/{HALTED}") + " 2>&1; test $? = 1")
    page.locator(".tile", has_text="need a person").click()
    expect(page.locator(".credential")).to_have_count(2)
    page.locator("#search").fill("pod/debug")
    expect(page.locator(".credential .name")).to_have_text([f"{NAMESPACE}/{STUCK}"])

    stage.go(f"/?namespace={NAMESPACE}")
    for _ in screens(stage):
        expect(page.locator('td[data-label="Verdict"]')).to_have_text(["rotation stalled", "rotation stalled", "current"])
        expect(page.locator(".problem").first).to_contain_text("Deployment/checkout failing")
        # The operator has recorded these changes, so their ages are exact.
        expect(page.locator('td[data-label="Age"]')).to_have_text([re.compile(r"^\d+ (s|min)$")] * 3)
    stage.shot("overview-halted")


def no_generated_value_was_sent(stage: Stage) -> None:
    """They lack the canary that `Stage.verify` searches for."""
    for name in [HEALTHY, HALTED, STUCK]:
        encoded = stage.cluster.send("GET", NAMESPACE, f"secrets/{name}", {})["data"]["password"]
        for form in [encoded, base64.b64decode(encoded).decode()]:
            assert not any(form in body for body in stage.bodies), f"a response contains the value of {name}"


def months_of_history_fit_into_a_row(stage: Stage) -> None:
    """Writes the status itself: a weekly rotation whose 20th generation is a few minutes old."""
    now = datetime.now(UTC)

    def day(offset: float) -> str:
        return f"{now + timedelta(days=offset, minutes=-5):%Y-%m-%dT%H:%M:%SZ}"

    usual: Json = {"trigger": "Schedule", "outcome": "Finished", "restarts": 2}
    history = [usual | {"generation": number, "delivered": day(7 * (number - 20))} for number in range(1, 21)]
    for number, entry in enumerate(history[:-1], 1):
        entry["retired"] = day(min(0, 7 * (number - 19) + 1))
    paused = {"type": "Ready", "status": "True", "reason": "Paused", "message": MARKUP, "lastTransitionTime": day(0)}
    current = {"generation": 20, "state": "current", "delivered": day(0)}
    status = {"conditions": [paused], "reason": "Paused", "valid": 1, "credentials": [current], "history": history}
    for name in ["weekly", "without-status"]:
        stage.cluster.create(NAMESPACE, "rotations", name)
    stage.cluster.status(NAMESPACE, "rotations/weekly", status | {"stage": "Done", "last": day(0)})

    stage.go("/rotations")
    weekly = row(stage, "weekly")
    for _ in screens(stage):
        expect(weekly.locator(".generation text")).to_have_text([str(number) for number in range(13, 21)])
        expect(weekly.locator(".badge")).to_have_text("paused")
        expect(weekly).to_contain_text(MARKUP)
        expect(weekly).to_contain_text("not scheduled")
        expect(row(stage, "without-status")).to_contain_text("No value has been delivered")
        widths = weekly.locator("rect").evaluate_all("all => all.map(it => it.getBoundingClientRect().width)")
        assert 20 < widths[-1] < widths[0], widths
    stage.shot("rotations-history")
    weekly.get_by_role("link", name="History").click()
    expect(weekly.locator("tbody tr")).to_have_count(20)
