"""Rotates database users under pods that log in. Run by `cargo xtask conformance rotate`.

    main.py ROTATIONS (PART | CASE) ...
    main.py ROTATIONS --except PART ...

The parts run in turn, and the cases of a part side by side. A failure stops no other part.
A failed run keeps its logs, which have test passwords.
"""

import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import accounts
import applications
import cloud_native
import database_login
import drivers
import faults
import hosted
import logins
import loopback
import measure
import passwords
import pools
import previews
import recipes
import redis_login
import roles
import runbooks
import setup_guards
import shared_administrator
import status
import tutorial
import whole_cluster
from case import Case
from databases import SERVERS
from servers import Postgres, import_image

Scenario = Callable[[Case], None]
PARTS: dict[str, list[Scenario]] = {
    "steady": [measure.steady],
    "baseline": [measure.short_leases, measure.long_leases],
    "cut-over": [logins.one_password],
    "passwords": [
        *(passwords.deaf_server, passwords.two_logins, passwords.signing_key, cloud_native.cloud_native_role),
        *(passwords.in_place, passwords.static_role, passwords.redis, cloud_native.cloud_native_secret),
    ],
    "status": [status.history, status.scheduled],
    # It deletes a CRD, so no other case runs beside it.
    "without-crd": [status.without_crd],
    "faults": [
        *(logins.bad_user, logins.generated),
        *(faults.killed, faults.held, faults.undo, faults.sealed, faults.emergency),
        *(faults.recreated, faults.untried, faults.revoked, faults.copied),
        *(faults.broken, faults.abandoned, faults.unrecorded, faults.inherited, faults.borrowed),
        *(faults.adopted, faults.reread, faults.deleted, faults.kept, faults.orphaned, faults.withheld),
    ],
}
# These parts start their own servers.
CLUSTER_WIDE: dict[str, Callable[[Path], None]] = {
    "previews": previews.run,
    "shared-administrator": shared_administrator.run,
    "isolation": partial(loopback.run, "isolation.py"),
}
# These set up every Secret of the cluster, so they come before the parts that leave Secrets behind.
WHOLE_CLUSTER: dict[str, Callable[[Postgres, Path], None]] = {
    "setup-guards": setup_guards.run,
    "setup": whole_cluster.run,
}
NAMESPACED: dict[str, Callable[[Path], None]] = {
    "recipes": recipes.run,
    "redis-login": redis_login.run,
    "runbooks": runbooks.run,
    "contract": partial(loopback.run, "contract.py"),
    "accounts": accounts.run,
    "access-keys": partial(loopback.run, "access_keys.py"),
    "applications": applications.run,
    "drivers": drivers.run,
    "hosted": hosted.run,
}
# More cases at once starve the pods on two cores.
PARALLEL = 4


def name(scenario: Scenario) -> str:
    return scenario.__name__.replace("_", "-")


def main(rotations: str, *selection: str) -> None:
    excludes = selection[0] == "--except"
    named = set(selection[1:] if excludes else selection)
    known = {"tutorial", "databases", "pools", *SERVERS, *PARTS, *WHOLE_CLUSTER, *CLUSTER_WIDE, *NAMESPACED}
    known |= {name(it) for part in PARTS.values() for it in part}
    if unknown := named - known:
        sys.exit(f"unknown part {', '.join(unknown)}; choose from {', '.join(sorted(known))}")
    logs = Path(tempfile.mkdtemp(prefix="rotate-"))
    failed: list[str] = []
    print(f"the logs of `{' '.join(selection)}` are in {logs}", flush=True)

    def run(part: str, case: str, step: Callable[[], None]) -> None:
        is_named = part in named or case in named
        is_wanted = not is_named if excludes else is_named
        if not is_wanted:
            return
        started = time.monotonic()
        try:
            step()
            print(f"finished: {case} in {time.monotonic() - started:.0f} s", flush=True)
        except AssertionError, LookupError, OSError, ValueError, subprocess.SubprocessError:
            print(f"FAILED: {case}: {traceback.format_exc()}", flush=True)
            failed.append(case)

    def play(scenario: Scenario) -> None:
        with ExitStack() as stack:
            case = Case(stack, name(scenario), postgres, logs, int(rotations))
            scenario(case)
            case.check_secrecy()

    import_image()
    with ExitStack() as stack:
        postgres = Postgres(stack, logs)
        # It starts with an empty cluster.
        run("tutorial", "tutorial", partial(tutorial.run, postgres, logs))
        roles.install_crds()
        for part, run_whole_cluster in WHOLE_CLUSTER.items():
            run(part, part, partial(run_whole_cluster, postgres, logs / part))
        # Their operators would also take the namespaces of later parts.
        for part, run_cluster_wide in CLUSTER_WIDE.items():
            run(part, part, partial(run_cluster_wide, logs / part))
        for part, scenarios in PARTS.items():
            with ThreadPoolExecutor(PARALLEL) as pool:
                for case in [pool.submit(run, part, name(it), partial(play, it)) for it in scenarios]:
                    case.result()
    for part, run_namespaced in NAMESPACED.items():
        run(part, part, partial(run_namespaced, logs))
    run("pools", "pools", partial(pools.run, logs, int(rotations)))
    for server in SERVERS:
        run("databases", server, partial(database_login.run, server, logs, list(database_login.CASES)))
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; see {logs}")
    # Pods write their results there until the cluster stops.
    shutil.rmtree(logs, ignore_errors=True)


with roles.expect_denied(roles.is_dry_run_of_pod):
    main(*sys.argv[1:])
