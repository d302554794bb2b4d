#!/usr/bin/env python3
"""Records what a release stores and prints, for crates/coffer/tests/keys/release.rs.

Usage: record.py COFFER PEERS ARCHIVE.tar.gz

COFFER is the released binary, and PEERS the directory with kubectl, etcd, etcdctl and age.
The archive holds a data directory with throwaway keys, the identity of its escrow, an export of its keys, the input
files of the commands, and recorded.json.
Add it to RELEASES in release.rs.
"""

import base64
import contextlib
import json
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

KUBECONFIG = "--kubeconfig=data/kubeconfig"
SECRET = "/registry/secrets/default/db"
# Commands with JSON output, while the server is stopped and while it runs.
OFFLINE = [
    "audit --data-dir=data --config=data/encryption.yaml",
    "audit --data-dir=data --config=other.yaml",
    "check --filename=template.yaml",
    f"inspect {SECRET} --data-dir=data --config=data/encryption.yaml",
    f"inspect {SECRET} --data-dir=data --config=other.yaml",
    f"inspect {SECRET} --file=envelope",
    f"keys derive --root-file=root --seed={'ab' * 32} --group=g --revision=1",
    "audit --data-dir=data --encryption-provider-config=data/encryption.yaml",
    "keys recover --snapshot=data/store/store.db --history=data/encryption-history.bak --dry-run",
    "keys recover --snapshot=data/store/store.db --identity=identity --dry-run",
    "keys recover --snapshot=data/store/store.db --identity=identity --export=keys.age --dry-run",
    "keys root check --offline --root-file=root --group=g",
    "providers",
    "sync check --source-etcd-servers=SOURCE --target-etcd-servers=TARGET --no-api-server --assume-same-keys",
    "sync explain --no-api-server",
    "sync explain /registry/secrets/team/db --no-api-server",
    "template --filename=template.yaml --data=values.yaml",
]
ONLINE = [
    "trace secret/db",
    "trace secret/login",
    "audit --api-server",
    "check -A",
    "credentials -A",
    f"inspect {SECRET} --api-server",
    "keys migrate secrets widgets.example.com",
    "keys export --config=data/encryption.yaml --plain --dry-run",
    "keys history",
    "keys init --dry-run",
    "keys plan",
    "keys rollback --dry-run",
    "keys root create --root-file=root --dry-run",
    "keys rotate --dry-run",
    "keys status",
    "operator detach --dry-run",
    "operator hand-back --dry-run",
    "operator plan",
    "restart --status",
    "restart secret/db",
    "restart secret/generated --dry-run",
    "rotate --status -A",
    "rotate es/db --dry-run",
    "rotate es/rotated --status",
    "store check css/fake",
    "store check unhealthy",
    "trace --all",
    "trace -A",
    "trace -A --older-than=1s",
    "trace es/broken",
    "trace pod/web",
    "trace secret/db --api-server",
    "trace secret/db secret/generated --skip-source",
    "trace secret/generated",
    "trace secret/tls",
]
# The contents of the etcds that a command names as SOURCE and TARGET.
ETCDS = {
    "SOURCE": {"/registry/configmaps/team/missed": "a", "/registry/configmaps/team/different": "a"},
    "TARGET": {"/registry/configmaps/team/surplus": "b", "/registry/configmaps/team/different": "b"},
}
ROUTES = [
    "/coffer/v1/at-rest?resource=secrets&namespace=default&name=db",
    "/coffer/v1/audit",
    "/coffer/v1/encryption",
    f"/coffer/v1/inspect?key={SECRET}",
]
OTHER_KEY = {"aesgcm": {"keys": [{"name": "other", "secret": base64.b64encode(b"o" * 32).decode()}]}}
OTHER_CONFIG = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "EncryptionConfiguration",
    "resources": [{"resources": ["secrets", "configmaps"], "providers": [OTHER_KEY, {"identity": {}}]}],
}
TEMPLATE = {
    "apiVersion": "external-secrets.io/v1",
    "kind": "ExternalSecret",
    "metadata": {"name": "db"},
    "spec": {"target": {"template": {"data": {"url": "db://{{ .password }}"}}}},
}
INPUTS = {
    "template.yaml": json.dumps(TEMPLATE).encode(),
    "values.yaml": b"password: a",
    "root": b"r" * 32,
    "other.yaml": json.dumps(OTHER_CONFIG).encode(),
    # A KMS v2 EncryptedObject: data, key ID, encrypted seed and source type.
    "envelope": b"k8s:enc:kms:v2:plugin:\x0a\x40" + b"d" * 64 + b"\x12\x02id\x1a\x04seed\x28\x01",
}
# The node's volumes are in memory, and the kubeconfig names a port that changes.
NOT_ARCHIVED = ["node", "kubeconfig", "lock"]
# The files that only some recordings have.
OPTIONAL = ["identity", "keys.age", "encrypted-leases", "kms-keys", *INPUTS]


