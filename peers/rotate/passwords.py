"""Applies the examples of docs/rotation/passwords.md under pods that log in, and races their cut-overs against kubectl."""

import base64
import json
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

from case import RETIRE, Case
from cluster import CLUSTER, COFFER
from processes import TIMEOUT, free_port, printed, start, until
from servers import DATABASE, HERE, IMAGE, PEERS, OpenBao

PAGE = HERE.parents[1] / "docs/rotation/passwords.md"
NODE = DATABASE["PGHOST"]
REDIS_IMAGE = "docker.io/library/redis:8"
ROUNDS = 3
SIDES = {side: [f"{side}-api", f"{side}-web"] for side in ("coffer", "kubectl")}
# It logs in once a second, and ends at once after SIGTERM.
CLIENT = """trap exit TERM
while :; do @LOGIN@ >/dev/null 2>&1 && result=ok || result=failed; echo $result >>/results/$HOSTNAME; sleep 1 & wait; done"""
PSQL = "psql -Xwqc ''"
REDIS_CLI = f"redis-cli -h {NODE} ping | grep PONG"
HOSTS_LOCK = threading.Lock()


def resolve(name: str) -> None:
    """Makes a Service's name lead to the node. The cluster has no DNS server, but it has its own mounts."""
    hosts = CLUSTER / "hosts"
    with HOSTS_LOCK:
        if not hosts.exists():
            shutil.copy("/etc/hosts", hosts)
            subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
        with hosts.open("a") as file:
            print(NODE, name, file=file)


@cache
def import_redis() -> None:
    sys.path.append(str(HERE.parent / "node"))
    from images import Layer, image

    layer, programs = Layer(PEERS.parent / "deb/containerd"), PEERS.parent / "conda/redis-server/bin"
    for name in ("redis-server", "redis-cli"):
        layer.file(f"bin/{name}", programs / name)
        for path in map(Path, re.findall(r"(?<=\s)/\S+", subprocess.check_output(["ldd", programs / name], text=True))):
            layer.file(str(path)[1:] if path.name.startswith("ld-") else f"usr/lib/{path.name}", path)
    image(CLUSTER / "images/redis.tar", [REDIS_IMAGE], layer, command=["sh"])
    subprocess.run(["ctr", "images", "import", CLUSTER / "images/redis.tar"], check=True, stdout=subprocess.DEVNULL)


def apply(case: Case, manifests: str) -> None:
    subprocess.run(
        ["kubectl", "apply", "-n", case.name, "-f-"], input=manifests, text=True, check=True, capture_output=True
    )


def account(case: Case, name: str) -> str:
    """A user's name. `Case.history` expects every user that starts with the case's prefix to be one of OpenBao's."""
    return f"of_{case.prefix}{name}"


