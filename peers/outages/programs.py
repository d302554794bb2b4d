"""A balancer resets the connections of each long-running program, which must resume without downloading again."""

import json
import random
import time
from collections.abc import Callable
from pathlib import Path

import roles
from failures import prepare_restart, was_restarted
from lab import COFFER, Case, Cluster, Controller, Etcd
from links import Balancer
from machine import Json, Process, free_port, run, until
from watches import add_helm_releases

# Each case has an object with this annotation. Less than its size may arrive after the reset.
BALLAST = random.Random(1).randbytes(100_000).hex()
HEAVY = {"annotations": {"ballast": BALLAST}}
UNENCRYPTED = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "EncryptionConfiguration",
    "resources": [{"resources": ["secrets"], "providers": [{"identity": {}}]}],
}


def reset(case: Case, balancer: Balancer, process: Process) -> None:
    until("the heavy object has arrived", lambda: len(BALLAST) / 2 < balancer.downloaded)
    time.sleep(10)
    lines = len(process.log())
    balancer.reset()
    case.within("it has connected again", lambda: balancer.connections)
    time.sleep(15)
    logged = process.log()[lines:]
    case.note(f"it has downloaded {balancer.downloaded} bytes and logged {len(logged)} lines")
    assert balancer.downloaded < len(BALLAST) / 2
    assert len(logged) <= 4, logged


def reset_controller(case: Case, command: str) -> Controller:
    case.put("Secret", "heavy", HEAVY)
    add_helm_releases(case, 5)
    balancer = Balancer(case.stack, case.cluster.port)
    controller = case.start(command, server=balancer.url)
    reset(case, balancer, controller)
    assert controller.passes() and not controller.outages()
    return controller


def reset_operator(case: Case) -> None:
    case.fake_store()
    reset_controller(case, "operator")
    case.sees_new_object()


def reset_restarter(case: Case) -> None:
    prepare_restart(case)
    reset_controller(case, "restarter")
    case.put("Secret", "app", stringData={"value": "two"})
    case.within("a change restarts its workload", lambda: was_restarted(case))


def reset_monitor(case: Case) -> None:
    prepare_restart(case)
    monitor = reset_controller(case, "monitor")
    case.delete("Secret", "app")
    case.within("it reports a deleted Secret", lambda: monitor.series("coffer_monitor_secret_missing", '"app"', "} 1"))


def reset_certcontroller(case: Case) -> None:
    secret = f"{case.namespace}-coffer-webhook"
    case.put("Secret", "heavy", HEAVY)
    case.put("Secret", secret)
    balancer = Balancer(case.stack, case.cluster.port)
    token = case.cluster.token("certcontroller", case.namespace, {})
    flags = [f"--kubeconfig={case.cluster.kubeconfig(token, balancer.url)}", "--crd-names="]
    for kind in "secret", "service":
        flags += [f"--{kind}-namespace={case.namespace}", f"--{kind}-name={secret}"]
    controller = Controller(case.stack, case.name, "certcontroller", *flags)
    controller.wait_until("it has issued a certificate", lambda: case.data(secret))
    reset(case, balancer, controller)
    case.put("Secret", secret, stringData={"tls.crt": "damaged"})
    case.within("it repairs the certificate", lambda: "CERTIFICATE" in case.data(secret)["tls.crt"])


def reset_node(case: Case) -> None:
    case.put("Secret", "app", stringData={"value": "one", "ballast": BALLAST})
    container = {"name": "web", "image": "web", "volumeMounts": [{"name": "app", "mountPath": "/app"}]}
    volume = {"name": "app", "secret": {"secretName": "app"}}
    case.put("Pod", "web", spec={"nodeName": "one", "containers": [container], "volumes": [volume]})
    root = Path(case.name).resolve()
    root.mkdir()
    run("mount", "-t", "tmpfs", "tmpfs", str(root))
    case.stack.callback(run, "umount", "--recursive", str(root))

    def has(value: str) -> Callable[[], bool]:
        return lambda: any(file.read_text() == value for file in root.glob("**/app/value"))

    balancer = Balancer(case.stack, case.cluster.port)
    flags = [f"--kubeconfig={case.cluster.kubeconfig('node', balancer.url)}", f"--root-dir={root}"]
    node = Process(case.stack, case.name, COFFER, "node", "--hostname-override=one", *flags)
    node.wait_until("the pod has its file", has("one"))
    reset(case, balancer, node)
    case.put("Secret", "app", stringData={"value": "two"})
    case.within("a change reaches the file", has("two"))


