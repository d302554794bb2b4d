"""Rotates a DatabaseLogin under pods that have no readiness probe, create tables and keep connections open."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from databases import SERVERS
from processes import until
from servers import DATABASE, IMAGE
from team import Team, start_api

REPLICAS = 2
CLIENTS = {
    "postgres": "PGPASSWORD=$password PGSSLMODE=require psql -XAtqw -h $host -p $port $database $username",
    "mariadb": "mariadb --no-defaults -Nn --ssl -h$host -P$port -u$username -p$password $database",
}
# Two connections stay open, and another is opened every second. After SIGTERM, it works for two more seconds.
PROGRAM = """trap 'end=$((SECONDS + 2))' TERM
sql() { @CLIENT@ >>/results/$HOSTNAME 2>&1; }
table=${HOSTNAME//-/_}
echo "CREATE TABLE $table (x int); INSERT INTO $table VALUES (1);" | sql
for _ in 1 2; do while echo "SELECT 'pooled' FROM $table;"; do sleep 1; done | sql & done
while ((SECONDS < ${end:-SECONDS + 1})); do echo "SELECT 'login' FROM $table;" | sql; sleep 1; done"""


def rotate(name: str, logs: Path, rotations: int) -> None:
    results = logs / f"{name}-pools"
    results.mkdir()
    with ExitStack() as stack:
        server = SERVERS[name](stack, name, logs, DATABASE["PGHOST"])
        team = stack.enter_context(Team(start_api(stack, logs / f"{name}-pools-api.log"), server, "pools"))
        team.add_external_secret()
        team.settle()
        container = {
            "name": "app",
            "image": IMAGE,
            "command": ["sh", "-c", PROGRAM.replace("@CLIENT@", CLIENTS[name]).replace("$", "$$")],
            "envFrom": [{"secretRef": {"name": "db"}}],
            "volumeMounts": [{"name": "results", "mountPath": "/results"}],
        }
        pod = {"containers": [container], "volumes": [{"name": "results", "hostPath": {"path": str(results)}}]}
        template = {"metadata": {"labels": {"app": "web"}}, "spec": pod}
        team.create(
            "Deployment",
            "web",
            spec={"replicas": REPLICAS, "selector": {"matchLabels": {"app": "web"}}, "template": template},
        )
        stack.callback(until, "the end of the pods", lambda: not team.send("GET", "Pod")["items"])
        stack.callback(team.send, "DELETE", "Deployment", "web")
        until("the pods", lambda: len(list(results.iterdir())) == REPLICAS)
        begun = time.monotonic()
        for _ in range(rotations):
            team.rotate("--wait")
            login = team.settle()
        seconds = (time.monotonic() - begun) / rotations
        tables = [it.name.replace("-", "_") for it in results.iterdir()]
        assert len(tables) >= REPLICAS * (rotations + 1), tables
        for table in tables:
            assert server.query(f"ALTER TABLE {table} ADD y int; SELECT x FROM {table}", login) == ["1"]
        lines = [line for file in results.iterdir() for line in file.read_text().splitlines()]
        assert set(lines) == {"login", "pooled"}, set(lines)
        assert not (failures := re.findall(r"FATAL: +(?:password|role).*|Access denied.*", server.log.read_text())), (
            failures
        )
        team.check_secrecy()
        counts = f"{lines.count('login')} logins, {lines.count('pooled')} pooled queries and {len(tables)} tables"
        print(f"passed: {name}: {rotations} rotations of {seconds:.0f} s, no failure among {counts}", flush=True)


def run(logs: Path, rotations: int) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: rotate(name, logs, rotations), CLIENTS))
