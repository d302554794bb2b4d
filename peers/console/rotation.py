"""A password is rotated in OpenBao, and reaches every pod through the commands that the console offers."""

import json
import re
import urllib.request

from cluster import Json, next_second, variable, volume
from pages import LONG_AGO
from playwright.sync_api import expect
from stage import CANARY, Stage

PODS = {
    "checkout-6d5f7c9b8-h2kqx": "checkout-84b9d6f57-m7wzt",
    "checkout-6d5f7c9b8-p9vld": "checkout-84b9d6f57-c4xrn",
    "checkout-6d5f7c9b8-t5bns": "checkout-84b9d6f57-z8gjw",
    "orders-5c8d47b96-f6lqm": "orders-79f4c85d6-b2vhk",
    "orders-5c8d47b96-w3djr": "orders-79f4c85d6-s5npc",
}


def write_password(stage: Stage, version: int) -> None:
    body = json.dumps({"data": {"user": f"{CANARY}-user", "password": f"{CANARY}-{version}"}}).encode()
    request = urllib.request.Request(f"{stage.flags.openbao}/v1/secret/data/shop/db", body, {"X-Vault-Token": "root"})
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()


def install(stage: Stage) -> None:
    cluster = stage.cluster
    write_password(stage, 1)
    cluster.create("shop", "secrets", "vault-token", stringData={"token": "root"})
    auth = {"tokenSecretRef": {"name": "vault-token", "key": "token"}}
    vault = {"server": stage.flags.openbao, "path": "secret", "version": "v2", "auth": auth}
    cluster.create("shop", "secretstores", "production", spec={"provider": {"vault": vault}})
    data = [{"secretKey": key, "remoteRef": {"key": "shop/db", "property": key}} for key in ["user", "password"]]
    spec = {"refreshInterval": "1h", "secretStoreRef": {"name": "production"}, "data": data}
    cluster.create("shop", "externalsecrets", "db", spec=spec)
    stage.shell("kubectl wait -n shop --for=condition=Ready externalsecret/db --timeout=2m")
    next_second()
    for name, template in [("checkout", variable("db")), ("orders", variable("db")), ("reports", volume("db"))]:
        cluster.deployment("shop", name, template)
    stage.shell("kubectl annotate -n shop deployment/reports coffer.dev/files-reread=true")
    for name in [*PODS, "reports-7b6c9d5f4-k8tzv"]:
        cluster.replica("shop", name)
    next_second()


