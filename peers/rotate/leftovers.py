"""Cases of database_login.py in which a role has logins that the namespace has no record of."""

import json
from concurrent.futures import ThreadPoolExecutor

import roles
from databases import Server
from processes import until
from second_cluster import SecondCluster, backup
from team import Team


def lose_records(team: Team) -> None:
    """Leaves the manifests, as in a cluster that was rebuilt."""
    team.operator.kill()
    team.operator.wait()
    for kind in ["GeneratorState", "ExternalSecret"]:
        for item in team.send("GET", kind)["items"]:
            team.send("PATCH", kind, item["metadata"]["name"], {"metadata": {"finalizers": None}})
            team.send("DELETE", kind, item["metadata"]["name"])
    until("the deletions", lambda: not team.login() and not team.record())
    team.add_external_secret()
    team.start_operator()


def rebuilt(api: str, server: Server) -> None:
    """The logins of lost clusters and of a person block nothing. Those of Coffer are listed, and end on request."""
    with Team(api, server, "rebuilt") as team:
        team.add_external_secret()
        lost = [team.settle()]
        server.query(f"CREATE USER {team.role}_b")
        lose_records(team)
        lost.append(team.next_login({}))
        lose_records(team)
        third = team.next_login({})
        until("the record", team.is_finished)
        team.rotate("--emergency", "--wait")
        assert [server.accepts(it) for it in [*lost, third, team.login()]] == [True, True, False, True]

        until("the list", lambda: all(it["username"] in team.rotate("--status") for it in lost))
        for name in [team.login()["username"], f"{team.role}_b"]:
            assert "is not a leftover" in team.rotate("--revoke-leftover", name, "--force", code=1)
        for login in lost:
            assert "add --force" in team.rotate("--revoke-leftover", login["username"], code=1)
            assert server.accepts(login)
            team.rotate("--revoke-leftover", login["username"], "--force")
        assert team.enabled() == {team.login()["username"], f"{team.role}_b"}
        until("the shorter list", lambda: "--revoke-leftover" not in team.rotate("--status"))
        team.check_secrecy()


def second_cluster(team: Team, *objects: str) -> SecondCluster:
    """It has a namespace of the same name, with a backup of these objects."""
    listed = json.loads(roles.run("kubectl", "get", "-ojson", f"--namespace={team.name}", *objects))["items"]
    return SecondCluster(team.name, backup(listed), team.log.with_suffix(".second.log"))


def rotate_together(team: Team, other: SecondCluster, times: int) -> None:
    with ThreadPoolExecutor() as pool:
        for _ in range(times):
            for rotation in [pool.submit(team.rotate, "--wait"), pool.submit(other.rotate, "--wait")]:
                rotation.result()
            logins = [team.login(), other.login()]
            assert sorted(team.enabled()) == sorted(it["username"] for it in logins)
            assert all(team.server.accepts(it) for it in logins)


def shared(api: str, server: Server) -> None:
    """Two clusters rotate one role at the same moment, and neither touches the other's login."""
    with Team(api, server, "shared") as team:
        team.add_external_secret()
        team.settle()
        with second_cluster(team, "secret/admin", "configmap/ca", "databaselogin/db", "es/db") as other:
            rotate_together(team, other, 10)


def cloned(api: str, server: Server) -> None:
    """A cluster that starts from a backup gets its own logins, and leaves the original's alone until its end."""
    with Team(api, server, "cloned") as team:
        team.add_external_secret()
        original = team.settle()
        records = roles.run("kubectl", "get", "secrets,generatorstates", "-oname", f"--namespace={team.name}").split()
        with second_cluster(team, *records, "configmap/ca", "databaselogin/db", "es/db") as clone:
            clone.rotate("--wait")
            clone.rotate("--wait")
            # The restored login still works, so an emergency is incomplete even after it has left the record.
            assert f"--revoke-leftover {original['username']}" in clone.rotate("--emergency", "--wait", code=1)
            assert server.accepts(clone.login())
            clone.uninstall()
        assert team.settle() == original


def pruned(api: str, server: Server) -> None:
    """A deletion in the foreground disables the login, although the administrator went while no operator ran."""
    with Team(api, server, "pruned") as team:
        team.add_external_secret()
        login = team.settle()
        team.create("Secret", "copy", stringData={"url": login["uri"]})
        team.operator.kill()
        team.operator.wait()
        for kind, name in [("Secret", "admin"), ("ConfigMap", "ca"), ("DatabaseLogin", "db")]:
            team.send("DELETE", kind, name)
        team.send("DELETE", "ExternalSecret", "db", {"propagationPolicy": "Foreground"})
        until("the deletions", lambda: not team.login() and not team.record())

        team.start_operator()
        until("the search", lambda: "Secret/copy" in str(team.states()))
        assert server.accepts(login)
        team.send("DELETE", "Secret", "copy")
        until("the revocation", lambda: not team.states())
        assert not team.enabled()
        until("the clean-up", lambda: ".credential" not in str(team.send("GET", "Secret")))
        team.check_secrecy()


CASES = [rebuilt, shared, cloned, pruned]
