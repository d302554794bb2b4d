"""Runs the commands of docs/rotation/tutorial.md in one shell, and compares their output with the page."""

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from cluster import COFFER
from processes import TIMEOUT
from servers import ADMINISTRATOR, HERE, Postgres

SEPARATOR = "--- the next command ---"


def stable(output: str) -> list[str]:
    """The lines without durations, and without the progress, which depends on timing."""
    output = re.sub(r"^  (issuing|delivering|rolling|verifying|retiring) .*|^Found .*", "", output, flags=re.MULTILINE)
    # kubectl logs a line if its watch breaks, and then goes on.
    output = re.sub(r"^[IWE]\d{4} .*watch.* ended with.*", "", output, flags=re.MULTILINE)
    output = re.sub(r"\b\d+ (s|min|h)\b", "DURATION", output)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]


def run(postgres: Postgres, logs: Path) -> None:
    page, home = (HERE.parent.parent / "docs/rotation/tutorial.md").read_text(), logs / "tutorial"
    home.mkdir()
    (home / "coffer").symlink_to(COFFER)
    for name, content in re.findall(r"Save this as `(\S+)`.*?```\w+\n(.*?)```", page, re.DOTALL):
        (home / name).write_text(content)
    blocks = "".join(re.findall(r"```console\n(.*?)```", page, re.DOTALL))
    steps = re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", blocks, re.MULTILINE)
    script = f"\necho '{SEPARATOR}'\n".join(command for command, _ in steps)
    environment = os.environ | ADMINISTRATOR | {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
    del environment["PGDATABASE"]
    with (home / "output").open("w") as file:
        command = ["bash", "-e", "-o", "pipefail", "-c", script + "\nwait"]
        shell = subprocess.Popen(command, cwd=home, env=environment, stdout=file, stderr=file, start_new_session=True)
    try:
        code = shell.wait(2 * TIMEOUT)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    outputs = (home / "output").read_text().split(SEPARATOR + "\n")
    assert code == 0, f"{steps[len(outputs) - 1][0]} ended with {code}:\n{outputs[-1]}"
    for (line, shown), output in zip(steps, outputs, strict=True):
        assert not shown or stable(shown) == stable(output), f"the page does not have the output of {line}:\n{output}"
    log = postgres.log.read_text()
    assert not re.search(r"\[app\w*\] FATAL", log), "a login has failed"
    assert "permission denied" not in log, "a user could not use the table"
    print(f"passed: tutorial: {len(steps)} commands, two rotations, and no failed login", flush=True)
