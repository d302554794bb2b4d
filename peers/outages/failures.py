"""What Coffer reports, and what it refrains from, while a fault lasts."""

import signal
import time

from lab import COFFER, Case, Cluster
from links import Gateway, Request, Response, status
from machine import Json, free_port, until


def add_workload(case: Case) -> None:
    """The Deployment `web` with one pod that uses the Secret `app`, as the controllers and a kubelet would leave it."""
    labels = {"app": "web", "pod-template-hash": "5d9c7"}
    pod = {"containers": [{"name": "web", "image": "web", "envFrom": [{"secretRef": {"name": "app"}}]}]}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}

    def child_of(owner: Json) -> Json:
        reference = {"apiVersion": "apps/v1", "kind": owner["kind"], "controller": True}
        return {
            "labels": labels,
            "ownerReferences": [reference | {it: owner["metadata"][it] for it in ("name", "uid")}],
        }

    deployment = case.put("Deployment", "web", {"annotations": {"reloader.stakater.com/auto": "true"}}, spec=spec)
    replicas = case.put("ReplicaSet", "web-5d9c7", child_of(deployment), spec=spec)
    now = case.put("Pod", "web", child_of(replicas), spec=pod)["metadata"]["creationTimestamp"]
    container = {"name": "web", "image": "web", "imageID": "", "ready": True, "state": {"running": {"startedAt": now}}}
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": now}
    counts = ["observedGeneration", "replicas", "updatedReplicas", "readyReplicas", "availableReplicas"]
    running = {"phase": "Running", "startTime": now, "conditions": [ready], "containerStatuses": [container]}
    for kind, state in ("Deployment", dict.fromkeys(counts, 1)), ("Pod", running):
        code, response = case.cluster.call(
            case.path(kind, "web/status"), "PATCH", {"status": state}, "merge-patch+json"
        )
        assert code == 200, response


def prepare_restart(case: Case) -> None:
    case.put("Secret", "app", stringData={"value": "one"})
    # The pod has to be clearly younger than the value.
    time.sleep(8)
    add_workload(case)


def was_restarted(case: Case) -> bool:
    return "annotations" in case.get("Deployment", "web")["spec"]["template"]["metadata"]


def admission(case: Case) -> None:
    """An admission webhook for Deployments is down, so no restart can begin."""
    prepare_restart(case)
    restarter = case.start("restarter")
    webhook = {
        "name": "down.lab.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"url": f"https://127.0.0.1:{free_port()}/"},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": case.namespace}},
        "rules": [
            {"apiGroups": ["apps"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["deployments"]}
        ],
    }
    case.put("ValidatingWebhookConfiguration", case.namespace, webhooks=[webhook])
    time.sleep(10)

    case.put("Secret", "app", stringData={"value": "two"})
    case.within("a warning names the webhook", lambda: case.warnings("down.lab.test"), 120)
    until("the status names it", lambda: "down.lab.test" in case.coffer("restart", "--status"), 20)
    assert restarter.outages('activity="restart"', 'cause="webhook"'), restarter.outages()
    assert restarter.series("coffer_restart_workload_phase", 'phase="blocked"')
    assert restarter.passes() and not was_restarted(case)

    case.delete("ValidatingWebhookConfiguration", case.namespace)
    case.within("the workload is restarted", lambda: was_restarted(case) and not restarter.outages())
    assert len(restarter.log('activity="restart"')) == 2, restarter.log()


def frozen_leader(case: Case) -> None:
    """The leader stands still in the middle of its work, and wakes after its successor has done that work."""
    gateway = Gateway(case.stack, case.cluster.url)
    elect = {"leaderElect": True}
    first = case.start("operator", "--enable-leader-election", "--concurrent=10", server=gateway.url, values=elect)
    case.start("operator", "--enable-leader-election", values=elect)
    names = [f"app-{number}" for number in range(10)]
    for name in names:
        case.sync(name, interval="5s")

    def freeze(request: Request) -> None:
        if "/secrets/" in request.path:
            first.send_signal(signal.SIGSTOP)

    gateway.fault = freeze
    case.fake_store("two")
    case.within("the successor has synced", lambda: all(case.data(name) == {"value": "two"} for name in names))
    gateway.repair()
    gateway.seen.clear()
    first.send_signal(signal.SIGCONT)
    assert first.wait(60) == 1
    # It may still report what it did before the freeze.
    writes = [(it.method, it.path) for it in gateway.seen if it.method != "GET" and "/events" not in it.path]
    assert not writes, writes


def stale_cache(case: Case) -> None:
    """While one watch is down, the operator syncs, and deletes nothing."""
    gateway = Gateway(case.stack, case.cluster.url)
    operator = case.start("operator", server=gateway.url)
    case.sync(target={"deletionPolicy": "Delete"})
    unavailable = Response(503, status(503, "ServiceUnavailable"))
    gateway.fault = lambda it: unavailable if it.path.endswith("/secrets") and it.method == "GET" else None
    gateway.end_watches("/secrets")
    until("the watch has failed", lambda: operator.log("ServiceUnavailable"))

    case.delete("ExternalSecret", "app")
    case.sees_new_object()
    until("an event names the watch", lambda: case.warnings("watch of secrets "), 60)
    assert case.data()
    gateway.repair()
    case.within("the Secret is deleted", lambda: not case.data())


def server_log(case: Case) -> None:
    """The etcd of Coffer's API server stands still."""
    cluster = Cluster(case.stack, case.name, program=(COFFER, "apiserver"))

    def create() -> int:
        return cluster.call("/api/v1/namespaces/default/secrets", "POST", {"metadata": {"generateName": "a"}})[0]

    cluster.etcd.process.send_signal(signal.SIGSTOP)
    assert 500 <= create()
    assert cluster.process.log("request failed", "etcd"), cluster.process.log()
    cluster.etcd.process.send_signal(signal.SIGCONT)
    case.within("a write succeeds", lambda: create() == 201)


CASES = [admission, frozen_leader, stale_cache, server_log]
