"""Gives local servers the restrictions that docs/rotation/managed-databases.md lists. It calls no hosted service."""

import json
import re
import secrets
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import roles
from databases import MANAGER, SERVERS, Server
from drivers_tls import present
from hosted_servers import SuffixPooler, start_pgbouncer, upgrade_to_18
from processes import until
from team import Team, open_session, start_api

# RDS and Azure publish the same privileges for the first user of a MySQL or MariaDB server.
DATABASE_PRIVILEGES = [
    *("ALTER", "ALTER ROUTINE", "CREATE", "CREATE ROUTINE", "CREATE TEMPORARY TABLES", "CREATE VIEW", "DELETE", "DROP"),
    *("EVENT", "EXECUTE", "INDEX", "INSERT", "LOCK TABLES", "REFERENCES", "SELECT", "SHOW VIEW", "TRIGGER", "UPDATE"),
]
SERVER_PRIVILEGES = ["CREATE USER", "PROCESS", "RELOAD", "REPLICATION CLIENT", "REPLICATION SLAVE", "SHOW DATABASES"]


def rotate(team: Team) -> dict[str, str]:
    """Returns the next login, after the server has accepted it and rejected the present one."""
    old = team.settle()
    team.rotate("--wait")
    new = team.settle()
    assert not team.server.accepts(old)
    return new


def emergency(team: Team) -> None:
    """An emergency ends the present password and its session."""
    old = team.login()
    session = open_session(team, old)
    team.rotate("--emergency")
    new = team.next_login(old)
    until("the end of the rotation", team.is_finished)
    assert team.server.accepts(new) and not team.server.accepts(old)
    assert session.communicate(b"SELECT 1;\n")[0] == b"", "the session has survived"


def bitnami(api: str, server: Server) -> None:
    """The administrator's Secret has other keys, or no user name and the application's password under `password`."""
    with Team(api, server, "bitnami") as team:
        key = "postgres-password" if server.engine == "postgresql" else f"{server.name}-root-password"
        team.create("Secret", "chart", stringData={key: MANAGER["password"], "password": "the application's"})
        team.configure(adminSecretRef={"name": "chart", "username": "manager", "passwordKey": "misspelt"})
        team.add_external_secret()
        team.reports("misspelt")
        assert not team.enabled()

        team.configure(adminSecretRef={"passwordKey": key})
        team.refresh()
        rotate(team)

        team.send("PATCH", "Secret", "chart", {"stringData": {"admin-user": "manager"}})
        team.configure(adminSecretRef={"username": None, "usernameKey": "admin-user"})
        rotate(team)
        team.check_secrecy()


def verify_ca(api: str, server: Server) -> None:
    """`verify-ca` accepts a certificate for another host or for none, unlike `verify-full`, but not another CA."""
    for name, mode, is_trusted in [("wrongname", "verify-full", True), ("wrongca", "verify-ca", False)]:
        with Team(api, server, name) as team:
            present(server, "other.example", is_trusted)
            team.configure(tls={"mode": mode})
            team.add_external_secret()
            team.reports("certificate")
            assert not team.enabled() and not team.login()

            present(server, "other.example")
            team.configure(tls={"mode": "verify-ca"})
            team.refresh()
            team.settle()

            present(server, "project:instance")
            parameter = "?sslmode=verify-ca" if server.engine == "postgresql" else "?ssl-mode=VERIFY_CA"
            assert rotate(team)["uri"].endswith(parameter)


def use_published_privileges(team: Team, procedure: str) -> None:
    """Gives the team an administrator that can end the sessions of others only through this procedure."""
    administrator = {"username": f"{team.role}_master", "password": "published", "database": "mysql"}
    team.server.query(f"""CREATE USER {team.role}_master IDENTIFIED BY 'published';
        GRANT {", ".join(DATABASE_PRIVILEGES + SERVER_PRIVILEGES)} ON *.* TO {team.role}_master WITH GRANT OPTION;
        CREATE PROCEDURE mysql.{procedure}(id BIGINT) KILL id""")
    team.callback(team.server.query, f"DROP PROCEDURE mysql.{procedure}")
    team.send("PATCH", "Secret", "admin", {"stringData": administrator})

    session = open_session(team, MANAGER | {"database": team.role})
    (thread,) = team.server.query("SELECT max(id) FROM information_schema.processlist WHERE user = 'manager'")
    assert "ERROR 1095" in team.server.attempt(f"KILL {thread}", administrator).stderr
    session.communicate()


def narrow_administrator(team: Team, procedure: str) -> None:
    """Has the administrator with the published privileges create the narrower one of the page, and uses that."""
    name = f"{team.role}_narrow"
    everything = ", ".join(DATABASE_PRIVILEGES) if team.server.name == "mariadb" else "ALL"
    statements = f"""CREATE USER {name} IDENTIFIED BY 'published'; GRANT CREATE USER, PROCESS ON *.* TO {name};
        GRANT {everything} ON {team.role}.* TO {name} WITH GRANT OPTION; GRANT {everything} ON coffer.* TO {name};
        GRANT SELECT ON mysql.{"global_priv" if team.server.name == "mariadb" else "user"} TO {name};
        GRANT EXECUTE ON PROCEDURE mysql.{procedure} TO {name}"""
    team.server.query(statements, {"username": f"{team.role}_master", "password": "published", "database": "mysql"})
    team.send("PATCH", "Secret", "admin", {"stringData": {"username": name}})


