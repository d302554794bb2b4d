"""Compares `coffer trace -A` with `kubectl get secrets,pods -A -o json`. Run by `cargo xtask bench trace`.

Each pod runs one container that has a variable and a volume from its own Secret. Every tenth container
started before its Secret was written. Figures are the medians of three runs. `monitor.py` then measures
`coffer monitor` once.
"""

import argparse
import http.client
import json
import os
import ssl
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import monitor

PER_NAMESPACE = 100
RUNS = 3
RELABELLED = 1000
MONITOR_MIB = 100
# The namespace of each number.
TEAMS: dict[int, str] = {}
# The factor by which the cost per object may grow from the smallest size to the largest.
LINEAR = 1.25


def pod(name: str, node: str) -> dict[str, Any]:
    container = {
        "name": "app",
        "image": "registry.example/app:1",
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": name, "key": "password"}}}],
        "volumeMounts": [{"name": "credentials", "mountPath": "/credentials"}],
    }
    volumes = [{"name": "credentials", "secret": {"secretName": name}}]
    return {"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [container], "volumes": volumes}}


def connect(pki: str, port: int) -> Callable[..., Any]:
    """Returns a function that sends one request."""
    context = ssl.create_default_context(cafile=f"{pki}/ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{pki}/admin.crt", f"{pki}/admin.key")
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=context)

    def send(path: str, body: dict[str, Any], method: str = "POST") -> Any:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection.request(method, f"/api/v1/{path}", json.dumps(body).encode(), {"Content-Type": kind})
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return json.load(response)

    return send


def fill(pki: str, port: int, numbers: range) -> None:
    """Creates a namespace and a node, with one Secret and one pod for each number."""
    send = connect(pki, port)
    team = f"team-{numbers.start}"
    send("namespaces", {"metadata": {"name": team}})
    send("nodes", {"metadata": {"name": team}})
    send(f"namespaces/{team}/serviceaccounts", {"metadata": {"name": "default"}})
    for number in numbers:
        name, TEAMS[number] = f"app-{number}", team
        data = {"user": "app", "password": name.rjust(32, "x")}
        send(f"namespaces/{team}/secrets", {"metadata": {"name": name}, "stringData": data})
        created = send(f"namespaces/{team}/pods", pod(name, team))
        started = created["metadata"]["creationTimestamp"] if number % 10 else "2020-01-01T00:00:00Z"
        container = {"name": "app", "ready": True, "state": {"running": {"startedAt": started}}}
        created["status"] |= {"phase": "Running", "containerStatuses": [container]}
        del created["metadata"]["managedFields"]
        send(f"namespaces/{team}/pods/{name}/status", created, "PUT")


def measure(command: list[str], code: int, ending: str) -> tuple[float, float]:
    """Returns seconds and peak MiB. Linux reports at least this script's own memory for a child."""
    seconds, memory = [], []
    for _ in range(RUNS):
        with tempfile.TemporaryFile() as output:
            started = time.monotonic()
            child = subprocess.Popen(command, stdout=output)
            _, status, usage = os.wait4(child.pid, 0)
            seconds.append(time.monotonic() - started)
            memory.append(usage.ru_maxrss / 1024)
            output.seek(max(0, output.seek(0, os.SEEK_END) - 1000))
            tail = output.read().decode()
            assert os.waitstatus_to_exitcode(status) == code and ending in tail, tail
    return statistics.median(seconds), statistics.median(memory)


def relabel(pki: str, port: int, size: int) -> int:
    """Changes some Secrets and their pods, but no verdict. Returns the number of those Secrets."""
    send, numbers = connect(pki, port), range(min(size, RELABELLED))
    for kind in ["secrets", "pods"]:
        for number in numbers:
            path = f"namespaces/{TEAMS[number]}/{kind}/app-{number}?fieldManager=labels"
            send(path, {"metadata": {"labels": {"size": str(size)}}}, "PATCH")
    return len(numbers)


def verdict(holds: bool) -> str:
    return "holds" if holds else "MISSED"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["coffer", "kubectl", "pki"]:
        parser.add_argument(name)
    parser.add_argument("port", type=int)
    parser.add_argument("sizes", type=int, nargs="*", default=[1000, 10000])
    flags = parser.parse_args()
    sizes = sorted(set(flags.sizes))
    if sizes[0] < 2:
        parser.error("a size must be at least 2")
    print(f"{os.cpu_count()} CPUs, load average {os.getloadavg()[0]:.2f}")
    costs, changes = [], []
    for filled, size in zip([0, *sizes], sizes):
        chunks = [range(first, min(size, first + PER_NAMESPACE)) for first in range(filled, size, PER_NAMESPACE)]
        with ThreadPoolExecutor(12) as pool:
            list(pool.map(partial(fill, flags.pki, flags.port), chunks))
        expected = f"{size} Secrets: {len(range(0, size, 10))} stale or broken, 0 unknown"
        ours = measure([flags.coffer, "trace", "-A"], 1, expected)
        theirs = measure([flags.kubectl, "get", "secrets,pods", "-A", "-o", "json"], 0, '"kind": "List"')
        print(f"{f'{size} Secrets and pods':<26}{'kubectl':>10}{'coffer':>10}{'factor':>8}")
        for what, their, our, target in zip(["time (s)", "peak memory (MiB)"], theirs, ours, [1, 5]):
            goal = f"  >= {target}x {verdict(target <= their / our)}" if size == sizes[-1] else ""
            print(f"  {what:<24}{their:>10.2f}{our:>10.2f}{their / our:>8.1f}{goal}", flush=True)
        costs.append([figure / size for figure in ours])
        watched = monitor.measure(flags.coffer, len(range(0, size, 10)), partial(relabel, flags.pki, flags.port, size))
        changes.append(watched.change_microseconds)
        print(f"  monitor: ready after {watched.ready_seconds:.1f} s, {changes[-1]:.0f} us of CPU per change,", end=" ")
        print(f"peak {watched.peak_mib:.0f} MiB  < {MONITOR_MIB} {verdict(watched.peak_mib < MONITOR_MIB)}", flush=True)
    if len(sizes) > 1:
        ratio = changes[-1] / changes[0]
        growth = f"{ratio:.2f}x  <= {LINEAR}x {verdict(ratio <= LINEAR)}"
        print(f"The monitor's CPU per change, largest size to smallest: {growth}")
    for what, first, last in zip(["time", "memory"], costs[0], costs[-1]) if len(sizes) > 1 else []:
        growth = f"{last / first:.2f}x  <= {LINEAR}x {verdict(last / first <= LINEAR)}"
        print(f"Coffer's {what} per object, largest size to smallest: {growth}")


main()
