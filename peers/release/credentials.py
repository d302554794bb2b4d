#!/usr/bin/env python3
"""Records a release's credentials in each state of their life, for resume.py.

Usage: PATH=PEERS:$PATH [COFFER_CASES=sample|ISSUER-STATE,...] credentials.py COFFER PEERS ARCHIVE.tar.gz

Each issuer has a role for each state of cases.py, and the namespace ISSUER-STATE with the ExternalSecret `db`.
recorded.json has a dump of each issuer, which includes the marks, the values of the Secrets, and the Rotations.
The obstacles that only served to stop the release are removed after its operator has ended.
"""

import os
import random
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from cases import STATEMENT_TIMEOUT, STATES, Case, Issuers, decode, secret_values
from issuers import ADMINISTRATOR, Values, secret_of, until
from record import KUBECONFIG, Recorder, main
from sql_issuers import Accounts
from unfinished import CENTURY, ESO, Cluster

ADMISSION = "admissionregistration.k8s.io/v1"
EXTERNAL_SECRET = "externalsecrets/db"
FAILED_REVOCATION = "could not cleanup"
# The states that begin with a copy of the first credential in a ConfigMap.
COPIED = ["emergency", "verifying", "retiring", "orphaned", "paused", "overdue", "undone", "leftover"]


