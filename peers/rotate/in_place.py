"""Cases of database_login.py for an account that keeps its name: a PostgreSQL user, and the administrator."""

import base64
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from databases import MANAGER, Server
from processes import until
from relay import Relay
from takeover import Application
from team import COFFER, GENERATOR, Team

LOGINS = 20


class ChangeRelay(Relay):
    has_altered = False

    def kills(self, statement: bytes, has_run: bool) -> bool:
        """Tells the COMMIT of a change from that of the checks before it, and kills only while a change has its record."""
        is_commit = b"; COMMIT" in statement
        self.has_altered = self.has_altered if is_commit else b"ALTER ROLE" in statement
        point = statement + b" of a change" * (is_commit and self.has_altered)
        return bool(self.team.send("GET", "Secret", "db.changing")) and super().kills(point, has_run)


def recorded_passwords(team: Team) -> list[str]:
    """Those of the target and of the record of a change."""
    secrets = filter(None, (team.send("GET", "Secret", name) for name in ("db", "db.changing")))
    return [base64.b64decode(it["data"]["password"]).decode() for it in secrets]


def killed_in_place(api: str, server: Server) -> None:
    """The operator is killed before and after each statement that changes the password, in two rotations."""
    for name, changes_itself in [("fixed", False), ("itself", True)]:
        with Team(api, server, "killed" + name) as team:
            login = {"username": team.role, "password": f"Made-up-password-of-{name}", "database": team.role}
            server.query(f"SET log_statement = none; ALTER ROLE {team.role} LOGIN PASSWORD '{login['password']}'")
            team.create("Secret", "db", stringData=login)
            ChangeRelay(team).is_killing = True
            administrator = {"name": "db" if changes_itself else "admin"}
            team.configure(role=None, user=team.role, tls={"mode": "disable"}, adminSecretRef=administrator)
            target = {"creationPolicy": "Merge", "template": {"data": {"password": "{{ .password }}"}}}
            spec = {
                "refreshInterval": "24h",
                "target": target,
                "dataFrom": [{"sourceRef": {"generatorRef": GENERATOR}}],
            }
            team.create("ExternalSecret", "db", {"coffer.dev/retire": "when-unused"}, spec=spec)

            login, interrupted = survive(team, login)
            team.refresh()
            interrupted += survive(team, login)[1]
            assert interrupted, "no kill fell between a change and its delivery"
            print(
                f"{server.name}: {name}: {team.starts - 1} kills, {interrupted} of them before a delivery", flush=True
            )


def survive(team: Team, earlier: dict[str, str]) -> tuple[dict[str, str], int]:
    """Waits for the successor of `earlier`. Returns it, and how many kills have left the target with an ended password."""
    interrupted = 0
    while True:
        until("the rotation", lambda: team.operator.poll() or team.login() != earlier and team.is_finished())
        if team.operator.poll() is None:
            break
        assert any(team.accepts(earlier | {"password": it}) for it in recorded_passwords(team)), "the password is lost"
        interrupted += not team.accepts(team.login())
        team.start_operator()
    assert team.accepts(team.login()) and not team.accepts(earlier) and len(recorded_passwords(team)) == 1
    team.check_secrecy()
    return team.login(), interrupted


def fixed_user(api: str, server: Server) -> None:
    """`coffer setup --in-place` keeps the name in each form of the login, and a dry run names what would keep the password."""
    with Application(api, server, "inplace") as team:
        team.create("Secret", "db", stringData=team.values())
        manifests, advice = team.set_up("secret/db", "--in-place")
        team.create_administrator(advice)
        team.apply(manifests)
        team.rotate("--status", "--after-generation=1", "--wait")
        first = team.delivered()
        assert first["username"] == team.role and team.accepts(first) and not team.accepts(team.original)

        team.hold(first)
        assert "Secret/copy has a copy that nothing updates" in team.rotate("--dry-run", code=1)
        team.send("DELETE", "Secret", "copy")
        team.rotate("--dry-run")

        team.rotate("--wait")
        second = team.delivered()
        assert team.accepts(second) and not team.accepts(first)
        team.rotate("--emergency", "--wait")
        assert team.accepts(team.delivered()) and not team.accepts(second)
        assert not team.warnings(), team.warnings()

        team.send("DELETE", "ExternalSecret", "db")
        until("the deletion", lambda: not team.send("GET", "ExternalSecret", "db"))
        assert team.accepts(team.delivered())
        team.check_secrecy()


