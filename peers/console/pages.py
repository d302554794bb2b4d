"""The overview, the keys, text from the cluster, and the states without a report."""

import json
import os
import re
from pathlib import Path

from cluster import Cable, next_second, owned_by, variable
from playwright.sync_api import expect
from stage import CANARY, LAPTOP, Program, Stage

# No part of the password in `rotation`, so that these Secrets are not its copies.
UNRELATED = f"{CANARY}-unrelated"
MARKUP = '<img id="injected" src="/x" onerror="alert(1)"><script>alert(1)</script>'
EXTRACT = {"extract": {"key": "index"}}
LONG_AGO = "2020-01-01T00:00:00Z"


def install(stage: Stage) -> None:
    cluster = stage.cluster
    for namespace in ["billing", "platform"]:
        cluster.create("", "namespaces", namespace)
    # These two are older than their Secrets.
    cluster.pod("platform", "gateway", variable("service-42"))
    cluster.pod("billing", "ledger-0", variable("ledger"), owned_by("StatefulSet", MARKUP))
    next_second()
    for number in range(60):
        cluster.create("platform", "secrets", f"service-{number:02}", stringData={"password": UNRELATED})
    cluster.pod("billing", "invoices", variable("smtp"))

    cluster.create("", "nodes", "lost")
    cluster.status("", "nodes/lost", {"conditions": [{"type": "Ready", "status": "Unknown", "message": MARKUP}]})
    applied = json.dumps({"kind": "Secret", "stringData": {"password": f"{CANARY}-old"}})
    metadata = {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied, "note": CANARY}}
    cluster.create("billing", "secrets", "ledger", metadata, type=MARKUP, stringData={"password": UNRELATED})
    pod = cluster.create("billing", "pods", "ledger-1", spec=variable("ledger") | {"nodeName": "lost"})["metadata"]
    event = {"reason": "FailedMount", "message": f"{MARKUP} {CANARY}", "lastTimestamp": pod["creationTimestamp"]}
    cluster.create("billing", "events", "mount", involvedObject={"namespace": "billing", "uid": pod["uid"]}, **event)
    data = [{"secretKey": "password", "remoteRef": {"key": MARKUP}}]
    cluster.create("billing", "externalsecrets", "ledger", spec={"secretStoreRef": {"name": "gone"}, "data": data})
    failed = {"type": "Ready", "status": "False", "message": f"{MARKUP}\u202e; see: rm -rf x"}
    cluster.status("billing", "externalsecrets/ledger", {"conditions": [failed]})

    rule = {"apiGroups": [""], "resources": ["secrets", "pods"], "verbs": ["get", "list"]}
    cluster.create("platform", "roles", "read", rules=[rule])
    subjects = [{"kind": "User", "name": "developer"}]
    cluster.create("platform", "rolebindings", "read", roleRef={"kind": "Role", "name": "read"}, subjects=subjects)


def the_link_is_required(stage: Stage, console: Program) -> None:
    stage.page.goto(console.link().split("#")[0])
    stage.shows("This page needs its link")
    stage.shot("no-token")
    stage.page.goto(console.link())
    stage.shows("All namespaces")
    assert "token" not in stage.page.url and not stage.page.context.cookies()
    stage.go("/keys?token=of-an-earlier-run")
    stage.page.reload()
    stage.go("/")
    stage.shows("All namespaces")


