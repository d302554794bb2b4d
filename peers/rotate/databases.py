"""PostgreSQL, MariaDB and MySQL with TLS, a log of all statements, and an administrator that is no superuser.

That administrator has the privileges that docs/rotation/databases.md names.
"""

import getpass
import os
import shutil
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from processes import free_port, printed, start

PEERS = Path(str(shutil.which("psql"))).parent
MANAGER = {"username": "manager", "password": 'it\'s "the" manager; пароль'}


def certify(directory: Path, host: str, names: Sequence[str] = ()) -> str:
    """Writes server.crt and server.key, and returns their CA."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    leaf = f"-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{host}"
    leaf += "".join(f",DNS:{it}" for it in names)
    for name, flags in [("ca", "-subj /CN=ca"), ("server", f"-subj /CN={host} {leaf}")]:
        command = f"{request} -keyout {name}.key -out {name}.crt {flags}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    return (directory / "ca.crt").read_text()


class Server(ABC):
    engine: str
    mark: str
    superuser: dict[str, str]

    def __init__(
        self, stack: ExitStack, name: str, logs: Path, host: str = "127.0.0.1", names: Sequence[str] = ()
    ) -> None:
        """Its certificate is for `host` and these DNS `names`."""
        self.name, self.host, self.port, self.log = name, host, free_port(), logs / f"{name}-{host}.log"
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.authority = certify(self.directory, host, names)
        self.start(stack)

    @abstractmethod
    def start(self, stack: ExitStack) -> None: ...

    @abstractmethod
    def client(self, login: dict[str, str]) -> list[str]:
        """The command that runs the statements of its input."""

    @abstractmethod
    def add_application(self, role: str, database: str) -> None: ...

    @abstractmethod
    def enabled(self) -> list[str]:
        """All users that can log in."""

    @abstractmethod
    def is_statement(self, packet: bytes) -> bool: ...

    def quote(self, name: str) -> str:
        return self.mark + name.replace(self.mark, 2 * self.mark) + self.mark

    def attempt(self, statements: str, login: dict[str, str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.client(login), input=statements, capture_output=True, encoding="utf-8", check=False)

    def query(self, statements: str, login: dict[str, str] | None = None) -> list[str]:
        done = self.attempt(statements, login or self.superuser)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    def accepts(self, login: dict[str, str]) -> bool:
        return self.attempt("SELECT 1", login).returncode == 0


class PostgreSQL(Server):
    engine, mark = "postgresql", '"'

    def start(self, stack: ExitStack) -> None:
        self.superuser = {"username": "postgres", "password": "administrator", "database": "postgres"}
        files = PEERS / "postgres" if self.name == "postgres" else PEERS.parent / "conda" / self.name
        script = Path(__file__).resolve().with_name("postgres.sh")
        # The build of conda-forge has absolute paths, so the script could not run a copy of it as another user.
        user = [] if self.name == "postgres" else ["unshare", "--map-user=nobody"]
        process = start(stack, self.log, *user, script, files, self.directory, self.host, str(self.port))
        printed(process, self.log, "ready to accept connections")
        rules = "host all plaintext samenet password\nhost all all samenet scram-sha-256\n"
        (self.directory / "data/pg_hba.conf").write_text(rules)
        self.query(f"""SET log_statement = none;
            CREATE ROLE manager LOGIN CREATEROLE PASSWORD $${MANAGER["password"]}$$ IN ROLE pg_signal_backend;
            ALTER SYSTEM SET ssl = on; ALTER SYSTEM SET ssl_cert_file = '../server.crt';
            ALTER SYSTEM SET ssl_key_file = '../server.key'; ALTER ROLE manager SET log_statement = 'all';
            SELECT pg_reload_conf()""")
        printed(process, self.log, 'parameter "ssl" changed')

    def client(self, login: dict[str, str]) -> list[str]:
        address = [f"--host={self.host}", f"--port={self.port}", login["database"], login["username"]]
        return ["env", f"PGPASSWORD={login['password']}", "psql", "-XAtqw", "-vON_ERROR_STOP=1", *address]

    def add_application(self, role: str, database: str) -> None:
        role = self.quote(role)
        self.query(f"""CREATE ROLE {role}; CREATE DATABASE {self.quote(database)} OWNER {role};
            GRANT {role} TO manager WITH ADMIN OPTION""")

    def enabled(self) -> list[str]:
        return self.query("SELECT rolname FROM pg_roles WHERE rolcanlogin")

    def is_statement(self, packet: bytes) -> bool:
        return packet.startswith(b"Q")


class MySQL(Server):
    engine, mark = "mysql", "`"

    def __init__(
        self, stack: ExitStack, name: str, logs: Path, host: str = "127.0.0.1", flags: Sequence[str] = ()
    ) -> None:
        """The server gets these `flags` last, so they override the others."""
        self.flags = flags
        super().__init__(stack, name, logs, host)

    def start(self, stack: ExitStack) -> None:
        self.superuser = {"username": "super", "password": "administrator", "database": "mysql"}
        home, is_mariadb = self.directory, self.name == "mariadb"
        flags = ["--no-defaults", f"--datadir={home}/data", f"--user={getpass.getuser()}", "--innodb-use-native-aio=0"]
        # A server that starts deletes the temporary tables of every other one in the same directory.
        flags.append(f"--tmpdir={home}")
        if is_mariadb:
            files = PEERS.parent / "deb/mariadb/usr"
            flags += [f"--basedir={files}", "--innodb-log-file-size=8M"]
            initialize = [f"{files}/bin/mariadb-install-db", *flags, "--skip-test-db", "--force"]
        else:
            flags += ["--skip-log-bin", "--loose-mysqlx=0"]
            initialize = ["mysqld", *flags, "--initialize-insecure"]
        variables = os.environ | {"MYSQLD_BOOTSTRAP": str(PEERS / "mariadbd")}
        with self.log.open("a") as log:
            subprocess.run(initialize, env=variables, check=True, stdout=log, stderr=log)
        (home / "init.sql").write_text(
            "CREATE USER super IDENTIFIED BY 'administrator';\nGRANT ALL ON *.* TO super WITH GRANT OPTION;\n"
        )
        flags += [f"--bind-address={self.host}", f"--port={self.port}", f"--socket={home}/socket"]
        flags += [f"--ssl-cert={home}/server.crt", f"--ssl-key={home}/server.key", f"--init-file={home}/init.sql"]
        flags += [f"--general-log-file={self.log}", "--innodb-flush-log-at-trx-commit=0"]
        process = start(stack, self.log, "mariadbd" if is_mariadb else "mysqld", *flags, *self.flags)
        printed(process, self.log, "ready for connections")
        password = MANAGER["password"].replace("'", "''")
        self.query(f"""CREATE USER manager IDENTIFIED BY '{password}';
            GRANT CREATE USER, PROCESS, {"CONNECTION ADMIN" if is_mariadb else "CONNECTION_ADMIN"} ON *.* TO manager;
            GRANT SELECT ON mysql.{"global_priv" if is_mariadb else "user"} TO manager;
            GRANT ALL ON coffer.* TO manager; SET GLOBAL general_log = 1""")

    def client(self, login: dict[str, str]) -> list[str]:
        (plugins,) = PEERS.parent.glob("deb/mariadb/usr/lib/*/libmariadb3/plugin")
        flags = ["--no-defaults", "-Nrn", "--ssl", "--default-character-set=utf8mb4", f"--plugin-dir={plugins}"]
        flags += [f"--host={self.host}", f"--port={self.port}", f"--user={login['username']}", "--binary-mode"]
        return ["mariadb", *flags, f"--password={login['password']}", login["database"]]

    def add_application(self, role: str, database: str) -> None:
        name = self.quote(database)
        self.query(f"CREATE DATABASE {name}; GRANT ALL ON {name}.* TO manager WITH GRANT OPTION")

    def enabled(self) -> list[str]:
        if self.name == "mariadb":
            return self.query("""SELECT User FROM global_priv WHERE Priv NOT LIKE '%"account_locked":true%'""")
        return self.query("SELECT User FROM user WHERE account_locked = 'N'")

    def is_statement(self, packet: bytes) -> bool:
        return packet[3:5] == b"\0\3"


SERVERS: dict[str, type[Server]] = {
    "postgres": PostgreSQL,
    "postgres-18": PostgreSQL,
    "mariadb": MySQL,
    "mysql": MySQL,
}
