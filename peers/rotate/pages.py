"""Runs the commands of a page of the manual in one shell, and compares their output with the page."""

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from processes import TIMEOUT

SEPARATOR = "--- the next command ---"


def stable(output: str) -> list[str]:
    """The lines without durations, and without the progress, which depends on timing."""
    output = re.sub(r"^  (issuing|delivering|rolling|verifying|retiring) .*|^Found .*", "", output, flags=re.MULTILINE)
    # kubectl logs a line if its watch breaks, and then goes on.
    output = re.sub(r"^[IWE]\d{4} .*watch.* ended with.*", "", output, flags=re.MULTILINE)
    output = re.sub(r"\b\d+ (s|min|h)\b", "DURATION", output)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]


def follow(page: str, home: Path, environment: dict[str, str]) -> int:
    """Returns the number of commands."""
    home.mkdir()
    (home / "coffer").symlink_to(os.environ["COFFER_BINARY"])
    for name, content in re.findall(r"Save this as `(\S+)`.*?```\w+\n(.*?)```", page, re.DOTALL):
        (home / name).write_text(content)
    blocks = "".join(re.findall(r"```console\n(.*?)```", page, re.DOTALL))
    steps = re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", blocks, re.MULTILINE)
    script = f"\necho '{SEPARATOR}'\n".join(command for command, _ in steps)
    environment = environment | {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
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
    return len(steps)
