#!/usr/bin/env python3
"""Records a release that follows a KMS, for crates/coffer/tests/keys/release/kms.rs.

Usage: kms.py COFFER PEERS ARCHIVE.tar.gz

The plugin has had the keys `one` and `two`, and the manager has migrated a Secret from the first to the second.
"""

import base64
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from record import KUBECONFIG, Recorder, main

PLUGIN = {"apiVersion": "v2", "name": "plugin", "timeout": "20s", "endpoint": "unix:///proc/self/cwd/kms.sock"}
CONFIGURATION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "EncryptionConfiguration",
    "resources": [{"resources": ["secrets"], "providers": [{"kms": PLUGIN}]}],
}


def write_private(recorder: Recorder, name: str, content: str) -> None:
    file = recorder.directory / name
    file.parent.mkdir(mode=0o700, exist_ok=True)
    file.touch(mode=0o600)
    file.write_text(content)


@contextmanager
def serving(recorder: Recorder, keys: str) -> Iterator[None]:
    """Runs the plugin with this key file, and `coffer up`."""
    write_private(recorder, "kms-keys", keys)
    with ExitStack() as stack:
        for arguments in (
            ["kms-plugin", "--key-file=kms-keys", f"--listen={PLUGIN['endpoint']}"],
            ["up", "--data-dir=/proc/self/cwd/data", "--listen=127.0.0.1:0"],
        ):
            process = stack.enter_context(subprocess.Popen([*recorder.coffer, *arguments], cwd=recorder.directory))
            stack.callback(process.terminate)
            recorder.retry("test", "-S", "kms.sock")
        yield


def record(recorder: Recorder) -> dict[str, Any]:
    def keys(*arguments: str) -> Any:
        return json.loads(recorder.retry(*recorder.coffer, "keys", *arguments, "-ojson", KUBECONFIG))

    first, second = (f"{name}: {base64.b64encode(os.urandom(32)).decode()}\n" for name in ("one", "two"))
    write_private(recorder, "data/encryption.yaml", json.dumps(CONFIGURATION))
    with serving(recorder, first):
        recorder.retry(*recorder.kubectl, "create", "secret", "generic", "db", "--from-literal=password=recorded")
        keys("init", "--follow-kms", "--prune-delay=2s")
        keys("status", "--wait")
    with serving(recorder, second + first):
        while not any(key["usage"] == "Unneeded" for key in keys("status", "--wait")["kms"]["keys"]):
            time.sleep(1)
        return {"status": keys("status", "--wait"), "history": keys("history")}


if __name__ == "__main__":
    main(__doc__, record)
