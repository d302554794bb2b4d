"""Compares `coffer trace -A` with `kubectl get` of the same kinds, and times the search by value.

Run by `cargo xtask bench trace`. Each pod runs one container that has a variable and a volume from its own
Secret. Every tenth container started before its Secret was written. Each namespace has a Role that names a
Secret, and `operators.py` adds custom resources. Figures are the medians of three runs. `monitor.py` then
measures `coffer monitor` once, on the clusters of all sizes together.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

import monitor
import operators
import roles
from api import connect

PER_NAMESPACE = 100
RUNS = 3
RELABELLED = 1000
MONITOR_MIB = 100
# The factor by which `trace -A` must beat kubectl at the largest size, in memory, and at each size in time.
FACTOR = 5
# The first namespace has two Secrets. Custom resources name the current one, and a ConfigMap has a copy of it.
FIRST, NAMESPACE, TRACED = range(2), "team-0", "app-1"
# The namespace of each number.
TEAMS: dict[int, str] = {}
# The factor by which the cost per object may grow from the smallest size to the largest.
LINEAR = 1.25


@dataclass
class Cluster:
    size: int
    port: int
    pki: str
    kubeconfig: str


def password(name: str) -> str:
    return name.rjust(32, "x")


def pod(name: str, node: str) -> dict[str, Any]:
    container = {
        "name": "app",
        "image": "registry.example/app:1",
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": name, "key": "password"}}}],
        "volumeMounts": [{"name": "credentials", "mountPath": "/credentials"}],
    }
    volumes = [{"name": "credentials", "secret": {"secretName": name}}]
    return {"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [container], "volumes": volumes}}


def fill(pki: str, port: int, numbers: range) -> None:
    """Creates a namespace, a node and a bound Role, with one Secret and one pod for each number."""
    send = connect(pki, port)
    team = f"team-{numbers.start}"
    send("namespaces", {"metadata": {"name": team}})
    send("nodes", {"metadata": {"name": team}})
    send(f"namespaces/{team}/serviceaccounts", {"metadata": {"name": "default"}})
    rbac, reader = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{team}", {"metadata": {"name": "reader"}}
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": [f"app-{numbers.start}"]}
    send(f"{rbac}/roles", reader | {"rules": [rule]})
    subject = {"kind": "ServiceAccount", "name": "default", "namespace": team}
    send(f"{rbac}/rolebindings", reader | {"roleRef": {"kind": "Role", "name": "reader"}, "subjects": [subject]})
    older = {
        number: send(f"namespaces/{team}/pods", pod(f"app-{number}", team)) for number in numbers if number % 10 == 0
    }
    time.sleep(1.1)
    for number in numbers:
        name, TEAMS[number] = f"app-{number}", team
        data = {"user": "app", "password": password(name)}
        send(f"namespaces/{team}/secrets", {"metadata": {"name": name}, "stringData": data})
        created = older.get(number) or send(f"namespaces/{team}/pods", pod(name, team))
        started = created["metadata"]["creationTimestamp"]
        container = {"name": "app", "ready": True, "state": {"running": {"startedAt": started}}}
        created["status"] |= {"phase": "Running", "containerStatuses": [container]}
        del created["metadata"]["managedFields"]
        send(f"namespaces/{team}/pods/{name}/status", created, "PUT")


def prepare(flags: argparse.Namespace, cluster: Cluster) -> list[str]:
    """Creates what all sizes share, and checks that trace finds it. Returns the kinds that `trace -A` lists."""

    def output(*command: str) -> str:
        return subprocess.check_output(command, text=True)

    def trace(*arguments: str) -> Any:
        command = [flags.coffer, "trace", *arguments, "-o", "json"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)

    fill(cluster.pki, cluster.port, FIRST)
    send = connect(cluster.pki, cluster.port)
    url = f"postgres://app:{password(TRACED)}@db.example/app"
    send(f"namespaces/{NAMESPACE}/configmaps", {"metadata": {"name": "copy"}, "data": {"url": url}})
    established = partial(output, flags.kubectl, "wait", "--for=condition=Established", "--timeout=5m", "crd", "--all")
    operators.install(send, established, NAMESPACE, TRACED)
    assert [it["object"] for it in trace("-n", NAMESPACE, TRACED)["copies"]] == ["ConfigMap/copy"]
    overview = trace("-A")
    assert [it["references"] for it in overview["secrets"]] == [1, operators.CRDS], overview["secrets"]
    # The arguments of workloads are a second list of the same kinds.
    listed = {it["resource"] for it in overview["searched"] if it["result"] == "searched"}
    return sorted({"secrets"} | {it for it in listed if not it.startswith("arguments of ")})


def run(command: list[str], code: int, ending: str) -> tuple[float, float]:
    """Returns seconds and peak MiB. Linux reports at least this script's own memory for a child."""
    with tempfile.TemporaryFile() as output:
        started = time.monotonic()
        child = subprocess.Popen(command, stdout=output)
        _, status, usage = os.wait4(child.pid, 0)
        seconds = time.monotonic() - started
        output.seek(max(0, output.seek(0, os.SEEK_END) - 1000))
        tail = output.read().decode()
        assert os.waitstatus_to_exitcode(status) == code and ending in tail, tail
    return seconds, usage.ru_maxrss / 1024


def measure(*cases: tuple[list[str], int, str]) -> list[tuple[float, float]]:
    """Runs the cases in turn, and returns the medians of each. The first turn lets the server settle."""
    turns = [[run(*case) for case in cases] for _ in range(RUNS + 1)][1:]
    return [(statistics.median(it[0] for it in runs), statistics.median(it[1] for it in runs)) for runs in zip(*turns)]


