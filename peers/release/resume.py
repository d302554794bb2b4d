#!/usr/bin/env python3
"""Starts the current version on a recording of credentials.py, and asks the issuers what becomes of the credentials.

Usage: PATH=PEERS:$PATH resume.py COFFER PEERS DIRECTORY

DIRECTORY is the unpacked archive. The checks read none of Coffer's internal records, whose format may change.
"""

import json
import sys
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from api import Api, NotFound
from cases import STATEMENT_TIMEOUT, Case, Issuers, secret_values
from http_issuers import Service
from issuers import Credential, Values, until
from record import KUBECONFIG, Recorder
from sql_issuers import PostgreSQL
from unfinished import Cluster

# What the recording of db8ef8e2 does not state.
DEFAULTS = {"databaseHost": "127.0.0.66", "rotations": {}, "savesCredentials": False}


class Expected(NamedTuple):
    # The credentials that are valid in the recording, and at the end.
    valid_before: int
    valid_after: int
    # The part of recorded.json that has the target's values at the end. None stands for new values, or for no target.
    values: str | None
    # The credentials that the issuer gets to know, all of which were requested before the upgrade.
    issued: int = 0


EXPECTED = {
    "untraced": Expected(2, 2, "delivered"),
    "issuing": Expected(1, 1, None, issued=1),
    "prepared": Expected(1, 1, "prepared", issued=1),
    "delivering": Expected(2, 1, "prepared"),
    "emergency": Expected(2, 1, "prepared"),
    "rolling": Expected(2, 1, "delivered"),
    "halted": Expected(2, 1, "first"),
    "verifying": Expected(2, 1, "delivered"),
    "retiring": Expected(2, 1, "delivered"),
    "finished": Expected(1, 1, "delivered"),
    "deleted": Expected(1, 0, None),
    "terminating": Expected(1, 0, None),
    "orphaned": Expected(1, 0, None),
    # An account keeps its last password.
    "account-orphaned": Expected(1, 1, None),
    "paused": Expected(2, 1, "delivered"),
    "overdue": Expected(2, 1, "delivered"),
    "undone": Expected(2, 1, "first"),
    "original": Expected(2, 1, "delivered"),
    "leftover": Expected(2, 1, "delivered"),
}
# The states that nothing holds up, those that revoke in spite of a holder, those that wait for a holder or a person,
# and those that have no work left.
UNHELD = ["issuing", "prepared", "delivering", "retiring", "deleted", "terminating"]
FORCED = ["emergency", "overdue"]
HELD = ["rolling", "halted", "verifying", "orphaned", "paused", "undone", "original", "leftover"]
SETTLED = ["untraced", "finished"]
UNFINISHED = [*UNHELD, *FORCED, *HELD]
# The states that have no ExternalSecret.
DELETED = ["deleted", "terminating", "orphaned"]


def is_replaced_before_delivery(case: Case) -> bool:
    """Only a database login is prepared, so the next operator replaces any other undelivered credential."""
    return isinstance(case.issuer, Service) and case.state in ("delivering", "emergency")


def expected(case: Case) -> Expected:
    if is_replaced_before_delivery(case):
        return Expected(2, 1, None, issued=1)
    return EXPECTED.get(case.namespace, EXPECTED[case.state])


def valid(credentials: Iterable[Credential]) -> set[str]:
    return {it.digest for it in credentials if it.is_valid}


