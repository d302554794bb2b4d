"""Tests DatabaseLogin on a real database, in a cluster that has Coffer's CRDs and a garbage collector.

    database_login.py SERVER CASE ...

`cargo xtask conformance rotate databases` runs every case on every server of its engine.
A failed run keeps its logs.
"""

import json
import re
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import unquote, urlsplit

import in_place
import leftovers
import replicas
import role_settings
import takeover
import testimony
from databases import MANAGER, SERVERS, Server, certify
from processes import until
from relay import Relay
from team import GENERATOR, Team, open_session, start_api


def release(team: Team, spec: dict[str, object]) -> None:
    """Has the operator release the credential of a GeneratorState with this spec."""
    team.create("GeneratorState", "late", spec=spec | {"garbageCollectionDeadline": "2000-01-01T00:00:00Z"})


def turns(api: str, server: Server) -> None:
    """The logins alternate and share their tables and settings, whatever their names. A late release is harmless."""
    with Team(api, server, "turns", " '\"`;-- 店ü") as team:
        if server.engine == "postgresql":
            role = server.quote(team.role)
            server.query(f'CREATE SCHEMA "a, B" AUTHORIZATION {role}', server.superuser | {"database": team.role})
            server.query(f'ALTER ROLE {role} IN DATABASE {role} SET search_path = "a, B", public')
        team.add_external_secret()
        first, (state,) = team.settle(), team.states()
        uri = urlsplit(first["uri"])
        assert [unquote(str(it)) for it in (uri.username, uri.path)] == [f"{team.role}_a", f"/{team.role}"]
        server.query("CREATE TABLE t (x int); INSERT INTO t VALUES (7); CREATE VIEW v AS SELECT x FROM t", first)
        team.rotate("--wait")
        second = team.settle()
        assert second["username"] == f"{team.role}_b"
        assert server.query("ALTER TABLE t ADD y int; SELECT x FROM v", second) == ["7"]
        if server.engine == "postgresql":
            assert server.query('SELECT x FROM "a, B".t', second) == ["7"]
        team.rotate("--wait")
        release(team, state["spec"])
        assert team.settle()["username"] == first["username"] and not server.accepts(first)
        team.send("DELETE", "ExternalSecret", "db")
        until("the last release", lambda: not team.states())
        assert not team.enabled()
        team.check_secrecy()


def untraced(api: str, server: Server) -> None:
    """Without `coffer.dev/retire`, the previous login works for an interval, and until its place is needed."""
    with Team(api, server, "untraced") as team:
        team.add_external_secret(is_traced=False)
        logins = [team.next_login({})]
        team.refresh()
        logins.append(team.next_login(logins[-1]))
        team.refresh()
        team.reports("no credential is free until")
        assert server.accepts(logins[0])
        team.send("PATCH", "ExternalSecret", "db", {"spec": {"refreshPolicy": "OnChange"}})
        logins.append(team.next_login(logins[-1]))
        team.refresh()
        logins.append(team.next_login(logins[-1]))
        assert [server.accepts(it) for it in logins] == [False, False, True, True]
        team.send("DELETE", "Secret", "db")
        assert team.next_login({}) == logins[-1]
        team.send("PATCH", "ExternalSecret", "db", {"spec": {"refreshPolicy": None, "target": {"name": "renamed"}}})
        until("the renamed target", lambda: team.send("GET", "Secret", "renamed"))
        assert server.accepts(logins[-1])
        team.check_secrecy()


def running_pod(api: str, server: Server) -> None:
    """Without `coffer.dev/retire`, the login of a pod outlasts any number of refreshes, and ends with that pod."""
    with Team(api, server, "running") as team:
        team.add_external_secret(is_traced=False)
        logins = [team.next_login({})]
        team.send("PATCH", "ExternalSecret", "db", {"spec": {"refreshPolicy": "OnChange"}})
        # The cluster's stand-in for a kubelet reports a container of this name.
        container = {"name": "c", "image": "web", "envFrom": [{"secretRef": {"name": "db"}}]}
        until("the ServiceAccount", lambda: team.send("GET", "ServiceAccount", "default"))
        spec = {"nodeName": "none", "terminationGracePeriodSeconds": 0, "containers": [container]}
        team.create("Pod", "web", spec=spec)
        for _ in range(3):
            team.refresh()
            logins.append(team.next_login(logins[-1]))
        until("the hold", lambda: "pod web may have started with" in str(team.states()))
        assert server.accepts(logins[0])

        team.send("DELETE", "Pod", "web")
        until("the revocation", lambda: not server.accepts(logins[0]))
        assert server.accepts(logins[-1])


def recreated(api: str, server: Server) -> None:
    for is_traced in [True, False]:
        with Team(api, server, f"recreated{is_traced:d}") as team:
            team.add_external_secret(is_traced=is_traced)
            login = team.settle() if is_traced else team.next_login({})
            for _ in range(3):
                team.send("DELETE", "ExternalSecret", "db")
                until("the deletion", lambda: not team.send("GET", "ExternalSecret", "db"))
                team.add_external_secret(is_traced=is_traced)
                login = team.next_login(login)
                assert server.accepts(team.settle() if is_traced else login)


