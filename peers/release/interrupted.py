#!/usr/bin/env python3
"""Records a change in place, numbered copies and a command of `coffer run`, for resume_interrupted.py.

Usage: PATH=PEERS:$PATH interrupted.py COFFER PEERS ARCHIVE.tar.gz

| Namespace | State |
|---|---|
| in-place | PostgreSQL has an account's new password, and only the Secret `db.changing` knows it. |
| copies | Three values that were written by hand have been replaced, so each is in a copy. |
| token-process | A token has rotated, and the Lease of a command holds the first one. |
"""

import os
import random
import signal
import subprocess
from contextlib import ExitStack
from typing import Any

from cases import Case, decode
from credentials import Team, create_freeze
from http_issuers import Tokens, start_proxy
from issuers import ADMINISTRATOR, until
from record import KUBECONFIG, Recorder, main
from sql_issuers import PostgreSQL
from unfinished import CENTURY, ESO, Cluster

ACCOUNT = {"username": "shop_a", "password": "7Qx2-of-the-account", "database": "shop"}
EDITS = ["first-by-hand", "second-by-hand", "third-by-hand"]
STORED = "from-the-store"


def change_in_place(cluster: Cluster, postgres: PostgreSQL) -> None:
    postgres.install([])
    postgres.server.query(f"CREATE ROLE {ACCOUNT['username']} LOGIN PASSWORD '{ACCOUNT['password']}'")
    cluster.create("v1", "Namespace", cluster.namespace, {"labels": {"frozen": "true"}})
    cluster.create("v1", "Secret", "admin", stringData=ADMINISTRATOR)
    cluster.create("v1", "Secret", "db", stringData=ACCOUNT)
    spec = postgres.generator_spec("") | {"user": ACCOUNT["username"]}
    del spec["role"]
    cluster.create(postgres.generator_version, postgres.generator_kind, "db", spec=spec)

    generator = {"apiVersion": postgres.generator_version, "kind": postgres.generator_kind, "name": "db"}
    spec = {
        "refreshInterval": CENTURY,
        "target": {"creationPolicy": "Merge", "template": {"data": {"password": "{{ .password }}"}}},
        "dataFrom": [{"sourceRef": {"generatorRef": generator}}],
    }
    cluster.create(ESO, "ExternalSecret", "db", {"annotations": {"coffer.dev/retire": "when-unused"}}, spec=spec)
    until("the new password on the server", lambda: not postgres.accepts(ACCOUNT))


def edit_target(cluster: Cluster, value: str) -> None:
    cluster.api.patch("secrets/db", stringData={"password": value})
    until("the next sync", lambda: decode(cluster.api.get("secrets/db"))["password"] == STORED)


def copies(cluster: Cluster) -> None:
    cluster.create("v1", "Namespace", cluster.namespace)
    cluster.create("v1", "Secret", "db", stringData={"password": EDITS[0]})
    cluster.create(ESO, "SecretStore", "fake", spec={"provider": {"fake": {"data": [{"key": "db", "value": STORED}]}}})
    data = [{"secretKey": "password", "remoteRef": {"key": "db"}}]
    cluster.create(ESO, "ExternalSecret", "db", spec={"secretStoreRef": {"name": "fake"}, "data": data})
    cluster.kubectl("wait", "--for=condition=Ready", "externalsecret/db", "--timeout=3m")
    for value in EDITS[1:]:
        edit_target(cluster, value)


def held_token(team: Team) -> None:
    team.create()
    team.await_first()
    cluster = team.cluster
    # The Lease has the name of its host, so the command gets a host name of its own.
    rename = ["unshare", "--uts", "sh", "-c", 'hostname worker && exec "$@"', "sh"]
    run = [*cluster.recorder.coffer, "run", KUBECONFIG, f"--namespace={team.namespace}", "--env-from=secret/db"]
    command = [*rename, *run, "--", "sh", "-c", "echo $$ && exec sleep 600"]
    with subprocess.Popen(command, cwd=cluster.recorder.directory, stdout=subprocess.PIPE) as process:
        assert process.stdout
        child = int(process.stdout.readline())
        process.kill()
        os.kill(child, signal.SIGKILL)

    (lease,) = team.api.get("leases")["items"]
    team.api.patch(f"leases/{lease['metadata']['name']}", spec={"leaseDurationSeconds": 2**31 - 1})
    team.request()
    team.await_record('"number":2', '"stage":"verifying"', "worker")


def record(recorder: Recorder) -> dict[str, Any]:
    database_host = f"127.0.66.{random.randrange(1, 255)}"
    with ExitStack() as stack:
        postgres = PostgreSQL(stack, recorder.directory, database_host)
        tokens = Tokens()
        cluster = Cluster(recorder)
        cluster.proxy = start_proxy(stack, [tokens])
        stack.enter_context(cluster.api_server(has_escrow=False))
        create_freeze(cluster, allows_dry_runs=True)

        team = Team(cluster, Case(tokens, "process"))
        with cluster.operator():
            held_token(team)
            copies(cluster.within("copies"))
            change_in_place(cluster.within("in-place"), postgres)

        cluster.kubectl("delete", "validatingadmissionpolicybinding/freeze", "validatingadmissionpolicy/freeze")
        return {
            "databaseHost": database_host,
            "dumps": {issuer.name: issuer.dump() for issuer in (postgres, tokens)},
            "heldToken": team.first,
            "newPassword": decode(cluster.within("in-place").api.get("secrets/db.changing"))["password"],
        }


if __name__ == "__main__":
    main(__doc__, record)
