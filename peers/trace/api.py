"""An administrator's connection to kube-apiserver, for scripts that send many requests."""

import http.client
import json
import ssl
from collections.abc import Callable
from typing import Any
from urllib.parse import urljoin


def connect(pki: str, port: int) -> Callable[..., Any]:
    """Returns a function that sends one request. A relative path is in the core group."""
    context = ssl.create_default_context(cafile=f"{pki}/ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{pki}/admin.crt", f"{pki}/admin.key")
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=context)

    def send(path: str, body: dict[str, Any] | None, method: str = "POST") -> Any:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        content = None if body is None else json.dumps(body).encode()
        connection.request(method, urljoin("/api/v1/", path), content, {"Content-Type": kind})
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return json.load(response)

    return send
