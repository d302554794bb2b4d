"""Follows docs/encryption/kms.md on one version of Kubernetes; see `cargo xtask conformance kms`."""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import signal
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import machine
from machine import NODE, OpenBao, api, pid, shell, until

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs/encryption/kms.md"
SECRETS = "/api/v1/namespaces/default/secrets"
ROLE = f"auth/approle/role/coffer-kms-{NODE}"
KEY = "transit/keys/kubernetes"
SECRET_ID = Path("/etc/kubernetes/coffer-kms/secret-id")
TOKEN_END = "\ncoffer_kms_token_end_timestamp_seconds{"
# What the guide's audit advises for the former plaintext. The write gives each compaction a revision of its own.
PURGE = """(
    export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 ETCDCTL_CACERT=$pki/etcd/ca.crt
    export ETCDCTL_CERT=$pki/apiserver-etcd-client.crt ETCDCTL_KEY=$pki/apiserver-etcd-client.key
    etcdctl compact --physical "$(etcdctl put purge "" -w fields | awk '/"Revision"/ {print $3}')"
    etcdctl defrag --cluster
)"""


def blocks(page: Path, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)


def plugin(path: str) -> tuple[int, str]:
    return machine.exchange(http.client.HTTPConnection("127.0.0.1", 10269, timeout=10), "GET", path)


def plugin_log() -> str:
    return "".join(file.read_text() for file in Path("/var/log/pods").glob("*coffer-kms*/plugin/*.log"))


def pod_is_ready() -> bool:
    code, pod = api(f"/api/v1/namespaces/kube-system/pods/coffer-kms-{NODE}")
    if code != 200:
        raise LookupError(pod)
    return bool(json.loads(pod)["status"]["containerStatuses"][0]["ready"])


def expect_green() -> None:
    until("all checks are green", lambda: plugin("/readyz")[0] == api("/readyz")[0] == 200 and pod_is_ready())


def expect_red(cause: str) -> None:
    def is_red() -> bool:
        return plugin("/readyz")[0] == 500 and cause in api("/readyz/kms-providers")[1] and not pod_is_ready()

    until(f"the plugin, its pod and kube-apiserver are red with '{cause}'", is_red, 60)
    assert plugin("/healthz")[0] == api("/livez")[0] == 200
    assert cause in plugin_log()


def restart(*programs: str) -> None:
    old = {pid(program) for program in programs}
    for process in old:
        os.kill(process, signal.SIGKILL)
    until(f"the kubelet has restarted {' and '.join(programs)}", lambda: old.isdisjoint(map(pid, programs)))


def audit(code: int = 0, migrate: bool = False) -> str:
    commands = blocks(GUIDE, "sh")[-1].splitlines()[0 if migrate else 1 :]
    return shell("\n".join([blocks(GUIDE, "sh")[0], *commands]), code)


@contextlib.contextmanager
def writing(acknowledged: list[str]) -> Iterator[None]:
    """Creates a Secret each second, whose value is its name."""
    stop = threading.Event()

    def write() -> None:
        for number in itertools.count():
            name = f"secret-{number}"
            with contextlib.suppress(OSError, http.client.HTTPException):
                if api(SECRETS, {"metadata": {"name": name}, "stringData": {"name": name}})[0] == 201:
                    acknowledged.append(name)
            if stop.wait(1):
                return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()


