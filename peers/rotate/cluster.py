"""Requests to the cluster of `cargo xtask conformance rotate`, and waits."""

import json
import os
import re
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, TypeVar

CLUSTER = Path(os.environ["CLUSTER"])
COFFER = os.environ["COFFER_BINARY"]
SERVER = re.findall(r'server: "(.*?)"', Path(os.environ["KUBECONFIG"]).read_text())[0]
TLS = ssl.create_default_context(cafile=CLUSTER / "pki/ca.crt")
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT
TLS.load_cert_chain(CLUSTER / "pki/admin.crt", CLUSTER / "pki/admin.key")
# The kubelet's syncFrequency in xtask/src/rotate.rs.
SYNC = 20
TIMEOUT = 400
T = TypeVar("T")


def kubectl(*arguments: str, given: Any = None) -> str:
    done = subprocess.run(["kubectl", *arguments], input=json.dumps(given), text=True, capture_output=True, check=False)
    assert done.returncode == 0, f"kubectl {arguments}: {done.stderr}"
    return done.stdout


def get(path: str) -> Any:
    """The object, or None. Polling with kubectl would take much of the CPU."""
    try:
        with urllib.request.urlopen(SERVER + path, context=TLS) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise


def until(what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)
    return result


def start(stack: ExitStack, log: Path, *command: str | Path, **variables: str) -> subprocess.Popen[bytes]:
    """Runs a program until the stack is closed."""
    with log.open("a") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, env=os.environ | variables)
    stack.enter_context(process)
    stack.callback(process.terminate)
    return process


def printed(process: subprocess.Popen[bytes], log: Path, text: str, times: int = 1) -> None:
    def has_printed() -> bool:
        assert process.poll() is None, log.read_text()[-2000:]
        return log.read_text().count(text) >= times

    until(text, has_printed)
