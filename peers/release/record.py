#!/usr/bin/env python3
"""Records what a release stores and prints, for crates/coffer/tests/peers/release.rs.

Usage: record.py COFFER KUBECTL ARCHIVE.tar.gz

The archive holds a data directory with throwaway keys, the input files of the commands, and recorded.json.
"""

import base64
import json
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

KUBECONFIG = "--kubeconfig=data/kubeconfig"
SECRET = "/registry/secrets/default/db"
# Commands with JSON output, while the server is stopped and while it runs.
OFFLINE = [
    "audit --data-dir=data --config=data/encryption.yaml",
    "audit --data-dir=data --config=other.yaml",
    f"inspect {SECRET} --data-dir=data --config=data/encryption.yaml",
    f"inspect {SECRET} --data-dir=data --config=other.yaml",
    f"inspect {SECRET} --file=envelope",
    f"keys derive --root-file=root --seed={'ab' * 32} --group=g --revision=1",
]
ONLINE = [
    "trace secret/db",
    "trace secret/login",
    "audit --api-server",
    f"inspect {SECRET} --api-server",
    "keys migrate secrets widgets.example.com",
]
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
INPUTS = {
    "root": b"r" * 32,
    "other.yaml": json.dumps(OTHER_CONFIG).encode(),
    # A KMS v2 EncryptedObject: data, key ID, encrypted seed and source type.
    "envelope": b"k8s:enc:kms:v2:plugin:\x0a\x40" + b"d" * 64 + b"\x12\x02id\x1a\x04seed\x28\x01",
}


class Recorder:
    """Runs the released binary and kubectl in one directory."""

    def __init__(self, coffer: Path, kubectl: Path, directory: Path) -> None:
        self.coffer = [str(coffer)]
        self.kubectl = [str(kubectl), KUBECONFIG, "--cache-dir=cache"]
        self.directory = directory

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False)

    def retry(self, *command: str) -> str:
        """Returns the output of the first run that succeeds."""
        for _ in range(20):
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
        section = text.partition("Commands:\n")[2].partition("\n\n")[0]
        for name in re.findall(r"(?m)^  (?!help)(\S+)", section):
            pages |= self.help(*command, name)
        return pages

    def outputs(self, commands: list[str], *flags: str) -> dict[str, Any]:
        results = {command: self.run(*self.coffer, *command.split(), *flags, "-ojson") for command in commands}
        return {command: [done.returncode, json.loads(done.stdout)] for command, done in results.items()}

    def objects(self) -> dict[str, Any]:
        """Returns the objects of each collection. Events expire, so they are left out."""
        groups = [f"/apis/{group['preferredVersion']['groupVersion']}" for group in self.get("/apis")["groups"]]
        paths = [
            f"{group}/{resource['name']}"
            for group in ["/api/v1", *groups]
            for resource in self.get(group)["resources"]
            if "list" in resource["verbs"] and resource["name"] != "events"
        ]
        return {path: self.get(path)["items"] for path in paths}

    def record(self) -> dict[str, Any]:
        for name, content in INPUTS.items():
            (self.directory / name).touch(mode=0o600)
            (self.directory / name).write_bytes(content)
        up = [*self.coffer, "up", "--data-dir=data", "--listen=127.0.0.1:0"]
        with subprocess.Popen(up, cwd=self.directory, stdout=subprocess.PIPE) as server:
            try:
                if not (server.stdout and server.stdout.readline()):
                    sys.exit("the server did not start")
                # The custom resource is rejected until its CRD is established.
                self.retry(*self.kubectl, "apply", "-f", str(Path(__file__).resolve().with_name("objects.yaml")))
                self.retry(*self.coffer, "trace", "secret/db", KUBECONFIG)
                recorded = {
                    "objects": self.objects(),
                    "online": self.outputs(ONLINE, KUBECONFIG),
                    "routes": {route: self.retry(*self.kubectl, "get", "--raw", route) for route in ROUTES},
                }
            finally:
                server.terminate()
        return recorded | {"offline": self.outputs(OFFLINE), "help": self.help()}


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    coffer, kubectl, archive = (Path(argument).absolute() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        recorded = Recorder(coffer, kubectl, directory).record()
        (directory / "recorded.json").write_text(json.dumps(recorded | {"time": int(time.time())}))
        with tarfile.open(archive, "w:gz") as tar:
            # The node's directory holds volumes in memory, which a reboot discards.
            for member in ["data/store", "data/pki", "data/encryption.yaml", "recorded.json", *INPUTS]:
                tar.add(directory / member, member)


if __name__ == "__main__":
    main()
