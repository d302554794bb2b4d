"""Takes two teams from hand-made passwords to rotating ones with `coffer setup -A`, under pods that log in.

The operator runs on the node, with the account, the roles and the flags that the chart renders. Only times differ: those
of the written files and of a rotation's steps are shorter, and the Lease is longer.
"""

import base64
import json
import re
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import roles
from cluster import CLUSTER, COFFER, SYNC, get, kubectl
from databases import MySQL
from passwords import NODE, REDIS_IMAGE, import_redis, redis_accepts, resolve
from processes import printed, start, until
from servers import IMAGE, PEERS, Postgres

OPERATOR = "platform"
# Each team's Redis has a port of the node, because the cluster has no proxy for Services.
TEAMS = {"shop": 6381, "billing": 6382}
CLIENT = """trap exit TERM
while :; do @LOGIN@ >/dev/null 2>&1 && result=ok || result=failed; echo $result >>/results/$HOSTNAME; sleep 2 & wait; done"""
TIMES = {"refreshInterval: 168h": "refreshInterval: 5m", "refreshInterval: 720h": "refreshInterval: 5m"}
TIMES |= {"keep-for: 24h": "keep-for: 20s"}
DEADLINE = 1500


def create(namespace: str, version: str, kind: str, name: str, **fields: Any) -> None:
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
    kubectl("create", "-n", namespace, "-f-", given=manifest)


def values(namespace: str, name: str) -> dict[str, str]:
    data = (get(f"/api/v1/namespaces/{namespace}/secrets/{name}") or {}).get("data", {})
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def variables(secret: str, keys: dict[str, str], **literals: str) -> list[Any]:
    env: list[Any] = [{"name": name, "value": value} for name, value in literals.items()]
    return env + [
        {"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": it}}} for name, it in keys.items()
    ]


def finished_rotations() -> dict[str, int]:
    """The number of finished rotations by `NAMESPACE/NAME`."""
    return {
        f"{it['metadata']['namespace']}/{it['metadata']['name']}": sum(
            entry["outcome"] == "Finished" and entry["generation"] > 1
            for entry in it.get("status", {}).get("history", [])
        )
        for it in get("/apis/coffer.dev/v1alpha1/rotations")["items"]
    }


class Chart:
    """The release `coffer`, whose operator runs as a process."""

    def __init__(self, stack: ExitStack, log: Path) -> None:
        self.stack, self.log, self.starts = stack, log, 0
        self.process: subprocess.Popen[bytes] | None = None
        if not get(f"/api/v1/namespaces/{OPERATOR}"):
            kubectl("create", "namespace", OPERATOR)
        if "kubernetes.default" not in Path("/etc/hosts").read_text():
            resolve("node.test")
            with (CLUSTER / "hosts").open("a") as hosts:
                print("10.96.0.1 kubernetes.default", file=hosts)

    def upgrade(self, *flags: str) -> None:
        template = ["helm", "template", "coffer", roles.CHART, "-n", OPERATOR, "--show-only=templates/operator.yaml"]
        documents = roles.run(*template, *flags).split("\n---")
        access = "\n---".join(it for it in documents if roles.ACCESS_KIND.search(it))
        objects = json.loads(roles.run("kubectl", "apply", "--server-side", "-o=json", "-f-", given=access))["items"]
        (deployment,) = (it for it in documents if "\nkind: Deployment" in it)
        pod = json.loads(roles.run("kubectl", "create", "--dry-run=client", "-o=json", "-f-", given=deployment))
        arguments = pod["spec"]["template"]["spec"]["containers"][0]["args"]
        arguments = [it for it in arguments if not it.startswith(("--metrics-addr", "--live-addr", "--loglevel"))]
        arguments += ["--metrics-addr=0", "--live-addr=0", "--loglevel=debug", "--rotation-settling-time=3s"]
        # A process requests no CPU, and shares the machine with its API server.
        arguments += ["--leader-election-lease-duration=180s", "--leader-election-renew-deadline=150s"]
        arguments += ["--restart-probation=2s", f"--rotation-kubelet-sync-period={SYNC}s"] if flags else []

        if self.process:
            self.process.terminate()
            self.process.wait()
        kubeconfig = roles.kubeconfig_of(OPERATOR, "coffer", objects)
        arguments = [it for it in arguments if flags or not it.startswith("--rotation")]
        self.process = start(self.stack, self.log, COFFER, *arguments, f"--kubeconfig={kubeconfig}")
        self.starts += 1
        printed(self.process, self.log, "until Ctrl-C", self.starts)
        leases = f"/apis/coordination.k8s.io/v1/namespaces/{OPERATOR}/leases?labelSelector=coffer.dev/rotates"
        until("the operator's Lease", lambda: get(leases)["items"])


