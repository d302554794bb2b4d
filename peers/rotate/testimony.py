"""Cases of database_login.py in which only the server can tell whether a replaced login is in use, or still works."""

import itertools
import json
import re
import socketserver
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from databases import MySQL, Server
from hosted_servers import start_pgbouncer
from processes import until
from team import GENERATOR, Team, open_session

# The default of --rotation-settling-time.
DEFAULT_SETTLING = ["--rotation-settling-time=30s"]
STALLED = "OldLoginInUse"
# The number of logins that are due at once.
CROWD = 200


def reason(team: Team) -> str:
    return str(team.send("GET", "Rotation", "db")["status"]["conditions"][0]["reason"])


def clients(team: Team) -> list[Any]:
    return [client for generation in team.record()["generations"] for client in generation.get("clients", [])]


def warnings(team: Team) -> set[str]:
    reasons = {it["reason"] for it in team.send("GET", "Event")["items"] if it["type"] == "Warning"}
    # Only a test has its server on the operator's loopback address.
    return reasons - {"ReliesOnTrust"}


def pause(server: Server, seconds: float) -> str:
    return f"SELECT {'pg_sleep' if server.engine == 'postgresql' else 'SLEEP'}({seconds});\n"


def shows_addresses(server: Server) -> bool:
    """From version 16 on, the creator of a login does not inherit its right to see the details of its sessions."""
    return server.name != "postgres-18"


