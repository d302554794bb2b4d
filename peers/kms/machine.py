"""A control-plane node of kubeadm, and an OpenBao with TLS, in namespaces that have no route to the outside."""

import hashlib
import http.client
import io
import json
import os
import shutil
import ssl
import subprocess
import tarfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

NODE = "n1"
ADDRESS = "10.88.0.1"
PKI = "/etc/kubernetes/pki"
LOADER = "/lib64/ld-linux-x86-64.so.2"
PAUSE = "pause.invalid/pause:1"

CONTAINERD = """version = 2
root = "{work}/containers"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{pause}"
  restrict_oom_score_adj = true
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "staticPodPath": "/etc/kubernetes/manifests",
    "failCgroupV1": False,
    "failSwapOn": False,
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "oomScoreAdj": 0,
    "evictionHard": {},
    "imageGCHighThresholdPercent": 100,
    "localStorageCapacityIsolation": False,
    "resolvConf": "",
    "authentication": {"x509": {"clientCAFile": f"{PKI}/ca.crt"}},
}


def shell(script: str, code: int = 0) -> str:
    """Runs a script, checks its exit code, and returns all of its output."""
    command = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False
    )
    assert done.returncode == code, f"{script}\nexited with {done.returncode}:\n{done.stdout}"
    return done.stdout


def until(what: str, check: Callable[[], object], seconds: float = 240) -> None:
    """Waits until `check` is true, and prints how long that took. A missing server or field counts as false."""
    started = time.monotonic()
    while True:
        try:
            if result := check():
                print(f"  {what}: {time.monotonic() - started:.0f} s", flush=True)
                return
        except (OSError, LookupError, http.client.HTTPException) as error:
            result = error
        assert time.monotonic() - started < seconds, f"not within {seconds} s: {what} ({result!r})"
        time.sleep(1)


def start(name: str, command: str) -> subprocess.Popen[bytes]:
    """Starts a process, which ends with the PID namespace."""
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(command.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def exchange(connection: http.client.HTTPConnection, method: str, path: str, body: Any = None) -> tuple[int, str]:
    try:
        connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def api(path: str, body: Any = None) -> tuple[int, str]:
    """Sends a GET, or a POST of `body`, to kube-apiserver as an administrator."""
    context = ssl.create_default_context(cafile=f"{PKI}/ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain("admin.pem")
    connection = http.client.HTTPSConnection(ADDRESS, 6443, context=context, timeout=20)
    return exchange(connection, "POST" if body else "GET", path, body)


def isolate() -> None:
    """Hides the machine's /etc and state directories. The default route leads to a bridge without ports."""
    assert os.getpid() == 1, "this needs its own namespaces; run `cargo xtask conformance kms`"
    shell(f"""
        mount --make-rshared /
        for directory in /run /var/lib /var/log; do mount -t tmpfs tmpfs $directory; done
        mkdir /run/etc /run/etc-work
        mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work /etc
        mkdir -p /etc/kubernetes && mount -t tmpfs tmpfs /etc/kubernetes
        echo '127.0.0.1 localhost {NODE}' > /etc/hosts
        hostname {NODE}
        ip link set lo up
        ip link add node type bridge && ip addr add {ADDRESS}/24 dev node && ip link set node up
        ip route add default via {ADDRESS} dev node
    """)


def import_image(tag: str, program: Path, name: str, *arguments: str) -> None:
    """Gives containerd an image that has one program, and the loader that a position-independent one needs."""
    with tarfile.open("layer.tar", "w") as layer:
        layer.add(program.resolve(), f"bin/{name}")
        layer.add(Path(LOADER).resolve(), LOADER)
    digest = hashlib.sha256(Path("layer.tar").read_bytes()).hexdigest()
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Entrypoint": [name, *arguments]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    with tarfile.open("image.tar", "w") as image:
        image.add("layer.tar")
        for member, content in {"config.json": json.dumps(config), "manifest.json": json.dumps(manifest)}.items():
            info = tarfile.TarInfo(member)
            info.size = len(content)
            image.addfile(info, io.BytesIO(content.encode()))
    shell("ctr images import image.tar && rm image.tar layer.tar")


