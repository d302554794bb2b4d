"""Runs Coffer's automatic restarts, or Reloader."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster import FORBIDDEN, until


@dataclass
class Restarter:
    process: subprocess.Popen[bytes]
    file: Path

    def log(self) -> str:
        return self.file.read_text()

    def printed(self, text: str) -> None:
        def has_printed() -> bool:
            assert self.process.poll() is None, self.log()
            return text in self.log()

        until(text, has_printed)


@contextmanager
def running(*command: str) -> Iterator[Restarter]:
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        restarter = Restarter(process, Path(log.name))
        try:
            yield restarter
        except BaseException:
            print(*restarter.log().splitlines()[-20:], sep="\n")
            raise
        finally:
            process.kill()
        assert not any(form in restarter.log() for form in FORBIDDEN), f"{command[0]} logged a value"


@contextmanager
def operator(*flags: str) -> Iterator[Restarter]:
    with running(os.environ["COFFER_BINARY"], "operator", "-v", "--live-addr=0", "--metrics-addr=0", *flags) as it:
        it.printed("until Ctrl-C")
        yield it


def install_crds() -> None:
    with operator("--install-crds"):
        pass


@contextmanager
def coffer(*flags: str) -> Iterator[Restarter]:
    """Restarts for ConfigMaps too, and with short pauses."""
    pace = ["--restart-delay=1s", "--restart-interval=0s", "--restart-cooldown=0s", "--restart-probation=0s"]
    with operator("--enable-restarts", "--restart-config-maps", *pace, *flags) as it:
        yield it


@contextmanager
def reloader(*flags: str) -> Iterator[Restarter]:
    with running(os.environ["RELOADER"], *flags) as it:
        it.printed("Starting Controller")
        yield it
