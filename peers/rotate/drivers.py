"""Connects real drivers with the templates of docs/rotation/drivers.md, as the operator renders them."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import roles
from databases import SERVERS, Server
from drivers_tls import TLS_VERSION, allow_tls_query, present
from processes import TIMEOUT
from team import Team, start_api

HERE = Path(__file__).resolve().parent
PAGE = (HERE.parents[1] / "docs/rotation/drivers.md").read_text()
SECTIONS = dict(re.findall(r"^### (.*?)\n(.*?)(?=^##)", PAGE, re.MULTILINE | re.DOTALL))
MANIFEST = re.compile(r"```yaml\n(apiVersion.*?)```", re.DOTALL)
(EXTERNAL_SECRET,) = MANIFEST.findall(PAGE)
(PATCH,) = MANIFEST.findall((HERE.parents[1] / "docs/rotation/charts.md").read_text())

PYTHON = ["python-drivers", f"{HERE}/drivers_clients/query.py"]
NODE = ["node-drivers", f"{HERE}/drivers_clients/query.cjs"]
JAVA = ["jdbc-drivers", f"{HERE}/drivers_clients/Query.java"]
PSQL = ["sh", "-c", 'psql -XAtqw "$DATABASE_URL" -c "$0"']
# For each engine and heading of the page, the commands that run the statement in their last argument.
CLIENTS = {
    "mysql": {
        "mysql2": [[*NODE, "mysql2"]],
        "Django with mysqlclient": [[*PYTHON, "django"]],
        "SQLAlchemy with PyMySQL": [[*PYTHON, "sqlalchemy"]],
        "go-sql-driver/mysql": [["go-drivers"]],
        "MariaDB Connector/J": [JAVA],
    },
    "postgresql": {
        "libpq, Django and node-postgres": [PSQL, [*PYTHON, "django"], [*NODE, "pg"]],
        "SQLAlchemy with psycopg": [[*PYTHON, "sqlalchemy"]],
        "pgJDBC": [JAVA],
    },
}


def run(logs: Path, servers: Sequence[str] = ("postgres", "mariadb", "mysql")) -> None:
    assert set(SECTIONS) == {heading for it in CLIENTS.values() for heading in it}, "a template has no test"
    chart()
    print("passed: drivers: chart", flush=True)

    logs /= "drivers"
    logs.mkdir()
    for name in servers:
        with ExitStack() as stack:
            api = start_api(stack, logs / f"{name}-api.log")
            server = SERVERS[name](stack, name, logs)
            allow_tls_query(server)
            for case in [required, templates] if server.engine == "mysql" else [templates]:
                case(api, server)
                print(f"passed: drivers: {name}: {case.__name__}", flush=True)


def host_for(heading: str) -> str:
    """To mysqlclient, `localhost` means the machine's default Unix socket."""
    return "127.0.0.1" if "mysqlclient" in heading else "localhost"


class Recipe:
    """The template and the environment variables below a heading of the page, with the CA in a real directory."""

    def __init__(self, team: Team, heading: str) -> None:
        mount = team.enter_context(tempfile.TemporaryDirectory())
        Path(mount, "ca.crt").write_text(team.server.authority)
        section = SECTIONS[heading].replace("/etc/db", mount)
        (self.template,) = re.findall(r"^DATABASE_URL: '(.*)'$", section, re.MULTILINE)
        self.variables = dict(re.findall(r"`([A-Z_]+)=(.*?)`", section))


def connect(server: Server, client: list[str], url: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """The output is the version of TLS that the server reports for the session."""
    command = [*client, TLS_VERSION[server.engine]]
    # The test server's encoding is SQL_ASCII, for which psycopg would return bytes.
    environment = os.environ | variables | {"DATABASE_URL": url, "PGCLIENTENCODING": "UTF8"}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def templates(api: str, server: Server) -> None:
    """Each driver encrypts although the server does not require it, and verifies the host name and the CA."""
    for host in sorted(set(map(host_for, CLIENTS[server.engine]))):
        check_templates(api, server, host)


def check_templates(api: str, server: Server, host: str) -> None:
    with Team(api, server, "byaddress" if host == server.host else "byname") as team:
        present(server, host)
        team.configure(host=host)
        clients = {heading: it for heading, it in CLIENTS[server.engine].items() if host_for(heading) == host}
        recipes = {heading: Recipe(team, heading) for heading in clients}
        keys = {heading: re.sub(r"\W", "_", heading) for heading in clients}

        manifest = json.loads(
            roles.run("kubectl", "create", "--dry-run=client", "-o=json", "-f-", given=EXTERNAL_SECRET)
        )
        spec = manifest["spec"]
        spec["dataFrom"][0]["sourceRef"]["generatorRef"]["name"] = "db"
        spec["target"]["template"]["data"] = {keys[it]: recipes[it].template for it in clients}
        team.create("ExternalSecret", "db", manifest["metadata"]["annotations"], spec=spec)
        secret = team.settle()
        assert re.fullmatch(r"[\w.~-]+", secret["password"], re.ASCII), "the templates do not escape the password"

        def connect_all() -> list[subprocess.CompletedProcess[str]]:
            return [
                connect(server, client, secret[keys[heading]], **recipes[heading].variables)
                for heading in clients
                for client in clients[heading]
            ]

        unencrypted = [it for it in connect_all() if not it.stdout.startswith("TLSv1.")]
        assert not unencrypted, unencrypted
        for name, is_trusted in [("other.example", True), (host, False)]:
            present(server, name, is_trusted)
            unverified = [
                it
                for it in connect_all()
                if not it.returncode or not re.search("(?i)certificate|hostname|PKIX", it.stderr)
            ]
            assert not unverified, f"{name}: {unverified}"
        team.check_secrecy()


def required(api: str, server: Server) -> None:
    """mysql2 sends plaintext with `uri`. With `tls.requireOnServer`, a new login and a reused one reject that."""
    with Team(api, server, "required") as team:
        (mysql2,) = CLIENTS["mysql"]["mysql2"]
        team.add_external_secret()
        plaintext = connect(server, mysql2, team.settle()["uri"])
        assert (plaintext.returncode, plaintext.stdout) == (0, "\n"), plaintext

        team.configure(tls={"requireOnServer": True})
        for _ in range(2):
            team.rotate("--wait")
            rejected = connect(server, mysql2, team.settle()["uri"])
            assert "ER_ACCESS_DENIED_ERROR" in rejected.stderr, rejected


def chart() -> None:
    """The page's patch replaces a literal user name, keeps the password, and leaves a valid Deployment."""
    password = {"name": "DB_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}
    user = {"name": "DB_USER", "valueFrom": {"secretKeyRef": {"name": "db", "key": "username"}}}
    deployment = json.loads(
        roles.run("kubectl", "create", "deploy", "web", "--image=web", "--dry-run=client", "-o=json")
    )
    deployment["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "DB_USER", "value": "shop"}, password]

    with tempfile.TemporaryDirectory() as directory:
        kustomization = {"resources": ["chart.json"], "patches": [{"patch": PATCH}]}
        Path(directory, "chart.json").write_text(json.dumps(deployment))
        Path(directory, "kustomization.yaml").write_text(json.dumps(kustomization))
        # The namespace `default` has the tutorial's Deployment of this name.
        patched = roles.run("kubectl", "create", "-n=kube-public", "--dry-run=server", "-o=json", "-k", directory)
    assert json.loads(patched)["spec"]["template"]["spec"]["containers"][0]["env"] == [user, password], patched