def free_url() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"http://127.0.0.1:{listener.getsockname()[1]}"


def outlasts_server(item: dict[str, Any]) -> bool:
    """An operator deletes the Lease that announces its rotations when it stops."""
    return "coffer.dev/rotates" not in item["metadata"].get("labels", {})


class Recorder:
    """Runs the released binary and kubectl in one directory."""

    def __init__(self, coffer: Path, peers: Path, directory: Path) -> None:
        self.coffer = [str(coffer)]
        self.kubectl = [str(peers / "kubectl"), KUBECONFIG, "--cache-dir=cache"]
        self.peers = peers
        self.urls: dict[str, str] = {}
        self.directory = directory

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False)

    def retry(self, *command: str) -> str:
        """Returns the output of the first run that succeeds."""
        for _ in range(60):
            done = self.run(*command)
            if done.returncode == 0:
                return done.stdout
            time.sleep(1)
        sys.exit(f"{command} failed: {done.stdout}{done.stderr}")

    def get(self, path: str) -> Any:
        return json.loads(self.retry(*self.kubectl, "get", "--raw", path))

    def help(self, *command: str) -> dict[str, str]:
        """Returns the help of a command and of all its subcommands."""
        text = self.retry(*self.coffer, *command, "-h")
        pages = {" ".join(command): text}
        section = "".join(re.findall(r"(?m)^[\w ]*[Cc]ommands:\n((?:.+\n)+)", text))
        for name in re.findall(r"(?m)^  (?!help)(\S+)", section):
            pages |= self.help(*command, name)
        return pages

    def outputs(self, commands: list[str], *flags: str) -> dict[str, Any]:
        """Returns the exit code and JSON of each command, run in the same order as in the test."""
        results = {}
        for command in sorted(commands):
            line = re.sub("|".join(ETCDS), lambda name: self.urls[name[0]], command)
            done = self.run(*self.coffer, *line.split(), *flags, "-ojson")
            if not done.stdout:
                sys.exit(f"{command} printed nothing: {done.stderr}")
            results[command] = [done.returncode, json.loads(done.stdout)]
        return results

    @contextlib.contextmanager
    def etcd(self, name: str) -> Iterator[None]:
        url = self.urls[name] = free_url()
        flags = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--listen-peer-urls={free_url()}"]
        with (
            tempfile.TemporaryDirectory() as directory,
            subprocess.Popen([self.peers / "etcd", "--log-level=fatal", *flags], cwd=directory) as server,
        ):
            try:
                for key, value in ETCDS[name].items():
                    self.retry(str(self.peers / "etcdctl"), f"--endpoints={url}", "put", key, value)
                yield
            finally:
                server.terminate()

    def recipient(self) -> str:
        """Creates the file `identity`, and returns its public key."""
        keygen = str((self.peers / "age").resolve().with_name("age-keygen"))
        self.retry(keygen, "-o", "identity")
        return self.retry(keygen, "-y", "identity").strip()

    def populate(self) -> None:
        """Stores the objects, changes a synced value, rotates a password, and rotates the key twice."""
        # The custom resource is rejected until its CRD is established.
        self.retry(*self.kubectl, "apply", "-f", str(Path(__file__).resolve().with_name("objects.yaml")))
        self.retry(*self.kubectl, "wait", "--for=condition=Ready", "es/db", "es/generated", "rotation/rotated")
        self.retry(*self.coffer, "rotate", "es/rotated", "--wait", KUBECONFIG)
        store = {"spec": {"provider": {"fake": {"data": [{"key": "db", "value": "changed"}]}}}}
        self.retry(*self.kubectl, "patch", "secretstore/fake", "--type=merge", "-p", json.dumps(store))
        self.retry(*self.kubectl, "annotate", "es/db", "force-sync=1")
        for _ in range(2):
            self.retry(*self.coffer, "keys", "rotate", "--wait", KUBECONFIG)
        # The recording needs a schedule that never starts a rotation.
        self.retry(*self.coffer, "keys", "init", "--rotation-interval=876000h", KUBECONFIG)
        self.retry(*self.kubectl, "label", "etcdencryptionconfig/default", "fixture=true")
        self.retry(*self.coffer, "trace", "secret/db", KUBECONFIG)

    def objects(self) -> dict[str, Any]:
        """Returns the objects of each collection. Events expire, so they are left out."""
        groups = [f"/apis/{group['preferredVersion']['groupVersion']}" for group in self.get("/apis")["groups"]]
        paths = [
            f"{group}/{resource['name']}"
            for group in ["/api/v1", *groups]
            for resource in self.get(group)["resources"]
            if "list" in resource["verbs"] and resource["name"] != "events"
        ]
        return {path: list(filter(outlasts_server, self.get(path)["items"])) for path in paths}

    def record(self) -> dict[str, Any]:
        for name, content in INPUTS.items():
            (self.directory / name).touch(mode=0o600)
            (self.directory / name).write_bytes(content)
        recipient = self.recipient()
        # The node stores the absolute paths of its volumes, which would otherwise name a directory of this machine.
        up = [*self.coffer, "up", "--data-dir=/proc/self/cwd/data", "--listen=127.0.0.1:0"]
        up += [f"--escrow-recipient={recipient}", "--rotation-settling-time=2s"]
        with subprocess.Popen(up, cwd=self.directory, stdout=subprocess.PIPE) as server:
            try:
                if not (server.stdout and server.stdout.readline()):
                    sys.exit("the server did not start")
                self.populate()
                export = ["--config=data/encryption.yaml", f"--recipient={recipient}", "--out=keys.age"]
                self.retry(*self.coffer, "keys", "export", *export, KUBECONFIG)
                recorded = {
                    "objects": self.objects(),
                    "online": self.outputs(ONLINE, KUBECONFIG),
                    "routes": {route: self.retry(*self.kubectl, "get", "--raw", route) for route in ROUTES},
                }
            finally:
                server.terminate()
        with self.etcd("SOURCE"), self.etcd("TARGET"):
            offline = self.outputs(OFFLINE)
        completion = self.retry(*self.coffer, "completion", "fish")
        return recorded | {"offline": offline, "etcds": ETCDS, "help": self.help(), "completion": completion}


def archived(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out what belongs to this machine."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if member.name.partition("/")[2] in NOT_ARCHIVED else member


def main(usage: str | None, record: Callable[[Recorder], dict[str, Any]]) -> None:
    """Runs `record` in an empty directory, and archives its files and its result."""
    if len(sys.argv) != 4:
        sys.exit(usage)
    coffer, peers, archive = (Path(argument).absolute() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        recorded = record(Recorder(coffer, peers, directory))
        (directory / "recorded.json").write_text(json.dumps(recorded | {"time": int(time.time())}))
        present = [member for member in OPTIONAL if (directory / member).exists()]
        with tarfile.open(archive, "w:gz") as tar:
            for member in ["data", "recorded.json", *present]:
                tar.add(directory / member, member, filter=archived)


if __name__ == "__main__":
    main(__doc__, Recorder.record)