def the_overview_works_by_keyboard(stage: Stage) -> None:
    page = stage.page
    names, keys = page.locator(".listing .name"), page.keyboard
    expect(names).to_have_count(50)
    assert set(names.all_inner_texts()[:3]) == {"billing/ledger", "billing/smtp", "platform/service-42"}
    stage.shot("overview")
    keys.press("]")
    stage.shows("51–64 of 64 Secrets")
    keys.press("/")
    keys.type("service-4")
    expect(names).to_have_count(10)
    for key in ["ArrowDown", "j", "j", "k"]:
        keys.press(key)
    expect(names.nth(1)).to_have_text("platform/service-40")
    # A live update adds a row above the focused one.
    stage.cluster.pod("platform", "absent", variable("service-4x"))
    expect(names).to_have_count(11)
    expect(names.nth(2)).to_be_focused()
    keys.press("Enter")
    expect(page.locator("h1")).to_have_text("platform / service-40")
    keys.press("Escape")
    expect(names.nth(2)).to_be_focused()
    page.reload()
    expect(page.locator("#search")).to_have_value("service-4")
    keys.press("Escape")
    expect(names).to_have_count(50)

    page.locator("#search").fill("nothing")
    stage.shows("No Secret matches")
    page.get_by_text("Clear the filters").click()
    expect(page.locator(".tile", has_text="possibly stale").locator("strong")).to_have_text("1")
    page.locator(".tile", has_text="stale or broken").click()
    expect(names).to_have_count(3)
    for namespace, text in [("billing", "1–2 of 2"), ("misspelt", "not found"), ("default", "has no Secrets")]:
        page.locator("#namespace").fill(namespace)
        keys.press("Enter")
        stage.shows(text)
    stage.shot("empty")


def themes_and_narrow_windows_work(stage: Stage) -> None:
    page = stage.page
    stage.go("/secrets/shop/db")
    page.locator("#theme").click()
    page.reload()
    expect(page.locator("html")).to_have_css("color-scheme", "dark")
    page.locator("#theme").click()
    expect(page.locator("html")).to_have_css("color-scheme", "light dark")
    page.set_viewport_size({"width": 360, "height": 800})
    stage.shows("pods up to date")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.set_viewport_size(LAPTOP)


def cluster_text_stays_text(stage: Stage) -> None:
    page = stage.page
    stage.go("/secrets/billing/ledger")
    expect(page.locator("#findings")).to_contain_text(MARKUP)
    for place in ["source", "secret", "consumers"]:
        page.locator(f'[data-evidence="{place}"]').first.click()
        expect(page.locator(f"#{place}")).to_be_focused()
        expect(page.locator(f"#{place}")).to_contain_text(MARKUP)
        assert "\u202e" not in page.content()
    stage.evidence("Copies and references")
    expect(page.locator("#copies")).to_contain_text("last-applied")
    expect(page.locator("main img, main script")).to_have_count(0)
    assert not any("rm -rf" in command for command in page.locator(".command").all_inner_texts())
    stage.shot("markup")
    stage.go("/secrets/billing/smtp")
    expect(stage.badge("secret Secret/smtp")).to_have_text("missing")
    stage.shot("missing")
    stage.go("/secrets/billing/misspelt")
    stage.shows("This Secret does not exist")
    stage.go("/secrets/billing/a%3Bb")
    stage.shows("invalid name")


def causes_are_shown(stage: Stage) -> None:
    page = stage.page
    context = stage.shell("kubectl config current-context").strip()
    expect(page.locator(".server strong")).to_have_text(context)
    stage.go("/?namespace=billing")
    expect(page.locator(".listing")).to_contain_text(f"ExternalSecret/ledger failed to sync: {MARKUP}")
    stage.go("/secrets/billing/ledger")
    store = page.locator('[data-key="store SecretStore/gone"]')
    expect(store).to_have_attribute("data-tone", "stale")
    expect(store).to_have_text(re.compile(r"gone\s*not found$"))

    stage.go("/stores")
    expect(page.locator("#installation")).to_contain_text("SecretStore billing/gone does not exist")
    expect(page.locator("#stores tbody tr", has_text="shop/").first).to_contain_text("ready")
    expect(page.locator("#stores tbody tr", has_text="shop/").first.locator("time")).to_be_visible()
    expect(page.locator("#installation li", has_text="Operator:")).to_contain_text("is running")
    stage.shot("stores")