def setup(directory: Path, *flags: str, code: int = 0) -> str:
    command = [COFFER, "setup", "--output-dir", str(directory), *flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr + done.stdout
    return done.stdout


def shorten(directory: Path, times: dict[str, str]) -> None:
    for file in directory.rglob("*.yaml"):
        file.write_text(re.sub("|".join(times), lambda it: times[it[0]], file.read_text()))


def run_script(script: Path, client: list[str]) -> None:
    done = subprocess.run(["sh", script, *client], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def psql(user: str, password: str, database: str = "postgres") -> list[str]:
    return ["env", f"PGPASSWORD={password}", "psql", "-Xqw", f"--host={NODE}", database, user]


def postgres_accepts(user: str, password: str) -> bool:
    return subprocess.run([*psql(user, password), "-c", ""], capture_output=True, check=False).returncode == 0


class Teams:
    """Each has PostgreSQL, MariaDB and Redis. `billing` also has copies of two logins of `shop`."""

    def __init__(self, postgres: Postgres, mariadb: MySQL, results: Path) -> None:
        self.results, self.mariadb = results, mariadb
        self.hand_made = {
            (team, it): f"Made-by-hand-7-for-{it}-of-{team}" for team in TEAMS for it in ("db", "mysql", "cache")
        }
        for team, port in TEAMS.items():
            db, mysql, cache = (self.hand_made[team, it] for it in ("db", "mysql", "cache"))
            kubectl("create", "namespace", team)
            postgres.query(f"CREATE ROLE {team} LOGIN PASSWORD '{db}'")
            postgres.query(f"CREATE DATABASE {team} OWNER {team}")
            mariadb.query(f"""CREATE DATABASE {team}; CREATE USER {team} IDENTIFIED BY '{mysql}';
                GRANT ALL ON {team}.* TO {team}""")
            create(team, "v1", "Secret", "db", stringData={"username": team, "password": db, "API_TOKEN": f"of-{team}"})
            create(team, "v1", "Secret", "mysql", stringData={"password": mysql})
            create(team, "v1", "Secret", "cache", stringData={"password": cache})
            self.add_redis(team, port)

        shared = {"username": "shop", "password": self.hand_made["shop", "db"]}
        create("billing", "v1", "Secret", "shop-db", stringData=shared)
        url = f"redis://default:{self.hand_made['shop', 'cache']}@cache.shop.svc:{TEAMS['shop']}"
        create("billing", "v1", "Secret", "shop-cache", stringData={"REDIS_URL": url})
        url = f"postgresql://shop:{shared['password']}@{NODE}/shop"
        create("shop", "v1", "Secret", "report", stringData={"DATABASE_URL": url})
        until("Redis", lambda: all(redis_accepts(self.hand_made[it, "cache"], port) for it, port in TEAMS.items()))
        self.add_clients()

    def add_redis(self, team: str, port: int) -> None:
        resolve(f"cache.{team}.svc")
        create(team, "v1", "Service", "cache", spec={"selector": {"app": "cache"}, "ports": [{"port": port}]})
        container = {
            "name": "redis",
            "image": REDIS_IMAGE,
            "command": ["redis-server", "--port", str(port), "--save", "", "--requirepass", "$(REDIS_PASSWORD)"],
            "ports": [{"containerPort": port}],
            "env": variables("cache", {"REDIS_PASSWORD": "password"}),
        }
        template = {"metadata": {"labels": {"app": "cache"}}, "spec": {"hostNetwork": True, "containers": [container]}}
        spec = {"serviceName": "cache", "selector": {"matchLabels": {"app": "cache"}}, "template": template}
        create(team, "apps/v1", "StatefulSet", "cache", spec=spec)

    def pod(self, image: str, program: str, env: list[Any]) -> dict[str, Any]:
        container = {"name": "app", "image": image, "command": ["sh", "-c", program.replace("$", "$$")], "env": env}
        return {
            "containers": [container | {"volumeMounts": [{"name": "results", "mountPath": "/results"}]}],
            "volumes": [{"name": "results", "hostPath": {"path": str(self.results)}}],
            "hostAliases": [{"ip": NODE, "hostnames": ["cache.shop.svc"]}],
            "automountServiceAccountToken": False,
        }

    def deploy(self, team: str, name: str, login: str, env: list[Any]) -> None:
        pod = self.pod(REDIS_IMAGE if "redis-cli" in login else IMAGE, CLIENT.replace("@LOGIN@", login), env)
        template = {"metadata": {"labels": {"app": name}}, "spec": pod}
        spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
        create(team, "apps/v1", "Deployment", f"{team}-{name}", spec=spec)

    def add_clients(self) -> None:
        keys = {"PGUSER": "username", "PGPASSWORD": "password"}
        for team, port in TEAMS.items():
            self.deploy(team, "web", "psql -Xwqc ''", variables("db", keys, PGHOST=NODE, PGDATABASE=team))
            address = {"MYSQL_HOST": NODE, "MYSQL_PORT": str(self.mariadb.port), "MYSQL_USER": team}
            login = "mariadb -h $MYSQL_HOST -P $MYSQL_PORT -u $MYSQL_USER -e 'SELECT 1' $MYSQL_DATABASE"
            self.deploy(
                team, "blog", login, variables("mysql", {"MYSQL_PWD": "password"}, MYSQL_DATABASE=team, **address)
            )
            login = f"redis-cli -h {NODE} -p {port} ping | grep PONG"
            self.deploy(team, "queue", login, variables("cache", {"REDISCLI_AUTH": "password"}))
        self.deploy("billing", "orders", "psql -Xwqc ''", variables("shop-db", keys, PGHOST=NODE, PGDATABASE="shop"))
        login = "redis-cli -u $REDIS_URL ping | grep PONG"
        self.deploy("billing", "events", login, variables("shop-cache", {"REDIS_URL": "REDIS_URL"}))

        program = "psql -Xwqc '' $DATABASE_URL && result=ok || result=failed; echo $result >>/results/report"
        pod = self.pod(IMAGE, program, variables("report", {"DATABASE_URL": "DATABASE_URL"})) | {
            "restartPolicy": "Never"
        }
        spec = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}}
        create("shop", "batch/v1", "CronJob", "report", spec=spec)
        until("the first logins", lambda: len({it.name.rsplit("-", 2)[0] for it in self.results.iterdir()}) == 9)

    def logins(self) -> list[str]:
        return [word for file in self.results.iterdir() for word in file.read_text().split()]