def start_cluster(server: Path, busybox: Path, configuration: str) -> None:
    """Runs kubeadm's static pod of `server` on the kubelet. etcd is a process, and no controllers run."""
    Path("containerd.toml").write_text(CONTAINERD.format(work=Path.cwd(), pause=PAUSE))
    start("containerd", "containerd --config containerd.toml")
    Path("cluster.yaml").write_text(configuration)
    shell("""
        for phase in 'certs all' 'kubeconfig all' 'control-plane apiserver'; do
            kubeadm init phase $phase --config cluster.yaml
        done
        awk '/client-.*-data:/ {print $2}' /etc/kubernetes/super-admin.conf | base64 -d > admin.pem
    """)
    until("containerd runs", Path("/run/containerd/containerd.sock").exists)
    import_image(PAUSE, busybox, "sleep", "2147483647")
    tag = shell("awk '/image:/ {print $2}' /etc/kubernetes/manifests/kube-apiserver.yaml").strip()
    import_image(tag, server, "kube-apiserver")

    url = "https://127.0.0.1:2379"
    start(
        "etcd",
        f"etcd --data-dir=/var/lib/etcd --listen-client-urls={url} --advertise-client-urls={url} --client-cert-auth "
        f"--cert-file={PKI}/etcd/server.crt --key-file={PKI}/etcd/server.key --trusted-ca-file={PKI}/etcd/ca.crt",
    )
    Path("kubelet.json").write_text(json.dumps(KUBELET))
    start("kubelet", f"kubelet --config=kubelet.json --kubeconfig=/etc/kubernetes/kubelet.conf --node-ip={ADDRESS}")
    until("kube-apiserver is ready", lambda: api("/readyz")[0] == 200)


def pid(program: str) -> int:
    """The process of the container whose command line has the word `program`."""
    tasks = [line.split()[1] for line in shell("ctr tasks ls").splitlines()[1:] if "RUNNING" in line]
    for task in tasks:
        if program in Path(f"/proc/{task}/cmdline").read_text().split("\0"):
            return int(task)
    raise LookupError(program)


class OpenBao:
    """A server with a seal and storage on disk. It sets the variables that the command `bao` reads."""

    def __init__(self) -> None:
        for name in ("apiserver.crt", "apiserver.key"):
            shutil.copy(f"{PKI}/{name}", name)
        listener = {"address": f"{ADDRESS}:8200", "tls_cert_file": "apiserver.crt", "tls_key_file": "apiserver.key"}
        os.environ.update(BAO_ADDR=f"https://{ADDRESS}:8200", BAO_CACERT=f"{PKI}/ca.crt")
        Path("bao").mkdir()
        config = {
            "listener": {"tcp": listener},
            "storage": {"raft": {"path": "bao", "performance_multiplier": 1}},
            "api_addr": os.environ["BAO_ADDR"],
            "cluster_addr": f"https://{ADDRESS}:8201",
        }
        Path("bao.json").write_text(json.dumps(config))
        self.start()
        keys = json.loads(shell("bao operator init -key-shares=1 -key-threshold=1 -format=json"))
        self.unseal_key = keys["unseal_keys_hex"][0]
        os.environ["BAO_TOKEN"] = keys["root_token"]
        self.unseal()

    def health(self) -> int:
        context = ssl.create_default_context(cafile=os.environ["BAO_CACERT"])
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return exchange(http.client.HTTPSConnection(ADDRESS, 8200, context=context), "GET", "/v1/sys/health")[0]

    def start(self) -> None:
        self.process = start("bao", "bao server -config=bao.json")
        until("OpenBao listens", self.health)

    def unseal(self) -> None:
        shell(f"bao operator unseal {self.unseal_key}")
        until("OpenBao is unsealed", lambda: self.health() == 200)
