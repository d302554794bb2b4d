"""Runs kubectl and Coffer on the cluster of `cargo xtask conformance trace`."""

import base64
import hashlib
import json
import os
import subprocess
import time
from collections.abc import Callable
from typing import Any

IMAGE = "registry.k8s.io/e2e-test-images/busybox:1.37.0-2"
# The kubelet's syncFrequency in xtask/src/trace.rs.
SYNC = 20
ADMIN = os.environ["KUBECONFIG"]
# The forms of the values that Coffer must not print.
FORBIDDEN: list[str] = []


def marked(secret: str, version: str) -> str:
    """A value that no other Secret has, so that it is not taken for a copy. `coffer` checks for it from now on."""
    value = f"{secret}-{version}-marked-value".encode()
    FORBIDDEN.extend(hashlib.new(name, value).hexdigest()[:12] for name in ["md5", "sha1", "sha256", "sha3_224"])
    FORBIDDEN.extend([value.decode(), value.hex(), base64.b64encode(value).decode()])
    return value.decode()


def kubectl(*arguments: str, given: Any = None) -> str:
    return subprocess.check_output(["kubectl", *arguments], input=json.dumps(given), text=True)


def items(resource: str, namespace: str = "default") -> Any:
    return json.loads(kubectl("get", resource, "-n", namespace, "-o", "json"))["items"]


def until(what: str, holds: Callable[[], Any]) -> None:
    deadline = time.monotonic() + 600
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(2)


def coffer(*arguments: str, kubeconfig: str = ADMIN) -> tuple[int, Any]:
    """Runs Coffer with its most detailed log, and checks that it prints no value or digest."""
    command = [os.environ["COFFER_BINARY"], *arguments, f"--kubelet-sync-period={SYNC}s", "-o", "json"]
    environment = os.environ | {"KUBECONFIG": kubeconfig, "COFFER_LOG": "trace"}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    output = result.stdout + result.stderr
    assert not any(form in output for form in FORBIDDEN), f"{arguments} printed a value"
    assert result.stdout, result.stderr[-2000:]
    return result.returncode, json.loads(result.stdout)
