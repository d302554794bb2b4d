"""Measures eight concurrent rotations beside 60 Secrets of 700 kB. Run by `cargo xtask bench rotations`.

    rotations_bench.py COFFER PORT PKI

Each rotation has its own namespace and no pods. Half of the large Secrets are random bytes, and half are base64 of
such bytes. The CPU time runs from the first request to the end of the last rotation. The memory is the operator's peak.
"""

import base64
import json
import os
import random
import re
import subprocess
import sys
import time
from pathlib import Path

import roles
from api import connect

ROTATIONS, SECRETS, BYTES = 8, 60, 700_000
CPU_SECONDS, MEMORY_MIB = 5, 120
TIMEOUT = 1200
GENERATORS, ESO = "generators.external-secrets.io/v1alpha1", "external-secrets.io/v1"


def cpu_seconds(pid: int) -> float:
    """Includes the threads that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(operator: subprocess.Popen[str], pki: str, port: int) -> tuple[float, float]:
    send, noise = connect(pki, port), random.Random(1)
    teams = [f"team-{number}" for number in range(ROTATIONS)]

    def wait_for(generation: int) -> None:
        deadline = time.monotonic() + TIMEOUT
        while True:
            companions = send("secrets?fieldSelector=metadata.name=db.previous", None, "GET")["items"]
            records = [json.loads(it["metadata"]["annotations"]["coffer.dev/rotation"]) for it in companions]
            states = [(it["stage"], it["generations"][-1]["number"]) for it in records]
            if states == [("finished", generation)] * ROTATIONS:
                return
            assert operator.poll() is None, "the operator has ended"
            assert time.monotonic() < deadline, [it.get("obstacle") for it in records]
            time.sleep(1)

    for team in teams:
        send("namespaces", {"metadata": {"name": team}})
        generator = {"apiVersion": GENERATORS, "kind": "Password", "metadata": {"name": "db"}, "spec": {"length": 32}}
        send(f"/apis/{GENERATORS}/namespaces/{team}/passwords", generator)
        metadata = {"name": "db", "annotations": {"coffer.dev/retire": "when-unused"}}
        spec = {"dataFrom": [{"sourceRef": {"generatorRef": {"kind": "Password", "name": "db"}}}]}
        external = {"apiVersion": ESO, "kind": "ExternalSecret", "metadata": metadata, "spec": spec}
        send(f"/apis/{ESO}/namespaces/{team}/externalsecrets", external)
    wait_for(1)
    for number in range(SECRETS):
        value = noise.randbytes(BYTES) if number % 2 else base64.b64encode(noise.randbytes(BYTES * 3 // 4))
        data = {"blob": base64.b64encode(value).decode()}
        send("namespaces/default/secrets", {"metadata": {"name": f"large-{number}"}, "data": data})

    before, request = cpu_seconds(operator.pid), {"metadata": {"annotations": {"force-sync": "1"}}}
    for team in teams:
        send(f"/apis/{ESO}/namespaces/{team}/externalsecrets/db", request, "PATCH")
    wait_for(2)
    peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{operator.pid}/status").read_text())[0]
    return cpu_seconds(operator.pid) - before, int(peak) / 1024


def main(coffer: str, port: str, pki: str) -> None:
    roles.install_crds()
    kubeconfig = roles.install("operator", "default", {"rotations": {"namespaces": ["*"]}, "leaderElect": False})
    flags = ["--live-addr=0", "--metrics-addr=0", "--rotation-namespaces=*", "--trusted-namespaces=*"]
    command = [coffer, "operator", f"--kubeconfig={kubeconfig}", *flags]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as operator:
        try:
            assert any("until Ctrl-C" in line for line in operator.stderr or []), "the operator did not start"
            cpu, memory = measure(operator, pki, int(port))
        finally:
            operator.kill()
    print(f"CPU: {cpu:.1f} s (target {CPU_SECONDS}); peak memory: {memory:.0f} MiB (target {MEMORY_MIB})")
    if cpu > CPU_SECONDS or memory > MEMORY_MIB:
        sys.exit("a target was missed")


main(*sys.argv[1:])
