"""A small client for scripts that run inside `cargo xtask cluster`."""

import http.client
import json
import os
import pathlib
import re
import ssl
import time
from collections.abc import Callable
from typing import Any

CLUSTER = pathlib.Path(os.environ["CLUSTER"])
ROOT = CLUSTER / "kubelet/data"
BUSYBOX = "registry.k8s.io/e2e-test-images/busybox:1.37.0-2"


class Api:
    """The core resources of the namespace `default`, as the administrator, over one connection."""

    def __init__(self) -> None:
        pki = CLUSTER / "pki"
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        address = re.findall(r"https://([\d.:]+)", (pki / "admin.kubeconfig").read_text())[0]
        self.connection = http.client.HTTPSConnection(address, context=context, timeout=60)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.connection.request(
            method, f"/api/v1/namespaces/default/{path}", body and json.dumps(body), {"Content-Type": kind}
        )
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {text}")
        return json.loads(text) if "json" in response.headers["Content-Type"] else text


def until(check: Callable[[], Any], seconds: float = 120) -> Any:
    """Returns the first true result. A missing file, field or server counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := check():
                return result
        except (OSError, LookupError) as error:
            result = error
        if deadline < time.monotonic():
            raise TimeoutError(f"the last result was {result!r}")
        time.sleep(0.5)


def pid(component: str) -> int:
    return int((CLUSTER / f"{component}.pid").read_text())
