"""Starts programs, and waits for them."""

import os
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

TIMEOUT = 400


def until[T](what: str, probe: Callable[[], T | None]) -> T:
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


def free_port() -> int:
    """A connection that is closing keeps the kernel from giving the port to another client."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        server.accept()[0].close()
        return int(server.getsockname()[1])