def disabled_user(api: str, server: Server) -> None:
    """Only an emergency changes the password of a user without LOGIN, so that the leaked one never works again."""
    with Application(api, server, "nologin") as team:
        team.create("Secret", "db", stringData=team.values())
        manifests, advice = team.set_up("secret/db", "--in-place")
        team.create_administrator(advice)
        team.apply(manifests)
        team.rotate("--status", "--after-generation=1", "--wait")
        leaked = team.delivered()

        server.query(f"ALTER ROLE {team.role} NOLOGIN")
        team.refresh()
        team.reports("may not log in")
        assert not team.send("GET", "Secret", "db.changing")
        with ThreadPoolExecutor() as pool:
            emergency = pool.submit(team.rotate, "--emergency", "--wait")
            until(
                "the change", lambda: "has confirmed the new password" in str(team.send("GET", "ExternalSecret", "db"))
            )
            server.query(f"ALTER ROLE {team.role} LOGIN")
            assert not team.accepts(leaked)
            emergency.result()
        assert team.accepts(team.delivered())


def busy_administrator(api: str, server: Server) -> None:
    """The administrator rotates with the manifests of `coffer setup` while 20 logins are due, and no login fails."""
    with Application(api, server, "busy") as team:
        admin = {"username": "busy_admin", "password": "Made-up-password-of-busy"}
        # The Secret `admin` has had the password of the other cases, whose copies would hold its rotation.
        team.create("Secret", "busy", stringData=admin)
        if server.engine == "postgresql":
            server.query(
                f"SET log_statement = none; CREATE ROLE busy_admin LOGIN CREATEROLE PASSWORD '{admin['password']}'"
            )
        else:
            server.query(f"CREATE USER busy_admin IDENTIFIED BY '{admin['password']}'")
            for grant in server.query(f"SHOW GRANTS FOR {MANAGER['username']}"):
                server.query(re.sub(r" IDENTIFIED BY PASSWORD '.*?'", "", grant).replace("`manager`", "busy_admin"))

        names = [f"app{it}" for it in range(LOGINS)]
        spec = {"engine": server.engine, "host": server.host, "port": server.port, "database": team.role}
        spec |= {"adminSecretRef": {"name": "busy"}, "tls": {"mode": "require"}}
        for name in names:
            if server.engine == "postgresql":
                server.query(f"CREATE ROLE busy_{name} ADMIN busy_admin")
            team.create("DatabaseLogin", name, spec=spec | {"role": f"busy_{name}"})
            entries = [{"sourceRef": {"generatorRef": GENERATOR | {"name": name}}}]
            team.create(
                "ExternalSecret",
                name,
                {"coffer.dev/retire": "when-unused"},
                spec={"refreshInterval": "24h", "dataFrom": entries},
            )

        def logins() -> list[dict[str, str]]:
            data = [(team.send("GET", "Secret", it) or {}).get("data", {}) for it in ["busy", *names]]
            return [
                {key: base64.b64decode(value).decode() for key, value in it.items()} | {"database": team.role}
                for it in data
            ]

        def have_rotated(earlier: list[dict[str, str]]) -> bool:
            rotations = team.send("GET", "Rotation")["items"]
            are_done = [it.get("status", {}).get("stage") for it in rotations] == ["Done"] * (LOGINS + 1)
            return are_done and all(old != new for old, new in zip(earlier, logins(), strict=False))

        earlier, log_start = logins(), len(server.log.read_text(errors="replace"))
        team.apply(team.set_up("secret/busy")[0].replace("keep-for: 24h", "keep-for: 1s"))
        until("the takeover", lambda: have_rotated(earlier[:1]))

        command = [COFFER, "rotate", "es/busy", "-n", team.name, "--emergency", "--dry-run"]
        assert "every holder: none was found" in (plan := subprocess.check_output(command, text=True)), plan

        earlier = logins()
        for name in [*names[: LOGINS // 2], "busy", *names[LOGINS // 2 :]]:
            team.send("PATCH", "ExternalSecret", name, {"metadata": {"annotations": {"force-sync": str(time.time())}}})
        until("the rotations", lambda: have_rotated(earlier))

        failures = re.findall(
            r"(?:authentication failed|Access denied) for user .busy_app.*",
            server.log.read_text(errors="replace")[log_start:],
        )
        assert not failures and not team.warnings(), (failures, team.warnings())
        assert all(map(team.accepts, logins())) and not any(map(team.accepts, earlier))


CASES = [killed_in_place, fixed_user, disabled_user, busy_administrator]
ENGINES = {it.__name__: "postgresql" for it in [killed_in_place, fixed_user, disabled_user]}