@contextmanager
def repeating(step: Callable[[], object], seconds: float) -> Iterator[None]:
    """Begins `step` at this interval in the background."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.is_set():
            begun = time.monotonic()
            step()
            stop.wait(max(0.0, begun + seconds - time.monotonic()))

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def stall(team: Team, login: dict[str, str]) -> None:
    """Rotates, and opens sessions with the replaced `login` until the rotation stalls. Then it closes all of them."""
    # However slow this script is, the first session keeps the rotation waiting for the later ones.
    sessions = [open_session(team, login)]
    team.rotate()
    until("the wait", lambda: "open sessions" in team.record().get("obstacle", ""))

    def has_stalled() -> bool:
        sessions.append(open_session(team, login))
        if len(sessions) > 10:
            sessions.pop(1).communicate()
        return reason(team) == STALLED

    until("the stall", has_stalled)
    for session in sessions:
        session.communicate()


def saved_login(api: str, server: Server) -> None:
    """A new session holds its login across a kill, until its client uses the next login or its pod has gone."""
    with Team(api, server, "saved") as team:
        team.add_external_secret()
        first = team.settle()
        stall(team, first)
        status = team.rotate("--status", code=1)
        assert (f"the client at {server.host}" in status) == shows_addresses(server), status
        assert ('application "psql"' in status) == (server.engine == "postgresql"), status

        team.operator.kill()
        team.operator.wait()
        team.start_operator()
        second = team.login()
        assert len(team.enabled()) == 2 and reason(team) == STALLED
        session = open_session(team, second)
        until("the revocation", team.is_finished)
        session.communicate()
        assert not server.accepts(first)

        if not shows_addresses(server):
            server.query("GRANT pg_read_all_stats TO manager")
            team.callback(server.query, "REVOKE pg_read_all_stats FROM manager")
        spec = {"schedulerName": "none", "containers": [{"name": "shop", "image": "shop"}]}
        team.create("Pod", "shop", spec=spec)
        team.send("PATCH", "Pod", "shop/status", {"status": {"podIP": server.host, "podIPs": [{"ip": server.host}]}})
        stall(team, second)
        until("the pod's name", lambda: f"pod shop at {server.host}" in str(team.send("GET", "Rotation", "db")))
        team.send("DELETE", "Pod", "shop")
        assert team.settle() != second and not server.accepts(second)
        team.check_secrecy()


def saved_pool(api: str, server: Server) -> None:
    """A restarted pod that has opened its only session before the watch holds its login too."""
    with Team(api, server, "pool") as team:
        if not shows_addresses(server):
            server.query("GRANT pg_read_all_stats TO manager")
            team.callback(server.query, "REVOKE pg_read_all_stats FROM manager")
        team.add_external_secret()
        first = team.settle()
        team.hold(first)
        team.rotate()
        until("the delivery", lambda: team.record()["generations"][-1]["number"] == 2)

        # A pod that has started in the second of a delivery may have either value.
        time.sleep(3)
        container = {"name": "shop", "image": "shop", "envFrom": [{"secretRef": {"name": "db"}}]}
        team.create("Pod", "shop", spec={"schedulerName": "none", "containers": [container]})
        now = time.strftime("%FT%TZ", time.gmtime())
        running = {"name": "shop", "ready": True, "started": True, "state": {"running": {"startedAt": now}}}
        status = {
            "phase": "Running",
            "startTime": now,
            "podIPs": [{"ip": server.host}],
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": now}],
            "containerStatuses": [running],
        }
        team.send("PATCH", "Pod", "shop/status", {"status": status})
        pool = open_session(team, first)
        team.send("DELETE", "Secret", "copy")
        until("the stall", lambda: reason(team) == STALLED)
        assert clients(team)[0]["workload"] == "Pod/shop" and len(team.enabled()) == 2

        pool.communicate()
        team.send("DELETE", "Pod", "shop")
        team.settle()


def brief_sessions(api: str, server: Server) -> None:
    """With the default times, a program that connects for 200 ms every five seconds is noticed. A deadline ends that."""
    with Team(api, server, "brief", flags=DEFAULT_SETTLING) as team:
        team.add_external_secret()
        first = team.settle()
        with repeating(lambda: server.attempt(pause(server, 0.2), first), 5):
            assert "may have saved that login" in team.rotate("--wait", code=1)
            # The command reads the record, which the Rotation follows.
            until("the stall", lambda: reason(team) == STALLED)
            assert server.accepts(first)

            team.send("PATCH", "ExternalSecret", "db", {"metadata": {"annotations": {"coffer.dev/retire-after": "1m"}}})
            until("the deadline", lambda: not server.accepts(first))


def hand_made_in_use(api: str, server: Server) -> None:
    """A program that keeps the hand-made login causes a warning, and the takeover finishes."""
    with Team(api, server, "manual", flags=["--rotation-settling-time=10s"]) as team:
        login = {"username": team.role, "password": "made by hand 1", "database": team.role}
        if server.engine == "postgresql":
            server.query(f"ALTER ROLE {team.role} LOGIN PASSWORD '{login['password']}'")
        else:
            server.query(f"CREATE USER {team.role} IDENTIFIED BY '{login['password']}'")
            server.query(f"GRANT ALL ON {team.role}.* TO {team.role}")
        data = [{"key": "db", "value": json.dumps(login)}]
        team.create("SecretStore", "team", spec={"provider": {"fake": {"data": data}}})
        spec = {"secretStoreRef": {"name": "team"}, "dataFrom": [{"extract": {"key": "db"}}]}
        team.create("ExternalSecret", "db", {"coffer.dev/retire": "when-unused"}, spec=spec)
        until("the first sync", lambda: team.record().get("stage") == "finished")

        with repeating(lambda: server.attempt(pause(server, 0.5), login), 1):
            generated = {"secretStoreRef": None, "dataFrom": [{"sourceRef": {"generatorRef": GENERATOR}}]}
            team.send("PATCH", "ExternalSecret", "db", {"spec": generated})
            team.send("DELETE", "SecretStore", "team")
            team.reports("Coffer does not end that login")
        assert team.settle() != login and server.accepts(login) and "RotationStuck" not in warnings(team)


def bystanders(api: str, server: Server) -> None:
    """The server's own processes, failed logins and the checks of another operator are no clients."""
    # The search must not find the checker's copies, because that namespace stands for another cluster.
    searches = ["--rotation-settling-time=20s", "--rotation-limit-search"]
    checks = ["--login-check-interval=1s"]
    with (
        Team(api, server, "bystanders", flags=searches) as team,
        Team(api, server, "checker", flags=checks) as checker,
    ):
        team.configure(tls={"mode": "require"})
        team.add_external_secret()
        first = team.settle()
        data = [{"key": "db", "value": json.dumps(first)}]
        checker.create("SecretStore", "team", spec={"provider": {"fake": {"data": data}}})
        spec = {"secretStoreRef": {"name": "team"}, "dataFrom": [{"extract": {"key": "db"}}]}
        for index in range(5):
            annotations = {"coffer.dev/check-login": re.sub("//.*@", "//", first["uri"])}
            checker.create("ExternalSecret", f"db{index}", annotations, spec=spec)

        earlier = open_session(team, first)
        assert earlier.stdin and earlier.stdout
        if server.engine == "postgresql":
            setting = "debug_parallel_query" if server.name == "postgres-18" else "force_parallel_mode"
            server.query(
                "CREATE FUNCTION nap() RETURNS int PARALLEL SAFE LANGUAGE plpgsql"
                " AS 'BEGIN PERFORM pg_sleep(0.3); RETURN pg_backend_pid(); END'",
                first,
            )
            earlier.stdin.write(f"SET {setting} = on;\n".encode())
        else:
            server.query("SET GLOBAL event_scheduler = ON")
            server.query("CREATE PROCEDURE nap() DO SLEEP(0.3)", first)
            server.query("CREATE EVENT nap ON SCHEDULE EVERY 1 SECOND DO DO SLEEP(0.3)", first)
            team.callback(server.query, f"DROP EVENT {team.role}.nap")

        team.rotate()
        second = team.next_login(first)
        workers: set[bytes] = set()

        def work() -> None:
            assert earlier.stdin and earlier.stdout
            server.attempt("SELECT 1", first | {"password": "wrong"})
            if server.engine == "postgresql":
                earlier.stdin.write(b"SELECT nap();\n")
                workers.add(earlier.stdout.readline())
            else:
                server.query("CALL nap()", second)

        with repeating(work, 0.5):
            until("the wait", lambda: clients(team) or "open sessions" in team.record().get("obstacle", ""))
            assert not clients(team), clients(team)
            assert server.engine != "postgresql" or len(workers) > 1, "no query has had a worker"
        earlier.communicate()
        team.settle()
        # On MySQL, that warning is about the routine which the second login cannot read.
        assert warnings(team) <= {"GeneratorWarning"}, warnings(team)


