"""The issuers and the states of a credential, and which of their combinations exist."""

import base64
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from api import Api
from http_issuers import AccessKeys, GitLab, Grafana, Leases, Tokens, start_proxy
from issuers import Issuer, Values
from sql_issuers import Accounts, MariaDB, PostgreSQL

STATES = {
    "untraced": "Without coffer.dev/retire, a refresh has left two valid credentials.",
    "issuing": "A rotation is requested, but the administrator could not log in.",
    "prepared": "The next login is recorded, but is not enabled.",
    "delivering": "The next credential is valid, but the target could not be written.",
    "emergency": "The same in an emergency, while a ConfigMap has the first credential.",
    "rolling": "A Deployment has been restarted, and still has its old pod.",
    "halted": "The Deployment's new pod crashes.",
    "verifying": "A ConfigMap has the first credential.",
    "retiring": "Nobody has the first credential, but its revocation has failed.",
    "finished": "The first credential is revoked.",
    "deleted": "The ExternalSecret and its Secrets are gone, but the revocation has failed.",
    "terminating": "The same in a deleted namespace, so only the saved credential has the administrator's login.",
    "orphaned": "The ExternalSecret and its Secrets are gone, and a ConfigMap has the credential.",
    "paused": "Nobody has the first credential, but the rotation is paused.",
    "overdue": "A ConfigMap has the first credential, whose announced deadline passes right after the recording.",
    "undone": "An undo has restored the first credential, and a ConfigMap has the second.",
    "original": "A person has created the first credential, and a ConfigMap has it.",
    "leftover": "The first credential is valid, and has lost its record.",
}
# The issuers that cannot have a state.
IMPOSSIBLE = {
    # Their server chooses the secret, so nothing is recorded before it is valid.
    "prepared": ["token", "key", "lease", "grafana", "gitlab"],
    # An account keeps its last password, so no revocation can fail.
    "deleted": ["account"],
    "terminating": ["account"],
    # A deadline needs a login check, and their generators have none.
    "overdue": ["lease", "grafana", "gitlab"],
    # Their generators recognize no credential that a person has created.
    "original": ["postgres", "mariadb", "token", "lease", "grafana", "gitlab"],
    # Coffer does not list their credentials.
    "leftover": ["token", "lease", "grafana", "gitlab"],
}
# Each state and each issuer at least once.
SAMPLE = {
    "postgres": ["prepared", "finished"],
    "mariadb": ["rolling", "leftover"],
    "account": ["emergency", "original"],
    "token": ["issuing", "orphaned", "overdue"],
    "key": ["delivering", "terminating"],
    "lease": ["untraced", "halted", "retiring"],
    "grafana": ["untraced", "deleted"],
    "gitlab": ["verifying", "paused", "undone"],
}
# A setting that the release's manual tells its reader to make on both logins.
STATEMENT_TIMEOUT = "7s"


@dataclass(frozen=True)
class Case:
    issuer: Issuer
    state: str

    @property
    def namespace(self) -> str:
        return f"{self.issuer.name}-{self.state}"


class Issuers:
    """Runs all issuers. Specs, GeneratorStates and Secrets have `database_host`, so a recording keeps its own."""

    def __init__(self, stack: ExitStack, logs: Path, database_host: str) -> None:
        self.postgres = PostgreSQL(stack, logs, database_host)
        mariadb = MariaDB(stack, logs, database_host)
        services = [Tokens(), AccessKeys(), Leases(), Grafana(), GitLab()]
        self.proxy = start_proxy(stack, services)
        self.all: list[Issuer] = [self.postgres, mariadb, Accounts(mariadb), *services]

    def all_cases(self) -> list[Case]:
        cases = [Case(issuer, state) for issuer in self.all for state in STATES]
        return [case for case in cases if case.issuer.name not in IMPOSSIBLE.get(case.state, [])]

    def cases_in(self, namespaces: Iterable[str]) -> list[Case]:
        by_namespace = {case.namespace: case for case in self.all_cases()}
        return [by_namespace[namespace] for namespace in namespaces]

    def sample(self) -> list[Case]:
        cases = self.cases_in(f"{issuer.name}-{state}" for issuer in self.all for state in SAMPLE[issuer.name])
        assert {case.state for case in cases} == set(STATES), "the sample lacks a state"
        return cases


def secret_values(api: Api, prefix: str | None = None) -> dict[str, Values]:
    """Returns by namespace the values of the target, or of the Secret whose name begins with `prefix`."""
    found = {}
    for secret in api.in_all_namespaces("secrets"):
        name = secret["metadata"]["name"]
        if name.startswith(prefix) if prefix else name == "db":
            found[secret["metadata"]["namespace"]] = decode(secret)
    return found


def decode(secret: Any) -> Values:
    return {key: base64.b64decode(value).decode() for key, value in secret.get("data", {}).items()}
