"""What `coffer setup -A` does for tenants that lie, and for any order of its files. It needs no pod."""

import json
import os
import random
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from cluster import COFFER, get, kubectl
from databases import MySQL
from passwords import NODE
from processes import until
from servers import Postgres
from whole_cluster import (
    Chart,
    clean_up,
    create,
    finished_rotations,
    postgres_accepts,
    psql,
    run_script,
    setup,
    shorten,
    values,
)

ODD_NAME = "x'; DROP ROLE y; --"


def url(user: str, password: str, address: str = NODE, engine: str = "postgresql", database: str = "postgres") -> str:
    return f"{engine}://{quote(user, safe='')}:{quote(password, safe='')}@{address}/{database}"


def contents(directory: Path) -> dict[str, bytes]:
    return {str(it.relative_to(directory)): it.read_bytes() for it in directory.rglob("*") if it.is_file()}


def run(postgres: Postgres, logs: Path) -> None:
    logs.mkdir()
    with ExitStack() as stack:
        chart = Chart(stack, logs / "operator.log")
        chart.upgrade()
        mariadb = MySQL(stack, "mariadb", logs, NODE, ["--skip-ssl"])
        namespaces = ["first", "second", "liar", "odd"]
        for name in namespaces:
            kubectl("create", "namespace", name)

        tenants_and_orders(postgres, mariadb, chart, logs)
        own_values_reach_their_server()
        fewer_privileges(mariadb)
        clean_up(postgres, *namespaces)


def tenants_and_orders(postgres: Postgres, mariadb: MySQL, chart: Chart, logs: Path) -> None:
    password, odd = "Made by hand: 7 & long enough", "Made-by-hand-8-for-the-odd-one"
    of_mysql = "Made-by-hand-7/for-MariaDB"
    postgres.query(f"""CREATE ROLE first LOGIN PASSWORD '{password}'; CREATE ROLE victim LOGIN PASSWORD 'unknown';
        CREATE ROLE y; CREATE ROLE "{ODD_NAME}" LOGIN PASSWORD '{odd}'""")
    mariadb.query(f"""CREATE DATABASE my_first; CREATE USER first IDENTIFIED BY '{of_mysql}';
        GRANT SELECT, INSERT ON my_first.* TO first""")
    of_mariadb = url("first", of_mysql, f"{NODE}:{mariadb.port}", "mysql", "my_first")
    places = {
        ("first", "db"): {"PG": url("first", password), "MYSQL": of_mariadb, "TOKEN": "only-for-first"},
        ("first", "job"): {"PG": url("first", password)},
        ("second", "db"): {"PG": url("first", password)},
        ("second", "blog"): {"MYSQL": of_mariadb},
        ("odd", "db"): {"PG": url(ODD_NAME, odd)},
    }
    for (namespace, name), data in places.items():
        create(namespace, "v1", "Secret", name, stringData=data)
        # The oldest Secret of a credential gets its generator.
        time.sleep(1)

    with socket.create_server(("127.0.0.1", 0)) as foreign:
        address = f"127.0.0.1:{foreign.getsockname()[1]}"
        create("liar", "v1", "Secret", "role", stringData={"PG": url("victim", "A-guess-7-at-the-password")})
        create("liar", "v1", "Secret", "host", stringData={"PG": url("victim", "A-guess-8-at-the-password", address)})
        flags = ["-A", f"--server={NODE}", f"--server={NODE}:{mariadb.port}"]
        folder = logs / "rotation"
        summary = setup(folder, *flags, code=1)
        print(summary, flush=True)
        foreign.setblocking(False)
        with suppress(BlockingIOError):
            foreign.accept()
            raise AssertionError("setup has connected to a host that a tenant has named")

    assert "liar/role: its password does not log in" in summary and "liar/host: its server is not named" in summary
    files = contents(folder)
    assert not any(b"victim" in text or b"liar" in text for name, text in files.items() if name != "SUMMARY.txt")
    assert setup(folder, *flags, code=1) == summary and contents(folder) == files
    shorten(folder, {"keep-for: 24h": "keep-for: 1s"})
    shortened = contents(folder)
    setup(folder, *flags, code=1)
    assert contents(folder) == shortened, "a file was overwritten"
    print("passed: setup: no generator for another team's role or a foreign host; the same bytes twice", flush=True)

    def check_logins() -> None:
        for (namespace, name), data in places.items():
            for key in data.keys() - {"TOKEN"}:
                # A password can end between its read and the login, if the Secret has got another meanwhile.
                while not accepts(mariadb, text := values(namespace, name)[key]):
                    assert text != values(namespace, name)[key], f"the key {key} of {namespace}/{name} does not log in"

    seed = int(os.environ.get("COFFER_SEED", "1"))
    chart.upgrade(f"--values={folder}/values.yaml")
    steps = sorted(it for it in folder.glob("*/**/*") if it.suffix in (".yaml", ".sh") and it.stem != "kustomization")
    random.Random(seed).shuffle(steps)
    # The other namespace comes last, long after the first one could have ended the passwords.
    late = [it for it in steps if it.parent.name == "second"]
    for step in [*(it for it in steps if it not in late), None, *late, *reversed(steps)]:
        if step is None:
            until("a takeover", lambda: values("first", "job")["PG"] != places["first", "job"]["PG"])
            until("another", lambda: values("first", "db")["MYSQL"] != of_mariadb)
            for _ in range(20):
                check_logins()
                time.sleep(2)
        elif step.suffix == ".yaml":
            kubectl("apply", "-f", str(step))
        else:
            is_mysql = step.name.startswith("mysql")
            run_script(step, mariadb.client(mariadb.superuser) if is_mysql else psql("postgres", "administrator"))
        check_logins()

    def has_finished() -> bool:
        check_logins()
        (logs / "table").write_text(kubectl("get", "rotations,externalsecrets", "-A", "-owide"))
        finished = finished_rotations()
        return all(finished.get(it) for it in ("first/db", "first/db-login", "second/db", "odd/db"))

    until("the takeovers", has_finished)
    assert not any(accepts(mariadb, it) for data in places.values() for key, it in data.items() if key != "TOKEN")
    assert postgres.existing("y") == ["y"] and "only-for-first" not in str(values("first", "db-shared"))
    print(f"passed: setup: {len(steps)} files in the order of seed {seed} and again, with no broken login", flush=True)


