"""Tests a DatabaseLogin with `user`, which gives an existing account of MySQL or MariaDB a second password.

accounts.py SERVER CASE ...
"""

import json
import shutil
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import two_slots
from databases import MySQL, Server
from processes import until
from relay import Relay
from team import Team, open_session, start_api


class Account(Team):
    """Its account has the password of `original`, and may only read. The administrator has no GRANT OPTION."""

    def __init__(self, api: str, server: Server, name: str, suffix: str = "") -> None:
        super().__init__(api, server, name, suffix)
        # The search for holders covers all namespaces, so each has its own password.
        self.original = {"username": self.role, "password": f"{self.name}-4Kp9", "database": self.role}
        quoted = server.quote(self.role)
        server.query(f"""SET sql_log_off = 1; CREATE USER {quoted} IDENTIFIED BY '{self.original["password"]}';
            GRANT SELECT ON {quoted}.* TO {quoted}; REVOKE GRANT OPTION ON {quoted}.* FROM manager""")
        self.configure(role=None, user=self.role)

    def valid(self) -> list[str]:
        own = f"WHERE User = X'{self.role.encode().hex()}'"
        if self.server.name == "mariadb":
            (row,) = self.server.query(f"SELECT Priv FROM global_priv {own}")
            return [self.role] * len(json.loads(row).get("auth_or", [{}]))
        (row,) = self.server.query(f"SELECT User_attributes FROM user {own}")
        return [self.role] * (2 if "additional_password" in row else 1)

    def is_original(self, login: dict[str, str]) -> bool:
        """An undo keeps the server's address, which the takeover has added."""
        return {key: value for key, value in login.items() if key not in ("host", "port")} == self.original

    def adopt(self) -> dict[str, str]:
        """Starts from a target with the original password, and returns its successor."""
        self.create("Secret", "db", stringData=self.original)
        self.add_external_secret()
        self.next_login(self.original)
        return self.settle()


def slots(api: str, server: Server) -> None:
    """A session outlasts the rotations, but not an emergency."""
    with Account(api, server, "slots") as team:
        session = open_session(team, team.original)
        assert two_slots.check_retirement(team, team.original)["username"] == team.role
        two_slots.check_wait(team)
        assert team.role in server.query("SELECT USER FROM information_schema.PROCESSLIST")
        two_slots.check_emergency(team)
        two_slots.check_recreation(team)
        assert session.communicate(b"SELECT 1;\n")[0] == b""
        team.check_secrecy()


def leftover(api: str, server: Server) -> None:
    """The target never had the original password, so no search can find its holders."""
    with Account(api, server, "leftover") as team:
        two_slots.check_leftover(team, team.original, "original")
        team.check_secrecy()


def undone_takeover(api: str, server: Server) -> None:
    """The first rotation of a Secret that the team has made can be undone, and a second owner takes no place."""
    with Account(api, server, "takeover") as team:
        team.create("Secret", "db", stringData=team.original)
        team.hold(team.login())
        team.add_external_secret()
        first = team.next_login(team.original)
        until("the search", lambda: "Secret/copy" in str(team.record()))
        team.rotate("--undo", "--wait")
        assert team.is_original(team.settle()) and not team.accepts(first)

        team.add_external_secret("second")
        until("the refusal", lambda: "rotates the user" in str(team.send("GET", "ExternalSecret", "second")))
        team.send("DELETE", "Secret", "copy")
        team.rotate("--wait")
        assert not team.is_original(team.settle()) and not team.accepts(team.original)


def undone_start(api: str, server: Server) -> None:
    """An ExternalSecret changes from a store to the generator. After an undo, the original password is the only one."""
    with Account(api, server, "undone") as team:
        data = [{"key": "db", "value": json.dumps(team.original)}]
        team.create("SecretStore", "team", spec={"provider": {"fake": {"data": data}}})
        spec = {"secretStoreRef": {"name": "team"}, "dataFrom": [{"extract": {"key": "db"}}]}
        team.create("ExternalSecret", "db", {"coffer.dev/retire": "when-unused"}, spec=spec)
        until("the record", lambda: team.record().get("stage") == "finished")
        team.hold(team.login())

        source = {"sourceRef": {"generatorRef": team.generator}}
        team.send("PATCH", "ExternalSecret", "db", {"spec": {"dataFrom": [source]}})
        undone = team.next_login(team.original)
        until("the search", lambda: "Secret/copy" in str(team.record()))
        team.rotate("--undo", "--wait")
        team.send("DELETE", "Secret", "copy")
        team.send("DELETE", "SecretStore", "team")
        assert team.is_original(team.settle()) and not team.accepts(undone)

        team.rotate("--wait")
        assert not team.is_original(team.settle()) and not team.accepts(team.original)
        team.check_secrecy()


