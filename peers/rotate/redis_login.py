"""Kills the operator or Redis at each command of a rotation, and checks that the Secret logs in. It needs no pod."""

import re
import select
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from processes import free_port, printed, start, until
from servers import PEERS
from team import Namespace, start_api

PROGRAMS = PEERS.parent / "conda/redis-server/bin"
HAND_MADE = "Made-by-hand-7-for-Redis"


class Cache(Namespace):
    """Its server takes the password from the Secret when it starts, as a container does."""

    def __init__(self, api: str, name: str, logs: Path) -> None:
        super().__init__(api, f"redis-{name}", logs / f"redis-{name}.log")
        self.port, self.server_log, self.server_starts = free_port(), logs / f"redis-{name}-server.log", 0
        self.create("Secret", "db", stringData={"password": HAND_MADE})
        self.start_server(HAND_MADE)

    def start_server(self, password: str) -> None:
        flags = ["--bind", "127.0.0.1", "--port", str(self.port), "--requirepass", password, "--save", ""]
        self.server = start(self, self.server_log, PROGRAMS / "redis-server", *flags)
        self.server_starts += 1
        printed(self.server, self.server_log, "Ready to accept", self.server_starts)

    def restart_server(self, password: str = "") -> None:
        self.server.kill()
        self.server.wait()
        self.start_server(password or self.login()["password"])

    def take_over(self, port: int) -> None:
        spec = {"engine": "redis", "host": "127.0.0.1", "port": port, "user": "default", "tls": {"mode": "disable"}}
        self.create("DatabaseLogin", "db", spec=spec | {"adminSecretRef": {"name": "db", "username": "default"}})
        target = {"creationPolicy": "Merge", "template": {"data": {"password": "{{ .password }}"}}}
        external = {"refreshInterval": "24h", "dataFrom": [{"sourceRef": {"generatorRef": self.generator}}]}
        self.create("ExternalSecret", "db", {"coffer.dev/retire": "when-unused"}, spec=external | {"target": target})

    def client(self, *command: str) -> list[str]:
        return [str(PROGRAMS / "redis-cli"), "-p", str(self.port), *command]

    def ask(self, password: str, *command: str) -> str:
        environment = {"REDISCLI_AUTH": password}
        return subprocess.run(
            self.client(*command), env=environment, capture_output=True, text=True, check=False
        ).stdout

    def accepts(self, login: dict[str, str]) -> bool:
        return self.ask(login["password"], "ping") == "PONG\n"

    def valid(self) -> list[str]:
        return re.findall("[0-9a-f]{64}", self.ask(self.login()["password"], "acl", "getuser", "default"))


class Relay(socketserver.ThreadingTCPServer):
    """Calls `strike` once before and once after each command, for each password of the Secret and of the server."""

    daemon_threads = True

    def __init__(self, cache: Cache, strike: Callable[[], None]) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.cache, self.strike, self.lock = cache, strike, threading.Lock()
        self.passed: set[tuple[str, bytes, bool]] = set()
        self.broken: list[bytes] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()
        cache.enter_context(self)
        cache.callback(self.shutdown)

    def strikes(self, command: bytes, has_run: bool) -> bool:
        with self.lock:
            point = (self.cache.login()["password"], command, has_run)
            if point in self.passed:
                return False
            self.passed.add(point)
            self.strike()
            if not self.cache.accepts(self.cache.login()):
                self.broken.append(command[:24])
            return True

    def finish_request(self, request: Any, client_address: Any) -> None:
        running = b""
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self.cache.port)) as upstream:
            while packet := (source := select.select([request, upstream], [], [])[0][0]).recv(65536):
                command = packet if source is request else b""
                if self.strikes(command or running, not command):
                    return
                running = command
                (upstream if source is request else request).sendall(packet)


