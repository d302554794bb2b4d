"""Cases of database_login.py in which a PostgreSQL login has to behave like the user that it replaces."""

from databases import Server
from processes import until
from team import Team

# Each parameter with a value that is hard to copy.
PARAMETERS = {
    "search_path": '''"$user", "My, ""Schema""", public''',
    "DateStyle": "ISO, DMY",
    "TimeZone": "'Asia/Tokyo'",
    "default_transaction_read_only": "on",
    "statement_timeout": "'5min'",
    "temp_tablespaces": "''",
}
# psql overrides `application_name`, so only the catalog shows it.
APPLICATION = "SELECT it FROM pg_roles, unnest(rolconfig) it WHERE rolname = session_user AND it LIKE 'application%'"
LIMIT = "SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user"


def static_user(team: Team) -> dict[str, str]:
    """Lets the team's role log in, as the user that the application has had so far."""
    team.server.query(f"ALTER ROLE {team.role} LOGIN PASSWORD 'static'")
    return {"username": team.role, "password": "static", "database": team.role}


def session(team: Team, login: dict[str, str], *parameters: str) -> list[str]:
    """The effective role, the connection limit and the `parameters`, as the server shows them to a login."""
    statements = ["SELECT current_user", LIMIT, *(f"SHOW {it}" for it in parameters)]
    return team.server.query(";".join(statements), login)


def rotated(team: Team) -> dict[str, str]:
    team.rotate("--wait")
    return team.settle()


def warnings(team: Team) -> list[str]:
    return [it["message"] for it in team.send("GET", "Event")["items"] if it["reason"] == "GeneratorWarning"]


def settings(api: str, server: Server) -> None:
    """Each issue gets the settings that the role has at that time."""
    with Team(api, server, "settings") as team:
        role = team.role
        static = static_user(team)

        def check(login: dict[str, str]) -> None:
            expected = session(team, static, *PARAMETERS)
            actual = session(team, login, *PARAMETERS)
            assert actual == expected, f"{actual}, expected {expected}"
            assert server.query(APPLICATION, login) == [r"application_name=it's; a=b \ --"]

        server.query('''CREATE SCHEMA "My, ""Schema""" CREATE VIEW t AS SELECT 42''', static)
        server.query("".join(f"ALTER ROLE {role} SET {name} = {value};" for name, value in PARAMETERS.items()))
        server.query(rf"""ALTER ROLE {role} CONNECTION LIMIT 7;
            ALTER ROLE {role} SET application_name = 'it''s; a=b \ --';
            ALTER ROLE {role} IN DATABASE {role} SET statement_timeout = '6min'""")
        team.add_external_secret()
        first = team.settle()
        check(first)
        assert server.query("TABLE t", first) == ["42"]
        assert "read-only transaction" in server.attempt("CREATE TABLE u ()", first).stderr

        # The role can act as another one, and `FROM CURRENT` stores a list without normalizing it.
        server.query(f"""CREATE ROLE {role}_owner ROLE {role}; ALTER ROLE {role} SET role = {role}_owner;
            SELECT set_config('search_path', 'public,pg_temp', false); ALTER ROLE {role} SET search_path FROM CURRENT;
            ALTER ROLE {role} CONNECTION LIMIT 8; ALTER ROLE {role} RESET default_transaction_read_only""")
        actual = session(team, rotated(team), "search_path", "default_transaction_read_only")
        assert actual == [f"{role}_owner", "8", "public, pg_temp", "off"], actual

        # Both logins lose what the role has lost. The remaining parameter `role` no longer has an effect.
        server.query(f"""REVOKE {role}_owner FROM {role}; ALTER ROLE {role} IN DATABASE {role} RESET ALL;
            ALTER ROLE {role} RESET search_path; ALTER ROLE {role} SET TimeZone = 'Europe/Paris';
            ALTER ROLE {role} CONNECTION LIMIT -1""")
        for _ in range(2):
            check(rotated(team))
        assert not warnings(team), warnings(team)
        team.check_secrecy()


