"""Each way in which a watch can fail, once. All programs share the code that handles them."""

import base64
import random
import shutil
import signal
import time

from lab import Case, Cluster, Controller
from links import Gateway, Request, Response, status
from machine import until


def behind_gateway(case: Case) -> tuple[Controller, Gateway]:
    gateway = Gateway(case.stack, case.cluster.url)
    operator = case.start("operator", server=gateway.url)
    case.sync()
    return operator, gateway


def short(case: Case) -> None:
    """Each watch ends at once, without an event."""
    _, gateway = behind_gateway(case)
    gateway.fault = lambda request: Response(200) if request.is_watch else None
    gateway.seen.clear()
    gateway.end_watches()
    time.sleep(8)
    count = sum(request.path.endswith("/secrets") for request in gateway.seen)
    case.note(f"{count} requests for Secrets in 8 s")
    assert 0 < count < 15
    gateway.repair()
    case.sees_new_object()


def rejected(case: Case, response: Response) -> None:
    """No watch can resume, so only a new list helps."""
    operator, gateway = behind_gateway(case)
    gateway.fault = lambda request: response if request.resumes else None
    gateway.end_watches()
    case.sees_new_object()
    until("no outage is left", lambda: not operator.outages(), 60)


def status_410(case: Case) -> None:
    rejected(case, Response(410, status(410, "Expired")))


def event_504(case: Case) -> None:
    rejected(case, Response(200, {"type": "ERROR", "object": status(504, "Timeout")}))


def busy(case: Case) -> None:
    """Every request gets 429."""
    operator, gateway = behind_gateway(case)
    gateway.fault = lambda _: Response(429, status(429, "TooManyRequests"), {"Retry-After": "8"})
    gateway.end_watches()
    case.within("the operator is not ready", lambda: not operator.passes(), 90)
    assert operator.passes("healthz")
    assert operator.outages('activity="watch",subject="secrets",cause="throttled"'), operator.outages()

    gateway.repair()
    case.within("it is ready, without an outage", lambda: operator.passes() and not operator.outages())
    case.sees_new_object()
    start, end = operator.log('activity="watch"')
    assert "TooManyRequests" in start and "recovered" in end, (start, end)


def restore(case: Case) -> None:
    """etcd returns to an earlier revision, as after a restore without --bump-revision."""
    cluster = Cluster(case.stack, case.name)
    cluster.install_crds()
    case = Case(case.name, case.stack, cluster)
    operator = case.start("operator")
    case.sync("before")

    etcd = cluster.etcd
    etcd.process.send_signal(signal.SIGSTOP)
    backup = shutil.copytree(etcd.directory, "backup.etcd")
    etcd.process.send_signal(signal.SIGCONT)
    for _ in range(1500):
        etcd.put("/traffic")
    case.sync("lost")

    cluster.process.end()
    etcd.process.end()
    # Until it has read the roles, a new API server denies everything. A balancer would not use it that early.
    operator.send_signal(signal.SIGSTOP)
    shutil.rmtree(etcd.directory)
    shutil.move(backup, etcd.directory)
    etcd.start()
    cluster.start()
    operator.send_signal(signal.SIGCONT)
    assert case.data("before") and not case.get("ExternalSecret", "lost")
    case.sees_new_object()
    until("it forgets the lost object", lambda: not operator.series("externalsecret_status", 'name="lost"'), 60)


def add_helm_releases(case: Case, count: int) -> None:
    """Each has 100 kB in JSON."""
    generator = random.Random(1)
    for number in range(count):
        data = {"release": base64.b64encode(generator.randbytes(75_000)).decode()}
        secret = {"metadata": {"name": f"sh.helm.release.v1.app.v{number}"}, "type": "helm.sh/release.v1", "data": data}
        assert case.cluster.call(case.path("Secret"), "POST", secret)[0] == 201


def helm_releases(case: Case) -> None:
    """The monitor lists 2,000 Helm releases ten more times, from a server that has no streaming lists."""
    add_helm_releases(case, 2000)
    lists: list[Request] = []
    watched = [0]

    def fault(request: Request) -> Response | None:
        if "sendInitialEvents" in request.query:
            return Response(422, status(422, "Invalid"))
        if not request.path.endswith("/secrets") or "fieldSelector" in request.query:
            return None
        if "continue" in request.query:
            lists.append(request)
        elif request.is_watch and watched[-1] == len(lists):
            return Response(410, status(410, "Expired"))
        elif request.is_watch:
            watched.append(len(lists))
        return None

    def list_again() -> float:
        before = len(watched)
        gateway.end_watches("/secrets")
        until("the monitor has listed again", lambda: before < len(watched) and monitor.passes())
        time.sleep(3)
        return monitor.mebibytes("RssAnon")

    gateway = Gateway(case.stack, case.cluster.url)
    gateway.fault = fault
    monitor = case.start("monitor", server=gateway.url)
    first = monitor.mebibytes("RssAnon")
    later = [list_again() for _ in range(10)]
    case.note(f"{first:.0f} MiB after the first list, then {' '.join(f'{it:.0f}' for it in later)}")
    # The allocator returns free memory with a delay, so single samples differ by a few MiB.
    assert min(later[-3:]) < first + 8


CASES = [short, status_410, event_504, busy, restore, helm_releases]
