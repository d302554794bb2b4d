"""Namespaces whose generator, ExternalSecret and target are all named `db`. They need no node."""

import base64
import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import roles
from databases import MANAGER, Server
from processes import TIMEOUT, printed, start, until

COFFER = os.environ["COFFER_BINARY"]
GROUPS = {
    "AccessKey": "generators.coffer.dev/v1alpha1",
    "DatabaseLogin": "generators.coffer.dev/v1alpha1",
    "Deployment": "apps/v1",
    "ExternalSecret": "external-secrets.io/v1",
    "GeneratorState": "generators.external-secrets.io/v1alpha1",
    "HttpCredential": "generators.coffer.dev/v1alpha1",
    "PushSecret": "external-secrets.io/v1alpha1",
    "Rotation": "coffer.dev/v1alpha1",
    "SecretStore": "external-secrets.io/v1",
}
GENERATOR = {"apiVersion": GROUPS["DatabaseLogin"], "kind": "DatabaseLogin", "name": "db"}
SECRET_KEYS = {"password", "secret_access_key", "token"}


def start_api(stack: ExitStack, log: Path) -> str:
    """The URL of a proxy to the cluster. A kubectl for each request would take most of the CPU."""
    printed(start(stack, log, "kubectl", "proxy", "--port=0"), log, "\n")
    return "http://" + str(re.findall(r"serve on (\S+)", log.read_text())[0])