def behind_pgbouncer(api: str, server: Server) -> None:
    """Programs that follow the Secret cause no hold behind a pooler, and one that keeps its login does."""
    with Team(api, server, "pooled", flags=["--rotation-settling-time=15s"]) as team:
        port = start_pgbouncer(team, server)
        team.configure(port=port, tls={"mode": "disable"})
        team.add_external_secret()
        team.settle()

        def request(uri: str) -> None:
            subprocess.run(["psql", "-XAtw", uri, "-c", pause(server, 0.2)], check=False, capture_output=True)

        with repeating(lambda: request(team.login()["uri"]), 0.5):
            begun = time.monotonic()
            for _ in range(2):
                team.rotate("--wait")
            print(
                f"{server.name}: a rotation behind PgBouncer takes {(time.monotonic() - begun) / 2:.1f} s", flush=True
            )
            assert not warnings(team), warnings(team)

            login = team.login()
            with repeating(lambda: request(login["uri"]), 3):
                team.rotate("--wait", code=1)
                assert reason(team) == STALLED and clients(team)[0]["shared"], clients(team)


def without_process(api: str, server: Server) -> None:
    """An administrator who sees only its own sessions does not take that for the absence of others."""
    with Team(api, server, "blind") as team:
        team.add_external_secret()
        first = team.settle()
        server.query("REVOKE PROCESS ON *.* FROM manager")
        team.rotate()
        until("the obstacle", lambda: re.search("are unknown.*PROCESS", team.record().get("obstacle", "")))
        assert server.accepts(first)

        server.query("GRANT PROCESS ON *.* TO manager")
        team.settle()


def process_lists(api: str, server: Server) -> None:
    """A watch reads MySQL's lock-free list, and the other one if that is missing or empty."""
    with ExitStack() as stack:
        plain = MySQL(stack, server.name, server.log.parent, "127.0.0.9", ["--performance-schema=0"])
        usual = "performance_schema" if server.name == "mysql" else "information_schema"
        for name, watched, expected in [("usual", server, usual), ("plain", plain, "information_schema")]:
            with Team(api, watched, f"lists-{name}") as team:
                team.add_external_secret()
                stall(team, team.settle())
                log = watched.log.read_text(errors="replace")
                assert set(re.findall(r"SELECT ID, USER, HOST, .* FROM (\w+)\.", log)) == {expected}
                team.rotate("--emergency")
                team.settle()