def held(api: str, server: Server) -> None:
    """While a copy holds the old login, an undo restores it, and an emergency ends both logins and their sessions."""
    with Team(api, server, "held") as team:
        team.add_external_secret()
        first = team.settle()
        team.create("Secret", "copy", stringData={"password": first["password"]})
        team.rotate()
        assert team.next_login(first) and len(team.enabled()) == 2
        team.rotate("--undo", "--wait")
        assert team.settle() == first
        team.rotate()
        second = team.next_login(first)
        sessions = [open_session(team, it) for it in [first, second]]
        team.rotate("--emergency")
        third = team.next_login(second)
        until("the revocations", lambda: len(team.states()) == 1)
        assert [server.accepts(it) for it in [first, second, third]] == [False, False, True]
        assert [it.communicate(b"SELECT 1;\n")[0] for it in sessions] == [b"", b""]
        team.check_secrecy()


def sessions(api: str, server: Server) -> None:
    """A session of the old login delays a rotation, also that of another namespace which reads it from a store."""
    with Team(api, server, "sessions") as team, Team(api, server, "reader") as reader:

        def store(login: dict[str, str]) -> dict[str, object]:
            return {"provider": {"fake": {"data": [{"key": "db", "value": json.dumps(login)}]}}}

        team.configure(tls={"mode": "require"})
        team.add_external_secret()
        first = team.settle()
        url = re.sub("//.*@", "//", first["uri"])
        annotations = {"coffer.dev/retire": "when-unused", "coffer.dev/check-login": url}
        reader.create("SecretStore", "team", spec=store(first))
        spec = {"secretStoreRef": {"name": "team"}, "dataFrom": [{"extract": {"key": "db"}}]}
        reader.create("ExternalSecret", "db", annotations, spec=spec)
        until("the reader", lambda: reader.record().get("stage") == "finished")
        session = open_session(team, first)
        team.rotate()
        reader.send("PATCH", "SecretStore", "team", {"spec": store(team.login())})
        reader.refresh()
        until("the delays", lambda: all("sessions: 1" in it.record().get("obstacle", "") for it in [team, reader]))
        session.communicate()
        team.settle()


def pushed(api: str, server: Server) -> None:
    """A PushSecret can use the generator directly."""
    with Team(api, server, "pushed") as team:
        team.create("SecretStore", "team", spec={"provider": {"fake": {"data": []}}})
        data = [{"match": {"secretKey": "uri", "remoteRef": {"remoteKey": "db"}}}]
        spec = {"secretStoreRefs": [{"name": "team"}], "selector": {"generatorRef": GENERATOR}, "data": data}
        team.create("PushSecret", "db", spec=spec | {"refreshInterval": "3s", "deletionPolicy": "Delete"})
        issues: set[str] = set()
        for _ in range(4):
            issues.update(until("an issue", lambda: {it["spec"]["state"]["id"] for it in team.states()} - issues))
        team.send("DELETE", "PushSecret", "db")
        until("the releases", lambda: not team.states())
        assert not team.enabled()


def tenants(api: str, server: Server) -> None:
    """Wrong manifests get a clear error and change no login. The corrected one works."""
    with Team(api, server, "owner") as owner, Team(api, server, "tenant") as team:
        owner.add_external_secret()
        login, (state,) = owner.settle(), owner.states()
        owner.create("Secret", "private", stringData=MANAGER)
        team.create("Secret", "wrong", stringData=MANAGER | {"password": "wrong"})
        team.create("Secret", "plaintext", stringData=MANAGER | {"username": "plaintext"})
        other = certify(Path(team.enter_context(tempfile.TemporaryDirectory())), server.host)
        team.create("ConfigMap", "other", data={"ca.crt": other})
        before, right = sorted(server.enabled()), team.send("GET", "DatabaseLogin", "db")["spec"]
        mistakes: dict[str, dict[str, object]] = {
            f'"private" from namespace "{team.name}"': {"adminSecretRef": {"name": "private", "namespace": owner.name}},
            "the user or password is wrong": {"adminSecretRef": {"name": "wrong"}},
            "certificate": {"tls": {"caProvider": {"type": "ConfigMap", "name": "other", "key": "ca.crt"}}},
            "role must have": {"role": 31 * "ü"},
        }
        if server.engine == "postgresql":
            mistakes["a plaintext password"] = {"adminSecretRef": {"name": "plaintext"}, "tls": {"mode": "disable"}}
            mistakes['role "absent" does not exist'] = {"role": "absent"}
        for index, (error, spec) in enumerate(mistakes.items()):
            team.configure(**right | spec)
            (team.refresh if index else team.add_external_secret)()
            team.reports(error)
        assert sorted(server.enabled()) == before and not team.login()
        team.configure(**right | {"tls": {"mode": "require", "caProvider": None}})
        team.refresh()
        team.settle()
        release(team, state["spec"])
        team.reports("lacks the mark of this namespace")
        assert owner.settle() == login
        team.check_secrecy()


