"""An HTTP API that issues tokens, and fails on request."""

import json
import secrets
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import Json


class Issuer:
    """Each role has its own tokens."""

    def __init__(self) -> None:
        # The status with which a method fails for a role.
        self.failures: dict[tuple[str, str], int] = {}
        # The seconds for which a role's tokens are said to be valid.
        self.lifetimes: dict[str, int] = {}
        self.tokens: dict[str, str] = {}
        issuer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                _, role, subject = self.path.split("/")
                status, body = issuer.respond(self.command, role, subject or self.headers.get("Token", ""))
                content = json.dumps(body).encode()
                self.send_response_only(status)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

            do_POST = do_DELETE = do_GET

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def respond(self, method: str, role: str, subject: str) -> tuple[int, Json]:
        """`subject` is the identifier of the token to revoke, or the token to check."""
        if status := self.failures.get((method, role)):
            return status, {}
        if method == "POST":
            identifier, token = secrets.token_hex(4), secrets.token_hex(16)
            self.tokens[identifier] = token
            return 200, {"id": identifier, "token": token, "seconds": self.lifetimes.get(role, 10_000_000)}
        if method == "DELETE":
            return (200 if self.tokens.pop(subject, None) else 404), {}
        return (200 if subject in list(self.tokens.values()) else 401), {}

    def generator(self, role: str) -> Json:
        """The spec of an HttpCredential."""
        url = f"http://127.0.0.1:{self.server.server_port}/{role}/"
        return {
            "issue": {"url": url},
            "result": {"keys": {"password": "$.token"}, "id": "$.id", "expiresIn": "$.seconds"},
            "check": {"url": url, "headers": {"Token": "{{ .credential.password }}"}},
            "revoke": {"url": url + "{{ .credential.id }}"},
        }