class Team:
    """The namespace of one case."""

    def __init__(self, cluster: Cluster, case: Case) -> None:
        self.cluster = cluster.within(case.namespace)
        self.api = self.cluster.api
        self.issuer = case.issuer
        self.state = case.state
        self.namespace = case.namespace
        self.first: Values = {}

    def create(self) -> None:
        self.cluster.create("v1", "Namespace", self.namespace)
        labels = {"external-secrets.io/type": "webhook"}
        self.cluster.create("v1", "Secret", "admin", {"labels": labels}, stringData=ADMINISTRATOR)
        spec = self.issuer.generator_spec(self.state)
        self.cluster.create(self.issuer.generator_version, self.issuer.generator_kind, "db", spec=spec)

        if self.state == "original":
            self.first = self.issuer.original(self.state)
            self.cluster.create("v1", "Secret", "db", stringData=self.first)
            self.cluster.create("v1", "ConfigMap", "copy", data=self.first)
        self.create_external_secret()

    def create_external_secret(self) -> None:
        generator = {"apiVersion": self.issuer.generator_version, "kind": self.issuer.generator_kind, "name": "db"}
        spec = {"refreshInterval": CENTURY, "dataFrom": [{"sourceRef": {"generatorRef": generator}}]}
        annotations = {} if self.state == "untraced" else {"coffer.dev/retire": "when-unused"}
        self.cluster.create(ESO, "ExternalSecret", "db", {"annotations": annotations}, spec=spec)

    def await_first(self) -> None:
        self.await_ready(True)
        if self.state == "original":
            return
        if self.state != "untraced":
            self.await_record('"stage":"finished"')

        self.first = self.target()
        # The account's original password would take the slot of the second credential.
        if isinstance(self.issuer, Accounts):
            self.issuer.keep_only(self.first)

    def add_obstacle(self) -> None:
        if self.state == "issuing":
            self.api.patch("secrets/admin", stringData={"password": "wrong"})
        if self.state in ("delivering", "emergency"):
            self.api.patch(f"namespaces/{self.namespace}", metadata={"labels": {"frozen": "true"}})
        if self.state in ("rolling", "halted"):
            self.cluster.deployment("web")
        if self.state in COPIED:
            self.cluster.create("v1", "ConfigMap", "copy", data={"first": secret_of(self.first)})

    def request(self) -> None:
        if self.state == "untraced":
            self.api.annotate(EXTERNAL_SECRET, "force-sync", "1")
        elif self.state == "emergency":
            with self.cluster.running(*self.rotate_command("--emergency")):
                self.cluster.until(EXTERNAL_SECRET, "coffer.dev/revoke", "db")
        elif self.state in ("orphaned", "leftover"):
            self.api.delete(EXTERNAL_SECRET)
        elif self.state not in ("prepared", "deleted", "terminating", "original"):
            self.api.annotate(EXTERNAL_SECRET, "coffer.dev/rotate", "")

    def await_obstacle(self) -> None:
        match self.state:
            case "untraced":
                until(f"the refresh in {self.namespace}", lambda: self.target() != self.first)
            case "issuing" | "delivering" | "emergency":
                self.await_ready(False)
            case "rolling" | "halted":
                self.cluster.until("deployments/web", "coffer.dev/restart", '"attempt"')
            case "verifying" | "retiring" | "paused" | "overdue" | "undone" | "original":
                self.await_record('"number":2', '"stage":"verifying"', "ConfigMap/copy")
            case "orphaned" | "leftover":
                self.await_deletion("ConfigMap/copy")

    def intervene(self) -> None:
        """Does what a kubelet or a person does in the middle of a rotation."""
        match self.state:
            case "rolling" | "halted":
                self.cluster.roll("web", works=self.state == "rolling")
                self.cluster.status("deployments/web", replicas=2)
            case "paused":
                self.api.annotate(EXTERNAL_SECRET, "coffer.dev/paused", "true")
            case "undone":
                self.api.patch("configmaps/copy", data={"second": secret_of(self.target())})
                self.cluster.recorder.retry(*self.rotate_command("--undo"))
            case "leftover":
                (state,) = self.api.get("generatorstates")["items"]
                self.api.patch(f"generatorstates/{state['metadata']['name']}", metadata={"finalizers": None})
                self.api.delete("configmaps/copy")
                self.create_external_secret()

    def await_intervention(self) -> None:
        match self.state:
            case "halted":
                self.await_record('"halt"')
            case "rolling" | "finished":
                self.await_record('"number":2', f'"stage":"{self.state}"')
            case "paused":
                self.await_status("rotations", "Paused")
                self.api.delete("configmaps/copy")
            case "undone":
                self.await_record('"number":3', '"stage":"verifying"')
            case "leftover":
                self.await_record('"stage":"finished"')
                self.await_status("rotations", "leftovers")

    def attempt_change(self) -> None:
        """Takes the last step to the states in which the issuer has denied a change."""
        match self.state:
            case "prepared":
                self.api.annotate(EXTERNAL_SECRET, "coffer.dev/rotate", "")
            case "retiring":
                self.api.delete("configmaps/copy")
            case "deleted":
                self.api.delete(EXTERNAL_SECRET)
            case "terminating":
                self.api.delete(f"namespaces/{self.namespace}")

    def await_denial(self) -> None:
        match self.state:
            case "prepared":
                self.await_ready(False)
            case "retiring":
                self.await_status("generatorstates", FAILED_REVOCATION)
            case "deleted":
                self.await_deletion(FAILED_REVOCATION)
            case "terminating":
                self.await_deletion(FAILED_REVOCATION)
                until(f"the end of the administrator in {self.namespace}", lambda: not self.api.get("secrets/admin"))

    def set_deadline(self) -> None:
        if self.state == "overdue":
            self.api.annotate(EXTERNAL_SECRET, "coffer.dev/retire-after", "1m")

    def await_announcement(self) -> None:
        if self.state == "overdue":
            self.await_record('"warned"')

    def target(self) -> Values:
        return decode(self.api.get("secrets/db"))

    def rotate_command(self, flag: str) -> list[str]:
        return [*self.cluster.recorder.coffer, "rotate", "es/db", flag, f"--namespace={self.namespace}", KUBECONFIG]

    def await_ready(self, is_ready: bool) -> None:
        def has_condition() -> bool:
            conditions = self.api.get(EXTERNAL_SECRET).get("status", {}).get("conditions", [])
            return any((it["type"], it["status"]) == ("Ready", str(is_ready)) for it in conditions)

        until(f"Ready={is_ready} in {self.namespace}", has_condition)

    def await_record(self, *texts: str) -> None:
        for text in texts:
            self.cluster.until("secrets/db.previous", "coffer.dev/rotation", text)

    def await_status(self, resource: str, text: str) -> None:
        def has_text() -> bool:
            return any(text in str(it.get("status")) for it in self.api.get(resource)["items"])

        until(f"{text} in the {resource} of {self.namespace}", has_text)

    def await_deletion(self, obstacle: str) -> None:
        names = [EXTERNAL_SECRET, "secrets/db", "secrets/db.previous"]
        until(f"the deletion in {self.namespace}", lambda: not any(map(self.api.get, names)))
        self.await_status("generatorstates", obstacle)