class Upgrade:
    def __init__(self, cluster: Cluster, issuers: Issuers, recorded: dict[str, Any]) -> None:
        self.cluster = cluster
        self.issuers = [issuer for issuer in issuers.all if issuer.name in recorded["dumps"]]
        self.all_cases = issuers.cases_in(recorded["first"])
        self.recorded = recorded
        for issuer in self.issuers:
            issuer.restore(recorded["dumps"][issuer.name])
        self.before = self.credentials()
        for case, credentials in self.before.items():
            assert len(valid(credentials)) == expected(case).valid_before, f"{case.namespace} was not recorded rightly"

    def cases(self, states: list[str]) -> list[Case]:
        return [case for case in self.all_cases if case.state in states]

    def credentials(self) -> dict[Case, list[Credential]]:
        listed = {issuer: issuer.credentials() for issuer in self.issuers}
        return {case: [it for it in listed[case.issuer] if it.role == case.state] for case in self.all_cases}

    def issued(self, case: Case, credentials: list[Credential]) -> int:
        return len({it.digest for it in credentials} - {it.digest for it in self.before[case]})

    def api(self, case: Case) -> Api:
        return self.cluster.within(case.namespace).api

    def rotate(self, case: Case, *flags: str, code: int = 0) -> str:
        """Returns the output of `coffer rotate`, which has to exit with `code`."""
        recorder = self.cluster.recorder
        done = recorder.run(*recorder.coffer, "rotate", "es/db", f"-n{case.namespace}", *flags, KUBECONFIG)
        assert done.returncode == code, f"{case.namespace}: {done.stdout}{done.stderr}"
        return str(done.stdout)

    def await_revocations(self, states: list[str]) -> None:
        waiting = self.cases(states)

        def has_ended(first: Case) -> bool:
            for case, credentials in self.credentials().items():
                outcome = expected(case)
                issued = self.issued(case, credentials)
                assert issued <= outcome.issued, f"{case.namespace} got a credential"
                if case in waiting and issued == outcome.issued and len(valid(credentials)) == outcome.valid_after:
                    waiting.remove(case)
            return first not in waiting

        while waiting:
            until(f"the revocation in {waiting[0].namespace}", partial(has_ended, waiting[0]))

    def await_forced_revocations(self) -> None:
        def is_rejected(case: Case) -> bool:
            return not case.issuer.accepts(self.recorded["first"][case.namespace])

        for case in self.cases(FORCED):
            until(f"the revocation in {case.namespace}", partial(is_rejected, case))

    def assert_untouched(self, states: list[str]) -> None:
        now = self.credentials()
        targets = secret_values(self.cluster.api)
        for case in self.cases(states):
            namespace = case.namespace
            assert set(now[case]) == set(self.before[case]), f"the credentials of {namespace} have changed"
            if case.state not in DELETED:
                assert targets[namespace] == self.recorded["delivered"][namespace], f"{namespace} has other values"
                assert case.issuer.accepts(targets[namespace]), f"the target in {namespace} does not work"
            if case.state != "finished":
                assert case.issuer.accepts(self.recorded["first"][namespace]), f"{namespace} has lost a credential"

    def assert_no_further_restart(self) -> None:
        deployments = self.cluster.api.in_all_namespaces("deployments")
        generations = {it["metadata"]["namespace"]: it["metadata"]["generation"] for it in deployments}
        assert generations == {case.namespace: 2 for case in self.cases(["rolling", "halted"])}, generations

    def remove_obstacles(self) -> None:
        for case in self.cases(["verifying", "undone", "original", *FORCED]):
            self.api(case).delete("configmaps/copy")
        for case in self.cases(["orphaned"]):
            api = self.api(case)
            (state,) = api.get("generatorstates")["items"]
            api.delete("configmaps/copy")
            # Long after a deletion, the searches are five minutes apart unless the state changes.
            name = f"generatorstates/{state['metadata']['name']}"
            with suppress(NotFound):
                api.annotate(name, "example.com/changed", "true")
        for case in self.cases(["rolling"]):
            self.api(case).delete("pods/web-1")
            self.cluster.within(case.namespace).status("deployments/web", replicas=1)
        for case in self.cases(["halted"]):
            self.rotate(case, "--undo")
            for resource in ["deployments", "replicasets", "pods"]:
                self.api(case).delete(resource)
        for case in self.cases(["paused"]):
            self.api(case).annotate("externalsecrets/db", "coffer.dev/paused", None)
        for case in self.cases(["leftover"]):
            (leftover,) = self.recorded["rotations"][case.namespace]["status"]["leftovers"]
            self.rotate(case, f"--revoke-leftover={leftover['name']}", "--force")

    def assert_outcomes(self) -> None:
        now = self.credentials()
        targets = secret_values(self.cluster.api)
        for case in self.cases(UNFINISHED):
            namespace = case.namespace
            outcome = expected(case)
            assert self.issued(case, now[case]) == outcome.issued, f"{namespace} got another number of credentials"
            assert len(valid(now[case])) == outcome.valid_after, f"{namespace} has another number of valid credentials"
            if outcome.values:
                assert targets[namespace] == self.recorded[outcome.values][namespace], f"{namespace} has other values"
            if case.state not in DELETED:
                assert case.issuer.accepts(targets[namespace]), f"the target in {namespace} does not work"

    def await_deletions(self) -> None:
        """A saved credential has an administrator's login, so it has to go with its state."""

        def is_clean(case: Case) -> bool:
            api = self.api(case)
            if case.state == "terminating":
                return api.get(f"namespaces/{case.namespace}") is None
            objects = api.get("generatorstates")["items"] + api.get("secrets")["items"]
            return [it["metadata"]["name"] for it in objects] == ["admin"]

        for case in self.cases(DELETED):
            until(f"the deletion in {case.namespace}", partial(is_clean, case))

    def await_reports(self) -> None:
        for case in self.cases(UNFINISHED):
            # `--status --wait` fails after an undo, and before the first rotation.
            if case.state not in ("halted", "undone", "leftover", *DELETED):
                # The revocation of a token cannot be checked unless the release has saved its value.
                unconfirmed = int(is_replaced_before_delivery(case) and not self.recorded["savesCredentials"])
                flags = ["--status", "--wait", "--timeout=5m", "-ojson"]
                report = json.loads(self.rotate(case, *flags, code=1 if unconfirmed else 0))
                assert len(report.get("unconfirmed", [])) == unconfirmed, f"{case.namespace}: {report}"
                assert report["stage"] == "finished", f"{case.namespace}: {report}"

    def rotate_again(self) -> dict[str, Values]:
        """Rotates credentials that only the release has handled so far, and returns the targets."""
        for case in self.cases(["finished"]):
            self.rotate(case)
        for case in self.cases(["finished"]):
            self.rotate(case, "--status", "--wait", "--timeout=5m")

        now = self.credentials()
        targets: dict[str, Values] = secret_values(self.cluster.api)
        for case in self.cases(["finished"]):
            namespace = case.namespace
            assert self.issued(case, now[case]) == 1, f"{namespace} got another number of credentials"
            assert len(valid(now[case])) == 1, f"{namespace} has another number of valid credentials"
            assert case.issuer.accepts(targets[namespace]), f"the target in {namespace} does not work"
            assert not case.issuer.accepts(self.recorded["delivered"][namespace]), f"{namespace} has revoked nothing"
            # Only its mark shows that the disabled login may be used again.
            assert targets[namespace].get("username") == self.recorded["first"][namespace].get("username"), namespace
        return targets

    def assert_histories_continue(self) -> None:
        def finished(case: Case, generation: int) -> Any:
            rotation = self.api(case).get("rotations/db")
            last = rotation["status"]["history"][-1]
            return rotation if (last["generation"], last["outcome"]) == (generation, "Finished") else None

        for case in self.all_cases:
            # db8ef8e2 has no Rotations, and neither has a deleted or untraced ExternalSecret.
            if old := self.recorded["rotations"].get(case.namespace):
                has_new_value = case.state in ("issuing", "prepared", "delivering", "emergency", "halted", "finished")
                generation = old["status"]["history"][-1]["generation"] + int(has_new_value)
                new = until(f"generation {generation} in {case.namespace}", partial(finished, case, generation))
                assert_history_continues(old, new)


