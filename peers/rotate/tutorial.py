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
    # The commands before that heading only start the application that a reader would have already.
    to_revocation = page[page.index("## Set up the rotation") : page.index("revoked generation 2")].count("\n$ ")
    assert to_revocation <= 10, f"the first revocation takes {to_revocation} commands"
    commands = follow(page, logs / "tutorial", environment)

    # The test's cluster has no DNS server, which its kubelet reports for each pod.
    selector = "type=Warning,involvedObject.kind!=Node,reason!=MissingClusterDNS"
    warnings = ["kubectl", "get", "events", f"--field-selector={selector}", "-o=name"]
    assert not subprocess.check_output(warnings, text=True), subprocess.check_output(warnings[:-1], text=True)
    log = postgres.log.read_text()
    assert not re.search(r"\[app\w*\] FATAL", log), "a login has failed"
    assert "permission denied" not in log, "a user could not use the table"
    counts = f"{commands} commands, {to_revocation} of them to the first revocation"
    print(f"passed: tutorial: {counts}, no warning and no failed login", flush=True)
