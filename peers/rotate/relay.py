"""A TCP relay in front of a database, which interrupts the operator at a chosen point."""

import itertools
import select
import socket
import socketserver
import threading
import time
from contextlib import suppress
from typing import Any

from team import Team

OUTAGE = 60


class Relay(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, team: Team) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.team, self.back_at = team, 0.0
        self.arm()
        threading.Thread(target=self.serve_forever, daemon=True).start()
        team.enter_context(self)
        team.callback(self.shutdown)
        team.configure(port=self.server_address[1])

    def arm(self, kill: int = -1, outage: int = -1) -> None:
        """Kills the operator at the point `kill`, or is away from the connection `outage` on. Both count from 0.

        Each unencrypted statement has two points: before the server gets it, and before the operator gets its result.
        """
        self.points, self.connections, self.has_struck = itertools.count(-kill), itertools.count(-outage), False

    def kills(self) -> bool:
        if next(self.points):
            return False
        self.has_struck = True
        self.team.operator.kill()
        self.team.operator.wait()
        return True

    def finish_request(self, request: Any, client_address: Any) -> None:
        if not next(self.connections):
            self.has_struck, self.back_at = True, time.monotonic() + OUTAGE
        if time.monotonic() < self.back_at:
            return
        server, is_running = self.team.server, False
        with suppress(ConnectionError), socket.create_connection((server.host, server.port)) as upstream:
            while packet := (source := select.select([request, upstream], [], [])[0][0]).recv(65536):
                is_statement = source is request and server.is_statement(packet)
                if (is_statement or is_running) and self.kills():
                    return
                is_running = is_statement
                (upstream if source is request else request).sendall(packet)