def accepts(mariadb: MySQL, text: str) -> bool:
    parts = urlsplit(text)
    user, password = unquote(str(parts.username)), unquote(str(parts.password))
    if parts.scheme == "mysql":
        return mariadb.accepts({"username": user, "password": password, "database": "my_first"})
    return postgres_accepts(user, password)


def own_values_reach_their_server() -> None:
    """An isolated namespace may check its generator's values at that generator's host, and no others."""
    path = "/apis/external-secrets.io/v1/namespaces/odd/externalsecrets/db"
    earlier = values("odd", "db")
    plain = (
        'postgresql://{{ .username | urlquery | replace "+" "%20" }}:@PASSWORD@@' + f"{NODE}/postgres?sslmode=disable"
    )

    def deliver(password: str) -> None:
        patch = {
            "metadata": {"annotations": {"coffer.dev/check-login": "url-key=PG", "force-sync": str(time.time())}},
            "spec": {"target": {"template": {"data": {"PG": plain.replace("@PASSWORD@", password)}}}},
        }
        kubectl("patch", "-n", "odd", "externalsecret/db", "--type=merge", "-p", json.dumps(patch))

    deliver("{{ .password }}")
    until("the checked delivery", lambda: "sslmode" in values("odd", "db")["PG"])
    assert values("odd", "db") != earlier
    deliver("another-value-of-the-namespace")
    until("the refusal", lambda: "the namespace is isolated" in str(get(path)["status"]))
    print("passed: setup: an isolated login check sends only its generator's values to that server", flush=True)


def fewer_privileges(mariadb: MySQL) -> None:
    mariadb.query(
        """CREATE USER reader IDENTIFIED BY 'Made-by-hand-9'; GRANT SELECT, SHOW VIEW ON my_first.* TO reader"""
    )
    address = f"{NODE}:{mariadb.port}"
    create(
        "liar",
        "v1",
        "Secret",
        "reader",
        stringData={"URL": url("reader", "Made-by-hand-9", address, "mysql", "my_first")},
    )
    command = [COFFER, "setup", "-n", "liar", "secret/reader", "--role"]
    assert subprocess.run(command, capture_output=True, check=False).returncode == 2
    done = subprocess.run([*command, f"--server={address}"], capture_output=True, text=True, check=True)
    assert "privileges: - SELECT - SHOW VIEW role: reader" in " ".join(done.stdout.split()), done.stdout
    print("passed: setup: new logins of MariaDB get only the privileges of their account", flush=True)
