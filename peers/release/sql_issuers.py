"""PostgreSQL and MariaDB as issuers of logins and passwords."""

import errno
import json
import os
import select
import socket
import socketserver
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from issuers import ADMINISTRATOR, PEERS, SERVERS, Credential, Issuer, Values, serve, until


class Forwarder(socketserver.ThreadingTCPServer):
    """Gives a database its fixed address."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], upstream: tuple[str, int]) -> None:
        super().__init__(address, socketserver.BaseRequestHandler)
        self.upstream = upstream

    def finish_request(self, request: Any, client_address: Any) -> None:
        with suppress(ConnectionError), socket.create_connection(self.upstream) as upstream:
            while packet := (source := select.select([request, upstream], [], [])[0][0]).recv(65536):
                (upstream if source is request else request).sendall(packet)


class Database(Issuer):
    generator_kind = "DatabaseLogin"
    # Linux gives no client a port this low.
    port: int
    # Selects the name, the password's hash and 1 or 0 for each login, separated by blanks.
    list_logins: str

    def __init__(self, stack: ExitStack, logs: Path, host: str) -> None:
        self.host = host
        self.server = SERVERS[self.name](stack, self.name, logs)
        self.server.query("CREATE DATABASE shop")
        serve(stack, until(f"another run to free {self.host}:{self.port}", self.listen))

    def listen(self) -> Forwarder | None:
        try:
            return Forwarder((self.host, self.port), (self.server.host, self.server.port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return None
            raise

    def generator_spec(self, role: str) -> dict[str, Any]:
        return {
            "engine": self.server.engine,
            "host": self.host,
            "port": self.port,
            "database": "shop",
            "role": role,
            "adminSecretRef": {"name": "admin"},
            # Each start of the server has a new CA.
            "tls": {"mode": "require"},
        }

    def credentials(self) -> list[Credential]:
        rows = (row.split() for row in self.server.query(self.list_logins))
        return [Credential(name.rpartition("_")[0], f"{name} {digest}", state == "1") for name, digest, state in rows]

    def accepts(self, values: Values) -> bool:
        return bool(self.server.accepts(values))

    def restore(self, dump: str) -> None:
        self.server.query(dump)


class PostgreSQL(Database):
    name = "postgres"
    port = 25432
    list_logins = """SELECT concat_ws(' ', rolname, md5(coalesce(rolpassword, '')), rolcanlogin::int)
        FROM pg_authid WHERE rolname ~ '_[a-z]$'"""

    def install(self, roles: Iterable[str]) -> None:
        password = ADMINISTRATOR["password"]
        self.server.query(f"CREATE ROLE coffer LOGIN CREATEROLE PASSWORD '{password}' IN ROLE pg_signal_backend")
        for role in roles:
            self.server.query(f"CREATE ROLE {role}; GRANT {role} TO coffer WITH ADMIN OPTION")

    def allow_changes(self, is_allowed: bool) -> None:
        self.server.query(f"ALTER ROLE coffer {'CREATEROLE' if is_allowed else 'NOCREATEROLE'}")

    def dump(self) -> str:
        files = PEERS / "postgres"
        (program,) = files.glob("usr/lib/postgresql/*/bin/pg_dumpall")
        libraries = ":".join(map(str, files.glob("**/*-linux-gnu")))
        variables = {"LD_LIBRARY_PATH": libraries, "PGPASSWORD": self.server.superuser["password"]}
        address = [f"--host={self.server.host}", f"--port={self.server.port}", "--username=postgres"]
        dump = subprocess.check_output([program, "--roles-only", *address], env=os.environ | variables, text=True)

        # Every new server has these two roles.
        built_in = ("ROLE postgres", "ROLE manager", "TO manager")
        statements = [line for line in dump.splitlines() if line.endswith(";")]
        return "\n".join(line for line in statements if not any(words in line for words in built_in))


class MariaDB(Database):
    name = "mariadb"
    port = 23306
    list_logins = """SELECT CONCAT_WS(' ', User, MD5(JSON_VALUE(Priv, '$.authentication_string')),
        Priv NOT LIKE '%"account_locked":true%') FROM mysql.global_priv WHERE User RLIKE '_[a-z]$'"""

    def __init__(self, stack: ExitStack, logs: Path, host: str) -> None:
        super().__init__(stack, logs, host)
        # On a busy machine, a client can stall for longer than the default of 10 seconds.
        self.server.query("SET GLOBAL connect_timeout = 120")

    def install(self, roles: Iterable[str]) -> None:
        self.server.query(f"""CREATE USER coffer IDENTIFIED BY '{ADMINISTRATOR["password"]}';
            GRANT CREATE USER, PROCESS, CONNECTION ADMIN ON *.* TO coffer;
            GRANT ALL ON shop.* TO coffer WITH GRANT OPTION;
            GRANT ALL ON coffer.* TO coffer;
            GRANT SELECT ON mysql.global_priv TO coffer""")

    def allow_changes(self, is_allowed: bool) -> None:
        grant = "GRANT CREATE USER ON *.* TO coffer"
        revoke = "REVOKE CREATE USER ON *.* FROM coffer"
        self.server.query(grant if is_allowed else revoke)

    def dump(self) -> str:
        query = self.server.query
        if not query("SHOW DATABASES LIKE 'coffer'"):
            return ""

        statements = ["CREATE DATABASE coffer", "USE coffer"]
        for table in query("SHOW TABLES IN coffer"):
            statements.append("\n".join(query(f"SHOW CREATE TABLE coffer.{table}")).partition("\t")[2])
        for row in query("SELECT HEX(name), HEX(mark) FROM coffer.logins"):
            name, mark = row.split()
            statements.append(f"INSERT INTO logins VALUES (X'{name}', X'{mark}')")
        for user in query("SELECT User FROM mysql.global_priv WHERE User RLIKE '^coffer$|_[a-z]$'"):
            statements += query(f"SHOW CREATE USER {user}; SHOW GRANTS FOR {user}")
        return ";\n".join(statements)


class Accounts(Issuer):
    """The existing accounts ROLE_user, whose two passwords take turns.

    They share the server and the administrator of `mariadb`, whose dump has their marks.
    """

    name = "account"
    generator_kind = "DatabaseLogin"
    accounts = "mysql.global_priv WHERE User RLIKE '_user$'"

    def __init__(self, mariadb: MariaDB) -> None:
        self.mariadb = mariadb
        self.server = mariadb.server

    def install(self, roles: Iterable[str]) -> None:
        for role in roles:
            password = self.original(role)["password"]
            self.server.query(f"CREATE USER {role}_user IDENTIFIED BY '{password}'; GRANT ALL ON shop.* TO {role}_user")

    def original(self, role: str) -> Values:
        return {"username": f"{role}_user", "password": f"7Qx2-{role}-by-hand", "database": "shop"}

    def keep_only(self, values: Values) -> None:
        self.server.query(f"ALTER USER {values['username']} IDENTIFIED BY '{values['password']}'")

    def generator_spec(self, role: str) -> dict[str, Any]:
        spec = self.mariadb.generator_spec(role)
        del spec["role"]
        return spec | {"user": f"{role}_user"}

    def allow_changes(self, is_allowed: bool) -> None:
        self.mariadb.allow_changes(is_allowed)

    def credentials(self) -> list[Credential]:
        found = []
        for row in self.server.query(f"SELECT User, Priv FROM {self.accounts}"):
            user, text = row.split("\t")
            account = json.loads(text)
            # An empty item of `auth_or` stands for the account's own method.
            for method in filter(None, [account, *account.get("auth_or", [])]):
                found.append(Credential(user.removesuffix("_user"), method["authentication_string"], is_valid=True))
        return found

    def accepts(self, values: Values) -> bool:
        return self.mariadb.accepts(values)

    def dump(self) -> str:
        statements = []
        for user in self.server.query(f"SELECT User FROM {self.accounts}"):
            statements += self.server.query(f"SHOW CREATE USER {user}; SHOW GRANTS FOR {user}")
        return ";\n".join(statements)

    def restore(self, dump: str) -> None:
        self.server.query(dump)