def search_by_value(coffer: str) -> dict[str, float]:
    """Returns the seconds of each command."""
    by_name = [coffer, "trace", "-n", NAMESPACE, TRACED]
    with tempfile.NamedTemporaryFile("w") as file:
        print(password(TRACED), file=file, flush=True)
        cases = {
            "trace --value-file": ([coffer, "trace", "--value-file", file.name], 1, "ConfigMap/copy"),
            "trace NAME": (by_name, 0, ""),
            "trace NAME --skip-copies": ([*by_name, "--skip-copies"], 0, ""),
        }
        return {name: seconds for name, (seconds, _) in zip(cases, measure(*cases.values()))}


def relabel(clusters: list[Cluster]) -> int:
    """Changes some Secrets and their pods in each cluster in turn, but no verdict. Returns the Secrets' number."""
    senders, numbers = [connect(it.pki, it.port) for it in clusters], range(min(clusters[0].size, RELABELLED))
    for kind in ["secrets", "pods"]:
        for number in numbers:
            path = f"namespaces/{TEAMS[number]}/{kind}/app-{number}?fieldManager=labels"
            for send in senders:
                send(path, {"metadata": {"labels": {"changed": "true"}}}, "PATCH")
    return len(numbers)


def verdict(holds: bool) -> str:
    return "holds" if holds else "MISSED"


def growth(ratio: float) -> str:
    return f"{ratio:.2f}x  <= {LINEAR}x {verdict(ratio <= LINEAR)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["coffer", "kubectl"]:
        parser.add_argument(name)
    parser.add_argument("--cluster", nargs=4, action="append", metavar=("SIZE", "PORT", "PKI", "KUBECONFIG"))
    flags = parser.parse_args()
    clusters = [Cluster(int(size), int(port), pki, kubeconfig) for size, port, pki, kubeconfig in flags.cluster]
    sizes = [it.size for it in clusters]
    if sizes[0] < 2:
        parser.error("a size must be at least 2")
    print(f"{os.cpu_count()} CPUs, load average {os.getloadavg()[0]:.2f}")
    costs = []
    stale: dict[str, int] = {}
    for size, cluster in zip(sizes, clusters):
        os.environ["KUBECONFIG"] = cluster.kubeconfig
        kinds = prepare(flags, cluster)
        built_in = [it for it in kinds if "." not in it]
        print(f"kubectl gets {len(kinds) - len(built_in)} custom kinds and", ", ".join(built_in))
        chunks = [range(first, min(size, first + PER_NAMESPACE)) for first in range(len(FIRST), size, PER_NAMESPACE)]
        with ThreadPoolExecutor(12) as pool:
            list(pool.map(partial(fill, cluster.pki, cluster.port), chunks))
        expected = f"{size} Secrets: 0 stale or broken, {len(range(0, size, 10))} possibly stale, 0 unknown"
        ours, listed, theirs = measure(
            ([flags.coffer, "trace", "-A"], 1, expected),
            ([flags.coffer, "credentials", "-A"], 0, "never rotated"),
            ([flags.kubectl, "get", ",".join(kinds), "-A", "-o", "json"], 0, '"kind": "List"'),
        )
        print(f"{f'{size} Secrets and pods':<26}{'kubectl':>10}{'coffer':>10}{'factor':>8}")
        rows = [("time (s)", True), ("peak memory (MiB)", size == sizes[-1])]
        for (what, has_goal), their, our in zip(rows, theirs, ours):
            goal = f"  >= {FACTOR}x {verdict(FACTOR <= their / our)}" if has_goal else ""
            print(f"  {what:<24}{their:>10.2f}{our:>10.2f}{their / our:>8.1f}{goal}", flush=True)
        for (what, _), base, our in zip(rows, ours, listed):
            goal = f"{our / base:.2f}x of trace -A  <= 2x {verdict(our <= 2 * base)}"
            print(f"  {f'credentials -A, {what}':<34}{our:>10.2f}  {goal}", flush=True)
        searches = search_by_value(flags.coffer)
        for what, seconds in searches.items():
            print(f"  {f'{what} (s)':<34}{seconds:>10.2f}", flush=True)
        figures = {"time of trace -A": ours[0], "memory of trace -A": ours[1]}
        figures |= {f"time of {what}": seconds for what, seconds in searches.items()}
        costs.append({what: figure / size for what, figure in figures.items()})
        stale[roles.install("monitor", "default", {})] = len(range(0, size, 10))
    monitors = monitor.measure(flags.coffer, stale, partial(relabel, clusters))
    for size, watched in zip(sizes, monitors):
        print(f"The monitor of {size}: ready after {watched.ready_seconds:.1f} s,", end=" ")
        print(f"{watched.change_microseconds:.0f} us of CPU per change,", end=" ")
        print(f"peak {watched.peak_mib:.0f} MiB  < {MONITOR_MIB} {verdict(watched.peak_mib < MONITOR_MIB)}", flush=True)
    if len(sizes) > 1:
        ratio = monitors[-1].change_microseconds / monitors[0].change_microseconds
        print(f"The monitor's CPU per change, largest size to smallest: {growth(ratio)}")
        for what, first in costs[0].items():
            ratio = costs[-1][what] / first
            print(f"The {what} per object, largest size to smallest: {growth(ratio)}")


main()