def redis(team: str, *command: str) -> str:
    client = [str(PEERS.parent / "conda/redis-server/bin/redis-cli"), "-h", NODE, "-p", str(TEAMS[team]), *command]
    return subprocess.check_output(client, env={"REDISCLI_AUTH": values(team, "cache")["password"]}, text=True).strip()


def redis_pods() -> list[Any]:
    pods = [get(f"/api/v1/namespaces/{it}/pods/cache-0") for it in TEAMS]
    return [(it["metadata"]["uid"], it["status"]["containerStatuses"][0]["restartCount"]) for it in pods]


def may_get(namespace: str, account: str, secret: str) -> bool:
    command = ["kubectl", "auth", "can-i", "get", f"secret/{secret}", "-n", namespace, f"--as={account}"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def clean_up(postgres: Postgres, *namespaces: str) -> None:
    """Leaves nothing for the next part that sets up the whole cluster. The operator has to run."""
    kubectl("delete", "namespace", *namespaces, "--timeout=600s")
    kubectl("delete", "clustergenerators", "--all")
    kubectl("delete", "-n", OPERATOR, "externalsecrets,databaselogins,secrets", "--all", "--timeout=600s")
    postgres.query('DROP ROLE "coffer-operator"')


def run(postgres: Postgres, logs: Path) -> None:
    results, folder = logs / "results", logs / "rotation"
    results.mkdir(parents=True)
    import_redis()
    with ExitStack() as stack:
        mariadb = MySQL(stack, "mariadb", logs, NODE, ["--skip-ssl"])
        chart = Chart(stack, logs / "operator.log")
        chart.upgrade()
        teams = Teams(postgres, mariadb, results)
        assert [redis(it, "set", "kept", it) for it in TEAMS] == ["OK", "OK"]
        servers = redis_pods()

        # These are the five commands.
        summary = setup(folder, "-A", f"--server={NODE}", f"--server={NODE}:{mariadb.port}")
        print(summary, flush=True)
        written = "".join(it.read_text() for it in folder.rglob("*") if it.is_file())
        assert not any(it in written + summary for it in teams.hand_made.values())
        shorten(folder, TIMES)
        run_script(folder / f"servers/postgresql-{NODE}-5432.sh", psql("postgres", "administrator"))
        run_script(folder / f"servers/mysql-{NODE}-{mariadb.port}.sh", mariadb.client(mariadb.superuser))
        chart.upgrade(f"--values={folder}/values.yaml")
        kubectl("apply", "-k", str(folder))

        # Six logins, the second one for the role `shop`, and two administrators.
        deadline, shown = time.monotonic() + DEADLINE, ""
        while sum(count >= 2 for count in finished_rotations().values()) < 9:
            table = kubectl("get", "rotations,externalsecrets", "-A", "-owide")
            (logs / "table").write_text(table)
            assert time.monotonic() < deadline and "failed" not in teams.logins(), table
            if shown != (shown := str(finished_rotations())):
                print(f"finished rotations: {shown}", flush=True)
            time.sleep(10)

        for team, port in TEAMS.items():
            old = {it: teams.hand_made[team, it] for it in ("db", "mysql", "cache")}
            assert not postgres_accepts(team, old["db"]), f"the hand-made PostgreSQL password of {team} works"
            assert not mariadb.accepts({"username": team, "password": old["mysql"], "database": team})
            assert not redis_accepts(old["cache"], port) and redis(team, "get", "kept") == team
        assert redis_pods() == servers, "a Redis server has restarted"

        administrators = get(f"/api/v1/namespaces/{OPERATOR}/secrets")["items"]
        passwords = {it["data"]["password"] for it in administrators if "password" in it.get("data", {})}
        of_teams = json.dumps([get(f"/api/v1/namespaces/{it}/secrets") for it in TEAMS])
        assert len(passwords) >= 2 and not any(it in of_teams for it in passwords)
        assert base64.b64encode(b"coffer-operator").decode() not in of_teams
        reader = "system:serviceaccount:billing:coffer-copy-shop-cache"
        assert [may_get("shop", reader, it) for it in ("cache-shared", "cache", "db")] == [True, False, False]

        logins = teams.logins()
        assert "failed" not in logins and "ok" in (results / "report").read_text()
        print(
            f"passed: setup: five commands, two rotations of 9 credentials, 0 of {len(logins)} logins failed",
            flush=True,
        )
        clean_up(postgres, *TEAMS)