def overrides(api: str, server: Server) -> None:
    """What somebody has set on a login stays, and passes to the next one. A limit of 0 does not."""
    with Team(api, server, "overrides") as team:
        role = team.role

        def check_rotation(*expected: str) -> None:
            actual = session(team, rotated(team), "statement_timeout", "lock_timeout")
            assert actual == [role, *expected], actual

        server.query(f"""ALTER ROLE {role} CONNECTION LIMIT 7; ALTER ROLE {role} SET statement_timeout = '1min'""")
        team.add_external_secret()
        team.settle()

        server.query(f"""ALTER ROLE {role}_a SET statement_timeout = '2min';
            ALTER ROLE {role}_a SET lock_timeout = '3min'; ALTER ROLE {role} CONNECTION LIMIT 0;
            ALTER ROLE {role} IN DATABASE {role} SET lock_timeout = '4min'""")
        check_rotation("7", "2min", "3min")
        check_rotation("7", "2min", "3min")

        server.query(f"ALTER ROLE {role}_a RESET lock_timeout; ALTER ROLE {role}_a CONNECTION LIMIT 0")
        check_rotation("7", "2min", "4min")
        assert not warnings(team), warnings(team)

        server.query(f"""ALTER ROLE {role}_a CONNECTION LIMIT -1; ALTER ROLE {role}_b SET statement_timeout = '5min'""")
        check_rotation("7", "2min", "4min")
        team.reports('because somebody has made these settings on it: "statement_timeout"')


def uncopied(api: str, server: Server) -> None:
    """A setting that cannot be copied gives a warning without its value, and withholds no login."""
    with Team(api, server, "uncopied") as team:
        role = team.role
        server.query(f"""ALTER ROLE {role} SET log_min_duration_statement = '1h';
            ALTER ROLE {role} SET app.tenant = 'confidential'; ALTER ROLE {role} SET work_mem = '5MB'""")
        team.add_external_secret()
        assert session(team, team.settle(), "work_mem") == [role, "-1", "5MB"]
        team.reports('may not set these settings: "app.tenant", "log_min_duration_statement" (SQLSTATE 42501)')
        print(*warnings(team), flush=True)
        assert "confidential" not in str(team.send("GET", "Event")) + team.log.read_text()

        # The advice of the warning works.
        server.query("GRANT SET ON PARAMETER app.tenant, log_min_duration_statement TO manager")
        actual = session(team, rotated(team), "app.tenant", "log_min_duration_statement")
        assert actual == [role, "-1", "confidential", "1h"], actual

        server.query("REVOKE SELECT ON pg_db_role_setting FROM PUBLIC", server.superuser | {"database": role})
        rotated(team)
        team.reports("the administrator cannot read pg_db_role_setting")

        server.query("GRANT SELECT ON pg_db_role_setting TO PUBLIC", server.superuser | {"database": role})
        server.query(f"SET log_statement = none; ALTER ROLE {role} SET app.large = '{2_000_000 * 'x'}'")
        assert session(team, rotated(team), "app.tenant") == [role, "-1", "confidential"]
        team.reports("have more than 300 settings or 100000 bytes")


def corrected(api: str, server: Server) -> None:
    """A copy that keeps the new login from passing its check ends with the correction of the role."""
    with Team(api, server, "corrected") as team:
        server.query(f"ALTER ROLE {team.role} SET local_preload_libraries = absent")
        team.add_external_secret()
        team.reports("SQLSTATE 58P01")
        assert not team.login()

        server.query(f"ALTER ROLE {team.role} RESET ALL")
        assert team.settle()["username"] == f"{team.role}_a"


def banned(api: str, server: Server) -> None:
    """A name that is used again starts without the expiry or the limit that has ended its earlier use."""
    with Team(api, server, "banned") as team:
        team.add_external_secret()
        retired = team.settle()
        leaked = rotated(team)
        server.query(f"ALTER ROLE {retired['username']} VALID UNTIL '2020-01-01' CONNECTION LIMIT 0")
        team.rotate("--emergency")
        assert team.settle()["username"] == retired["username"] and not server.accepts(leaked)


def expelled(api: str, server: Server) -> None:
    """A login that is removed from its role fails its periodic check, and the next one has the role's rights."""
    with Team(api, server, "expelled", flags=["--login-check-interval=10s"]) as team:
        team.add_external_secret()
        login = team.settle()
        server.query("CREATE TABLE orders (n int)", login)
        server.query(f"REVOKE {team.role} FROM {login['username']} GRANTED BY manager")
        assert server.attempt("SELECT * FROM orders", login).returncode != 0
        until("the rejection", lambda: "no longer a member" in str(team.send("GET", "ExternalSecret", "db")))
        assert server.query("SELECT count(*) FROM orders", rotated(team)) == ["0"]


CASES = [settings, overrides, uncopied, corrected, banned, expelled]
