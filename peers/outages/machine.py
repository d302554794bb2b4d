"""Processes, ports, names and certificates. All files are in the working directory."""

import ctypes
import http.client
import itertools
import json
import os
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

Json = dict[str, Any]

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
# For a step of a set-up, whose time is no result.
SETUP_SECONDS = 400
# Nothing else listens in the namespace, and ephemeral ports begin above these.
# OpenBao also takes the port after each of its own.
PORTS = itertools.count(20000, 2)
NAMES: dict[str, tuple[str, ...]] = {}
NAMES_LOCK = threading.Lock()


def isolate() -> None:
    """Must precede the first thread."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create namespaces; this suite needs root")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    resolve("localhost", "127.0.0.1")
    run("mount", "--bind", "hosts", "/etc/hosts")


def resolve(name: str, *addresses: str) -> None:
    with NAMES_LOCK:
        NAMES[name] = addresses
        Path("hosts").write_text("".join(f"{it} {host}\n" for host, own in NAMES.items() for it in own))


def free_port() -> int:
    return next(PORTS)


def run(*command: str, check: bool = True) -> str:
    """Returns both outputs."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert not (check and done.returncode), f"{' '.join(command)}: {done.stdout}"
    return done.stdout


def certify(name: str, authority: str = "") -> None:
    """Writes NAME.crt and NAME.key: a CA, or with `authority` a certificate for 127.0.0.1 and *.lab.test."""
    command = f"openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name}"
    if authority:
        command += f" -CA {authority}.crt -CAkey {authority}.key -addext basicConstraints=CA:FALSE"
        command += " -addext subjectAltName=IP:127.0.0.1,DNS:*.lab.test,DNS:localhost"
    run(*command.split(), "-keyout", f"{name}.key", "-out", f"{name}.crt")


def until(what: str, holds: Callable[[], object], seconds: float = SETUP_SECONDS) -> float:
    """Returns the seconds that it took."""
    start = time.monotonic()
    while not holds():
        assert time.monotonic() < start + seconds, f"waited {seconds} s in vain until {what}"
        time.sleep(1)
    return time.monotonic() - start


def connect(origin: str, timeout: float | None) -> http.client.HTTPConnection:
    scheme, host = origin.split("://")
    if scheme == "http":
        return http.client.HTTPConnection(host, timeout=timeout)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("ca.crt")
    return http.client.HTTPSConnection(host, timeout=timeout, context=context)


def call(
    origin: str, path: str, method: str = "GET", body: Json | None = None, headers: dict[str, str] | None = None
) -> tuple[int, Any]:
    """The status, or 0 without a response, and the JSON or text."""
    with closing(connect(origin, 70)) as connection:
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers or {})
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
    return response.status, json.loads(text) if text.startswith("{") else text


class Process(subprocess.Popen[bytes]):
    """It writes to NAME.log, and is killed with `stack`."""

    def __init__(self, stack: ExitStack, name: str, *command: str, **variables: str) -> None:
        self.file = Path(f"{name}.log")
        environment = {"PATH": os.environ["PATH"], "HOME": os.getcwd(), **variables}
        with self.file.open("a") as log:
            super().__init__(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        stack.callback(self.end)

    def end(self) -> None:
        self.kill()
        self.wait()

    def log(self, *texts: str) -> list[str]:
        """The lines that have all these texts."""
        return [line for line in self.file.read_text().splitlines() if all(it in line for it in texts)]

    def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        until(what, lambda: self.poll() is not None or holds())
        assert self.poll() is None, f"{self.file.stem} has exited: {self.log()[-5:]}"

    def mebibytes(self, field: str) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) / 1024