def follow(stage: Stage) -> None:
    page, cluster = stage.page, stage.cluster
    verdict = page.locator(".heading .badge")
    stage.go("/secrets/shop/db?evidence=source")
    expect(verdict).to_have_text("current")
    expect(stage.badge("atRest ")).to_have_text("encrypted")
    # Store, ExternalSecret, and one node for the three current workloads.
    expect(page.locator(".edges g")).to_have_count(3)
    page.keyboard.press("j")
    focused = page.locator('button[data-key="store SecretStore/production"]')

    write_password(stage, 2)
    expect(stage.badge("sync ExternalSecret/db")).to_have_text("not refreshed")
    expect(verdict).to_have_text("stale or broken")
    expect(page.locator("#source")).to_contain_text("the Secret differs from the store in key password")
    expect(page.locator(".pod .badge")).to_have_text(["awaits the sync"] * 6)
    expect(page.locator(".edges g")).to_have_count(11)
    expect(focused).to_be_focused()
    stage.shot("store-ahead")

    stage.shell(stage.copy("force-sync"))
    expect(stage.badge("sync ExternalSecret/db")).to_have_text("synced")
    for name in PODS:
        expect(stage.badge(f"pod {name}")).to_have_text("stale")
    expect(verdict).to_have_text("stale")
    expect(stage.badge("workload Deployment/reports")).to_have_text("presumed current")
    report = json.loads(stage.shell("coffer trace -n shop secret/db --kubelet-sync-period=1s -o json; test $? = 1"))
    fixes = [finding["fix"] for finding in report["findings"]]
    assert fixes == ["coffer restart -n shop secret/db --wait"] * 2, fixes
    expect(page.locator("#findings code")).to_have_text(fixes)

    next_second()
    replacements = list(PODS.items())
    restart = stage.start(stage.copy("coffer restart"))
    cluster.await_restart("shop", "checkout")
    for old, new in replacements[:2]:
        cluster.replace("shop", old, new)
    stage.shows("3 of 6 pods up to date")
    stage.shows("a rollout is replacing it")
    expect(verdict).to_have_text("in progress")
    expect(page.locator(".card").first).to_contain_text("restart in progress: 0 of 2 workloads done")
    expect(page.locator('#findings code, main [data-tone="stale"]:not(rect)')).to_have_count(0)
    colours = page.locator(".pod .badge").evaluate_all("all => all.map(badge => getComputedStyle(badge).color)")
    assert len(set(colours)) == 2, colours
    stage.evidence("Timeline")
    for earlier in ["Key user changed", "1 pod of Deployment/checkout started"]:
        change = page.locator(f'.timeline li:has-text("{earlier}") ~ li:has-text("Key password changed")')
        expect(change.locator("~ li", has_text="2 pods of Deployment/checkout started")).to_contain_text("current")
    expect(page.locator("#timeline")).to_contain_text("Last sync of ExternalSecret/db")
    expect(page.locator(".behind .line")).to_have_text("in progressDeployment/checkout, Deployment/orders")
    stage.shot("restart")
    stage.go("/")
    expect(page.locator("#changes")).to_contain_text("shop/db · restart in progress")
    stage.shot("overview-restart")
    stage.go("/secrets/shop/db")

    cluster.replace("shop", *replacements[2])
    cluster.finish_rollout("shop", "checkout")
    cluster.await_restart("shop", "orders")
    for old, new in replacements[3:]:
        cluster.replace("shop", old, new)
    cluster.finish_rollout("shop", "orders")
    assert restart.result().count("restarted") == 2
    expect(verdict).to_have_text("current")
    page.get_by_role("link", name="Show 6 current pods").click()
    expect(page.locator(".pod .badge")).to_have_text([re.compile("current$")] * 6)
    expect(page.locator("#findings")).to_have_count(0)
    stage.evidence("In a terminal")
    wait = stage.copy("coffer trace").replace("--verify", "--files-reread --kubelet-sync-period=1s")
    assert stage.shell(wait).count("key_3") == 1
    stage.shot("current")


def the_overview_shows_rotations(stage: Stage) -> None:
    page, cluster = stage.page, stage.cluster
    cluster.create("", "namespaces", "treasury")
    rows: list[tuple[str, int, Json]] = [
        ("cache", 1, {"stage": "finished"}),
        ("db", 7, {"stage": "finished"}),
        ("ledger", 3, {"stage": "rolling", "obstacle": "Deployment/ledger: restarting"}),
        ("token", 2, {"stage": "verifying", "stuck": True, "obstacle": "Ingress/pay may hold an old value"}),
    ]
    for name, number, state in rows:
        record = {"target": name, "generations": [{"number": number, "delivered": LONG_AGO}], **state}
        metadata = {"annotations": {"coffer.dev/rotation": json.dumps(record)}}
        cluster.create("treasury", "secrets", name, stringData={"password": CANARY})
        cluster.create("treasury", "secrets", f"{name}.previous", metadata, type="coffer.dev/previous-values")
    stage.go("/?namespace=treasury&sort=rotation")
    cells = ["verifying", "rolling", "first value", "rotated .* ago"]
    expect(page.locator('td[data-label="Rotation"]')).to_have_text([re.compile(it) for it in cells])
    expect(page.locator("#changes")).to_contain_text("treasury/token · rotation stalled")
    stage.shot("overview-rotations")
