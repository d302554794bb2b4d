"""A Secret of a custom resource, with stale, failing, unready and current workloads."""

import re

from cluster import Json, next_second, owned_by, variable
from pages import MARKUP
from playwright.sync_api import Route, expect
from stage import CANARY, LAPTOP, Stage

CRASHING: Json = {"containerStatuses": [{"name": "app", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}
UNREADY: Json = {"conditions": [{"type": "Ready", "status": "False"}]}


def install(stage: Stage) -> None:
    cluster = stage.cluster
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Safe", "plural": "safes"}}
    cluster.create("", "customresourcedefinitions", "safes.example.com", spec=spec | {"versions": versions})
    # kubectl fails at once while the conditions of a new CRD are null.
    stage.shell("until kubectl wait --for=condition=Established crd/safes.example.com; do sleep 1; done")
    cluster.create("", "namespaces", "mail")
    conditions = [{"type": "Ready", "status": "True", "reason": "Issued"}, {"type": "Paused", "status": "False"}]
    cluster.create("mail", "safes", "relay", status={"conditions": conditions})
    owner = owned_by("Safe", "relay", "example.com/v1")
    for name in ["digest-0", "digest-1"]:
        cluster.pod("mail", name, variable("relay"), owned_by("StatefulSet", "digest"))
    next_second()
    cluster.create("mail", "secrets", "relay", owner, stringData={"password": CANARY})
    next_second()
    for name in ["crashes", "waits", "unused"]:
        cluster.create("mail", "secrets", name, stringData={"password": CANARY})
    next_second()
    for secret, workload, pods, status in [
        ("relay", "archive", 2, {}),
        ("relay", "bounces", 1, {}),
        ("relay", "filter", 1, UNREADY),
        ("relay", "sender", 2, CRASHING),
        ("crashes", "crashes", 2, CRASHING),
        ("waits", "waits", 2, UNREADY),
    ]:
        for name in (f"{workload}-{number}" for number in range(pods)):
            cluster.pod("mail", name, variable(secret), owned_by("StatefulSet", workload))
            cluster.status("mail", f"pods/{name}", status)


def the_overview_shows_health_and_sorts(stage: Stage) -> None:
    page = stage.page
    names, headings = page.locator(".listing .name"), page.locator(".listing th")

    def order(text: str) -> None:
        expect(names).to_have_text([f"mail/{name}" for name in text.split()])

    stage.go("/?namespace=mail")
    order("relay crashes waits unused")
    expect(headings).to_have_text(["Verdict", "Secret", "Findings", "Owner", "Current pods", "Age"])
    expect(page.locator(".listing td:first-child")).to_have_text(["failing", "failing", "not ready", "current"])
    expect(page.locator('td[data-label="Current pods"]')).to_have_text(["3 of 8", "0 of 2", "0 of 2", ""])
    expect(page.locator('td[data-label="Owner"]')).to_have_text(["Safe", "", "", ""])
    expect(page.locator('td[data-label="Age"]')).to_have_text([re.compile(r"^at least \d+ (s|min)$")] * 4)
    stage.shot("health-overview")

    page.keyboard.press("s")
    order("crashes relay unused waits")
    page.keyboard.press("r")
    order("waits unused relay crashes")
    stage.cluster.create("mail", "secrets", "spool", stringData={"password": CANARY})
    order("waits unused spool relay crashes")
    page.reload()
    order("waits unused spool relay crashes")
    expect(page.locator('th[aria-sort="descending"]')).to_have_text("Secret")

    age = page.get_by_role("link", name="Age")
    age.press("Enter")
    expect(names.last).to_have_text("mail/relay")
    expect(age).to_be_focused()
    page.set_viewport_size({"width": 360, "height": 800})
    age.click()
    expect(names.first).to_have_text("mail/relay")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.set_viewport_size(LAPTOP)
    page.locator("#search").fill("unused")
    expect(headings).to_have_text(["Verdict", "Secret", "Findings", "Age"])


def a_secret_shows_health_first_and_collapses_the_rest(stage: Stage) -> None:
    page = stage.page
    for name, state in [("crashes", "2 failing"), ("waits", "2 not ready")]:
        stage.go(f"/secrets/mail/{name}")
        expect(page.locator("#path .progress")).to_have_text(f"{state}0 of 2 pods up to date")
        expect(page.locator(".diagram h3")).to_have_text(["Stored copy", "Workloads", "Pods"])
    stage.go("/secrets/mail/unused")
    expect(page.locator(".diagram h3")).to_have_text(["Stored copy"])
    stage.shot("unused")

    stage.go("/secrets/mail/relay?evidence=source")
    expect(page.locator("#source tbody tr")).to_have_text(["ReadyTrueIssued", "PausedFalse"])
    expect(page.locator(".card").first).to_have_id("findings")
    expect(page.locator(".diagram h3").first).to_have_text("Owner")
    expect(stage.badge("sync Safe/relay")).to_have_text("source not checked")
    workloads = page.locator(".branch .node strong")
    expect(workloads).to_have_text(["sender", "digest", "filter", "2 current"])
    stage.evidence("Consumers")
    expect(page.locator("#consumers tbody tr")).to_have_count(3)
    stage.evidence("Timeline")
    entries = page.locator(".timeline li")
    expect(entries.nth(0)).to_contain_text("2 pods of StatefulSet/digest started")
    expect(entries.nth(1)).to_contain_text("Key password changed")
    expect(entries.filter(has_text="2 pods of StatefulSet/sender created")).to_contain_text("failing")
    expect(entries.filter(has_text="3 pods of StatefulSet/archive, StatefulSet/bounces")).to_contain_text("current")
    expect(entries.last.locator(".badge")).to_have_text(["failing", "possibly stale", "not ready"])
    stage.shot("health")

    expander = page.locator(".diagram .expander")
    expander.press("Enter")
    expect(workloads).to_have_text(["sender", "digest", "filter", "archive", "bounces"])
    expect(expander).to_be_focused()
    stage.evidence("Consumers")
    expect(page.locator("#consumers tbody tr")).to_have_count(5)
    stage.shot("health-expanded")
    failed = {"conditions": [{"type": "Ready", "status": "False", "reason": "Sealed"}]}
    stage.cluster.send("PATCH", "mail", "safes/relay", {"status": failed})
    expect(stage.badge("sync Safe/relay")).to_have_text("failed")
    stage.evidence("Source")
    expect(page.locator("#source tbody tr")).to_have_text(["ReadyFalseSealed"])
    expect(workloads).to_have_count(5)


def other_holders_are_listed(stage: Stage) -> None:
    """Adds them to the response, because the tests of `coffer trace` cover how they are found."""
    page = stage.page
    holder = {"namespace": "", "usage": MARKUP, "confidence": "likely"}
    copy = {"namespace": "mail", "kind": "oldValue", "verdict": "stale", "message": "it has the old value"}
    more: Json = {
        "uncheckedHolders": [holder | {"object": f"Kafka/{name}", "acknowledged": name == "b"} for name in "ab"],
        "copies": [copy | {"object": name} for name in ["ConfigMap/url", "Secret/waits"]],
    }

    def add(route: Route) -> None:
        body = route.fetch().json()
        if body["data"]:
            body["data"]["report"] |= more
            body["data"]["copies"] = [{"tone": "behind", "label": "stale"}] * 2
        route.fulfill(json=body)

    page.route("**/api/secret?*", add)
    stage.go("/secrets/mail/crashes?evidence=elsewhere")
    expect(page.locator("#holders .badge")).to_have_text(["not checked", "acknowledged"])
    expect(page.locator("#holders th")).to_have_text(["State", "Object", "Use", "Match"])
    expect(page.locator("#holders")).to_contain_text(MARKUP)
    expect(page.locator("#copies")).to_contain_text("ConfigMap/url")
    expect(page.locator("#copies a")).to_have_text(["Secret/waits"])
    stage.evidence("Timeline")
    expect(page.locator(".behind .line").last).to_have_text("not checkedKafka/a")
    stage.shot("holders")
    page.unroute_all(behavior="wait")
