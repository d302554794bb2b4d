"""Measures `coffer monitor` for `bench.py`. The CPU time per change includes the idle work during the changes."""

import re
import subprocess
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

TIMEOUT = 600
# Longer than the time for which the monitor collects changes.
SETTLE = 3


@dataclass
class Figures:
    ready_seconds: float
    change_microseconds: float
    peak_mib: float


def total(url: str, series: str) -> int:
    """The sum of the series that match a regular expression."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return sum(map(int, re.findall(rf"^coffer_monitor_{series} (\d+)$", response.read().decode(), re.MULTILINE)))


def cpu_nanoseconds(pid: int) -> int:
    # Linux's clock for the CPU time of another process, as clock_getcpuclockid computes it.
    return time.clock_gettime_ns((~pid << 3) | 2)


def measure(coffer: str, stale: int, relabel: Callable[[], int]) -> Figures:
    """`relabel` changes Secrets and as many pods, and returns the number of those Secrets."""
    started = time.monotonic()
    command = [coffer, "monitor", "--metrics-addr=127.0.0.1:0", "--healthz-addr=0"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as child:
        try:
            assert child.stderr
            line = child.stderr.readline()
            address = re.search(r"http://\S+/metrics", line)
            assert address, line
            url = address[0]
            while not total(url, "complete"):
                assert time.monotonic() - started < TIMEOUT, "the monitor does not become ready"
                time.sleep(0.2)
            ready = time.monotonic() - started
            evaluations, before = total(url, "evaluations_total"), cpu_nanoseconds(child.pid)
            secrets = relabel()
            time.sleep(SETTLE)
            spent = cpu_nanoseconds(child.pid) - before
            assert evaluations + secrets <= total(url, "evaluations_total"), "the monitor has missed changes"
            assert total(url, r'secrets\{.*verdict="stale"\}') == stale
            peak = Path(f"/proc/{child.pid}/status").read_text().split("VmHWM:")[1].split()[0]
            return Figures(ready, spent / 1000 / (2 * secrets), int(peak) / 1024)
        finally:
            child.terminate()