def the_namespace_stays_and_each_failure_has_a_link(stage: Stage) -> None:
    page = stage.page
    stage.cluster.create("", "namespaces", "search")
    for number in range(7):
        spec = {"secretStoreRef": {"name": "gone"}, "target": {"name": f"target-{number}"}}
        stage.cluster.create("search", "externalsecrets", f"index-{number}", spec=spec | {"dataFrom": [EXTRACT]})
    stage.go("/?namespace=search")
    for tab in ["Credentials", "Rotations", "Keys", "Secrets", "Stores"]:
        page.get_by_role("link", name=tab, exact=True).click()
        expect(page.locator("#bar [aria-current]")).to_have_text(tab)
    expect(page.locator("#namespace")).to_have_value("search")
    page.get_by_text("and 2 more").click()
    stage.shot("stores-failing")
    page.get_by_role("link", name="index-6").click()
    expect(page.locator("h1")).to_have_text("search / target-6")


def credentials_are_listed_with_the_most_urgent_first(stage: Stage) -> None:
    page = stage.page
    stage.cluster.create("", "namespaces", "audit")
    password = f"{CANARY}-audit"
    overdue = {"annotations": {"coffer.dev/replace-by": "2020-01-01", "meta.helm.sh/release-name": MARKUP}}
    stage.cluster.create("audit", "secrets", "licence", metadata=overdue, stringData={"key": f"{CANARY}-licence"})
    values = {"password": password, "url": f"postgres://app:{password}@db/app"}
    stage.cluster.create("audit", "secrets", "db", stringData=values)

    stage.go("/credentials?namespace=audit")
    expect(page.locator('td[data-label="State"]')).to_have_text(["expired", "never rotated"])
    expect(page.locator(".listing")).to_contain_text("also in audit/db/url")
    expect(page.locator(".listing .command")).to_contain_text(["trace secret/licence", "setup secret/db"])
    expect(page.locator(".listing")).to_contain_text(MARKUP)
    expect(page.locator("main img, main script")).to_have_count(0)
    stage.shot("credentials")
    page.locator(".tile", has_text="expired").click()
    expect(page.locator(".listing a.name")).to_have_text(["audit/licence"])


def a_long_name_leaves_every_column_in_view(stage: Stage) -> None:
    """Among all namespaces, some row fills each column."""
    page, name = stage.page, "kube-prometheus-stack-alertmanager-generated-credentials"
    stage.cluster.create("billing", "secrets", name, owned_by("Alertmanager", f"{name}-0"), stringData={"a": UNRELATED})
    stage.cluster.pod("billing", "alerts", variable(name), owned_by("StatefulSet", name))
    page.set_viewport_size({"width": 1280, "height": 800})
    stage.go("/")
    expect(page.get_by_title(f"billing/{name}")).to_be_visible()
    expect(page.locator(".listing th")).to_have_count(8)
    if directory := os.environ.get("COFFER_SHOTS"):
        page.screenshot(path=f"{directory}/long-name.png")
    assert page.locator(".listing").evaluate("it => it.scrollWidth <= it.clientWidth")
    page.set_viewport_size(LAPTOP)


def etcd_is_audited(stage: Stage) -> None:
    stage.go("/keys")
    stage.shows("key rotation is not set up")
    expect(stage.page.locator("#audit tr", has_text="key_3")).to_contain_text("good")
    stage.shot("keys-etcd")