def example(case: Case, heading: str) -> str:
    """The manifests under a heading of the page, for the case's own server, names and namespace."""
    text: str = re.findall(rf"^#+ {heading}\n.*?```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL | re.MULTILINE)[0]
    text = text.replace("host: db.example.com", f"host: {NODE}\n  tls: {{mode: disable}}")
    text = text.replace("db.example.com/shop", f"{NODE}/postgres?sslmode=disable").replace(
        "database: shop", "database: postgres"
    )
    return (
        text.replace(".shop.", f".{case.name}.")
        .replace("shop", account(case, "app"))
        .replace("user: coffer", f"user: {account(case, 'admin')}")
    )


def values(case: Case, secret: str) -> dict[str, str]:
    data = (case.get(f"secrets/{secret}") or {}).get("data", {})
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def coffer(case: Case, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(
        [COFFER, *arguments, "-n", case.name], capture_output=True, text=True, check=False, timeout=2 * TIMEOUT
    )
    with (case.directory / "commands.log").open("a") as log:
        print(time.time(), *arguments, "\n" + done.stderr + done.stdout, file=log)
    assert done.returncode == code, f"{arguments} ended with {done.returncode}:\n{done.stderr}{done.stdout}"
    return done


def take_over(case: Case, name: str) -> None:
    coffer(case, "rotate", f"es/{name}", "--status", "--after-generation=1", "--wait")


def client(case: Case, login: str, secret: str, keys: dict[str, str], variables: dict[str, str]) -> dict[str, Any]:
    """A pod that runs `login`. `keys` names the key of the Secret that each further variable gets."""
    env: list[Any] = [{"name": name, "value": value} for name, value in variables.items()]
    env += [{"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}} for name, key in keys.items()]
    container = {
        "name": "app",
        "image": REDIS_IMAGE if login == REDIS_CLI else IMAGE,
        "command": ["sh", "-c", CLIENT.replace("@LOGIN@", login).replace("$", "$$")],
        "env": env,
        "volumeMounts": [{"name": "results", "mountPath": "/results"}],
    }
    volumes = [{"name": "results", "hostPath": {"path": str(case.directory / "results")}}]
    return {"containers": [container], "volumes": volumes, "automountServiceAccountToken": False}


def sql_client(case: Case) -> dict[str, Any]:
    return client(case, PSQL, "db", {"PGUSER": "username", "PGPASSWORD": "password"}, DATABASE)


def deploy(case: Case, pod: dict[str, Any], names: list[str], annotations: Any = None) -> None:
    for name in names:
        template = {"metadata": {"labels": {"app": name}}, "spec": pod}
        case.create(
            "apps/v1",
            "Deployment",
            name,
            annotations,
            spec={"selector": {"matchLabels": {"app": name}}, "template": template},
        )
    until("the first logins", lambda: clients_log_in(case))
    # Trace cannot order a pod and a write of the same second.
    time.sleep(2)


def clients_log_in(case: Case) -> bool:
    """Whether each Deployment has one pod, whose last login has worked."""
    pods = [
        it["metadata"]
        for it in case.get("pods")["items"]
        if it["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet"
    ]
    count = len(case.get("deployments", "apis/apps/v1")["items"])
    return [case.results(it["name"])[-1:] for it in pods] == [["ok"]] * count


def race(case: Case, secret: str, pod: dict[str, Any], change: Callable[[], object], works: Callable[[], bool]) -> None:
    """Coffer restarts two clients of `secret`, and kubectl two others as soon as the Secret's new password `works`."""
    deploy(case, pod, SIDES["coffer"])
    deploy(case, pod, SIDES["kubectl"], {"coffer.dev/ignored-secrets": secret})
    for _ in range(ROUNDS):
        earlier = values(case, secret)
        change()
        deadline = time.monotonic() + TIMEOUT
        while values(case, secret) == earlier or not works():
            assert time.monotonic() < deadline, "the password has not changed"
            time.sleep(0.05)
        case.kubectl("rollout", "restart", "deployment", *SIDES["kubectl"])
        coffer(case, "rotate", f"es/{secret}", "--status", "--wait")
        until("the new pods", lambda: clients_log_in(case))

    ours, theirs = (case.results(f"{side}-*").count("failed") for side in SIDES)
    # The phase of a pod's loop decides about one failure in each round.
    case.check(f"{ours} failed logins are within that of kubectl's {theirs}", ours <= theirs + 2 * ROUNDS, True)
    case.kubectl("delete", "deployment", *SIDES["kubectl"])

    texts = [case.kubectl("get", "events,externalsecrets,rotations", "-ojson"), case.metrics()]
    texts += [(case.directory / it).read_text() for it in ("operator.log", "commands.log")]
    case.check(
        "a password is shown", any(it["password"] in "".join(texts) for it in (earlier, values(case, secret))), False
    )


def request(case: Case, name: str) -> Callable[[], object]:
    return lambda: case.stack.enter_context(
        subprocess.Popen(
            [COFFER, "rotate", f"es/{name}", "-n", case.name], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
    )


def accepts(login: dict[str, str]) -> bool:
    command = [
        "env",
        f"PGPASSWORD={login['password']}",
        "psql",
        "-Xwqc",
        "",
        f"--host={NODE}",
        "postgres",
        login["username"],
    ]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def add_accounts(case: Case) -> dict[str, str]:
    """Creates the application's user and Coffer's administrator, and returns the former's login."""
    app, admin = (
        {"username": account(case, it), "password": f"Made-up-{it}-of-{case.name}"} for it in ("app", "admin")
    )
    case.postgres.query(f"""CREATE ROLE {app["username"]} LOGIN PASSWORD '{app["password"]}';
        CREATE ROLE {admin["username"]} LOGIN CREATEROLE PASSWORD '{admin["password"]}' IN ROLE pg_signal_backend;
        GRANT {app["username"]} TO {admin["username"]} WITH ADMIN OPTION""")
    case.create("v1", "Secret", "db-admin", stringData=admin)
    case.start_operator()
    return app


def two_logins(case: Case) -> None:
    """No login fails, also after the administrator has changed its own password."""
    add_accounts(case)
    apply(case, example(case, "Coffer, with two logins"))
    until("the first login", case.current)
    deploy(case, sql_client(case), ["web"])

    earlier, pods = values(case, "db-admin"), case.kubectl("get", "pods", "-oname")
    apply(case, example(case, "Coffer's administrator"))
    take_over(case, "db-admin")
    case.check(
        "the administrator's passwords", [accepts(it) for it in (earlier, values(case, "db-admin"))], [False, True]
    )
    case.check("the pods have stayed", case.kubectl("get", "pods", "-oname") == pods, True)

    case.run("--wait")
    case.check(
        "the user and the failed logins", (case.current(), case.results().count("failed")), (account(case, "app_b"), 0)
    )


def in_place(case: Case) -> None:
    """A pod that cannot restart and a copy each keep the password from changing."""
    original = add_accounts(case)
    case.create("v1", "Secret", "db", stringData=original)
    case.create("v1", "ConfigMap", "copy", data={"app.ini": f"password = {original['password']}"})
    case.add_bare_pod()
    apply(case, example(case, "Coffer, in place"))

    for holder in ("Pod/bare", "ConfigMap/copy"):
        until(holder, lambda: holder in case.kubectl("get", "externalsecret/db", "-ojsonpath={.status}"))  # noqa: B023
        case.check(f"the password works beside {holder}", accepts(original), True)
        case.kubectl("delete", holder)
    take_over(case, "db")
    case.check("the passwords", [accepts(it) for it in (original, values(case, "db"))], [False, True])
    race(case, "db", sql_client(case), request(case, "db"), lambda: True)


def static_role(case: Case) -> None:
    """The Secret works again within five seconds of a scheduled rotation, and within one check of one by hand."""
    interval, period = 10, 20
    case.flags.append(f"--login-check-interval={interval}s")
    user = add_accounts(case)["username"]
    bao = OpenBao(case.stack, case.directory, case.prefix, 3600)
    bao.write("database/config/postgres", allowed_roles="*")
    bao.write(f"database/static-roles/{user}", db_name="postgres", username=user, rotation_period="168h")
    case.create("v1", "Secret", "bao", stringData={"token": "root"})
    vault = {
        "server": bao.url,
        "path": "database",
        "version": "v1",
        "auth": {"tokenSecretRef": {"name": "bao", "key": "token"}},
    }
    case.create("external-secrets.io/v1", "SecretStore", "bao", spec={"provider": {"vault": vault}})
    apply(case, example(case, "The store"))
    until("the first delivery", case.record)

    def outage(change: Callable[[], object]) -> float:
        """The seconds from the server's next change until the Secret has it."""
        earlier = values(case, "db")
        change()
        deadline = time.monotonic() + TIMEOUT
        while (login := values(case, "db")) == earlier:
            assert time.monotonic() < deadline, "the Secret stays dead"
            time.sleep(0.05)
        now = time.time()
        changes = re.findall(rf'^([\d.]+) .*ALTER ROLE "{user}"', case.postgres.log.read_text(), re.MULTILINE)
        assert accepts(login)
        return now - float(changes[-1])

    def by_hand() -> None:
        bao.write(f"database/rotate-role/{user}")

    took = outage(by_hand)
    case.check(f"{took:.1f} s after a rotation by hand are within one check", took < 1.2 * interval + 2, True)
    case.run("--status", "--wait")
    race(case, "db", sql_client(case), by_hand, lambda: True)

    case.kubectl("annotate", "externalsecret/db", "coffer.dev/check-interval=1h")
    bao.write(f"database/static-roles/{user}", db_name="postgres", username=user, rotation_period=period)
    coffer(case, "refresh", "es/db")
    took = max(outage(lambda: None) for _ in range(ROUNDS))
    case.check(f"{took:.1f} s after a scheduled rotation are within five", took < 5, True)


def redis_accepts(password: str, port: int = 6379) -> bool:
    command = [str(PEERS.parent / "conda/redis-server/bin/redis-cli"), "-h", NODE, "-p", str(port), "ping"]
    return (
        subprocess.run(command, env={"REDISCLI_AUTH": password}, capture_output=True, check=False).stdout == b"PONG\n"
    )


def redis(case: Case) -> None:
    """One command rotates a server and its clients, with the page's manifests and with those of `coffer setup`."""

    def works() -> bool:
        return redis_accepts(values(case, "cache").get("password", ""))

    import_redis()
    resolve(f"cache.{case.name}.svc")
    case.start_operator()
    case.stack.callback(case.kubectl, "delete", "statefulset/cache", "--wait=false")
    # Some charts list the Secret in a ServiceAccount, which holds no value.
    case.create("v1", "ServiceAccount", "cache", secrets=[{"name": "cache"}])
    # The cluster has no proxy for Services.
    apply(
        case,
        example(case, "The server, from the Secret").replace(
            "      containers:", "      hostNetwork: true\n      containers:"
        ),
    )
    until("the server", works)
    plan = coffer(case, "rotate", "es/cache", "--dry-run").stdout
    case.check("the dry run names the loss", "loses all its data" in plan and "ignored-secrets" not in plan, True)
    race(
        case,
        "cache",
        client(case, REDIS_CLI, "cache", {"REDISCLI_AUTH": "password"}, {}),
        request(case, "cache"),
        works,
    )

    earlier = values(case, "cache")["password"]
    coffer(case, "rotate", "es/cache", "--wait")
    case.check("the passwords", (redis_accepts(earlier), works()), (False, True))

    earlier = values(case, "cache")["password"]
    case.kubectl("delete", "externalsecret/cache", "password/cache")
    until("the deletion", lambda: not values(case, "cache"))
    # With this record, the same password would count as restored, and stay.
    case.kubectl("delete", "secret/cache.generated")
    case.create("v1", "Secret", "cache", stringData={"password": earlier})
    apply(case, coffer(case, "setup", "secret/cache").stdout.replace("keep-for: 24h", "keep-for: 1s"))
    take_over(case, "cache")
    until("the clients", lambda: clients_log_in(case))
    case.check("the passwords after the takeover", (redis_accepts(earlier), works()), (False, True))


def deaf_server(case: Case) -> None:
    """A server that does not take its password from the Secret gets the old one put back, and no client restarts."""
    port, original, log = free_port(), "Made-up-password-of-redis", case.directory / "redis.log"
    flags = ["--bind", NODE, "--port", str(port), "--requirepass", original, "--save", ""]
    printed(
        start(case.stack, log, PEERS.parent / "conda/redis-server/bin/redis-server", *flags), log, "Ready to accept"
    )
    case.start_operator()
    case.create("v1", "Secret", "db", stringData={"password": original})
    deploy(case, client(case, "true", "db", {"REDISCLI_AUTH": "password"}, {}), ["web"])
    pods = case.kubectl("get", "pods", "-oname")

    case.create("generators.external-secrets.io/v1alpha1", "Password", "db", spec={"length": 32, "symbols": 0})
    spec = {
        "target": {"creationPolicy": "Merge"},
        "dataFrom": [{"sourceRef": {"generatorRef": {"kind": "Password", "name": "db"}}}],
    }
    check = {"coffer.dev/check-login": f"redis://{NODE}:{port} after-delivery"}
    case.create("external-secrets.io/v1", "ExternalSecret", "db", RETIRE | check, spec=spec)
    until("the delivery", lambda: values(case, "db")["password"] != original)
    until("the stall", lambda: "were put back" in json.dumps(case.record()))
    case.check("the old password is back", redis_accepts(values(case, "db")["password"], port), True)
    case.check("the report says so", "were put back" in case.run("--status", code=1).stdout, True)
    case.check("the client has stayed", case.kubectl("get", "pods", "-oname") == pods, True)


def signing_key(case: Case) -> None:
    """The pods get each key with the one before it, and an undo brings that back."""

    def in_pod(*expected: str) -> None:
        file = case.directory / "results/keys"
        until("the pod's keys", lambda: file.read_text().split()[: len(expected)] == list(expected))

    case.start_operator()
    apply(case, example(case, "A signing key"))
    first = until("the key", lambda: values(case, "session-key"))["SECRET_KEY"]
    program = "(echo $KEY $FALLBACK >/results/new; mv /results/new /results/keys)"
    pod = client(case, program, "session-key", {"KEY": "SECRET_KEY"}, {})
    fallback = {"name": "session-key.previous", "key": "SECRET_KEY", "optional": True}
    pod["containers"][0]["env"].append({"name": "FALLBACK", "valueFrom": {"secretKeyRef": fallback}})
    deploy(case, pod, ["web"])

    coffer(case, "rotate", "es/session-key")
    until("the end of the restarts", lambda: "Keeping" in case.kubectl("get", "rotation/session-key"))
    in_pod(values(case, "session-key")["SECRET_KEY"], first)
    coffer(case, "rotate", "es/session-key", "--undo")
    in_pod(first)
    case.check("the first key is back", values(case, "session-key")["SECRET_KEY"] == first, True)