def kills(api: str, logs: Path, victim: str) -> None:
    with Cache(api, victim, logs) as cache:

        def kill_operator() -> None:
            cache.operator.kill()
            cache.operator.wait()

        def has_finished() -> bool:
            if cache.operator.poll() is not None:
                cache.start_operator()
            return cache.login() != earlier and cache.is_finished()

        relay = Relay(cache, kill_operator if victim == "operator" else cache.restart_server)
        cache.ask(HAND_MADE, "set", "kept", "yes")
        cache.start_operator()
        earlier = cache.login()
        cache.take_over(relay.server_address[1])
        for is_last in (False, True):
            until("the end of the rotation", has_finished)
            with relay.lock:
                assert cache.accepts(cache.login()) and len(cache.valid()) == 1 and not cache.accepts(earlier)
                earlier = cache.login()
            if not is_last:
                cache.refresh()

        with relay.lock:
            assert not relay.broken, relay.broken
            assert victim != "operator" or cache.ask(earlier["password"], "get", "kept") == "yes\n"
        cache.check_secrecy()
        print(f"passed: redis: the Secret logs in after each of {len(relay.passed)} kills of the {victim}", flush=True)


def accidents(api: str, logs: Path) -> None:
    with Cache(api, "accidents", logs) as cache:
        cache.flags = ["--login-check-interval=5s"]
        cache.start_operator()
        earlier = cache.login()
        cache.hold(earlier)
        cache.take_over(cache.port)
        delivered = cache.next_login(earlier)
        assert cache.accepts(earlier) and cache.accepts(delivered)

        # The kubelet has read the Secret just before the delivery.
        until("the companion", lambda: "password" in (cache.send("GET", "Secret", "db.previous") or {}).get("data", {}))
        cache.restart_server(HAND_MADE)
        until("the repair", lambda: cache.accepts(delivered))
        cache.send("DELETE", "Secret", "copy")
        assert cache.settle() == delivered and not cache.accepts(earlier)
        print("passed: redis: a server that has started with the earlier password gets the present one", flush=True)

        blocked = cache.client("blpop", "nothing", "0")
        session = start(cache, logs / "redis-session.log", *blocked, REDISCLI_AUTH=delivered["password"])
        until("the session", lambda: "cmd=blpop" in cache.ask(delivered["password"], "client", "list"))
        cache.rotate("--emergency", "--wait")
        session.wait(30)
        present = cache.settle()
        assert not cache.accepts(delivered)
        print("passed: redis: an emergency ends the password and its sessions", flush=True)

        flags = ["--bind", "127.0.0.1", "--port", str(free_port()), "--replicaof", "127.0.0.1", str(cache.port)]
        start(
            cache,
            logs / "redis-replica.log",
            PROGRAMS / "redis-server",
            *flags,
            "--dir",
            logs,
            "--masterauth",
            present["password"],
        )
        until("the replica", lambda: "connected_slaves:1" in cache.ask(present["password"], "info"))
        cache.refresh()
        cache.reports("the server has replicas")
        assert cache.login() == present and len(cache.valid()) == 1
        cache.check_secrecy()
        print("passed: redis: a server with a replica gets no new password", flush=True)


def cut_over(api: str, logs: Path) -> None:
    with Cache(api, "cut-over", logs) as cache:
        cache.flags = ["--login-check-interval=5s"]
        cache.start_operator()
        for generation in (1, 2):
            earlier = cache.login()
            cache.hold(earlier)
            if generation == 1:
                cache.take_over(cache.port)
            else:
                cache.refresh()
            cache.next_login(earlier)
            cache.restart_server()
            cache.reports(f"the server rejects generation {generation}, so all its holders restart at once")
            cache.send("DELETE", "Secret", "copy")
            cache.settle()
        print("passed: redis: a restart after the delivery is a cut-over, also in the takeover", flush=True)


def run(logs: Path) -> None:
    with ExitStack() as stack:
        api = start_api(stack, logs / "redis-api.log")
        with ThreadPoolExecutor() as pool:
            cases = [pool.submit(it, api, logs) for it in (accidents, cut_over)]
            cases += [pool.submit(kills, api, logs, victim) for victim in ("operator", "server")]
            for case in cases:
                case.result()
