"""The interface of a server that issues credentials, and whose state a recording carries to the current version."""

import socketserver
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

sys.path.append(str(Path(__file__).resolve().parent.parent / "rotate"))

from databases import PEERS, SERVERS
from processes import until

__all__ = ["ADMINISTRATOR", "PEERS", "SERVERS", "Credential", "Issuer", "Values", "secret_of", "serve", "until"]

# The data of a Secret.
Values = dict[str, str]
ADMINISTRATOR = {"username": "coffer", "password": "of-the-administrator"}


class Credential(NamedTuple):
    """A password or token, as its server lists it."""

    role: str
    # It differs for each issue.
    digest: str
    is_valid: bool


class Issuer(ABC):
    name: str
    generator_version = "generators.coffer.dev/v1alpha1"
    generator_kind: str

    @abstractmethod
    def install(self, roles: Iterable[str]) -> None:
        """Creates the administrator, with the privileges that the release's manual asks for, and the roles."""

    @abstractmethod
    def generator_spec(self, role: str) -> dict[str, Any]: ...

    @abstractmethod
    def allow_changes(self, is_allowed: bool) -> None:
        """Without changes, the administrator still logs in, but can neither issue nor revoke."""

    @abstractmethod
    def credentials(self) -> list[Credential]: ...

    @abstractmethod
    def accepts(self, values: Values) -> bool: ...

    @abstractmethod
    def dump(self) -> str: ...

    @abstractmethod
    def restore(self, dump: str) -> None: ...

    def original(self, role: str) -> Values:
        """Returns a credential that a person has created before the first rotation."""
        raise NotImplementedError(self.name)


def secret_of(values: Values) -> str:
    return values.get("password") or values.get("secret_access_key") or values["token"]


def serve(stack: ExitStack, server: socketserver.BaseServer) -> None:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.enter_context(server)
    stack.callback(server.shutdown)
