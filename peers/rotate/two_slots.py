"""The checks for an issuer that has room for two credentials, of which the team's original takes one."""

from processes import until
from team import Namespace


def check_retirement(team: Namespace, original: dict[str, str]) -> dict[str, str]:
    """An original that the target had works while it has a holder, and then ends. Returns its successor."""
    team.create("Secret", "db", stringData=original)
    team.hold(team.login())
    team.add_external_secret()
    first = team.next_login(original)
    until("the search", lambda: "Secret/copy" in str(team.record()))
    assert team.accepts(original) and team.accepts(first)
    team.send("DELETE", "Secret", "copy")
    assert team.settle() == first and not team.accepts(original)
    return first


def check_wait(team: Namespace) -> None:
    """A third credential waits for the holder of the first, and then comes by itself."""
    first, second = fill(team)
    team.send("DELETE", "Secret", "copy")
    third = team.next_login(second)
    assert team.settle() == third and not team.accepts(first) and not team.accepts(second)


def check_emergency(team: Namespace) -> None:
    """An emergency waits for no holder, and ends both credentials."""
    earlier = fill(team)
    team.rotate("--emergency")
    assert [team.accepts(it) for it in [*earlier, team.login()]] == [False, False, True]
    team.send("DELETE", "Secret", "copy")
    team.settle()


def check_recreation(team: Namespace) -> None:
    """An ExternalSecret that is created again while both slots are taken gets the later credential."""
    first, second = fill(team)
    team.create("Secret", "later-copy", stringData=second)
    team.send("DELETE", "ExternalSecret", "db")
    until("the deletion", lambda: not team.send("GET", "ExternalSecret", "db") and not team.login())
    team.add_external_secret()
    assert team.next_login({}) == second and team.accepts(first)

    for copy in ["copy", "later-copy"]:
        team.send("DELETE", "Secret", copy)
    assert team.settle() == second and not team.accepts(first)
    team.rotate("--wait")
    assert team.settle() != second and not team.accepts(second)


def check_leftover(team: Namespace, original: dict[str, str], name: str) -> None:
    """An original that Coffer may not retire blocks the second issue until a person revokes it."""
    before = team.login()
    team.add_external_secret()
    first = team.next_login(before)
    until("the record", team.is_finished)
    until("the stall", lambda: "EmergencyImpossible" in str(team.send("GET", "Rotation", "db")))
    until("the list", lambda: f"--revoke-leftover {name}" in team.rotate("--status", code=1))
    refresh_in_vain(team)
    assert "add --force" in team.rotate("--revoke-leftover", name, code=1)
    assert team.login() == first and team.accepts(first) and team.accepts(original)

    team.rotate("--revoke-leftover", name, "--force")
    assert not team.accepts(original) and team.accepts(team.login())
    second = team.next_login(first)
    assert team.settle() == second


def fill(team: Namespace) -> list[dict[str, str]]:
    """Uses both slots, and requests a third credential."""
    first = team.settle()
    team.hold(first)
    team.rotate()
    second = team.next_login(first)
    refresh_in_vain(team)
    assert team.login() == second and team.accepts(first) and team.accepts(second)
    return [first, second]


def refresh_in_vain(team: Namespace) -> None:
    team.refresh()
    until("the wait", lambda: "no credential is free" in str(team.send("GET", "ExternalSecret", "db")["status"]))