def one_namespace_is_enough(stage: Stage) -> None:
    page = stage.page
    with stage.coffer("ui --refresh=1s", stage.cluster.kubeconfig("developer", "platform")) as console:
        page.goto(console.link())
        expect(page.locator("#namespace")).to_have_value("platform")
        expect(page.locator(".listing .name")).to_have_count(50)
        stage.go("/?namespace=shop")
        stage.shows('cannot list resource "secrets"')
        expect(page.locator(".notice h3")).to_have_text("Forbidden")
        stage.shot("forbidden")
        page.get_by_placeholder("NAMESPACE/NAME").fill("platform/service-42")
        page.keyboard.press("Enter")
        expect(stage.badge("pod gateway")).to_contain_text("stale")
        expect(stage.badge("atRest ")).to_have_text("not checked")
        stage.shows("ExternalSecrets cannot be listed")
        stage.go("/rotations")
        expect(page.locator("#namespace")).to_have_value("platform")
        stage.go("/stores")
        expect(page.locator("#namespace")).to_have_value("platform")
        stage.go("/keys")
        expect(page.locator(".notice h3")).to_have_text(["Forbidden"] * 2)


def outages_are_marked_and_end(stage: Stage) -> None:
    page, cable = stage.page, Cable(stage.cluster.url)

    def is_live(live: bool) -> None:
        expect(page.locator(".connection")).to_have_text("Live" if live else "Disconnected")
        expect(page.locator("[data-frozen] .diagram")).to_have_count(0 if live else 1)
        expect(page.locator(".heading .badge")).to_have_count(1 if live else 0)

    with stage.coffer("ui --refresh=1s", stage.cluster.kubeconfig("admin", url=cable.url)) as console:
        page.goto(console.link().replace("#/", "#/keys"))
        expect(page.locator(".notice h3")).to_have_text(["Coffer does not manage this cluster's encryption"])
        stage.shot("keys-unavailable")
        stage.go("/")
        expect(page.locator("#operator")).to_contain_text("found no running operator")
        page.get_by_role("link", name="Check the installation").click()
        expect(page.locator("#installation li", has_text="Operator:")).to_have_attribute("data-tone", "stale")
        stage.go("/secrets/shop/db")
        is_live(True)
        cable.cut = True
        is_live(False)
        stage.shows("This is the last known state")
        stage.shot("disconnected")
        cable.cut = False
        is_live(True)
        cable.hangs = True
        is_live(False)
        stage.shows("has not responded")
        cable.hangs = False
        is_live(True)
        expect(page.locator("#bar .age")).to_have_text(re.compile(r"^read (just now|\d+ s ago)$"))
        page.context.set_offline(True)
        is_live(False)
        page.context.set_offline(False)
        is_live(True)
    is_live(False)
    stage.shows("The console's server does not respond")


def the_demo_prints_its_link_and_rotates_its_key(stage: Stage) -> None:
    page = stage.page
    with stage.coffer("demo", stage.admin) as demo:
        page.goto(demo.link())
        expect(page.locator(".stages li", has_text="retired")).to_be_visible()
        stage.shot("demo")
        other = Path(demo.printed(r"(?<=KUBECONFIG=)\S+"))
        stage.shell("kubectl annotate externalsecret db coffer.dev/rotate=", other)
        expect(stage.badge("pod web")).to_have_text("stale")
        stage.evidence("Generations")
        expect(page.locator("#generations")).to_contain_text("Possible holders of an earlier value: Pod/web")
        stage.shows("no controller would replace this pod")
        stage.shell("kubectl get pod web -o json | kubectl replace --force -f -", other)
        expect(stage.badge("workload Pod/web")).to_have_text("current")
        page.get_by_role("link", name="Keys").click()
        stage.shell(stage.copy("coffer keys rotate") + " --no-escrow")
        expect(page.locator("#objects tr", has_text="key_1")).to_contain_text(re.compile(r"write[1-9]"))
        expect(page.locator("#local h2")).to_contain_text("This site: Active")
        expect(page.locator("#peer h2")).to_contain_text("not paired")
        expect(page.locator("#audit tr", has_text="key_1").first).to_contain_text("good")
        stage.shot("keys")
        with stage.coffer(f"ui --peer-kubeconfig={other}", stage.admin) as console:
            page.goto(console.link().replace("#/", "#/keys"))
            expect(page.locator("#peer h2")).to_contain_text("Other site: Active")