def assert_history_continues(old: Any, new: Any) -> None:
    namespace = old["metadata"]["namespace"]
    assert new["metadata"]["uid"] == old["metadata"]["uid"], f"the Rotation in {namespace} was replaced"

    entries = {it["generation"]: it for it in new["status"]["history"]}
    for entry in old["status"]["history"]:
        lasting = entry if "finished" in entry else {key: entry[key] for key in ["trigger", "delivered"]}
        assert lasting.items() <= entries.get(entry["generation"], {}).items(), f"{namespace} lost {entry}: {entries}"


def assert_settings_stay(postgres: PostgreSQL, login: Values) -> None:
    settings = postgres.server.query("SELECT current_user; SHOW statement_timeout", login)
    assert settings == ["finished", STATEMENT_TIMEOUT], settings


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    coffer, peers, directory = (Path(argument).absolute() for argument in sys.argv[1:])
    recorder = Recorder(coffer, peers, directory)
    recorded = DEFAULTS | json.loads((directory / "recorded.json").read_text())

    with ExitStack() as stack:
        issuers = Issuers(stack, directory, recorded["databaseHost"])
        cluster = Cluster(recorder)
        cluster.proxy = issuers.proxy
        upgrade = Upgrade(cluster, issuers, recorded)

        stack.enter_context(cluster.up("--listen=127.0.0.1:0", "--rotation-settling-time=2s"))
        until("the API server", cluster.api.is_ready)

        # These take two searches, after which the operator has seen the others too.
        upgrade.await_revocations(UNHELD)
        upgrade.await_forced_revocations()
        upgrade.assert_untouched(HELD + SETTLED)
        upgrade.assert_no_further_restart()

        upgrade.remove_obstacles()
        upgrade.await_revocations(UNFINISHED)
        upgrade.await_deletions()
        upgrade.await_reports()
        upgrade.assert_outcomes()
        upgrade.assert_untouched(SETTLED)

        targets = upgrade.rotate_again()
        upgrade.assert_histories_continue()
        for case in upgrade.cases(["finished"]):
            if case.issuer is issuers.postgres:
                assert_settings_stay(issuers.postgres, targets[case.namespace])


if __name__ == "__main__":
    main()