def create_freeze(cluster: Cluster, allows_dry_runs: bool) -> None:
    """A target keeps its values while its namespace has the label `frozen`."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["secrets"]}
    is_unchanged = "object.metadata.name != 'db' || object.data == oldObject.data"
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": {"matchLabels": {"frozen": "true"}}},
        "validations": [{"expression": f"request.dryRun || {is_unchanged}" if allows_dry_runs else is_unchanged}],
    }
    cluster.create(ADMISSION, "ValidatingAdmissionPolicy", "freeze", spec=policy)
    binding = {"policyName": "freeze", "validationActions": ["Deny"]}
    cluster.create(ADMISSION, "ValidatingAdmissionPolicyBinding", "freeze", spec=binding)


def reach_states(teams: list[Team], issuers: Issuers) -> None:
    def in_each_team(*steps: Callable[[Team], None]) -> None:
        for step in steps:
            print(time.strftime("%T"), step.__name__, flush=True)
            for team in teams:
                step(team)

    in_each_team(Team.create, Team.await_first, Team.add_obstacle)
    # A pod has to be clearly older than the change that makes it stale, and the policy has to see the label.
    time.sleep(5)
    in_each_team(Team.request, Team.await_obstacle)
    # A new pod has to be clearly younger than its restart.
    time.sleep(3)
    in_each_team(Team.intervene, Team.await_intervention)

    for issuer in issuers.all:
        issuer.allow_changes(False)
    in_each_team(Team.attempt_change, Team.await_denial, Team.set_deadline, Team.await_announcement)


def chosen_cases(issuers: Issuers) -> list[Case]:
    choice = os.environ.get("COFFER_CASES")
    if not choice:
        return issuers.all_cases()
    return issuers.sample() if choice == "sample" else issuers.cases_in(choice.split(","))


def record(recorder: Recorder) -> dict[str, Any]:
    # With different addresses, the tests of several recordings can run at once.
    database_host = f"127.0.66.{random.randrange(1, 255)}"
    with ExitStack() as stack:
        issuers = Issuers(stack, recorder.directory, database_host)
        for issuer in issuers.all:
            issuer.install(STATES)
        cluster = Cluster(recorder)
        cluster.proxy = issuers.proxy
        stack.enter_context(cluster.api_server(has_escrow=False))
        create_freeze(cluster, allows_dry_runs=False)

        teams = [Team(cluster, case) for case in chosen_cases(issuers)]
        with cluster.operator():
            reach_states(teams, issuers)

        cluster.kubectl("delete", "validatingadmissionpolicybinding/freeze", "validatingadmissionpolicy/freeze")
        for issuer in issuers.all:
            issuer.allow_changes(True)
        for team in teams:
            if team.state == "issuing":
                team.api.patch("secrets/admin", stringData=ADMINISTRATOR)
            if team.namespace == "postgres-finished":
                for login in ["finished_a", "finished_b"]:
                    issuers.postgres.server.query(f"ALTER ROLE {login} SET statement_timeout = '{STATEMENT_TIMEOUT}'")

        rotations = cluster.api.in_all_namespaces("rotations")
        return {
            "databaseHost": database_host,
            "savesCredentials": True,
            "dumps": {issuer.name: issuer.dump() for issuer in issuers.all},
            "first": {team.namespace: team.first for team in teams},
            "prepared": secret_values(cluster.api, "db.prepared-"),
            "delivered": secret_values(cluster.api),
            "rotations": {it["metadata"]["namespace"]: it for it in rotations},
        }


if __name__ == "__main__":
    main(__doc__, record)