def deleted(api: str, server: Server) -> None:
    """A deletion leaves the last password working, until a successor needs its slot."""
    with Account(api, server, "deleted") as team:
        last = team.adopt()
        for _ in range(2):
            team.delete_external_secret()
            assert team.accepts(last) and len(team.valid()) == 1
            team.add_external_secret()
            assert team.accepts(team.next_login({})) and team.accepts(last)
            until("the record", team.is_finished)
            team.rotate("--wait")
            assert not team.accepts(last)
            last = team.settle()
        assert any(it["reason"] == "CredentialAbandoned" for it in team.send("GET", "Event")["items"])
        team.check_secrecy()


def contested(api: str, server: Server) -> None:
    """A second namespace gets the account only after its owner has gone."""
    with Account(api, server, "first") as owner, Team(api, server, "second") as other:
        login = owner.adopt()
        other.configure(role=None, user=owner.role, database=owner.role)
        other.add_external_secret()
        other.reports(f"the namespace {owner.name} rotates the account")
        assert not other.login() and owner.settle() == login
        owner.rotate("--wait")
        login = owner.settle()

        owner.delete_external_secret()
        other.refresh()
        assert server.accepts(other.next_login({})) and server.accepts(login)
        other.check_secrecy()


def killed(api: str, server: Server) -> None:
    """The operator is killed before and after each statement of the first issue, of a rotation and of an undo."""
    with Account(api, server, "crashed") as team, ThreadPoolExecutor() as pool:
        relay = Relay(team)
        team.configure(tls={"mode": "disable"})
        kills: dict[str, int] = {}

        def survive(step: str, begin: Callable[[], object]) -> dict[str, str]:
            earlier = team.login()
            relay.passed.clear()
            relay.is_killing = True
            begun = pool.submit(begin)
            while True:
                until(step, lambda: team.operator.poll() or team.login() != earlier and team.is_finished())
                if team.operator.poll() is None:
                    break
                assert team.accepts(team.login()), f"the target does not work during {step}"
                team.start_operator()
            relay.is_killing = False
            begun.result()
            kills[step] = team.starts - 1 - sum(kills.values())
            assert any(b"ALTER USER" in statement for _, statement, _ in relay.passed), f"no kill has hit {step}"
            assert not team.accepts(earlier)
            return team.settle()

        team.create("Secret", "db", stringData=team.original)
        survive("the first issue", team.add_external_secret)
        login = survive("a rotation", team.refresh)
        team.hold(login)
        team.rotate()
        assert survive("an undo", lambda: team.rotate("--undo")) == login
        team.check_secrecy()
    print(f"{server.name}: kills: {kills}", flush=True)


def unshared(api: str, server: Server) -> None:
    """With `role` instead of `user`, a warning names each right that does not pass to the next login."""
    with Team(api, server, "unshared") as team:
        team.add_external_secret()
        team.settle()
        team.rotate("--wait")
        login = team.settle()
        assert "GeneratorWarning" not in str(team.send("GET", "Event"))

        server.query("CREATE PROCEDURE tidy() SELECT 1", login)
        server.query(f"CREATE DATABASE reports; GRANT SELECT ON reports.* TO {login['username']}")
        team.rotate("--wait")
        team.reports("to its successor: SELECT ON `reports`.*. To keep one account")
        team.reports("a dump with --routines fails: tidy")
        team.check_secrecy()


def ed25519(api: str, server: Server) -> None:
    """The administrator can be an account with MariaDB's ed25519."""
    if server.name != "mariadb":
        print(f"not applicable: accounts: {server.name}: ed25519", flush=True)
        return
    with Team(api, server, "ed25519") as team:
        server.query("""INSTALL SONAME 'auth_ed25519';
            CREATE USER curved IDENTIFIED VIA ed25519 USING PASSWORD('on a curve');
            GRANT ALL ON *.* TO curved WITH GRANT OPTION""")
        team.create("Secret", "curved", stringData={"username": "curved", "password": "on a curve"})
        team.configure(adminSecretRef={"name": "curved"})
        team.add_external_secret()
        assert team.settle()["username"] == f"{team.role}_a"


CASES = {it.__name__: it for it in [slots, leftover, undone_takeover, undone_start, deleted, contested, killed]}
CASES |= {it.__name__: it for it in [unshared, ed25519]}


def run(logs: Path) -> None:
    logs /= "accounts"
    logs.mkdir()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: run_on(name, logs, list(CASES)), ["mariadb", "mysql"]))


def run_on(name: str, logs: Path, cases: list[str]) -> None:
    with ExitStack() as stack:
        api = start_api(stack, logs / f"{name}-api.log")
        server = MySQL(stack, name, logs)
        for case in cases:
            CASES[case](api, server)
            print(f"passed: accounts: {name}: {case}", flush=True)


if __name__ == "__main__":
    directory = Path(tempfile.mkdtemp(prefix="accounts-"))
    print(f"the logs are in {directory}", flush=True)
    run_on(sys.argv[1], directory, sys.argv[2:])
    shutil.rmtree(directory)
