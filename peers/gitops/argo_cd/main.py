"""Coffer under the real Argo CD, on kube-apiserver and its garbage collector.

    main.py [PART ...]

`cargo xtask conformance gitops argo-cd` runs this with $COFFER, $ARGOCD and the peers on $PATH. It needs root, because
it enters a network namespace that has only loopback.
"""

import json
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import argo
import machine
import shipped
from lab import Cluster, Controller
from sequences import SEQUENCES

# The ways of tracking, each with its method and its label.
TRACKING = {
    "annotation": ("annotation", "app.kubernetes.io/instance"),
    "label": ("label", "app.kubernetes.io/instance"),
    "custom-label": ("label", "example.com/application"),
}
PARTS = ["chart", "examples", *TRACKING]


def passes(name: str, case: Callable[[], None]) -> bool:
    started = time.monotonic()
    try:
        case()
    except Exception:  # noqa: BLE001
        print(f"FAILED argo-cd: {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok argo-cd: {name} ({time.monotonic() - started:.0f} s)", flush=True)
    return True


def start_cluster(stack: ExitStack, name: str, has_crds: bool) -> Cluster:
    # With this plugin, as on OpenShift, an owner reference needs permissions on its owner.
    cluster = Cluster(stack, name, "--enable-admission-plugins=OwnerReferencesPermissionEnforcement")
    os.environ["KUBECONFIG"] = cluster.kubeconfig()
    if has_crds:
        cluster.install_crds()
    argo.install(cluster)
    stack.callback(lambda: Path(f"{name}.json").write_text(json.dumps(cluster.call(f"{argo.API}/applications"))))

    flags = ["--controllers=garbage-collector-controller", "--leader-elect=false", "--secure-port=0"]
    machine.Process(stack, "collector", "kube-controller-manager", f"--kubeconfig={cluster.kubeconfig()}", *flags)
    return cluster


def run_shipped(parts: list[str], apply: str) -> list[bool]:
    with ExitStack() as stack:
        cluster = start_cluster(stack, apply, has_crds="chart" not in parts)
        results = []
        for case in [it for it in [shipped.chart, shipped.examples] if it.__name__ in parts]:
            with ExitStack() as own:
                results.append(passes(f"{case.__name__}, {apply}-side apply", partial(case, own, cluster, apply)))
        return results


def run_sequences(cluster: Cluster, tracking: str) -> list[bool]:
    method, label = TRACKING[tracking]
    cases = SEQUENCES + ([shipped.health] if tracking == "label" else [])
    apps = [argo.Application(cluster, f"{it.__name__}-{tracking}") for it in cases]
    with ExitStack() as stack, ThreadPoolExecutor(len(cases)) as pool:
        settings = {"application.resourceTrackingMethod": method, "application.instanceLabelKey": label}
        argo.start(stack, cluster, settings)
        return list(pool.map(lambda case, app: passes(app.name, partial(case, app)), cases, apps))


def start_operator(stack: ExitStack, cluster: Cluster) -> None:
    token = cluster.token("operator", "default", {"rotations": {"namespaces": ["*"]}, "leaderElect": False})
    flags = ["--rotation-namespaces=*", "--rotation-settling-time=1s", f"--kubeconfig={cluster.kubeconfig(token)}"]
    operator = Controller(stack, "operator", "operator", "--trusted-namespaces=*", *flags)
    operator.wait_until("the operator is ready", operator.passes)


def main(parts: list[str]) -> None:
    if unknown := set(parts) - set(PARTS):
        sys.exit(f"unknown parts: {', '.join(sorted(unknown))}; there are {', '.join(PARTS)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logs = tempfile.mkdtemp(prefix="argo-cd-")
    os.chdir(logs)
    os.environ["HOME"] = logs
    machine.isolate()
    machine.certify("ca")
    machine.certify("tls", authority="ca")

    results = []
    if set(parts) - set(TRACKING):
        for apply in shipped.APPLIES:
            results += run_shipped(parts, apply)
    if trackings := [it for it in TRACKING if it in parts]:
        with ExitStack() as stack:
            cluster = start_cluster(stack, "sequences", has_crds=True)
            start_operator(stack, cluster)
            for tracking in trackings:
                results += run_sequences(cluster, tracking)

    print(f"{sum(results)} of {len(results)} cases passed under Argo CD")
    if not all(results):
        sys.exit(f"the logs are in {logs}")
    shutil.rmtree(logs)


if __name__ == "__main__":
    main(sys.argv[1:] or PARTS)
