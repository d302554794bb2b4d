"""Namespaces with a DatabaseLogin each, under one operator for the whole cluster. They need no node."""

import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import roles
from databases import MANAGER, PostgreSQL
from processes import printed, start
from team import COFFER, GENERATOR, GROUPS, request, start_api


class Tenants(ExitStack):
    def __init__(self, logs: Path, *flags: str) -> None:
        """The operator gets these further `flags`."""
        super().__init__()
        self.api = start_api(self, logs / "api.log")
        self.server = PostgreSQL(self, "postgres", logs)
        self.log = logs / "operator.log"
        self.flags = ["--rotation-namespaces=*", "--trusted-namespaces=*", "--metrics-addr=0", "--live-addr=0", *flags]
        self.operator = self.start_operator()
        printed(self.operator, self.log, "until Ctrl-C")

    def start_operator(self) -> subprocess.Popen[bytes]:
        kubeconfig = roles.install("operator", "default", {"rotations": {"namespaces": ["*"]}, "leaderElect": False})
        return start(self, self.log, COFFER, "operator", f"--kubeconfig={kubeconfig}", *self.flags)

    def send(self, method: str, path: str, body: Any = None) -> Any:
        return request(self.api, method, path, body)

    def install(self, namespace: str, role: str) -> None:
        """Creates the namespace, with the ExternalSecret `db` for a role that exists."""
        database = {"engine": "postgresql", "host": self.server.host, "port": self.server.port, "database": "postgres"}
        database |= {"role": role, "adminSecretRef": {"name": "admin"}, "tls": {"mode": "require"}}
        external = {"refreshInterval": "24h", "dataFrom": [{"sourceRef": {"generatorRef": GENERATOR}}]}

        self.send("POST", "api/v1/namespaces", {"metadata": {"name": namespace}})
        administrator = {"metadata": {"name": "admin"}, "stringData": MANAGER}
        self.send("POST", f"api/v1/namespaces/{namespace}/secrets", administrator)
        for kind, annotations, spec in [
            ("DatabaseLogin", {}, database),
            ("ExternalSecret", {"coffer.dev/retire": "when-unused"}, external),
        ]:
            metadata = {"name": "db", "annotations": annotations}
            body = {"apiVersion": GROUPS[kind], "kind": kind, "metadata": metadata, "spec": spec}
            self.send("POST", f"apis/{GROUPS[kind]}/namespaces/{namespace}/{kind.lower()}s", body)

    def add_roles(self, names: list[str]) -> None:
        self.server.query("".join(f"CREATE ROLE {name} ADMIN manager;" for name in names))

    def enabled(self, prefix: str) -> set[str]:
        return {it for it in self.server.enabled() if it.startswith(prefix)}
