"""Another cluster with its own operator, and the backups that it can start from."""

import base64
import json
import subprocess
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from processes import TIMEOUT, printed, start, until
from team import COFFER

Json = dict[str, Any]


def backup(objects: Iterable[Json]) -> Json:
    """A list of the objects as Velero restores them: without UIDs, owners and status."""
    items = []
    for item in objects:
        metadata = {name: item["metadata"].get(name) for name in ["name", "labels", "annotations", "finalizers"]}
        items.append({name: value for name, value in item.items() if name != "status"} | {"metadata": metadata})
    return {"apiVersion": "v1", "kind": "List", "items": items}


class SecondCluster(ExitStack):
    """`coffer up`, with these `objects` in `namespace`. Its ExternalSecret and the target are named `db`."""

    def __init__(self, namespace: str, objects: Json, log: Path) -> None:
        super().__init__()
        directory = self.enter_context(tempfile.TemporaryDirectory())
        self.flags = [f"--kubeconfig={directory}/kubeconfig", f"--namespace={namespace}"]
        flags = [f"--data-dir={directory}", "--listen=127.0.0.1:0", "--rotation-settling-time=1s"]
        printed(start(self, log, COFFER, "up", *flags), log, "export KUBECONFIG")

        self.run("kubectl", "create", "namespace", namespace)
        self.run("kubectl", "create", "--validate=false", "-f-", given=objects)
        self.run("kubectl", "wait", "--for=condition=Ready", f"--timeout={TIMEOUT}s", "es/db")
        until("the record", lambda: self.run("kubectl", "get", "secret/db.previous", "--ignore-not-found"))

    def run(self, *command: str, given: Json | None = None, code: int = 0) -> str:
        """Returns the command's output, or its messages if it is expected to fail."""
        line = [*command, *self.flags]
        done = subprocess.run(line, input=json.dumps(given), capture_output=True, text=True, check=False)
        assert done.returncode == code, f"{command}: {done.stdout}{done.stderr}"
        return done.stderr if code else done.stdout

    def login(self) -> dict[str, str]:
        data = json.loads(self.run("kubectl", "get", "secret/db", "-ojson"))["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def rotate(self, *flags: str, code: int = 0) -> str:
        return self.run(COFFER, "rotate", "es/db", f"--timeout={TIMEOUT}s", *flags, code=code)

    def uninstall(self) -> None:
        """Deletes the ExternalSecret and every record, including the restored ones."""
        self.run("kubectl", "delete", "externalsecrets,secrets,generatorstates", "--all", f"--timeout={TIMEOUT}s")
