"""Outages of real servers, and the time that Coffer takes to recover from each.

    main.py [CASE ...]

`cargo xtask conformance outages` runs this with $COFFER and the peers on $PATH. It needs root, because it enters a
network namespace that has only loopback, with its own /etc/hosts. The cases mostly wait, so they run side by side.
"""

import os
import shutil
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import connections
import failures
import machine
import programs
import watches
from lab import Case, Cluster

CASES: dict[str, Callable[[Case], None]] = {
    case.__name__: case for module in (watches, programs, failures, connections) for case in module.CASES
}
# These keep the machine busy, and would distort the times of the others.
LAST = {"helm_releases"}


def passes(name: str, cluster: Cluster) -> bool:
    try:
        with ExitStack() as stack:
            CASES[name](Case(name, stack, cluster))
    except Exception:  # noqa: BLE001
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok   {name}", flush=True)
    return True


def main(names: list[str]) -> None:
    if unknown := set(names) - set(CASES):
        sys.exit(f"unknown cases: {', '.join(sorted(unknown))}; there are {', '.join(CASES)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logs = Path(tempfile.mkdtemp(prefix="outages-"))
    os.chdir(logs)
    machine.isolate()
    machine.certify("ca")
    machine.certify("tls", authority="ca")

    with ExitStack() as stack, ThreadPoolExecutor(len(names)) as pool:
        cluster = Cluster(stack, "shared")
        cluster.install_crds()
        results = list(pool.map(lambda name: passes(name, cluster), [it for it in names if it not in LAST]))
        results += [passes(name, cluster) for name in names if name in LAST]
    print(f"{sum(results)} of {len(results)} cases passed")
    if not all(results):
        sys.exit(f"the logs are in {logs}")
    shutil.rmtree(logs)


if __name__ == "__main__":
    main(list(dict.fromkeys(sys.argv[1:] or CASES)))