def follow_guide(configuration: str, is_old: bool) -> None:
    settings = blocks(GUIDE, "yaml")[0]
    variables, *steps = blocks(GUIDE, "sh")
    if is_old:
        settings = re.sub(r"- \{name: (\S+), value: (\S+)\}", r"  \1: \2", settings)
        [endpoint] = re.findall(r"`(ENDPOINT=\S+)`", GUIDE.read_text())
        variables += endpoint
    # This stands for `kubectl edit`.
    Path("edited.yaml").write_text(configuration + settings)
    shell("env -u KUBECONFIG kubeadm init phase upload-config kubeadm --config edited.yaml")
    steps[-1] = steps[-1].replace("coffer audit", f"{PURGE}\ncoffer audit")
    # A reader who has interrupted the last step runs it again.
    shell("\n".join([variables, *steps, *steps[-2:]]))

    report = audit()
    assert "Clean" in report and "transit/kubernetes/v1/" in report, report
    expect_green()
    assert "the KMS plugin serves" in shell(f"kubectl -n kube-system logs coffer-kms-{NODE}")

    # The check of a reload in the guide to manual rotation must tell this file from a later one.
    [check] = [block for block in blocks(GUIDE.with_name("encryption.md"), "sh") if "last_timestamp" in block]
    assert shell(check.replace("encryption.yaml", "/etc/kubernetes/encryption/config.yaml")) == "reloaded\n"
    assert shell(f"sleep 1; touch encryption.yaml\n{check}") == ""


def check_uids() -> None:
    for uid in (0, 65532):
        with socket.socket(socket.AF_UNIX) as caller:
            os.seteuid(uid)
            caller.connect("\0coffer-kms")
            os.seteuid(0)
            # An HTTP/2 server sends its settings first.
            assert bool(caller.recv(9)) == (uid == 0), uid
    until("another UID is rejected", lambda: "rejected a caller with UID 65532" in plugin_log())


def check_remedy_for_a_socket_file() -> None:
    shell('(umask 077; echo "one: $(head -c 32 /dev/urandom | base64)" > keys)')
    machine.start("file-plugin", "coffer kms-plugin --key-file=keys")
    shell("sed -i 's|@coffer-kms|run/coffer/kms.sock|' /etc/kubernetes/encryption/config.yaml")
    until("a socket file gets the remedy", lambda: "unix:///@coffer-kms" in Path("file-plugin.log").read_text())


def token_faults() -> None:
    print("The policy allows nothing else.")
    ids = f"role_id=@{SECRET_ID.with_name('role-id')} secret_id=@{SECRET_ID}"
    token = shell(f"bao write -field=token auth/approle/login {ids}")
    for command in (f"write -f {KEY}/rotate", f"delete {KEY}", "read transit/export/encryption-key/kubernetes"):
        assert "permission denied" in shell(f"BAO_TOKEN={token} bao {command}", 2)

    print("The token is revoked, and its successors last 30 seconds at most.")
    shell(f"bao write {ROLE} token_ttl=15s token_max_ttl=30s; bao lease revoke -sync -prefix auth/approle/login")

    def is_replaced_twice() -> bool:
        assert plugin("/readyz")[0] == 200
        return plugin_log().count("replaced the transit token") >= 2

    until("two tokens were replaced without an outage", is_replaced_twice)

    print("The secret ID is destroyed, and the token expires.")
    shell(f"bao write {ROLE}/secret-id/destroy secret_id=@{SECRET_ID}")
    until("the token's end is announced", lambda: TOKEN_END in plugin("/metrics")[1])
    expect_red("the AppRole login failed")
    assert "cannot be renewed beyond" in plugin_log() and SECRET_ID.read_text() not in plugin_log()
    shell(f"bao write -f -field=secret_id {ROLE}/secret-id > {SECRET_ID}")
    expect_green()
    assert TOKEN_END not in plugin("/metrics")[1]


def seal_faults(bao: OpenBao) -> None:
    print("OpenBao is sealed for longer than the token lasts.")
    shell("bao operator seal")
    expect_red("the server is sealed")
    report = audit(3)
    assert "sealed" in report and "remove" not in report, report
    time.sleep(15)
    bao.unseal()
    expect_green()

    print("OpenBao, the plugin and kube-apiserver are killed, and OpenBao is unsealed last.")
    bao.process.kill()
    bao.process.wait()
    restart("kms-plugin", "kube-apiserver")
    bao.start()
    until("kube-apiserver names the seal", lambda: "sealed" in api("/readyz/kms-providers")[1])
    bao.unseal()
    expect_green()


