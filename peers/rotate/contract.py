"""What every issuer promises, checked in the same way on each real server. loopback.py runs it.

contract.py LOGS
"""

import json
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import recipes
import roles
from accounts import Account
from databases import SERVERS, Server
from object_stores import KeyOwner, seaweedfs
from processes import printed, until
from services import SERVICES
from team import GENERATOR, SECRET_KEYS, Namespace, Team, start_api

# Part of every name. It has syntax of SQL, JSON, XML, forms, URLs and templates.
TEXT = "'\"`;-- <&+{{店ü"


@dataclass
class Issuer:
    team: Namespace
    mistakes: list[tuple[str, dict[str, Any]]]
    """Patches that make the generator invalid, each after the text with which its error names the field."""
    snapshot: Callable[[], object]
    """What the server has stored about credentials."""
    original: dict[str, str] | None = None
    """The login of an account, which has a password before Coffer and keeps one after it."""


def check(issuer: Issuer) -> None:
    team = issuer.team
    if issuer.original:
        team.create("Secret", "db", stringData=issuer.original)
    for error, patch in issuer.mistakes:
        check_mistake(issuer, error, patch)

    team.add_external_secret()
    team.next_login(issuer.original or {})
    first = team.settle()
    assert TEXT in team.valid()[0], team.valid()

    team.hold(first)
    undone = overlap(team, first)
    team.rotate("--undo", "--wait")
    assert team.settle() == first and not team.accepts(undone), "the undo"

    second = overlap(team, first)
    team.send("DELETE", "Secret", "copy")
    assert team.settle() == second and not team.accepts(first), "the revocation"

    team.hold(second)
    team.rotate("--emergency")
    assert team.accepts(team.login()) and not team.accepts(second), "the emergency"
    team.send("DELETE", "Secret", "copy")
    last = team.settle()
    team.check_secrecy()

    team.delete_external_secret()
    assert (team.accepts(last), len(team.valid())) == ((True, 1) if issuer.original else (False, 0)), "the deletion"
    team.check_secrecy()


def overlap(team: Namespace, held: dict[str, str]) -> dict[str, str]:
    output = team.rotate()
    successor = team.next_login(held)
    until("the search", lambda: "Secret/copy" in str(team.record()))
    assert team.accepts(held) and team.accepts(successor) and len(team.valid()) == 2, "the overlap"
    assert not any(it in output for it in team.passwords)
    return successor


def check_mistake(issuer: Issuer, error: str, patch: dict[str, Any]) -> None:
    team = issuer.team
    kind = team.generator["kind"]
    right = team.send("GET", kind, "db")["spec"]
    before = issuer.snapshot()

    team.configure(**patch)
    team.add_external_secret("invalid")
    status = until("the error", lambda: team.send("GET", "ExternalSecret", "invalid").get("status"))
    assert error in status["conditions"][0]["message"], f"{patch}: {status}"
    assert issuer.snapshot() == before and not team.send("GET", "Secret", "invalid"), patch

    team.send("DELETE", "ExternalSecret", "invalid")
    until("the deletion", lambda: not team.send("GET", "ExternalSecret", "invalid") and not team.states())
    team.send("DELETE", kind, "db")
    team.create(kind, "db", spec=right)


def role(stack: ExitStack, api: str, name: str, logs: Path) -> Issuer:
    server = SERVERS[name](stack, name, logs)
    team = stack.enter_context(Team(api, server, "role", TEXT))
    mistakes: list[tuple[str, dict[str, Any]]] = [
        ("role must", {"role": "line\nbreak"}),
        ("role", {"role": None}),
        ("privileges", {"privileges": ["SELECT ON *.*"]}),
        ("verify-ca", {"tls": {"mode": "verify-ca", "caProvider": None}}),
    ]
    if server.engine == "postgresql":
        mistakes += [
            ("set role instead of user", {"role": None, "user": team.role}),
            ("requireOnServer", {"tls": {"requireOnServer": True}}),
            ("passwordFormat", {"passwordFormat": "plain", "tls": {"mode": "disable"}}),
        ]
    return Issuer(team, mistakes, lambda: users_and_databases(server))


