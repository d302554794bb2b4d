"""Tests `coffer ui` in headless Chromium. crates/coffer/tests/secrets/console.rs starts the servers and runs this.

COFFER_SHOTS=DIRECTORY saves screenshots. COFFER_CONSOLE_SECRETS=N measures an overview of N Secrets instead.
COFFER_BINARY selects another build.
"""

import argparse
import os
from pathlib import Path

import credentials
import health
import pages
import roles
import rotation
import scale
import states
from cluster import TIMEOUT_SECONDS
from playwright.sync_api import expect, sync_playwright
from stage import LAPTOP, Stage

OFFLINE = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server"]


def scenarios(stage: Stage) -> None:
    flags = stage.flags
    roles.install_crds()
    # Outside a pod, the operator keeps its Lease in the namespace that it serves.
    stage.cluster.create("", "namespaces", "shop")
    account = Path(roles.install("operator", "shop", roles.one_namespace("shop") | {"leaderElectionID": "shop"}))
    election = "--enable-leader-election --leader-election-id=shop"
    arguments = "ui --refresh=1s --source-refresh=1s --kubelet-sync-period=1s"
    with (
        stage.coffer(f"operator --live-addr=0 --metrics-addr=0 -n shop {election}", account) as operator,
        stage.coffer(f"{arguments} --etcd-servers={flags.etcd} --config={flags.encryption}", stage.admin) as console,
    ):
        operator.printed("until Ctrl-C")
        pages.install(stage)
        rotation.install(stage)
        pages.the_link_is_required(stage, console)
        pages.the_overview_works_by_keyboard(stage)
        rotation.follow(stage)
        pages.themes_and_narrow_windows_work(stage)
        pages.cluster_text_stays_text(stage)
        pages.causes_are_shown(stage)
        pages.the_namespace_stays_and_each_failure_has_a_link(stage)
        health.install(stage)
        health.the_overview_shows_health_and_sorts(stage)
        health.a_secret_shows_health_first_and_collapses_the_rest(stage)
        health.other_holders_are_listed(stage)
        rotation.the_overview_shows_rotations(stage)
        pages.a_long_name_leaves_every_column_in_view(stage)
        credentials.scenarios(stage)
        pages.credentials_are_listed_with_the_most_urgent_first(stage)
        pages.etcd_is_audited(stage)
    pages.one_namespace_is_enough(stage)
    pages.outages_are_marked_and_end(stage)
    pages.the_demo_prints_its_link_and_rotates_its_key(stage)
    for source in ["lastApplied", "shop/db#password", "oldRevisions"]:
        assert any(source in body for body in stage.bodies), f"no response with {source} was searched for values"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["coffer", "chromium", "pki", "encryption"]:
        parser.add_argument(f"--{name}", type=Path, required=True)
    for name in ["server", "etcd", "openbao"]:
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--states", action="store_true", help="compare the views in each state, on a server with a KMS")
    flags = parser.parse_args()
    flags.coffer = Path(os.environ.get("COFFER_BINARY") or flags.coffer)
    expect.set_options(timeout=TIMEOUT_SECONDS * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=flags.chromium, args=OFFLINE)
        context = browser.new_context(viewport=LAPTOP, permissions=["clipboard-read", "clipboard-write"])
        context.set_default_timeout(TIMEOUT_SECONDS * 1000)
        stage = Stage(flags, context.new_page())
        stage.cluster.create("", "nodes", "worker-1")
        try:
            if size := int(os.environ.get("COFFER_CONSOLE_SECRETS", "0")):
                scale.measure(stage, size)
            elif flags.states:
                states.scenarios(stage)
            else:
                scenarios(stage)
        except Exception as error:
            error.add_note(f"{stage.page.url}\n{stage.page.locator('body').inner_text()}\n{stage.errors}")
            raise
        stage.verify()


if __name__ == "__main__":
    main()
