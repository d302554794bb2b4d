"""Follows docs/rotation/runbooks.md on `coffer up` and PostgreSQL, after the event that each runbook is for.

It needs no cluster, so it also runs by itself, with COFFER_BINARY set and the peers on PATH.
"""

import base64
import json
import os
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from pages import follow
from processes import free_port, printed, start, until

HERE = Path(__file__).resolve().parent
DOCS = HERE.parents[1] / "docs/rotation"
PRIMARY, STANDBY = "127.0.0.1", "127.0.0.2"
STATIC = {"username": "app", "password": "choose-a-new-one"}
MANIFESTS = """apiVersion: generators.coffer.dev/v1alpha1
kind: DatabaseLogin
metadata: {name: db}
spec:
  engine: postgresql
  host: PGHOST
  database: app
  role: app
  adminSecretRef: {name: db-admin}
  tls: {mode: disable}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: db
  annotations: {coffer.dev/retire: when-unused}
spec:
  refreshInterval: 168h
  dataFrom:
    - sourceRef:
        generatorRef: {apiVersion: generators.coffer.dev/v1alpha1, kind: DatabaseLogin, name: db}
"""


class Site:
    """The tutorial's database, with an ExternalSecret that rotates its logins."""

    def __init__(self, stack: ExitStack, home: Path) -> None:
        home.mkdir(parents=True)
        self.stack, self.home, self.port = stack, home, str(free_port())
        self.coffer = os.environ["COFFER_BINARY"]
        self.environment = os.environ | {"KUBECONFIG": str(home / "data/kubeconfig"), "PGPORT": self.port}
        self.environment |= {"PGUSER": "postgres", "PGPASSWORD": "administrator"}
        self.start_database(self.directory(), PRIMARY)
        roles = "CREATE ROLE app; CREATE ROLE coffer LOGIN CREATEROLE PASSWORD 'admin' IN ROLE pg_signal_backend"
        grant = "GRANT app TO coffer WITH ADMIN OPTION"
        self.call("psql", "postgres", "-c", roles, "-c", grant, "-c", "CREATE DATABASE app OWNER app")

        flags = [f"--data-dir={home}/data", "--listen=127.0.0.1:0", "--rotation-settling-time=2s"]
        printed(start(stack, home / "coffer.log", self.coffer, "up", *flags), home / "coffer.log", "is up")
        until("the CRDs", lambda: "databaselogins" in self.call("kubectl", "api-resources"))
        login = ["--from-literal=username=coffer", "--from-literal=password=admin"]
        self.call("kubectl", "create", "secret", "generic", "db-admin", *login)
        self.call("kubectl", "apply", "-f-", given=MANIFESTS.replace("PGHOST", f"{PRIMARY}\n  port: {self.port}"))
        until("the first login", lambda: "Done" in self.call("kubectl", "get", "rotations"))

    def call(self, *command: str, given: str = "") -> str:
        done = subprocess.run(command, input=given, env=self.environment, text=True, capture_output=True, check=False)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout

    def directory(self) -> str:
        return self.stack.enter_context(tempfile.TemporaryDirectory())

    def start_database(self, directory: str, address: str) -> None:
        files = Path(str(shutil.which("psql"))).parent / "postgres"
        log = self.home / "postgres.log"
        log.unlink(missing_ok=True)
        self.database = start(self.stack, log, HERE / "postgres.sh", files, directory, address, self.port)
        printed(self.database, log, "ready to accept connections")
        self.data, self.environment["PGHOST"] = f"{directory}/data", address

    def stop_and_copy(self) -> str:
        """Returns a directory from which another server can start."""
        self.database.terminate()
        self.database.wait()
        directory = self.directory()
        shutil.copytree(self.data, f"{directory}/data")
        return directory

    def login(self) -> dict[str, str]:
        data = json.loads(self.call("kubectl", "get", "secret/db", "-ojson"))["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def accepts(self, login: dict[str, str]) -> bool:
        variables = self.environment | {"PGUSER": login["username"], "PGPASSWORD": login["password"]}
        return (
            subprocess.run(["psql", "app", "-c", ""], env=variables, capture_output=True, check=False).returncode == 0
        )

    def follow(self, title: str) -> None:
        [section] = [it for it in (DOCS / "runbooks.md").read_text().split("\n## ") if it.startswith(title)]
        section = section.replace("db.example.com/app", f"{PRIMARY}:{self.port}/app?sslmode=disable")
        follow(section.replace("standby.example.com", STANDBY), self.home / "page", self.environment)


def off(site: Site) -> None:
    store = {"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "team"}}
    spec = {"provider": {"fake": {"data": [{"key": "static", "value": json.dumps(STATIC)}]}}}
    site.call("kubectl", "apply", "-f-", given=json.dumps({**store, "spec": spec}))
    rotated = site.login()
    site.follow("Turn rotation off")
    assert site.login() == STATIC and site.accepts(STATIC) and not site.accepts(rotated)


def restore(site: Site) -> None:
    leaked, backup = site.login(), site.stop_and_copy()
    site.start_database(site.stop_and_copy(), PRIMARY)
    site.call(site.coffer, "rotate", "es/db", "--emergency", "--wait")
    site.stop_and_copy()
    site.start_database(backup, PRIMARY)
    assert not site.accepts(site.login())
    site.follow("After a restore")
    assert site.accepts(site.login()) and not site.accepts(leaked)


def failover(site: Site) -> None:
    before = site.login()
    site.start_database(site.stop_and_copy(), STANDBY)
    site.follow("After a failover")
    assert site.login()["host"] == STANDBY and site.accepts(site.login()) and not site.accepts(before)


def run(logs: Path) -> None:
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        runs = [pool.submit(it, Site(stack, logs / "runbooks" / it.__name__)) for it in [failover, restore, off]]
        for finished in runs:
            finished.result()
    print("passed: runbooks: turning rotation off, a restore and a failover", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        run(Path(temporary))