def user(stack: ExitStack, api: str, name: str, logs: Path) -> Issuer:
    server = SERVERS[name](stack, name, logs)
    team = stack.enter_context(Account(api, server, "user", TEXT))
    server.query("CREATE USER twice@localhost, twice@'%'")
    mistakes: list[tuple[str, dict[str, Any]]] = [
        ("role", {"role": "both"}),
        ("user", {"user": "absent"}),
        ("userHost", {"user": "twice"}),
        ("privileges", {"privileges": ["SELECT"]}),
        ("requireOnServer", {"tls": {"requireOnServer": True}}),
    ]
    return Issuer(team, mistakes, lambda: users_and_databases(server), team.original)


def users_and_databases(server: Server) -> list[str]:
    queries = {
        "postgres": "SELECT *, shobj_description(oid, 'pg_authid') FROM pg_authid",
        "mariadb": "SELECT * FROM global_priv; SELECT * FROM db; SHOW DATABASES",
        "mysql": "SELECT * FROM user; SELECT * FROM db; SHOW DATABASES",
    }
    return list(server.query(queries[server.name]))


def access_key(stack: ExitStack, api: str, _: str, logs: Path) -> Issuer:
    store = seaweedfs(stack, logs)
    team = stack.enter_context(KeyOwner(api, store, "key", TEXT))
    mistakes: list[tuple[str, dict[str, Any]]] = [
        ("user", {"user": "absent"}),
        ("endpoint", {"endpoint": "no URL"}),
        ("s3Endpoint", {"s3Endpoint": "no URL"}),
        ("role", {"role": "arn:aws:iam::123456789012:role/keys"}),
        ("auth.secretRef", {"auth": None}),
    ]
    return Issuer(team, mistakes, lambda: (store.client("iam").list_users()["Users"], store.keys(team.user)))


def http(stack: ExitStack, api: str, name: str, logs: Path) -> Issuer:
    team = stack.enter_context(Recipe(api, name, logs))
    mistakes: list[tuple[str, dict[str, Any]]] = [
        ("choose", {"result": None, "choose": None}),
        ("result.id", {"result": {"id": "$[", "keys": {"token": "$.key"}}, "choose": None}),
        ("issue", {"issue": {"body": "{{ unclosed"}}),
        ("check", {"check": {"url": "{{ unclosed"}}),
        ("revoke", {"revoke": {"url": "{{ unclosed"}}),
    ]
    return Issuer(team, mistakes, team.valid)


class Recipe(Namespace):
    """It has the HttpCredential of a recipe, with `TEXT` in the names of its credentials."""

    generator = GENERATOR | {"kind": "HttpCredential"}

    def __init__(self, api: str, name: str, logs: Path) -> None:
        super().__init__(api, f"{name}-contract", logs / "operator.log")
        self.service = SERVICES[name](self, logs)
        administrator = self.service.administrator
        self.passwords |= {administrator[key] for key in SECRET_KEYS & administrator.keys()}
        metadata = {"name": f"{name}-admin", "labels": {"external-secrets.io/type": "webhook"}}
        self.create("Secret", f"{name}-admin", metadata=metadata, stringData=administrator | {"name": f"shop-{TEXT}"})

        manifest = recipes.manifest(name, self.service.url).partition("\n---")[0]
        manifest = manifest.replace('"shop-{{ uuidv4 }}"', "{{ .admin.name | toJson }}")
        spec = json.loads(roles.run("kubectl", "create", "--dry-run=client", "-ojson", "-f-", given=manifest))["spec"]
        if "choose" in spec:
            spec["choose"]["usernamePrefix"] += TEXT
        self.create("HttpCredential", "db", spec=spec)
        self.start_operator()
        printed(self.operator, self.log, "until Ctrl-C")

    def accepts(self, login: dict[str, str]) -> bool:
        return self.service.accepts(login)

    def valid(self) -> list[str]:
        return self.service.names()


# Meilisearch chooses its keys, and Coffer chooses the users of RabbitMQ.
ISSUERS: dict[Callable[[ExitStack, str, str, Path], Issuer], list[str]] = {
    role: ["postgres", "mariadb"],
    user: ["mysql", "mariadb"],
    access_key: ["seaweedfs"],
    http: ["meilisearch", "rabbitmq"],
}


def run(logs: Path) -> None:
    logs /= "contract"
    logs.mkdir()
    for start_issuer, servers in ISSUERS.items():
        for server in servers:
            home = logs / f"{server}-{start_issuer.__name__}"
            home.mkdir()
            with ExitStack() as stack:
                check(start_issuer(stack, start_api(stack, home / "api.log"), server, home))
            print(f"passed: the contract of {home.name}", flush=True)


if __name__ == "__main__":
    run(Path(sys.argv[1]))
