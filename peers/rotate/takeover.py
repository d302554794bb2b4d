"""Cases of database_login.py that apply what `coffer setup` prints for a Secret that was made by hand."""

import json
import re
import subprocess
from urllib.parse import parse_qs, quote, unquote, urlsplit

from databases import Server
from processes import until
from team import COFFER, Team

OTHER_SECRET = "token-of-another-service-7"


class Application(Team):
    """It logs in with a password that needs escaping, and has neither a DatabaseLogin nor an administrator yet."""

    def __init__(self, api: str, server: Server, name: str) -> None:
        super().__init__(api, server, name)
        self.send("DELETE", "DatabaseLogin", "db")
        self.original = {"username": self.role, "password": f"p@ss/w:rd #1+&%{self.name}", "database": self.role}
        self.passwords |= {self.original["password"], quote(self.original["password"], safe=""), OTHER_SECRET}

        if server.engine == "postgresql":
            server.query(
                f"SET log_statement = none; ALTER ROLE {self.role} LOGIN PASSWORD '{self.original['password']}'"
            )
        else:
            server.query(f"""SET sql_log_off = 1; CREATE USER {self.role} IDENTIFIED BY '{self.original["password"]}';
                GRANT ALL ON {self.role}.* TO {self.role}""")

    def values(self) -> dict[str, str]:
        password = quote(self.original["password"], safe="")
        address = f"{self.server.host}:{self.server.port}/{self.role}"
        return {
            "DB_USER": self.role,
            "DB_PASSWORD": self.original["password"],
            "URL": f"{self.server.engine}://{self.role}:{password}@{address}?sslmode=require",
            "JDBC": f"jdbc:{self.server.engine}://{address}?user={self.role}&password={password}",
            "API_TOKEN": OTHER_SECRET,
        }

    def set_up(self, target: str, *flags: str, code: int = 0) -> tuple[str, str]:
        """The manifests and the advice, neither of which has a secret value."""
        command = [COFFER, "setup", target, "-n", self.name, *flags]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        assert not any(it in done.stdout + done.stderr for it in self.passwords)
        return done.stdout, done.stderr

    def create_administrator(self, advice: str) -> None:
        """Runs the printed statements, under a name that no other case has."""
        lines = re.findall(r"^ +((?:CREATE|GRANT|/\*).*)", advice, re.MULTILINE)
        statements = re.sub(r'[`"]coffer_\w+[`"]', f"{self.role}_admin", "\n".join(lines))
        self.server.query(statements.replace("'...'", "'of the administrator'"))
        login = {"username": f"{self.role}_admin", "password": "of the administrator"}
        self.create("Secret", "db-admin", stringData=login)

    def apply(self, manifests: str) -> None:
        subprocess.run(["kubectl", "apply", "-f-"], input=manifests, text=True, check=True, capture_output=True)

    def delivered(self) -> dict[str, str]:
        """The login of the Secret, which each of its forms has to agree on."""
        values = self.login()
        url = urlsplit(values["URL"])
        parameters = parse_qs(urlsplit(values["JDBC"]).query)
        pair = (values["DB_USER"], values["DB_PASSWORD"])
        assert (unquote(str(url.username)), unquote(str(url.password))) == pair
        assert (*parameters["user"], *parameters["password"]) == pair
        assert values["API_TOKEN"] == OTHER_SECRET
        self.passwords.add(pair[1])
        return {"username": pair[0], "password": pair[1], "database": self.role}

    def warnings(self) -> list[str]:
        reasons = [it["reason"] for it in self.send("GET", "Event")["items"] if it["type"] == "Warning"]
        # Only a test has its server on the operator's loopback address.
        return [it for it in reasons if it != "ReliesOnTrust"]

    def check_two_rotations(self, manifests: str) -> None:
        """After applying `manifests`, each login works, and the first one that Coffer has issued is revoked."""
        self.server.query("CREATE TABLE orders (n int)", self.original)
        self.apply(manifests.replace("keep-for: 24h", "keep-for: 1s"))
        report = self.rotate("--status", "--after-generation=1", "--wait")
        first = self.delivered()
        assert first != self.original and self.server.query("SELECT count(*) FROM orders", first) == ["0"]
        assert self.accepts(self.original) == (self.server.engine == "postgresql")
        assert ("generation 1 still works" in report) == self.accepts(self.original), report
        if self.server.engine == "postgresql":
            self.server.query(re.findall(r"ALTER ROLE .*;", report)[0])
            assert self.accepts(first) and not self.accepts(self.original)

        self.rotate("--wait")
        assert self.accepts(self.delivered()) and not self.accepts(first)
        self.check_secrecy()


def hand_made(api: str, server: Server) -> None:
    """Every key stays, and the printed statements give the administrator all that it needs."""
    with Application(api, server, "handmade") as team:
        team.create("Secret", "db", stringData=team.values())
        manifests, advice = team.set_up("secret/db")
        team.create_administrator(advice)
        team.check_two_rotations(manifests)
        assert team.login().keys() == team.values().keys()
        assert not team.warnings(), team.warnings()


