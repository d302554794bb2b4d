"""Brings one credential into each state of a rotation. The functions have the names of their credentials."""

import base64
import threading
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import roles
from cluster import Json, next_second, variable
from databases import MANAGER, PostgreSQL
from health import CRASHING
from issuer import Issuer
from stage import Stage

NAMESPACE = "team"


class Credential:
    """An ExternalSecret, its generator and its Secret, which all have one name."""

    def __init__(self, name: str, stage: Stage, issuer: Issuer, database: PostgreSQL, stack: ExitStack) -> None:
        self.name, self.stage, self.cluster = name, stage, stage.cluster
        self.issuer, self.database, self.stack = issuer, database, stack

    def read(self, plural: str) -> Any:
        return self.cluster.send("GET", NAMESPACE, f"{plural}/{self.name}", {})

    def status(self) -> Json:
        rotations = self.cluster.send("GET", NAMESPACE, "rotations", {})["items"]
        return next((it.get("status", {}) for it in rotations if it["metadata"]["name"] == self.name), {})

    def settle(self, generations: int = 1) -> None:
        def has_settled() -> bool:
            status = self.status()
            return len(status.get("history", [])) == generations and status["stage"] == "Done"

        roles.wait_for(f"generation {generations} of {self.name}", has_settled)
        next_second()

    def create(self, kind: str = "HttpCredential", annotations: Json | None = None, policy: str = "Periodic") -> None:
        spec = self.issuer.generator(self.name) if kind == "HttpCredential" else {"length": 32, "symbols": 0}
        if kind == "DatabaseLogin":
            self.database.add_application(self.name, self.name)
            self.cluster.create(NAMESPACE, "secrets", f"{self.name}-admin", stringData=MANAGER)
            spec = {"engine": "postgresql", "host": self.database.host, "port": self.database.port}
            spec |= {"database": self.name, "role": self.name, "adminSecretRef": {"name": f"{self.name}-admin"}}
            spec["tls"] = {"caBundle": base64.b64encode(self.database.authority.encode()).decode()}
        self.cluster.create(NAMESPACE, f"{kind.lower()}s", self.name, spec=spec)

        metadata = {"annotations": {"coffer.dev/retire": "when-unused", **(annotations or {})}}
        source = {"sourceRef": {"generatorRef": {"kind": kind, "name": self.name}}}
        spec = {"refreshPolicy": policy, "refreshInterval": "720h", "dataFrom": [source]}
        self.cluster.create(NAMESPACE, "externalsecrets", self.name, metadata, spec=spec)

    def start(self, kind: str = "HttpCredential", annotations: Json | None = None) -> None:
        self.create(kind, annotations)
        self.settle()

    def annotate(self, name: str, value: str) -> None:
        self.cluster.send("PATCH", NAMESPACE, f"externalsecrets/{self.name}", {"metadata": {"annotations": {name: value}}})

    def rotate(self) -> None:
        self.annotate("force-sync", "1")

    def values(self) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.read("secrets")["data"].items()}

    def deploy(self) -> None:
        self.cluster.deployment(NAMESPACE, self.name, variable(self.name))
        self.cluster.replica(NAMESPACE, f"{self.name}-old-1")
        self.cluster.finish_rollout(NAMESPACE, self.name)
        next_second()

    def lose_state(self, state: str) -> None:
        """Deletes a GeneratorState without its revocation."""
        self.cluster.send("PATCH", NAMESPACE, f"generatorstates/{state}", {"metadata": {"finalizers": None}})
        self.stage.shell(f"kubectl delete -n {NAMESPACE} --wait=false generatorstate {state}")
        self.stage.shell(f"""kubectl patch -n {NAMESPACE} generatorstate {state} --type=merge \
            -p '{{"metadata": {{"finalizers": null}}}}' || true""")

    def state(self) -> str:
        """The name of its only GeneratorState."""
        states = self.cluster.send("GET", NAMESPACE, "generatorstates", {})["items"]
        (name,) = (it["metadata"]["name"] for it in states if it["metadata"]["ownerReferences"][0]["name"] == self.name)
        return str(name)


Situation = Callable[[Credential], None]


def rotated(it: Credential) -> None:
    it.start()
    it.rotate()
    it.settle(2)


def undone(it: Credential) -> None:
    it.start("Password")
    it.rotate()
    it.settle(2)
    it.stage.shell(f"coffer rotate -n {NAMESPACE} es/{it.name} --undo --wait")


def paused(it: Credential) -> None:
    rotated(it)
    it.annotate("coffer.dev/paused", "true")


def kept(it: Credential) -> None:
    it.start(annotations={"coffer.dev/keep-for": "24h"})
    it.rotate()


def rolling(it: Credential) -> None:
    it.start()
    it.deploy()
    it.rotate()
    it.cluster.await_restart(NAMESPACE, it.name)


def suspended(it: Credential) -> None:
    rolling(it)
    it.annotate("coffer.dev/paused", "true")


def crashed(it: Credential) -> None:
    rolling(it)
    next_second()
    it.cluster.replica(NAMESPACE, f"{it.name}-new-1")
    it.cluster.status(NAMESPACE, f"pods/{it.name}-new-1", CRASHING)


def held(it: Credential) -> None:
    it.start()
    it.cluster.pod(NAMESPACE, it.name, variable(it.name))
    next_second()
    it.rotate()


def copied(it: Credential) -> None:
    it.start()
    it.cluster.create(NAMESPACE, "configmaps", it.name, data=it.values())
    it.rotate()


def referenced(it: Credential) -> None:
    it.start()
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    metadata = {"annotations": {"nginx.ingress.kubernetes.io/auth-secret": it.name}}
    it.cluster.create(NAMESPACE, "ingresses", it.name, metadata, spec={"defaultBackend": backend})
    it.rotate()


def unissued(it: Credential) -> None:
    it.start()
    it.issuer.failures["POST", it.name] = 500
    it.rotate()


def unrevoked(it: Credential) -> None:
    it.start()
    it.issuer.failures["DELETE", it.name] = 403
    it.rotate()


def unconfirmed(it: Credential) -> None:
    it.start()
    state = it.state()
    it.cluster.pod(NAMESPACE, it.name, variable(it.name))
    next_second()
    it.rotate()
    roles.wait_for("the hold", lambda: it.status().get("reason") == "PodHasOldValue")
    it.lose_state(state)
    it.cluster.send("DELETE", NAMESPACE, f"pods/{it.name}", {"gracePeriodSeconds": 0})


def rejected(it: Credential) -> None:
    it.start()
    it.issuer.failures["GET", it.name] = 401


def expired(it: Credential) -> None:
    it.issuer.lifetimes[it.name] = 60
    it.create(policy="OnChange")


def leaked(it: Credential) -> None:
    it.start("Password")
    it.stage.shell(f"coffer rotate -n {NAMESPACE} es/{it.name} --emergency --wait; test $? = 1")


def unrecorded(it: Credential) -> None:
    it.start("DatabaseLogin")
    it.lose_state(it.state())


def withheld(it: Credential) -> None:
    it.cluster.create(NAMESPACE, "secrets", it.name, stringData={"password": "a-password-from-before"})
    it.deploy()
    it.create("DatabaseLogin")


def saved(it: Credential) -> None:
    it.start("DatabaseLogin")
    login, ended = it.values(), threading.Event()

    def log_in() -> None:
        while not ended.is_set():
            it.database.attempt("SELECT pg_sleep(1)", login)

    threading.Thread(target=log_in, daemon=True).start()
    it.stack.callback(ended.set)
    it.rotate()