def key_faults() -> None:
    def migrate_after(command: str) -> None:
        def seeds() -> list[str]:
            return re.findall(r'.*method="Encrypt",result="success".*', plugin("/metrics")[1])

        before = seeds()
        shell(command)
        until("kube-apiserver has a new data key", lambda: seeds() != before and api("/readyz")[0] == 200)
        assert "Clean" in audit(migrate=True)

    print("The policy loses decrypt.")
    shell("sed s/decrypt/other/ deploy/kms/policy.hcl | bao policy write coffer-kms -")
    expect_red("decrypt/kubernetes rejected the token")
    shell("bao policy write coffer-kms deploy/kms/policy.hcl")
    expect_green()

    print("The key is soft-deleted, restored and rotated.")
    shell(f"bao delete {KEY}/soft-delete")
    expect_red("the key is soft-deleted")
    migrate_after(f"bao write -f {KEY}/soft-delete-restore; bao write -f {KEY}/rotate")
    shell(f"bao write {KEY}/config min_decryption_version=2 deletion_allowed=true")
    expect_green()

    print("The key is deleted and created again, and the running server rescues its Secrets.")
    shell(f"bao delete {KEY}")
    expect_red(f"{KEY} does not exist")
    migrate_after(f"bao write -f {KEY}")
    assert "previous-key" in plugin("/readyz")[1]


def run(arguments: argparse.Namespace) -> None:
    version = shell("kubeadm version -o short").strip()
    is_old = int(version.split(".")[1]) < 31
    configuration = (
        f"apiVersion: kubeadm.k8s.io/{'v1beta3' if is_old else 'v1beta4'}\n"
        f"kind: ClusterConfiguration\nkubernetesVersion: {version}\n"
    )
    machine.start_cluster(arguments.server, arguments.containerd / "bin/busybox", configuration)
    print("kube-apiserver", json.loads(api("/version")[1])["gitVersion"], "with kubeadm", version)
    shell(f"ctr images import '{arguments.image}'")
    bao = OpenBao()

    acknowledged: list[str] = []
    with writing(acknowledged):
        until("a Secret is stored as plaintext", lambda: acknowledged)
        follow_guide(configuration, is_old)
        if arguments.faults:
            token_faults()
            seal_faults(bao)
            key_faults()

    # Only a new server shows that the plugin decrypts, because a running one caches its data keys.
    restart("kms-plugin", "kube-apiserver")
    expect_green()
    items = json.loads(api(SECRETS)[1])["items"]
    values = {item["metadata"]["name"]: base64.b64decode(item["data"]["name"]).decode() for item in items}
    assert [values.get(name) for name in acknowledged] == acknowledged
    assert "Clean" in audit()
    print(f"All {len(acknowledged)} acknowledged Secrets are readable.")
    if is_old:
        check_uids()
        check_remedy_for_a_socket_file()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("work", "coffer", "image", "server", "kubeadm", "containerd"):
        parser.add_argument(f"--{name}", type=Path, required=True)
    parser.add_argument("--faults", action="store_true")
    arguments = parser.parse_args()

    os.chdir(arguments.work)
    Path("bin").mkdir()
    Path("bin/coffer").symlink_to(arguments.coffer)
    Path("bin/kubeadm").symlink_to(arguments.kubeadm)
    Path("deploy").symlink_to(ROOT / "deploy")
    path = f"{Path.cwd()}/bin:{arguments.containerd}/usr/bin:{arguments.containerd}/usr/sbin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(
        PATH=path, HOME=str(Path.cwd()), KUBECONFIG="/etc/kubernetes/admin.conf", CONTAINERD_NAMESPACE="k8s.io"
    )
    machine.isolate()
    try:
        run(arguments)
    except BaseException:
        print(shell("tail -n 12 *.log /var/log/pods/*/*/*.log | cut -c -400 || true"))
        raise


if __name__ == "__main__":
    main()