def request(api: str, method: str, path: str, body: Any) -> Any:
    """The response, or None if the object to get does not exist."""
    headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    message = urllib.request.Request(f"{api}/{path}", body and json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.urlopen(message) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        assert (method, error.code) == ("GET", 404), f"{method} {path}: {error.read().decode()}"
        return None


class Namespace(ExitStack, ABC):
    """Each issuer has a subclass, which queries the server and not Coffer."""

    generator = GENERATOR

    def __init__(self, api: str, name: str, log: Path) -> None:
        super().__init__()
        self.api, self.name, self.log = api, name, log
        self.starts = 0
        self.flags: Sequence[str] = ()
        # None of these passwords may appear in these logs.
        self.passwords: set[str] = set()
        self.logs = [log]
        request(api, "POST", "api/v1/namespaces", {"metadata": {"name": name}})

    @abstractmethod
    def accepts(self, login: dict[str, str]) -> bool: ...

    @abstractmethod
    def valid(self) -> list[str]:
        """For each valid credential of the application, the name that it or its user has on the server."""

    def start_operator(self, **variables: str) -> None:
        flags = [f"--namespace={self.name}", f"--rotation-namespaces={self.name}", "--rotation-settling-time=1s"]
        flags += ["--restart-probation=2s", "--metrics-addr=0", "--live-addr=0", "-vvv", *self.flags]
        flags.append(f"--kubeconfig={roles.install('operator', self.name, roles.rotating(self.name))}")
        self.operator = start(self, self.log, COFFER, "operator", *flags, **variables)
        self.starts += 1

    def send(self, method: str, kind: str, name: str = "", body: Any = None) -> Any:
        group = f"apis/{GROUPS[kind]}" if kind in GROUPS else "api/v1"
        return request(self.api, method, f"{group}/namespaces/{self.name}/{kind.lower()}s/{name}".rstrip("/"), body)

    def create(self, kind: str, name: str, annotations: Any = None, **fields: Any) -> None:
        metadata = {"name": name, "annotations": annotations}
        self.send(
            "POST", kind, "", {"apiVersion": GROUPS.get(kind, "v1"), "kind": kind, "metadata": metadata, **fields}
        )

    def configure(self, **spec: Any) -> None:
        self.send("PATCH", self.generator["kind"], "db", {"spec": spec})

    def add_external_secret(self, name: str = "db", is_traced: bool = True) -> None:
        spec = {"refreshInterval": "24h", "dataFrom": [{"sourceRef": {"generatorRef": self.generator}}]}
        self.create("ExternalSecret", name, {"coffer.dev/retire": "when-unused"} if is_traced else None, spec=spec)

    def delete_external_secret(self) -> None:
        self.send("DELETE", "ExternalSecret", "db")
        until("the deletions", lambda: not (self.send("GET", "ExternalSecret", "db") or self.login() or self.states()))

    def hold(self, login: dict[str, str]) -> None:
        """Keeps a credential in use until the Secret `copy` is deleted."""
        self.create("Secret", "copy", stringData={key: login[key] for key in SECRET_KEYS & login.keys()})

    def refresh(self) -> None:
        self.send("PATCH", "ExternalSecret", "db", {"metadata": {"annotations": {"force-sync": str(time.time())}}})

    def login(self) -> dict[str, str]:
        """The values of the target, if it exists."""
        data = (self.send("GET", "Secret", "db") or {}).get("data", {})
        login = {key: base64.b64decode(value).decode() for key, value in data.items()}
        self.passwords |= {login[key] for key in SECRET_KEYS & login.keys()}
        return login

    def next_login(self, earlier: dict[str, str]) -> dict[str, str]:
        return until("the next login", lambda: login if (login := self.login()) != earlier else None)

    def states(self) -> list[Any]:
        return list(self.send("GET", "GeneratorState")["items"])

    def record(self) -> Any:
        companion = self.send("GET", "Secret", "db.previous")
        return json.loads(companion["metadata"]["annotations"]["coffer.dev/rotation"]) if companion else {}

    def is_finished(self) -> bool:
        return self.record().get("stage") == "finished" and len(self.states()) == 1

    def settle(self) -> dict[str, str]:
        """Waits for the end of the rotation, and returns the only login that is valid."""
        until("the end of the rotation", self.is_finished)
        login = until("the target", self.login)
        assert len(self.valid()) == 1 and self.accepts(login), self.valid()
        return login

    def rotate(self, *flags: str, code: int = 0) -> str:
        command = [COFFER, "rotate", "es/db", "-n", self.name, f"--timeout={TIMEOUT}s", *flags]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr + done.stdout
        return done.stderr + done.stdout

    def reports(self, text: str) -> None:
        until(f"an event with {text}", lambda: any(text in it["message"] for it in self.send("GET", "Event")["items"]))

    def check_secrecy(self) -> None:
        places = {it.name: it.read_text(errors="replace") for it in self.logs}
        places |= {kind: str(self.send("GET", kind)) for kind in ["Event", "ExternalSecret", "GeneratorState"]}
        assert not (found := [name for name, text in places.items() if any(it in text for it in self.passwords)]), found


class Team(Namespace):
    """It has its own operator, database and DatabaseLogin."""

    def __init__(self, api: str, server: Server, name: str, suffix: str = "", flags: Sequence[str] = ()) -> None:
        """The names of its role and database end with `suffix`. Its operator gets these further `flags`."""
        super().__init__(api, f"{server.name}-{name}", server.log.with_name(f"{server.name}-{name}.log"))
        self.server, self.role = server, f"{name}_db{suffix}"
        self.flags = flags
        self.passwords.add(MANAGER["password"][-15:])
        self.logs.append(server.log)
        server.add_application(self.role, self.role)
        self.create("Secret", "admin", stringData=MANAGER)
        self.create("ConfigMap", "ca", data={"ca.crt": server.authority})
        spec = {
            "engine": server.engine,
            "host": server.host,
            "port": server.port,
            "database": self.role,
            "role": self.role,
            "adminSecretRef": {"name": "admin"},
            "tls": {"caProvider": {"type": "ConfigMap", "name": "ca", "key": "ca.crt"}},
        }
        self.create("DatabaseLogin", "db", spec=spec)
        self.start_operator()
        printed(self.operator, self.log, "until Ctrl-C")

    def enabled(self) -> set[str]:
        return {it for it in self.server.enabled() if re.fullmatch(re.escape(self.role) + "_[a-z]{1,3}", it)}

    def accepts(self, login: dict[str, str]) -> bool:
        return self.server.accepts(login)

    def valid(self) -> list[str]:
        return sorted(self.enabled())


def open_session(team: Team, login: dict[str, str]) -> subprocess.Popen[bytes]:
    command, pipe = team.server.client(login), subprocess.PIPE
    session = team.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0))
    assert session.stdin and session.stdout
    session.stdin.write(b"SELECT 1;\n")
    assert session.stdout.readline() == b"1\n"
    return session
