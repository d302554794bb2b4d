"""One node's side of `cargo xtask bench node`: bench.py start|measure PODS.

Each pod mounts its own Secret. Writes go to the Secrets in turn at a fixed rate, whether or not earlier ones
have arrived. A write takes from before its request until the file holds its number or a later one.
"""

import json
import math
import pathlib
import re
import sys
import time

from api import BUSYBOX, ROOT, Api, pid, until

WRITES = 300
INTERVAL = 0.2
TIMEOUT = 240


def start(api: Api, count: int) -> None:
    for name in (f"p{number}" for number in range(count)):
        api.call("POST", "secrets", {"metadata": {"name": name}, "stringData": {"k": "-1"}})
        mounts = [{"name": "v", "mountPath": "/v"}]
        container = {"name": "c", "image": BUSYBOX, "command": ["sleep", "3600"], "volumeMounts": mounts}
        spec = {"containers": [container], "volumes": [{"name": "v", "secret": {"secretName": name}}]}
        api.call("POST", "pods", {"metadata": {"name": name}, "spec": spec})
    until(lambda: not api.call("GET", "pods?fieldSelector=status.phase!=Running&limit=1")["items"], 600)


def delays(api: Api) -> list[float]:
    pods = [pod["metadata"] for pod in api.call("GET", "pods")["items"]]
    pending: dict[int, tuple[pathlib.Path, float]] = {}
    done: list[float] = []

    def collect(number: int) -> bool:
        file, began = pending[number]
        if time.monotonic() - began > TIMEOUT:
            sys.exit(f"write {number} did not arrive")
        if int(until(file.read_text)) >= number:
            done.append(time.monotonic() - began)
            del pending[number]
        return number not in pending

    number = 0
    while len(done) < WRITES:
        began = time.monotonic()
        if number < WRITES:
            pod = pods[number % len(pods)]
            pending[number] = (ROOT / f"pods/{pod['uid']}/volumes/kubernetes.io~secret/v/k", began)
            api.call("PATCH", f"secrets/{pod['name']}", {"stringData": {"k": str(number)}})
            while not collect(number) and (age := time.monotonic() - began) < INTERVAL:
                time.sleep(age / 20)
            number += 1
        for older in list(pending):
            collect(older)
        time.sleep(max(0, began + INTERVAL - time.monotonic()))
    return sorted(done)


def main(phase: str, pods: str) -> None:
    if phase == "start":
        start(Api(), int(pods))
        return
    times = delays(Api())
    memory = re.findall(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{pid('node')}/status").read_text())[0]
    print(json.dumps([1000 * times[math.ceil(part * WRITES) - 1] for part in (0.5, 0.99)] + [int(memory) / 1024]))


main(*sys.argv[1:])
