"""A store, a database or etcd moves, loses an address or gets new certificates."""

import os
import socket
import time
from pathlib import Path
from typing import Any

from databases import MANAGER, SERVERS
from lab import COFFER, Case, Cluster, Etcd
from links import Balancer
from machine import Json, Process, call, certify, free_port, resolve, until

SILENT, WORKING = "127.0.0.2", "127.0.0.3"


class OpenBao:
    """It has `value` at the key of its case, and serves TLS on `port` with CERTIFICATE.crt."""

    def __init__(self, case: Case, value: str, certificate: str = "tls") -> None:
        self.port = free_port()
        self.plain = f"127.0.0.1:{free_port()}"
        name = f"{case.name}-{self.port}"
        files = f'tls_cert_file = "{certificate}.crt"\ntls_key_file = "{certificate}.key"'
        Path(f"{name}.hcl").write_text(f'listener "tcp" {{\naddress = "127.0.0.1:{self.port}"\n{files}\n}}')
        flags = ["-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={self.plain}"]
        self.process = Process(case.stack, name, "bao", "server", *flags, f"-config={name}.hcl")
        secret = {"data": {"value": value}}
        self.process.wait_until("OpenBao serves", lambda: self.post(f"secret/data/{case.namespace}", secret) == 200)

    def post(self, path: str, body: Json) -> int:
        return call(f"http://{self.plain}", f"/v1/{path}", "POST", body, {"X-Vault-Token": "root"})[0]

    def seal(self) -> None:
        assert self.post("sys/seal", {}) == 204

    def unseal(self) -> None:
        assert self.post("sys/unseal", {"key": self.process.log("Unseal Key:")[0].split()[-1]}) == 200


def sync_from(case: Case, server: str, interval: str = "5s", **vault: Any) -> None:
    """Starts an operator, and waits until it has delivered the value `old`."""
    case.put("Secret", "token", stringData={"token": "root"})
    vault |= {"server": server, "path": "secret", "auth": {"tokenSecretRef": {"name": "token", "key": "token"}}}
    case.put("SecretStore", "store", spec={"provider": {"vault": vault}})
    case.external_secret(interval=interval)
    case.start("operator", SSL_CERT_FILE=os.path.abspath("ca.crt"))
    until("the first value arrives", lambda: case.data() == {"value": "old"})


def new_value_arrives(case: Case) -> None:
    case.within("the new server's value arrives", lambda: case.data() == {"value": "new"})


def dns_cut_over(case: Case) -> None:
    """The name moves while the old server keeps running."""
    port = free_port()
    for value, host in ("old", "127.0.0.4"), ("new", "127.0.0.5"):
        Balancer(case.stack, OpenBao(case, value).port, host, port)
    resolve("moving.lab.test", "127.0.0.4")
    sync_from(case, f"https://moving.lab.test:{port}")
    resolve("moving.lab.test", "127.0.0.5")
    new_value_arrives(case)


def sealed_node(case: Case) -> None:
    """The balancer sends only new connections to the healthy node."""
    old = OpenBao(case, "old")
    balancer = Balancer(case.stack, old.port)
    sync_from(case, balancer.url)
    balancer.backend = OpenBao(case, "new").port
    old.seal()
    new_value_arrives(case)
    failures = [it.get("count", 1) for it in case.get("Event")["items"] if "sealed" in it["message"]]
    assert sum(failures) <= 1, "a retry has used the connection to the sealed node"


def new_authority(case: Case) -> None:
    """The ConfigMap of `caProvider` gains a CA just before the server uses it."""
    certify("next-ca")
    certify("next-tls", authority="next-ca")
    renewed = OpenBao(case, "new", "next-tls")
    balancer = Balancer(case.stack, OpenBao(case, "old").port)
    case.put("ConfigMap", "ca", data={"ca": Path("ca.crt").read_text()})
    sync_from(case, balancer.url, caProvider={"type": "ConfigMap", "name": "ca", "key": "ca"})

    case.put("ConfigMap", "ca", data={"ca": Path("ca.crt").read_text() + Path("next-ca.crt").read_text()})
    balancer.backend = renewed.port
    balancer.reset()
    new_value_arrives(case)