def from_a_store(api: str, server: Server) -> None:
    """An ExternalSecret keeps reading its other values from its store."""
    with Application(api, server, "stored") as team:
        data = [{"key": "db", "value": json.dumps(team.values())}]
        team.create("SecretStore", "team", spec={"provider": {"fake": {"data": data}}})
        entries = [{"secretKey": key, "remoteRef": {"key": "db", "property": key}} for key in team.values()]
        team.create("ExternalSecret", "db", spec={"secretStoreRef": {"name": "team"}, "data": entries})
        until("the first sync", team.login)

        manifests, advice = team.set_up("secret/db")
        # This store has its values in its spec, where the old password would hold the rotation.
        data = [{"key": "db", "value": json.dumps({"DB_USER": team.role, "API_TOKEN": OTHER_SECRET})}]
        team.send("PATCH", "SecretStore", "team", {"spec": {"provider": {"fake": {"data": data}}}})
        team.create_administrator(advice)
        team.check_two_rotations(manifests)


def fixed_name(api: str, server: Server) -> None:
    """A workload with a fixed user name is named, and holds the first delivery until it reads the name too."""

    def template(user: dict[str, object]) -> dict[str, object]:
        password = {"name": "PGPASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "DB_PASSWORD"}}}
        container = {"name": "web", "image": "web", "env": [{"name": "PGUSER", **user}, password]}
        return {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}

    with Application(api, server, "fixed") as team:
        team.create("Secret", "db", stringData=team.values())
        spec = {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": template({"value": team.role})}
        team.create("Deployment", "web", spec=spec)
        # On MySQL, the name changes only with `role`.
        flags = ["--role", "--privileges=ALL"] if server.engine == "mysql" else []
        manifests, advice = team.set_up("secret/db", *flags, code=1)
        assert "Deployment/web (container web) reads the password" in advice, advice

        team.create_administrator(advice)
        team.apply(manifests)
        until("the hold", lambda: "Deployment/web" in str(team.send("GET", "ExternalSecret", "db").get("status")))
        assert "from the key DB_USER" in team.rotate("--dry-run", code=1)
        assert team.delivered() == team.original and not team.enabled()

        from_secret = {"valueFrom": {"secretKeyRef": {"name": "db", "key": "DB_USER"}}}
        team.send("PATCH", "Deployment", "web", {"spec": {"template": template(dict(from_secret))}})
        until("the delivery", lambda: team.delivered() != team.original)
        assert team.accepts(team.delivered())


def undo_of_takeover(api: str, server: Server) -> None:
    """An undo restores the hand-made login only while the server accepts it."""
    for name, keys in [("undokeys", ["DB_USER", "DB_PASSWORD"]), ("undourl", ["URL"])]:
        with Application(api, server, name) as team:
            values = {key: team.values()[key] for key in keys}
            team.create("Secret", "db", stringData=values)
            address = [f"--host={server.host}", f"--port={server.port}", f"--database={team.role}"]
            flags = [f"--engine={server.engine}", "--tls-mode=require", *address]
            manifests, advice = team.set_up(
                "secret/db", *flags, *(["--role", "--privileges=ALL"] if server.engine == "mysql" else [])
            )
            team.create_administrator(advice)
            # The copy keeps the takeover unfinished.
            team.create("Secret", "copy", stringData=values)
            team.apply(manifests)
            until("the takeover", lambda: len(team.record().get("generations", [])) == 2)
            delivered = team.login()

            statement = "ALTER ROLE {} {}" if server.engine == "postgresql" else "ALTER USER {} ACCOUNT {}"
            disabled, enabled = ("NOLOGIN", "LOGIN") if server.engine == "postgresql" else ("LOCK", "UNLOCK")
            server.query(statement.format(team.role, disabled))
            team.rotate("--undo", "--wait", code=1)
            assert team.login() == delivered and len(team.enabled()) == 1

            server.query(statement.format(team.role, enabled))
            team.rotate("--undo")
            assert team.next_login(delivered) == values


def leaked_hand_made(api: str, server: Server) -> None:
    """An emergency long after a takeover ends the hand-made password of a PostgreSQL role, and fails for any other."""
    with Application(api, server, "leaked") as team:
        team.create("Secret", "db", stringData=team.values())
        manifests, advice = team.set_up(
            "secret/db", *(["--role", "--privileges=ALL"] if server.engine == "mysql" else [])
        )
        team.create_administrator(advice)
        team.apply(manifests.replace("keep-for: 24h", "keep-for: 1s"))
        team.rotate("--status", "--after-generation=1", "--wait")
        assert "hand-made password, which still works" in team.rotate("--wait")
        assert team.accepts(team.original)

        may_end = server.engine == "postgresql"
        plan = team.rotate("--emergency", "--dry-run")
        assert ("not end the Secret's hand-made password" not in plan) == may_end and "hand-made" in plan, plan
        team.rotate("--emergency", "--wait", code=0 if may_end else 1)
        assert team.accepts(team.original) != may_end and team.accepts(team.delivered())
        team.check_secrecy()


CASES = [hand_made, from_a_store, fixed_name, undo_of_takeover, leaked_hand_made]
