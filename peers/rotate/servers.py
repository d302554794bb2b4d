"""PostgreSQL, an image with SQL clients, and OpenBao."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import CLUSTER
from processes import free_port, printed, start

HERE = Path(__file__).resolve().parent
PEERS = Path(str(shutil.which("psql"))).parent
IMAGE = "docker.io/library/postgres:15"
# The node's address. The cluster has its own network namespace, so the port is free.
DATABASE = {"PGHOST": "10.88.0.1", "PGDATABASE": "postgres"}
ADMINISTRATOR = DATABASE | {"PGUSER": "postgres", "PGPASSWORD": "administrator"}
CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
# The policy of docs/rotation/leases.md.
POLICY = """path "database/creds/app"                     { capabilities = ["read"] }
path "sys/leases/revoke/database/creds/app/*" { capabilities = ["update"] }
path "auth/token/renew-accessor"              { capabilities = ["update"] }
"""


def import_image() -> None:
    """Gives containerd an image with busybox, psql and mariadb."""
    sys.path.append(str(HERE.parent / "node"))
    from images import Layer, image

    layer, needed = Layer(PEERS.parent / "deb/containerd"), ""
    for peer, pattern in [("postgres", "usr/lib/postgresql/*/bin/psql"), ("mariadb", "usr/bin/mariadb")]:
        files = PEERS.parent / "deb" / peer
        (client,) = files.glob(pattern)
        layer.file(f"bin/{client.name}", client)
        libraries = ":".join(map(str, files.glob("**/lib/*-linux-gnu")))
        needed += subprocess.check_output(["ldd", client], env=os.environ | {"LD_LIBRARY_PATH": libraries}, text=True)
    for name, library in {it.name: it for it in map(Path, re.findall(r"(?<=\s)/\S+", needed))}.items():
        layer.file(str(library)[1:] if name.startswith("ld-") else f"usr/lib/{name}", library)
    image(CLUSTER / "images/postgres.tar", [IMAGE], layer, command=["sh"])
    subprocess.run(["ctr", "images", "import", CLUSTER / "images/postgres.tar"], check=True, stdout=subprocess.DEVNULL)


@dataclass
class User:
    """What PostgreSQL's log says about one user. Times are Unix times."""

    name: str
    password: str
    created: float
    logins: list[float]
    failures: list[float]
    dropped: float | None = None

    def __repr__(self) -> str:
        return self.name


class Postgres:
    def __init__(self, stack: ExitStack, logs: Path) -> None:
        directory, self.log = stack.enter_context(tempfile.TemporaryDirectory()), logs / "postgres.log"
        process = start(
            stack, self.log, HERE / "postgres.sh", PEERS / "postgres", directory, DATABASE["PGHOST"], "5432"
        )
        printed(process, self.log, "ready to accept connections")

    def query(self, statement: str) -> list[str]:
        return subprocess.check_output(["psql", "-XAtc", statement], env=os.environ | ADMINISTRATOR, text=True).split()

    def existing(self, prefix: str) -> list[str]:
        return self.query(f"SELECT rolname FROM pg_roles WHERE starts_with(rolname, '{prefix}') ORDER BY oid")

    def history(self, prefix: str) -> list[User]:
        """Every user whose name starts like this, in the order of their creation."""
        users: dict[str, User] = {}
        for time, name, message in re.findall(r"^([\d.]+) \[(\S*)\] (.*)", self.log.read_text(), re.MULTILINE):
            if found := re.search(rf"""^LOG: .*CREATE ROLE "({prefix}[\w-]+)".* PASSWORD '(.*?)'""", message):
                users[found[1]] = User(found[1], found[2], float(time), [], [])
            elif found := re.search(rf'^LOG: .*DROP ROLE IF EXISTS "({prefix}[\w-]+)"', message):
                users[found[1]].dropped = float(time)
            elif name.startswith(prefix) and message.startswith("FATAL"):
                users[name].failures.append(float(time))
            elif name.startswith(prefix) and "connection authorized" in message:
                users[name].logins.append(float(time))
        return list(users.values())


class OpenBao:
    """A server whose database role `app` creates users with this prefix. Logins last as long as leases."""

    def __init__(self, stack: ExitStack, directory: Path, prefix: str, lifetime: int) -> None:
        address, log = f"127.0.0.1:{free_port()}", directory / "bao.log"
        self.url, self.lifetime = f"http://{address}", lifetime
        flags = ["-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={address}"]
        printed(start(stack, log, "bao", "server", *flags), log, "Root Token")
        self.key = re.findall(r"Unseal Key: (\S+)", log.read_text())[0]
        self.write("sys/mounts/database", type="database")
        self.write(
            "database/config/postgres",
            plugin_name="postgresql-database-plugin",
            connection_url=f"postgresql://{{{{username}}}}:{{{{password}}}}@{DATABASE['PGHOST']}/postgres",
            username=ADMINISTRATOR["PGUSER"],
            password=ADMINISTRATOR["PGPASSWORD"],
            username_template=prefix + "{{random 16}}",
            allowed_roles="app",
        )
        self.role()
        self.policy(POLICY)
        self.write("sys/auth/approle", type="approle")
        self.write("auth/approle/role/coffer", role_id="coffer", token_policies="coffer", token_ttl=lifetime)
        self.secret_id = self.write("auth/approle/role/coffer/secret-id")["data"]["secret_id"]

    def write(self, path: str, **fields: Any) -> Any:
        request = urllib.request.Request(
            f"{self.url}/v1/{path}", json.dumps(fields).encode(), {"X-Vault-Token": "root"}
        )
        with urllib.request.urlopen(request) as response:
            return json.loads(response.read() or "null")

    def role(self, statement: str = CREATE, maximum: int = 86400) -> None:
        lifetimes = {"default_ttl": self.lifetime, "max_ttl": maximum}
        self.write("database/roles/app", db_name="postgres", creation_statements=[statement], **lifetimes)

    def policy(self, text: str) -> None:
        self.write("sys/policies/acl/coffer", policy=text)