def rights(api: str, server: Server) -> None:
    """The Rotation is stalled while the generator could not issue, and the test for that creates no login."""
    if server.engine == "postgresql":
        absent: dict[str, str | None] = {"role": "absent"}
        revoke, grant = "ALTER ROLE manager NOCREATEROLE", "ALTER ROLE manager CREATEROLE"
    else:
        absent = {"role": None, "user": "absent"}
        revoke, grant = "REVOKE CREATE USER ON *.* FROM manager", "GRANT CREATE USER ON *.* TO manager"

    with Team(api, server, "rights") as team:

        def shows(reason: str, cause: str) -> None:
            until(f"the obstacle {cause!r}", lambda: cause in str(team.record().get("emergencyObstacle")))
            until(f"the reason {reason}", lambda: reason in str(team.send("GET", "Rotation", "db")))

        team.add_external_secret()
        login = team.settle()
        before = sorted(server.enabled())
        team.configure(**absent)
        shows("EmergencyImpossible", '"absent" does not exist')
        shows("EmergencyImpossible", f"{server.host}:{server.port}")

        server.query(revoke)
        team.configure(role=team.role, user=None)
        shows("EmergencyImpossible", "permission denied" if server.engine == "postgresql" else "CREATE USER")
        team.rotate("--emergency", "--dry-run", code=1)

        server.query(grant)
        # An edit causes a survey at once.
        team.configure(deliveryDelay="1s")
        shows("Rotated", "")
        assert team.login() == login and sorted(server.enabled()) == before
        team.check_secrecy()


def survive(team: Team, earlier: dict[str, str]) -> dict[str, str]:
    """Waits for the successor of `earlier`. After a kill, checks what the operator has left, and starts it again."""

    while True:
        until("the rotation", lambda: team.operator.poll() or team.login() != earlier and team.is_finished())
        if team.operator.poll() is None:
            break
        assert team.enabled() <= {it["spec"]["state"]["username"] for it in team.states()}, "a login is unrecorded"
        assert not earlier or team.server.accepts(team.login()), "the target does not work"
        team.start_operator()
    team.check_secrecy()
    return team.settle()


def killed(api: str, server: Server) -> None:
    """The operator is killed before and after each statement of the first issue and of two rotations."""
    with Team(api, server, "killed") as team:
        Relay(team).is_killing = True
        team.configure(tls={"mode": "disable"})
        team.add_external_secret()
        login = survive(team, {})
        for _ in range(2):
            team.refresh()
            login = survive(team, login)
    assert team.starts > 20
    print(f"{server.name}: {team.starts - 1} kills", flush=True)


def away(api: str, server: Server) -> None:
    """The server is away for a minute from each connection of a rotation on. Each stage has its own connection."""

    def strikes(connection: int) -> bool:
        with Team(api, server, f"away{connection}") as team:
            relay = Relay(team)
            team.add_external_secret()
            login = team.settle()
            relay.leave_at(connection)
            team.refresh()
            until("the outage", lambda: relay.has_struck or team.login() != login and team.is_finished())
            assert server.accepts(team.login())
            survive(team, login)
            return relay.has_struck

    with ThreadPoolExecutor(9) as pool:
        outages = sum(pool.map(strikes, range(9)))
    assert outages >= 5, "choosing, enabling, checking, counting sessions and disabling"
    print(f"{server.name}: {outages} outages", flush=True)


CASES = {it.__name__: it for it in [turns, untraced, recreated, held, sessions, pushed, tenants, rights, killed, away]}
# The cases that exist for only one engine.
ENGINES = {it.__name__: "postgresql" for it in role_settings.CASES} | {it.__name__: "mysql" for it in replicas.CASES}
ENGINES |= testimony.ENGINES | in_place.ENGINES
CASES |= {it.__name__: it for it in [*leftovers.CASES, *role_settings.CASES, *replicas.CASES, *takeover.CASES]}
CASES |= {it.__name__: it for it in [running_pod, *testimony.CASES, *in_place.CASES]}


def run(name: str, logs: Path, cases: list[str]) -> None:
    with ExitStack() as stack:
        api, server = start_api(stack, logs / f"{name}-api.log"), SERVERS[name](stack, name, logs)
        for case in cases:
            if ENGINES.get(case, server.engine) != server.engine:
                print(f"not applicable: {name}: {case}", flush=True)
                continue
            CASES[case](api, server)
            print(f"passed: {name}: {case}", flush=True)


if __name__ == "__main__":
    directory = Path(tempfile.mkdtemp(prefix="logins-"))
    print(f"the logs are in {directory}", flush=True)
    run(sys.argv[1], directory, sys.argv[2:])
    shutil.rmtree(directory)