def with_key_management(case: Case) -> Case:
    """The case on a cluster of its own, after `coffer keys init`."""
    case = Case(case.name, case.stack, Cluster(case.stack, f"{case.name}-api"))
    output = case.coffer("keys", "init", "--no-escrow")
    assert case.cluster.call("/apis/cluster.alauda.io/v1alpha1/etcdencryptionconfigs/default")[0] == 200, output
    return case


def reset_keys_command(case: Case, values: Json, *arguments: str) -> None:
    cluster = case.cluster
    balancer = Balancer(case.stack, cluster.port)
    kubeconfig = cluster.kubeconfig(cluster.token("keys", case.namespace, values), balancer.url)
    process = Process(case.stack, case.name, COFFER, "keys", *arguments, f"--kubeconfig={kubeconfig}", "--listen=0")

    def watches() -> int:
        return sum(it.verb == "watch" for it in roles.requests(Path(cluster.name)))

    process.wait_until("it watches", watches)
    time.sleep(10)
    before = watches()
    balancer.reset()
    # It also reads its configuration every few seconds, so the bytes would show nothing.
    case.within("it watches again", lambda: before < watches())


def reset_key_manager(case: Case) -> None:
    case = with_key_management(case)
    etcd = case.cluster.etcd.url
    values = {"keyManager": {"create": True, "etcd": {"servers": [etcd]}}}
    reset_keys_command(case, values, "run", f"--etcd-servers={etcd}")


def reset_key_agent(case: Case) -> None:
    case = with_key_management(case)
    config = Path(case.cluster.name, "encryption.yaml").resolve()
    config.write_text(json.dumps(UNENCRYPTED))
    values = {"keyAgent": {"create": True, "namespace": case.namespace, "config": str(config)}}
    reset_keys_command(case, values, "agent", "--node-name=one", f"--config={config}")


def reset_apiserver(case: Case) -> None:
    etcd = Etcd(case.stack, case.name)
    balancer = Balancer(case.stack, etcd.port)
    flag = f"--etcd-servers=http://127.0.0.1:{balancer.port}"
    server = Cluster(case.stack, case.name, flag, program=(COFFER, "apiserver"))
    case = Case(case.name, case.stack, server)

    def is_cached(name: str) -> bool:
        secrets = server.call(f"{case.path('Secret')}?resourceVersion=0")[1]
        return any(it["metadata"]["name"] == name for it in secrets["items"])

    case.put("Secret", "heavy", HEAVY)
    until("the cache has the heavy object", lambda: is_cached("heavy"))
    reset(case, balancer, server.process)
    case.put("Secret", "new")
    case.within("the cache has a new Secret", lambda: is_cached("new"))


def start_replicator(case: Case) -> tuple[Etcd, Etcd, Balancer, Process]:
    source = Etcd(case.stack, f"{case.name}-source")
    target = Etcd(case.stack, f"{case.name}-target")
    source.put("/registry/namespaces/a")
    source.put("/registry/configmaps/a/heavy", f'{{"data":{{"ballast":"{BALLAST}"}}}}')
    balancer = Balancer(case.stack, source.port)
    flags = [f"--source-etcd-servers=http://127.0.0.1:{balancer.port}", f"--target-etcd-servers={target.url}"]
    replicator = Process(case.stack, case.name, COFFER, "sync", "run", "--no-api-server", *flags)
    replicator.wait_until("the copy is complete", lambda: target.has("/registry/configmaps/a/heavy"))
    return source, target, balancer, replicator


def reset_sync(case: Case) -> None:
    source, target, balancer, replicator = start_replicator(case)
    reset(case, balancer, replicator)
    source.put("/registry/configmaps/a/new")
    case.within("a new key is replicated", lambda: target.has("/registry/configmaps/a/new"))


def compaction(case: Case) -> None:
    """While the replicator cannot reach its source, that compacts the changes that it has missed."""
    source, target, balancer, replicator = start_replicator(case)
    time.sleep(10)
    balancer.backend = free_port()
    balancer.reset()
    until("it logs the outage", lambda: replicator.log("retrying"))
    source.put("/registry/configmaps/a/missed")
    source.request("compaction", revision=source.put("/registry/configmaps/a/last"), physical=True)

    balancer.backend = source.port
    case.within("the missed key is replicated", lambda: target.has("/registry/configmaps/a/missed"))
    until("it logs the end", lambda: replicator.log("recovered"), 60)


CASES = [
    reset_operator,
    reset_restarter,
    reset_monitor,
    reset_certcontroller,
    reset_node,
    reset_key_manager,
    reset_key_agent,
    reset_apiserver,
    reset_sync,
    compaction,
]