def privileges(api: str, server: Server) -> None:
    """The privileges of RDS and Azure suffice for `role`, also in an emergency."""
    for name, procedure in [("rds", "rds_kill"), ("azure", "az_kill")]:
        with Team(api, server, name) as team:
            use_published_privileges(team, procedure)
            team.add_external_secret()
            server.query("CREATE TABLE t AS SELECT 42", team.settle())
            login = rotate(team)
            assert server.query("SELECT * FROM t", login) == ["42"]
            granted = server.query("SELECT privilege_type FROM information_schema.schema_privileges", login)
            assert sorted(granted) == DATABASE_PRIVILEGES, granted
            emergency(team)

            narrow_administrator(team, procedure)
            emergency(team)
            team.check_secrecy()


def account_privileges(api: str, server: Server) -> None:
    """They also suffice for `user`."""
    with Team(api, server, "rdsuser") as team:
        use_published_privileges(team, "rds_kill")
        static = {"username": team.role, "password": secrets.token_hex(12), "database": team.role}
        server.query(f"""CREATE USER {team.role} IDENTIFIED BY '{static["password"]}';
            GRANT SELECT ON {team.role}.* TO {team.role}""")
        team.create("Secret", "db", stringData=static)
        team.configure(role=None, user=team.role)
        team.add_external_secret()
        team.next_login(static)
        until("the end of the rotation", team.is_finished)
        assert not server.accepts(static)
        emergency(team)


def statements(page: str, heading: str) -> str:
    """The first block of SQL below a heading of the manual."""
    text = (Path(__file__).resolve().parents[2] / "docs/rotation" / page).read_text()
    return str(re.findall(r"```sql\n(.*?)```", text.partition(f"# {heading}\n")[2], re.DOTALL)[0])


def first_user(api: str, server: Server) -> None:
    """An application leaves the server's first user by the statements of the guides, which no superuser runs."""
    first = {"username": "first", "password": secrets.token_hex(12), "database": "shop"}
    server.query(f"""SET log_statement = none;
        CREATE ROLE first LOGIN CREATEROLE CREATEDB PASSWORD '{first["password"]}';
        GRANT pg_signal_backend TO first WITH ADMIN OPTION""")
    server.query("CREATE DATABASE shop; CREATE DATABASE blog", first | {"database": "postgres"})
    schema = """CREATE EXTENSION citext; CREATE TYPE size AS ENUM ('s'); CREATE TABLE orders (id serial, size size);
        CREATE SCHEMA reports; CREATE VIEW reports.orders AS TABLE orders;
        CREATE FUNCTION reports.total() RETURNS bigint RETURN (SELECT count(*) FROM reports.orders)"""
    server.query(schema, first)
    order = "INSERT INTO orders (size) VALUES ('s'); SELECT reports.total()"

    with Team(api, server, "first") as team:
        team.create("Secret", "db", stringData=first)
        team.configure(role="first", database="shop")
        team.add_external_secret()
        team.reports("The server's first user")
        assert team.login() == first

        server.query(statements("managed-databases.md", "The server's first user"), first)
        assert server.query(order, first) == ["1"]
        assert server.query("SELECT datname FROM pg_database WHERE datdba = 'shop'::regrole") == ["shop"]

        administrator = {"username": "coffer", "password": secrets.token_hex(12)}
        server.query(statements("databases.md", "PostgreSQL").replace("...", administrator["password"]), first)
        team.send("PATCH", "Secret", "admin", {"stringData": administrator})
        team.role = "shop"
        team.configure(role="shop")
        team.next_login(first)
        migration = "ALTER TABLE orders ADD note citext; ALTER TYPE size ADD VALUE 'm'; CREATE TABLE items ()"
        server.query(migration, team.settle())

        server.query("ALTER ROLE first PASSWORD 'another'", first)
        assert server.query(f"DROP TABLE items; {order}", rotate(team)) == ["2"]
        emergency(team)
        team.check_secrecy()


def password_format(api: str, server: Server) -> None:
    """With `plain`, the server hashes the password itself, which its own number of iterations shows. That needs TLS."""
    with Team(api, server, "plain") as team:

        def is_hashed_by_server(login: dict[str, str]) -> bool:
            (stored,) = server.query(f"SELECT rolpassword FROM pg_authid WHERE rolname = '{login['username']}'")
            return stored.startswith("SCRAM-SHA-256$4321:")

        # A server that logs statements would log these passwords, as the page says.
        server.query(f"""ALTER DATABASE {team.role} SET scram_iterations = 4321;
            ALTER ROLE manager IN DATABASE {team.role} SET log_statement = none""")
        team.configure(passwordFormat="plain", tls={"mode": "disable"})
        team.add_external_secret()
        team.reports("passwordFormat")
        assert not team.enabled()

        team.configure(tls={"mode": "verify-full"})
        team.refresh()
        assert is_hashed_by_server(team.settle()) and is_hashed_by_server(rotate(team))
        team.configure(passwordFormat=None)
        assert not is_hashed_by_server(rotate(team))
        team.check_secrecy()


