"""Follows docs/rotation/tutorial.md."""

import os
import re
import subprocess
from pathlib import Path

from pages import follow
from servers import ADMINISTRATOR, DATABASE, HERE, Postgres


def run(postgres: Postgres, logs: Path) -> None:
    environment = os.environ | ADMINISTRATOR
    del environment["PGDATABASE"]
    page = (HERE.parent.parent / "docs/rotation/tutorial.md").read_text().replace("db.example.com", DATABASE["PGHOST"])
    commands = follow(page, logs / "tutorial", environment)

    warnings = ["kubectl", "get", "events", "--field-selector=type=Warning,involvedObject.kind!=Node", "-o=name"]
    assert not subprocess.check_output(warnings, text=True), subprocess.check_output(warnings[:-1], text=True)
    log = postgres.log.read_text()
    assert not re.search(r"\[app\w*\] FATAL", log), "a login has failed"
    assert "permission denied" not in log, "a user could not use the table"
    print(f"passed: tutorial: {commands} commands, two rotations, no warning and no failed login", flush=True)
