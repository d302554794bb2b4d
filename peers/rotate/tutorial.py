"""Follows docs/rotation/tutorial.md."""

import os
import re
from pathlib import Path

from pages import follow
from servers import ADMINISTRATOR, HERE, Postgres


def run(postgres: Postgres, logs: Path) -> None:
    environment = os.environ | ADMINISTRATOR
    del environment["PGDATABASE"]
    commands = follow((HERE.parent.parent / "docs/rotation/tutorial.md").read_text(), logs / "tutorial", environment)
    log = postgres.log.read_text()
    assert not re.search(r"\[app\w*\] FATAL", log), "a login has failed"
    assert "permission denied" not in log, "a user could not use the table"
    print(f"passed: tutorial: {commands} commands, two rotations, and no failed login", flush=True)