def username_suffix(api: str, server: Server) -> None:
    """Every login through the pooler has the suffix, and no role on the server has it."""
    with Team(api, server, "suffix") as team:
        pooler = SuffixPooler(team, server, ".project")
        team.send("PATCH", "Secret", "admin", {"stringData": {"username": "manager.project"}})
        team.configure(port=pooler.server_address[1], usernameSuffix=".project", tls={"mode": "disable"})

        def settle(letter: str) -> subprocess.Popen[bytes]:
            """Checks the login with this letter, and opens a session of it."""
            until("the end of the rotation", team.is_finished)
            name = f"{team.role}_{letter}"
            login = until("the target", team.login)
            assert login["username"] == f"{name}.project" and team.enabled() == {name}
            assert roles.run("psql", "-XAtw", login["uri"], "-c", "SELECT session_user") == f"{name}\n"
            return open_session(team, login | {"username": name})

        team.add_external_secret()
        session = settle("a")
        team.rotate()
        until("the wait for the session", lambda: "sessions: 1" in team.record().get("obstacle", ""))
        session.communicate()

        session = settle("b")
        team.rotate("--emergency")
        settle("a")
        assert session.communicate(b"SELECT 1;\n")[0] == b"", "the session has survived"
        assert not pooler.unrouted, pooler.unrouted
        team.check_secrecy()


def pgbouncer(api: str, server: Server) -> None:
    """PgBouncer's response to a wrong password counts as a rejection, and a DatabaseLogin rotates through it."""
    with Team(api, server, "pgbouncer") as team:
        port = start_pgbouncer(team, server)
        server.query(f"ALTER ROLE {team.role} LOGIN PASSWORD 'present'")
        data = [{"key": "db", "value": json.dumps({"username": team.role, "password": "next"})}]
        team.create("SecretStore", "team", spec={"provider": {"fake": {"data": data}}})
        check = {"coffer.dev/check-login": f"postgresql://{server.host}:{port}/{team.role}?sslmode=disable"}
        spec = {"secretStoreRef": {"name": "team"}, "dataFrom": [{"extract": {"key": "db"}}]}
        team.create("ExternalSecret", "static", check, spec=spec)

        def failures() -> list[str]:
            conditions = team.send("GET", "ExternalSecret", "static").get("status", {}).get("conditions", [])
            return [it["message"] for it in conditions if it["reason"] == "LoginFailed"]

        (message,) = until("the login check", failures)
        assert message.startswith("the server has rejected the new values"), message
        assert not team.send("GET", "Secret", "static")
        server.query(f"ALTER ROLE {team.role} PASSWORD 'next'")
        until("the delivery", lambda: team.send("GET", "Secret", "static"))

        team.configure(port=port, tls={"mode": "disable"})
        team.add_external_secret()
        for _ in range(2):
            assert roles.run("psql", "-XAtw", rotate(team)["uri"], "-c", "SELECT current_user") == f"{team.role}\n"
        team.check_secrecy()


def upgrade(api: str, server: Server) -> None:
    """Both logins from PostgreSQL 15 rotate on 18. Without the ADMIN option, the error says what to grant."""
    with Team(api, server, "upgrade") as team:
        team.add_external_secret()
        # No table: 15.20 gives columns the option `pg_attver`, which 18.6 cannot restore.
        server.query("CREATE SEQUENCE s; SELECT setval('s', 42)", team.settle())
        rotate(team)

        assert server.query("SHOW server_version")[0].startswith("15.")
        upgrade_to_18(team, server)
        assert server.query("SHOW server_version")[0].startswith("18.")
        for letter in "ab":
            login = rotate(team)
            assert login["username"] == f"{team.role}_{letter}"
            assert server.query("SELECT last_value FROM s", login) == ["42"]

        server.query(f"REVOKE {team.role}_a FROM manager")
        team.refresh()
        team.reports("ADMIN option")
        assert team.login() == login
        server.query(f"GRANT {team.role}_a, {team.role}_b TO manager WITH ADMIN OPTION")
        team.next_login(login)
        team.settle()
        team.check_secrecy()


# The last case of each server replaces that server or its certificate.
CASES = {
    "postgres": [bitnami, pgbouncer, upgrade],
    "postgres-18": [first_user, password_format, username_suffix, verify_ca],
    "mariadb": [bitnami, privileges, account_privileges, verify_ca],
    "mysql": [bitnami, privileges, account_privileges, verify_ca],
}


def run(logs: Path, servers: Sequence[str] = tuple(CASES)) -> None:
    logs /= "hosted"
    logs.mkdir()
    for name in servers:
        with ExitStack() as stack:
            api = start_api(stack, logs / f"{name}-api.log")
            server = SERVERS[name](stack, name, logs)
            for case in CASES[name]:
                case(api, server)
                print(f"passed: hosted: {name}: {case.__name__}", flush=True)
