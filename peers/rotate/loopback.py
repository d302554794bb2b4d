"""Runs a script in a network namespace with only loopback, so that no client of a cloud can reach the real one.

The cluster's own namespace has a bridge. One forwarded port leads to its API server, so the roles and the audit apply.
"""

import ctypes
import os
import select
import shutil
import socket
import socketserver
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import roles

CLONE_NEWNET = 0x40000000


def run(script: str, *arguments: str | Path) -> None:
    """The script runs in moto's Python, which has boto3, and gets none of the caller's settings for AWS."""
    python = Path(str(shutil.which("moto"))).readlink().with_name("python3")
    command = [python, Path(__file__).with_name(script), *arguments]
    variables = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    variables |= dict.fromkeys(["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"], os.devnull)
    variables["AWS_EC2_METADATA_DISABLED"] = "true"

    # A namespace belongs to a thread and its children. So the listener is inside, and its own connections are outside.
    with ThreadPoolExecutor(1) as inside, inside.submit(enter).result() as forwarder:
        threading.Thread(target=forwarder.serve_forever, daemon=True).start()
        code = inside.submit(subprocess.call, command, env=variables).result()
        forwarder.shutdown()
    assert code == 0, f"{script} has failed"


def check(pid: int) -> None:
    """Fails unless loopback is the only interface of that process."""
    interfaces = [it.partition(":")[0].strip() for it in Path(f"/proc/{pid}/net/dev").read_text().splitlines()[2:]]
    assert interfaces == ["lo"], interfaces


def enter() -> Forwarder:
    api = urlsplit(roles.run("kubectl", "config", "view", "--minify", "-o=jsonpath={.clusters[0].cluster.server}"))
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    roles.run("ip", "link", "set", "lo", "up")
    return Forwarder((str(api.hostname), api.port or 443), socketserver.BaseRequestHandler)


class Forwarder(socketserver.ThreadingTCPServer):
    daemon_threads = True
    # An operator opens all its watches at once.
    request_queue_size = 128

    def finish_request(self, request: Any, client_address: Any) -> None:
        with suppress(ConnectionError), socket.create_connection(self.socket.getsockname()) as upstream:
            while packet := (source := select.select([request, upstream], [], [])[0][0]).recv(65536):
                (upstream if source is request else request).sendall(packet)