def refresh(case: Case) -> None:
    """A store is unsealed after the pauses between its validations have grown beyond a minute."""
    server = OpenBao(case, "old")
    sync_from(case, f"https://127.0.0.1:{server.port}", interval="1h")
    assert server.post(f"secret/data/{case.namespace}", {"data": {"value": "new"}}) == 200
    server.seal()
    case.put("SecretStore", "store", {"annotations": {"validate": "now"}}, spec=case.get("SecretStore", "store")["spec"])
    time.sleep(150)
    assert not is_store_ready(case)

    server.unseal()
    start = time.monotonic()
    output = case.coffer("refresh", "es/app", "--timeout=30s")
    assert case.data() == {"value": "new"}, output
    case.note(f"the request has succeeded after {time.monotonic() - start:.0f} s")
    case.within("the store is ready", lambda: is_store_ready(case))


def is_store_ready(case: Case) -> bool:
    conditions = case.get("SecretStore", "store")["status"]["conditions"]
    return any(it["type"] == "Ready" and it["status"] == "True" for it in conditions)


def degrade(case: Case, backend: int) -> tuple[str, int]:
    """Returns a name and a port for `backend`. The name's first address is silent, like a machine that is off."""
    port = Balancer(case.stack, backend, WORKING).port
    # Linux ignores handshakes while a listener's queue is full.
    case.stack.enter_context(socket.create_server((SILENT, port), backlog=0))
    case.stack.enter_context(socket.create_connection((SILENT, port)))
    name = f"{case.namespace}.lab.test"
    resolve(name, SILENT, WORKING)
    assert [it[4][0] for it in socket.getaddrinfo(name, port, type=socket.SOCK_STREAM)] == [SILENT, WORKING]
    return name, port


def stores_secret(server: Cluster, name: str) -> bool:
    return server.call("/api/v1/namespaces/default/secrets", "POST", {"metadata": {"name": name}})[0] in (201, 409)


def dead_address_etcd(case: Case) -> None:
    etcd = Etcd(case.stack, case.name)
    host, port = degrade(case, etcd.port)
    start = time.monotonic()
    server = Cluster(case.stack, case.name, f"--etcd-servers=http://{host}:{port}", program=(COFFER, "apiserver"))
    case.note(f"the server is ready after {time.monotonic() - start:.0f} s")
    assert stores_secret(server, "one")
    assert etcd.has("/registry/secrets/default/one")


def issue_through_second_address(case: Case, program: str, **grant: Any) -> None:
    database = SERVERS[program](case.stack, program, Path.cwd())
    database.add_application("shop", "shop")
    if "user" in grant:
        database.query("CREATE USER shop IDENTIFIED BY 'original'; GRANT ALL ON shop.* TO shop")
    host, port = degrade(case, database.port)
    case.put("Secret", "admin", stringData=MANAGER)
    spec = {"engine": database.engine, "host": host, "port": port, "database": "shop", "tls": {"mode": "disable"}}
    generator = case.put("DatabaseLogin", "shop", spec={**spec, **grant, "adminSecretRef": {"name": "admin"}})
    case.start("operator")

    source = {"generatorRef": {"apiVersion": generator["apiVersion"], "kind": "DatabaseLogin", "name": "shop"}}
    case.put("ExternalSecret", "app", spec={"dataFrom": [{"sourceRef": source}]})
    case.within("a login is issued", case.data)
    assert database.accepts(case.data())


def dead_address_postgresql(case: Case) -> None:
    issue_through_second_address(case, "postgres", role="shop")


def dead_address_mysql(case: Case) -> None:
    issue_through_second_address(case, "mariadb", user="shop")


def renewed_etcd_certificates(case: Case) -> None:
    """etcd restarts under a new CA, and the API server's files are replaced in place."""

    def renew() -> None:
        certify("etcd-ca")
        certify("etcd", authority="etcd-ca")

    renew()
    serving = ["--cert-file=etcd.crt", "--key-file=etcd.key", "--trusted-ca-file=etcd-ca.crt", "--client-cert-auth"]
    etcd = Etcd(case.stack, case.name, *serving, scheme="https")
    client = ["--etcd-cafile=etcd-ca.crt", "--etcd-certfile=etcd.crt", "--etcd-keyfile=etcd.key"]
    server = Cluster(case.stack, case.name, f"--etcd-servers={etcd.url}", *client, program=(COFFER, "apiserver"))
    until("a Secret is stored", lambda: stores_secret(server, "before"))

    etcd.process.end()
    renew()
    etcd.start()
    case.within("a Secret is stored", lambda: stores_secret(server, "after"))
    case.within("the cache has it", lambda: "'after'" in str(server.call("/api/v1/secrets?resourceVersion=0")))


CASES = [
    dns_cut_over,
    sealed_node,
    new_authority,
    refresh,
    dead_address_etcd,
    dead_address_postgresql,
    dead_address_mysql,
    renewed_etcd_certificates,
]
