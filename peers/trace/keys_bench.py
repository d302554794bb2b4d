"""Counts the instructions of `coffer trace` for Secrets of 500 and 5,000 keys, and fails unless they grow linearly.

    keys_bench.py COFFER

Every value has changed, a ConfigMap has a copy of each old one, and a pod imports all keys. It needs valgrind.
"""

import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

SMALL, LARGE = 500, 5000
LIMIT = 12


def values(size: int, version: str) -> dict[str, str]:
    """Half are passwords, and half URLs with one."""
    tokens = [hashlib.sha256(f"{version}{number}".encode()).hexdigest()[:24] for number in range(size)]
    passwords = {f"PASSWORD_{number}": token for number, token in enumerate(tokens[::2])}
    return passwords | {f"URL_{number}": f"postgres://app:{token}@db/shop" for number, token in enumerate(tokens[1::2])}


def measure(coffer: str, size: int, directory: Path) -> int:
    log = directory / "log"
    variables = os.environ | {"KUBECONFIG": str(directory / "data/kubeconfig")}

    def apply(kind: str, name: str, **fields: Any) -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields})
        command = ["kubectl", "apply", "--server-side", "--validate=false", "-f-"]
        subprocess.run(command, input=manifest, text=True, env=variables, check=True, stdout=subprocess.DEVNULL)

    up = [coffer, "up", f"--data-dir={directory}/data", "--listen=127.0.0.1:0"]
    with log.open("w") as output, subprocess.Popen(up, stdout=output, stderr=output) as server:
        try:
            while "is up" not in log.read_text():
                assert server.poll() is None, log.read_text()
                time.sleep(0.1)
            apply("Secret", "many", stringData=values(size, "old"))
            apply("ConfigMap", "copy", data=values(size, "old"))
            container = {"name": "app", "image": "app", "envFrom": [{"secretRef": {"name": "many"}}]}
            apply("Pod", "app", spec={"containers": [container]})
            apply("Secret", "many", stringData=values(size, "new"))

            profile = os.environ.get("COFFER_PROFILE") or directory / "profile"
            valgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={profile}"]
            command = [*valgrind, coffer, "trace", "secret/many", "-o=json"]
            done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        finally:
            server.terminate()

    (copy,) = json.loads(done.stdout)["copies"]
    assert len(copy["keys"]) == size, f"only {len(copy['keys'])} of {size} old values were found"
    return int(re.findall(r"Collected : (\d+)", done.stderr)[0])


def main() -> None:
    counts = []
    for size in [SMALL, LARGE]:
        with tempfile.TemporaryDirectory() as directory:
            counts.append(measure(sys.argv[1], size, Path(directory)))
        print(f"{size:>5} keys {counts[-1]:>16,} instructions", flush=True)
    print(f"ratio {counts[1] / counts[0]:.1f}    limit {LIMIT}")
    sys.exit(counts[1] > LIMIT * counts[0])


if __name__ == "__main__":
    main()