def disabled_predecessor(api: str, server: Server) -> None:
    """A login that is disabled while it has a holder makes the rotation a cut-over."""
    with Team(api, server, "disabled", flags=["--login-check-interval=2s"]) as team:
        team.add_external_secret()
        first = team.settle()
        team.hold(first)
        team.rotate()
        team.next_login(first)
        assert not any(it.get("cutOver") for it in team.record()["generations"])

        statement = "ALTER ROLE {} NOLOGIN" if server.engine == "postgresql" else "ALTER USER {} ACCOUNT LOCK"
        server.query(statement.format(first["username"]))
        team.reports("so all its holders restart at once")
        until("the cut-over", lambda: team.record()["generations"][-1].get("cutOver"))
        team.send("DELETE", "Secret", "copy")
        team.settle()


def crowd(api: str, server: Server) -> None:
    """Many logins that are watched at once share one connection, and an emergency passes them."""
    # No watch ends during the case.
    with Team(api, server, "crowd", flags=["--rotation-settling-time=1h"]) as team:
        spec = team.send("GET", "DatabaseLogin", "db")["spec"]
        names = [f"db{index}" for index in range(CROWD)]
        # A role has at most 100 enabled logins.
        roles = [f"crowd{index}" for index in range(10)]
        for role in roles:
            server.add_application(role, role)
            team.create("DatabaseLogin", role, spec=spec | {"role": role, "database": role})
        for name, role in zip(names, itertools.cycle(roles)):
            source = {"sourceRef": {"generatorRef": GENERATOR | {"name": role}}}
            annotations = {"coffer.dev/retire": "when-unused"}
            team.create("ExternalSecret", name, annotations, spec={"refreshInterval": "24h", "dataFrom": [source]})
        team.add_external_secret()

        def count(generation: int) -> int:
            """The rotations to `generation` whose search has found no holder."""
            secrets = team.send("GET", "Secret")["items"]
            texts = [it["metadata"].get("annotations", {}).get("coffer.dev/rotation") for it in secrets]
            records = [json.loads(it) for it in texts if it]
            time.sleep(3)
            return sum(bool(it.get("clear")) and it["generations"][-1]["number"] == generation for it in records)

        until("the first logins", lambda: count(1) > len(names))
        for name in names:
            team.send("PATCH", "ExternalSecret", name, {"metadata": {"annotations": {"force-sync": "1"}}})
        until("the watches", lambda: count(2) == len(names))
        sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'manager'"
        until("one connection", lambda: server.query(sessions) == ["1"])

        leaked = team.login()
        begun = time.monotonic()
        team.rotate("--emergency")
        until("the revocation", lambda: not server.accepts(leaked))
        print(f"{server.name}: an emergency beside {CROWD} watches takes {time.monotonic() - begun:.1f} s", flush=True)
        assert count(2) >= len(names)


class Parsec(socketserver.StreamRequestHandler):
    """The start of a login to an account of MariaDB 11.6 that has the plugin parsec. The peer is an older version."""

    def exchange(self, sequence: int, payload: bytes) -> None:
        self.wfile.write(struct.pack("<I", len(payload))[:3] + bytes([sequence]) + payload)
        self.rfile.read(int.from_bytes(self.rfile.read(4)[:3], "little"))

    def handle(self) -> None:
        capabilities = struct.pack("<HBHHB", 0xF7FE, 45, 2, 0x00FF, 21)
        greeting = b"\x0a11.8.0-MariaDB\0" + bytes(4) + b"12345678\0" + capabilities + bytes(10) + b"123456789012\0"
        self.exchange(0, greeting + b"mysql_native_password\0")
        self.exchange(2, b"\xfeparsec\0" + b"n" * 32)
        self.exchange(4, b"\x01P\0" + b"s" * 18)


def parsec(api: str, server: Server) -> None:
    """An administrator with the plugin parsec gets an error that names the remedy."""
    with Team(api, server, "parsec") as team, socketserver.TCPServer(("127.0.0.1", 0), Parsec) as mock:
        threading.Thread(target=mock.serve_forever, daemon=True).start()
        team.callback(mock.shutdown)
        team.configure(port=mock.server_address[1], tls={"mode": "disable"})
        team.add_external_secret()
        team.reports("the authentication plugin parsec, which Coffer does not support")


CASES = [
    *(saved_login, brief_sessions, hand_made_in_use, bystanders, behind_pgbouncer, without_process),
    *(saved_pool, process_lists, disabled_predecessor, crowd, parsec),
]
ENGINES = {"behind_pgbouncer": "postgresql", "crowd": "postgresql"}
ENGINES |= dict.fromkeys(["without_process", "process_lists", "parsec"], "mysql")
