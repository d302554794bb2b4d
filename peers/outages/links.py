"""What stands between a client and its server, and can be made to fail."""

import http.client
import http.server
import json
import select
import socket
import socketserver
import ssl
import struct
import threading
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from machine import Json, connect, free_port


class Listener(socketserver.ThreadingTCPServer):
    daemon_threads = True
    # A controller opens all its watches at once.
    request_queue_size = 128

    def __init__(self, stack: ExitStack, host: str, port: int) -> None:
        super().__init__((host, port), socketserver.BaseRequestHandler)
        self.port = port
        self.url = f"https://{host}:{port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()
        stack.callback(self.server_close)
        stack.callback(self.shutdown)


class Balancer(Listener):
    """Passes TCP to the port `backend`. A connection stays with the backend that it got."""

    def __init__(self, stack: ExitStack, backend: int, host: str = "127.0.0.1", port: int = 0) -> None:
        self.backend = backend
        self.open: set[socket.socket] = set()
        self.connections = 0
        self.downloaded = 0
        super().__init__(stack, host, port or free_port())

    def reset(self) -> None:
        """Resets all connections, and counts from zero."""
        self.connections = self.downloaded = 0
        self.open = set()

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.open.add(request)
        self.connections += 1
        with suppress(OSError), request, socket.create_connection(("127.0.0.1", self.backend)) as upstream:
            for end in request, upstream:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while request in self.open:
                for source in select.select([request, upstream], [], [], 0.2)[0]:
                    if not (packet := source.recv(1 << 18)):
                        return
                    self.downloaded += len(packet) if source is upstream else 0
                    (upstream if source is request else request).sendall(packet)
            request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: dict[str, str]
    body: bytes

    @property
    def is_watch(self) -> bool:
        return self.query.get("watch") == "true"

    @property
    def resumes(self) -> bool:
        return self.is_watch and "resourceVersion" in self.query


@dataclass(frozen=True)
class Response:
    code: int
    body: Json | None = None
    headers: dict[str, str] = field(default_factory=dict)


def status(code: int, reason: str) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Status",
        "status": "Failure",
        "code": code,
        "reason": reason,
        "message": reason,
    }


class Gateway(Listener):
    """Passes HTTPS requests to the API server at `origin`, unless `fault` returns a response."""

    def __init__(self, stack: ExitStack, origin: str) -> None:
        self.origin = origin
        self.fault: Callable[[Request], Response | None] = lambda _: None
        self.seen: list[Request] = []
        self.watches: dict[socket.socket, Request] = {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain("tls.crt", "tls.key")
        super().__init__(stack, "127.0.0.1", free_port())
        stack.callback(self.end_watches)

    def repair(self) -> None:
        self.fault = lambda _: None

    def end_watches(self, plural: str = "") -> None:
        for connection, request in self.watches.copy().items():
            if request.path.endswith(plural):
                del self.watches[connection]
                with suppress(OSError):
                    socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def finish_request(self, request: Any, client_address: Any) -> None:
        with suppress(OSError, http.client.HTTPException), self.tls.wrap_socket(request, server_side=True) as secured:
            Forwarder(secured, client_address, self)


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Gateway

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = Request(self.command, url.path, dict(parse_qsl(url.query)), body)
        self.server.seen.append(request)
        if fault := self.server.fault(request):
            self.respond(fault.code, fault.headers, [f"{json.dumps(fault.body)}\n".encode()] if fault.body else [])
            return

        with closing(connect(self.server.origin, None)) as upstream:
            upstream.request(self.command, self.path, body or None, dict(self.headers))
            if request.is_watch:
                self.server.watches[upstream.sock] = request
            response = upstream.getresponse()
            headers = {name: it for name, it in response.getheaders() if name in ("Content-Encoding", "Retry-After")}
            self.respond(response.status, headers, iter(lambda: response.read1(1 << 18), b""))

    do_DELETE = do_PATCH = do_POST = do_PUT = do_GET

    def respond(self, code: int, headers: dict[str, str], chunks: Iterable[bytes]) -> None:
        self.send_response(code)
        for name, value in {"Content-Type": "application/json", "Transfer-Encoding": "chunked", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        with suppress(OSError, http.client.HTTPException):
            for chunk in chunks:
                self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, format: str, *args: Any) -> None:
        """`Gateway.seen` has the requests."""
