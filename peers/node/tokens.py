"""A service on the cluster's loopback that issues, checks and revokes tokens."""

import http.server
import json
import secrets
import threading
from typing import Any


class TokenService(http.server.ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        # The tokens that work, by identifier.
        self.valid: dict[str, str] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def manifests(self, name: str) -> list[dict[str, Any]]:
        """The objects that keep a token in the key `k` of a Secret, for programs that read their files again."""
        url = f"http://127.0.0.1:{self.server_port}/tokens"
        reference = {"apiVersion": "generators.coffer.dev/v1alpha1", "kind": "HttpCredential"}
        requests = {
            "issue": {"url": url},
            "result": {"keys": {"k": "$.token"}, "id": "$.id"},
            "check": {"url": url, "headers": {"Authorization": "{{ .credential.k }}"}},
            "revoke": {"url": url + "/{{ .credential.id }}"},
        }
        annotations = {"coffer.dev/retire": "when-unused", "coffer.dev/files-reread": "true"}
        source = {"sourceRef": {"generatorRef": {**reference, "name": name}}}
        return [
            {**reference, "metadata": {"name": name}, "spec": requests},
            {
                "apiVersion": "external-secrets.io/v1",
                "kind": "ExternalSecret",
                "metadata": {"name": name, "annotations": annotations},
                "spec": {"refreshInterval": "168h", "dataFrom": [source]},
            },
        ]


class Handler(http.server.BaseHTTPRequestHandler):
    server: TokenService

    def do_POST(self) -> None:
        identifier = secrets.token_hex(4)
        self.server.valid[identifier] = secrets.token_hex(16)
        self.respond(201, {"id": identifier, "token": self.server.valid[identifier]})

    def do_GET(self) -> None:
        self.respond(200 if self.headers["Authorization"] in self.server.valid.values() else 401, {})

    def do_DELETE(self) -> None:
        self.respond(200 if self.server.valid.pop(self.path.rsplit("/", 1)[-1], None) else 404, {})

    def respond(self, status: int, body: dict[str, str]) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the requests out of the tests' output."""
