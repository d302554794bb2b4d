#!/usr/bin/env python3
"""Starts the current version on a recording of interrupted.py, and checks that each piece of work goes on.

Usage: PATH=PEERS:$PATH resume_interrupted.py COFFER PEERS DIRECTORY
"""

import json
import sys
from contextlib import ExitStack
from pathlib import Path

from cases import decode
from http_issuers import Tokens, start_proxy
from interrupted import ACCOUNT, EDITS, edit_target
from issuers import Values, until
from record import KUBECONFIG, Recorder
from sql_issuers import PostgreSQL
from unfinished import Cluster


def assert_change_finishes(cluster: Cluster, postgres: PostgreSQL, password: str) -> None:
    until("the end of the change", lambda: not cluster.api.get("secrets/db.changing"))
    target = decode(cluster.api.get("secrets/db"))
    assert target == ACCOUNT | {"password": password}, "the target lacks the recorded password"
    assert postgres.accepts(target), "the target does not work"
    # This takes two searches, after which the operator has seen the other namespaces too.
    recorder = cluster.recorder
    recorder.retry(*recorder.coffer, "rotate", "es/db", "--status", "--wait", f"-n{cluster.namespace}", KUBECONFIG)


def assert_copies_stay(cluster: Cluster) -> None:
    edit_target(cluster, "fourth-by-hand")
    secrets = cluster.api.get("secrets")["items"]
    copied = {decode(it)["password"] for it in secrets if it["metadata"]["name"].startswith("db.replaced")}
    assert copied == {*EDITS, "fourth-by-hand"}, copied


def assert_command_holds(cluster: Cluster, tokens: Tokens, held: Values) -> None:
    recorder = cluster.recorder
    trace = recorder.run(*recorder.coffer, "trace", "secret/db", f"-n{cluster.namespace}", KUBECONFIG)
    assert trace.returncode == 1 and "worker" in trace.stdout, trace
    assert tokens.accepts(held), "the token of a running command was revoked"

    (lease,) = cluster.api.get("leases")["items"]
    cluster.api.delete(f"leases/{lease['metadata']['name']}")
    until("the revocation", lambda: not tokens.accepts(held))
    assert tokens.accepts(decode(cluster.api.get("secrets/db"))), "the target does not work"


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    coffer, peers, directory = (Path(argument).absolute() for argument in sys.argv[1:])
    recorded = json.loads((directory / "recorded.json").read_text())

    with ExitStack() as stack:
        postgres = PostgreSQL(stack, directory, recorded["databaseHost"])
        tokens = Tokens()
        for issuer in (postgres, tokens):
            issuer.restore(recorded["dumps"][issuer.name])
        assert not postgres.accepts(ACCOUNT), "the change was not recorded rightly"
        cluster = Cluster(Recorder(coffer, peers, directory))
        cluster.proxy = start_proxy(stack, [tokens])
        stack.enter_context(cluster.up("--listen=127.0.0.1:0", "--rotation-settling-time=2s"))
        until("the API server", cluster.api.is_ready)

        assert_change_finishes(cluster.within("in-place"), postgres, recorded["newPassword"])
        assert_copies_stay(cluster.within("copies"))
        assert_command_holds(cluster.within("token-process"), tokens, recorded["heldToken"])


if __name__ == "__main__":
    main()
