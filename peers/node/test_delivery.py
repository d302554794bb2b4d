"""Coffer's node with containerd, runc and a private registry: `cargo xtask conformance delivery`.

Every secret value contains MARK, which must not appear in statuses, events, logs or the node's files on disk.
"""

import base64
import contextlib
import json
import os
import pathlib
import secrets
import shutil
import signal
import subprocess
import time
import unittest

from api import BUSYBOX, CLUSTER, ROOT, Api, pid, until
from registry import ADDRESS, USER, Registry
from tokens import TokenService

MARK = secrets.token_hex(9)
COFFER = os.environ["COFFER_BINARY"]
LOGIN = {"username": USER, "password": f"{MARK}-login"}
RUNTIME = f"--container-runtime-endpoint=unix://{CLUSTER}/containerd.sock"


def setUpModule():
    global registry
    registry = Registry(LOGIN["password"])
    unittest.addModuleCleanup(registry.process.wait)
    unittest.addModuleCleanup(registry.process.kill)


def call(*request):
    api = Api()
    with contextlib.closing(api.connection):
        return api.call(*request)


def output(*command, **options):
    return subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120, check=False, **options
    ).stdout


def secret(name, kind="Opaque", **data):
    call("POST", "secrets", {"metadata": {"name": name}, "type": kind, "stringData": data})


def rotate(name, **data):
    call("PATCH", f"secrets/{name}", {"stringData": data})


def docker_config(key=ADDRESS, login=LOGIN):
    return {".dockerconfigjson": json.dumps({"auths": {key: login}})}


def pull_secret(name, *arguments, **more):
    secret(name, "kubernetes.io/dockerconfigjson", **docker_config(*arguments), **more)
    return {"name": name}


def container(script="exec sleep 3600", mounts=(), **fields):
    """`mounts` has the form VOLUME:PATH[:SUBPATH]."""
    mounts = [dict(zip(["name", "mountPath", "subPath"], mount.split(":"), strict=False)) for mount in mounts]
    return {"name": "c", "image": BUSYBOX, "command": ["sh", "-c", script], "volumeMounts": mounts, **fields}


def volume(name):
    return {"name": "v", "secret": {"secretName": name}}


def variable(name):
    return [{"name": "K", "valueFrom": {"secretKeyRef": {"name": name, "key": "k"}}}]


class Pod:
    def __init__(self, name, *containers, **spec):
        spec = {"containers": containers or [container()], "terminationGracePeriodSeconds": 1, **spec}
        self.name, self.path = name, f"pods/{name}"
        self.uid = call("POST", "pods", {"metadata": {"name": name}, "spec": spec})["metadata"]["uid"]
        self.directory = ROOT / "pods" / self.uid

    def status(self):
        return call("GET", self.path)["status"]

    def first(self):
        return self.status()["containerStatuses"][0]

    def events(self):
        events = call("GET", f"events?fieldSelector=involvedObject.uid={self.uid}")["items"]
        return [f"{event['reason']}: {event['message']}" for event in events]

    def shows(self, *texts):
        """Waits until the status or the events contain each text."""
        try:
            until(lambda: all(text in f"{self.status()} {self.events()}" for text in texts), 90)
        except TimeoutError:
            raise AssertionError(f"no {texts} in {self.status()} {self.events()}") from None
        return self

    def reaches(self, phase):
        return self.shows(f"'phase': '{phase}'")

    def log(self, query=""):
        return call("GET", f"{self.path}/log?container=c&{query}")

    def exec(self, script):
        return output("kubectl", "exec", self.name, "-c", "c", "--", "sh", "-c", script)

    def process(self):
        return pathlib.Path("/proc", tasks()[self.first()["containerID"].split("/")[-1]])

    def consumers(self):
        report = json.loads(call("GET", self.path)["metadata"]["annotations"]["node.coffer.dev/secrets"])
        return sorted(f"{one['kind']} {one['state'].replace('fileUpdated', 'current')}" for one in report["consumers"])


def tasks():
    return dict(line.split()[:2] for line in output("ctr", "tasks", "ls").splitlines()[1:])


@contextlib.contextmanager
def down(component, number=signal.SIGKILL):
    old, hold = pid(component), CLUSTER / f"{component}.hold"
    hold.touch()
    os.kill(old, number)
    until(lambda: not os.path.exists(f"/proc/{old}"))
    try:
        yield
    finally:
        hold.unlink()
        until(lambda: (CLUSTER / f"{component}.pid").read_text() not in ("", str(old)))
        until(lambda: call("GET", "serviceaccounts/default") and "ok" in node_get("healthz", "admin"))


def node_get(path, user=None):
    identity = ["--cert", f"{user}.crt", "--key", f"{user}.key"] if user else []
    return output(
        "curl", "-sS", "--cacert", "ca.crt", *identity, f"https://10.88.0.1:10250/{path}", cwd=CLUSTER / "pki"
    )


def on_disk(directory, values=(MARK,)):
    """The files with a secret value, including those that mounts hide and excluding those on mounts."""
    patterns = "\n".join([*values, base64.b64encode(MARK.encode()).decode(), registry.auth])
    script = 'mount --bind "$0" /mnt && cd /mnt && grep -rlF -D skip -e "$1" .'
    return output("unshare", "--mount", "sh", "-c", script, directory, patterns).split()


class Case(unittest.TestCase):
    def setUp(self):
        # Unlike tearDown, this runs after the cleanups that a case adds.
        self.addCleanup(self.check_and_clear)

    def check_and_clear(self):
        seen = f"{call('GET', 'pods')} {call('GET', 'events')} {(CLUSTER / 'node.log').read_text()}"
        call("DELETE", "pods")
        call("DELETE", "secrets")
        self.assertNotIn(MARK, seen)
        until(lambda: not call("GET", "pods")["items"] and not list(ROOT.glob("pods/*")))
        self.assertEqual(output("ctr", "containers", "ls", "-q"), "")
        self.assertNotIn(str(ROOT), pathlib.Path("/proc/mounts").read_text())


class Delivery(Case):
    def test_one_secret_reaches_a_process_in_five_ways_and_survives_restarts(self):
        pod = Pod(
            "app",
            container(image=registry.push("app"), env=variable("db"), mounts=["v:/v", "v:/sub:k", "p:/p"]),
            imagePullSecrets=[pull_secret("db", k=f"{MARK}-1")],
            volumes=[volume("db"), {"name": "p", "projected": {"sources": [{"secret": {"name": "db"}}]}}],
        ).reaches("Running")
        process = pod.process()

        def values():
            return pod.exec("echo $(cat /v/k) $(cat /p/k) $(cat /sub) $K").replace(f"{MARK}-", "").strip()

        def trace():
            return subprocess.run([COFFER, "trace", "secret/db"], capture_output=True, text=True, check=False)

        self.assertEqual(values(), "1 1 1 1")
        self.assertNotIn("stale", trace().stdout)
        rotate("db", k=f"{MARK}-2")
        expected = ["environment stale", "pullCredential current", "subPath stale", *["volume current"] * 2]
        until(lambda: pod.consumers() == expected)
        self.assertEqual(values(), "2 2 1 1")
        traced = trace()
        print(traced.stdout)
        self.assertEqual(traced.returncode, 1)
        self.assertRegex(traced.stdout, "file v .* current")
        for kind in ("env", "subPath"):
            self.assertRegex(traced.stdout, f"(?i){kind}.*stale|stale.*{kind}")
        until(lambda: node_get("metrics", "admin").count("coffer_node_stale_consumers{") == 2)
        self.assertIn('coffer_node_token_age_seconds{namespace="default",pod="app"}', node_get("metrics", "admin"))

        for number, stop in enumerate([("node", signal.SIGTERM), ("node",), ("containerd",), ("apiserver",)], 2):
            with down(*stop):
                if stop == ("apiserver",):
                    # The node then starts without knowing any pod.
                    os.kill(pid("node"), signal.SIGKILL)
                    until(lambda: "volumes are kept as they are" in (CLUSTER / "node.log").read_text())
                time.sleep(3)
                self.assertEqual((process / "root/v/k").read_text(), f"{MARK}-{number}")
                self.assertEqual(on_disk(CLUSTER / "kubelet"), [])
            rotate("db", k=f"{MARK}-{number + 1}")
            until(lambda new=number + 1: values() == f"{new} {new} 1 1")
            self.assertEqual((pod.process(), pod.first()["restartCount"], pod.consumers()), (process, 0, expected))
        stored = on_disk(CLUSTER / "containers")
        print("containerd stores the environment in", stored)
        self.assertEqual({pathlib.Path(path).name for path in stored}, {"meta.db", "config.json"})
        never_variables = [LOGIN["password"], *(f"{MARK}-{number}" for number in range(2, 7))]
        self.assertEqual(on_disk(CLUSTER / "containers", never_variables), [])

        os.kill(int(process.name), signal.SIGKILL)
        until(lambda: pod.first()["restartCount"] == 1 and all("current" in one for one in pod.consumers()))
        self.assertEqual(values(), "6 6 6 6")

    def test_files_stay_whole_when_the_tmpfs_is_full_or_the_secret_is_deleted(self):
        secret("db", k=f"{MARK}-1")
        pods = [Pod(name, container(mounts=["v:/v"]), volumes=[volume("db")]) for name in ("full", "other")]
        full, other = (pod.reaches("Running").process() / "root/v/k" for pod in pods)
        self.assertIn("No space left", pods[0].exec("dd if=/dev/zero of=/dev/termination-log bs=1M count=200"))
        rotate("db", k=f"{MARK}-2")
        pods[0].shows("FailedMount", "No space left")
        until(lambda: other.read_text() == f"{MARK}-2" and pods[0].consumers() == ["volume stale"])
        self.assertEqual(full.read_text(), f"{MARK}-1")
        pods[0].exec(": >/dev/termination-log")
        until(lambda: full.read_text() == f"{MARK}-2")
        with down("node"):
            call("DELETE", "secrets/db")
            call("DELETE", f"{pods[1].path}?gracePeriodSeconds=0")
        pods[0].shows('secret "db" not found')
        self.assertEqual(full.read_text(), f"{MARK}-2")
        until(lambda: not pods[1].directory.exists() and not other.exists())

    def test_a_terminating_pod_gets_updates_after_a_restart_of_the_node(self):
        secret("db", k=f"{MARK}-1")
        script = "trap '' TERM; until grep -q -- -2 /v/k; do sleep 1; done"
        pod = Pod("draining", container(script, ["v:/v"]), volumes=[volume("db")]).reaches("Running")
        with down("node"):
            call("DELETE", f"{pod.path}?gracePeriodSeconds=600")
        self.assertEqual((pod.process() / "root/v/k").read_text(), f"{MARK}-1")
        rotate("db", k=f"{MARK}-2")
        until(lambda: not call("GET", "pods")["items"], 60)

    def test_pulls_are_explained_and_cached_images_need_credentials(self):
        private = container("true", image=registry.push("private"))
        secret("opaque", **docker_config())
        names = [pull_secret("wrong", ADDRESS, {**LOGIN, "password": MARK}), pull_secret("port", "127.0.0.1:1")]
        pod = Pod(
            "pull", private, restartPolicy="Never", imagePullSecrets=[*names, {"name": "opaque"}, {"name": "none"}]
        )
        pod.shows('"wrong" matched', '"port" is for another port', "has type Opaque", '"none" does not exist', "401")
        until(lambda: pod.consumers() == ["pullCredential missing"] * 4)
        self.assertIn("has type Opaque", output(COFFER, "trace", "secret/opaque"))
        rotate("port", **docker_config())
        pod.reaches("Succeeded").shows('with Secret "port"')
        Pod("stranger", private).shows("ErrImagePull", "no credentials match")
        Pod("never", {**private, "imagePullPolicy": "Never"}).shows("ErrImageNeverPull")
        secret("legacy", "kubernetes.io/dockercfg", **{".dockercfg": json.dumps({ADDRESS: {"auth": registry.auth}})})
        call("POST", "serviceaccounts", {"metadata": {"name": "puller"}, "imagePullSecrets": [{"name": "legacy"}]})
        Pod("account", private, restartPolicy="Never", serviceAccountName="puller").reaches("Succeeded").shows(
            "already"
        )

    def test_configuration_errors_are_explained_before_the_runtime_fails(self):
        for name, value in {"nul": MARK + "\0", "long": MARK * 8000, "plain": MARK}.items():
            secret(name, k=value)
        late = Pod("late", container(env=variable("late")))
        empty = [{"name": "v", "emptyDir": {}}]
        link = container("ln -s .. /v/link", ["v:/v"], name="init")
        large = container("head -c 2000000 /dev/zero >/v/env", ["v:/v"], name="init")
        from_file = {"fileKeyRef": {"volumeName": "v", "path": "env", "key": "A", "optional": True}}
        reader = container(env=[{"name": "A", "valueFrom": from_file}])
        nfs = Pod("nfs", container(mounts=["v:/v"]), volumes=[{"name": "v", "nfs": {"server": "s", "path": "/"}}])
        for pod, text in [
            (nfs, "UnsupportedVolume"),
            (Pod("file", reader, initContainers=[large], volumes=empty), "is larger than 1 MiB"),
            (Pod("doubled", container(env=[{"name": "A", "value": "$(A)$(A)"}] * 64)), "more than 8 MiB"),
            (late, 'secret "late" not found'),
            (Pod("nul", container(env=variable("nul"))), "contains a NUL byte"),
            (Pod("long", container(env=variable("long"))), "128 KiB"),
            (Pod("program", container(env=variable("plain"), command=["$(K)"]), restartPolicy="Never"), "StartError"),
            (Pod("root", securityContext={"runAsNonRoot": True}), "image will run as root"),
            (Pod("users", hostUsers=False).reaches("Failed"), "cannot enforce hostUsers"),
            (Pod("link", container(mounts=["v:/v:link"]), initContainers=[link], volumes=empty), "out of the volume"),
        ]:
            pod.shows(text)
        until(lambda: "has type nfs" in nfs.first()["state"]["waiting"]["message"])
        secret("late", k=MARK)
        late.reaches("Running")

    def test_init_containers_volumes_and_the_security_context(self):
        call("POST", "configmaps", {"metadata": {"name": "tools"}, "data": {"run": "#!/bin/sh\necho script"}})
        script = """echo $(id -u) $(id -G) $FILE $LIMIT $(cat /part/file) $(/tools/run) $(stat -fc %T /tools/memory)
            echo $(grep -E 'CapBnd|NoNewPrivs|Seccomp:' /proc/self/status); touch /tmp/x /tools/x 2>&1 | grep -c Read-only
            echo -n bye >/dev/termination-log"""
        env = [
            {"name": "FILE", "valueFrom": {"fileKeyRef": {"volumeName": "disk", "path": "env", "key": "A"}}},
            {"name": "LIMIT", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}},
        ]
        context = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
        mounts = ["disk:/part:a/b", "tools:/tools", "memory:/tools/memory"]
        pod = Pod(
            "job",
            container(script, mounts, env=env, securityContext=context, resources={"limits": {"memory": "64Mi"}}),
            initContainers=[
                container(
                    name="sidecar",
                    restartPolicy="Always",
                    startupProbe={"exec": {"command": ["true"]}, "timeoutSeconds": 30},
                ),
                container("""echo "A='a'" >/d/env; echo init >/b/file""", ["disk:/d", "disk:/b:a/b"], name="init"),
            ],
            volumes=[
                {"name": "disk", "emptyDir": {}},
                {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
                {"name": "tools", "configMap": {"name": "tools", "defaultMode": 0o550}},
            ],
            securityContext={
                "runAsUser": 7,
                "runAsGroup": 8,
                "fsGroup": 9,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            restartPolicy="Never",
        ).reaches("Succeeded")
        self.assertEqual(pod.log(), f"7 8 9 a 64 init script tmpfs\nCapBnd: {'0' * 16} NoNewPrivs: 1 Seccomp: 2\n2\n")
        self.assertEqual((pod.log("tailLines=1"), pod.first()["state"]["terminated"]["message"]), ("2\n", "bye"))
        self.assertEqual(list(pod.directory.iterdir()), [])

    def test_back_off_probes_and_graceful_stop(self):
        crashing = Pod("crash", container("echo ran; exit 3"))
        dead = Pod(
            "dead", container(livenessProbe={"tcpSocket": {"port": 1}, "failureThreshold": 1}), restartPolicy="Never"
        )
        script = "trap 'cat /hook; exit 0' TERM; httpd -h /etc; echo up; sleep 3600 & wait"
        hook = {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >/hook"]}}}
        probe = {"httpGet": {"port": 80, "path": "/hosts"}, "periodSeconds": 1}
        web = Pod("web", container(script, lifecycle=hook, readinessProbe=probe), terminationGracePeriodSeconds=600)
        crashing.shows("CrashLoopBackOff", "back-off 10s")
        self.assertEqual(crashing.log("previous=true"), "ran\n")
        web.shows("'ready': True")
        with subprocess.Popen(["kubectl", "port-forward", "web", "8080:80"], stdout=subprocess.PIPE) as forward:
            forward.stdout.readline()
            hosts = output("curl", "-sS", "http://127.0.0.1:8080/hosts")
            forward.kill()
        self.assertIn(f"{web.status()['podIP']}\tweb", hosts)
        self.assertEqual(node_get("containerLogs/default/web/c"), "Unauthorized")
        self.assertIn("Forbidden", node_get("containerLogs/default/web/c", "scheduler"))
        with subprocess.Popen(["kubectl", "logs", "-f", "web"], stdout=subprocess.PIPE, text=True) as logs:
            first = logs.stdout.readline()
            call("DELETE", web.path)
            self.assertEqual(first + logs.communicate(timeout=120)[0], "up\nhook\n")
        dead.reaches("Failed").shows("Liveness probe failed")

    def test_a_restart_by_coffer_run_waits_for_a_wrappers_children(self):
        secret("db", k=f"{MARK}-1")
        # The wrapper dies at SIGTERM. Its child takes a second to stop.
        child = "trap 'sleep 1; echo stopped; exit' TERM; echo started ${k#*-}; while :; do sleep 0.1; done"
        command = [
            COFFER,
            "run",
            "--env-from=secret/db",
            "--restart-on-change",
            "--",
            "sh",
            "-c",
            'sh -c "$0"; :',
            child,
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "started 1\n")
                rotate("db", k=f"{MARK}-2")
                self.assertEqual([run.stdout.readline() for _ in range(2)], ["stopped\n", "started 2\n"])
            finally:
                run.terminate()
            self.assertEqual((run.stdout.read(), run.wait()), ("stopped\n", 128 + signal.SIGTERM))

    def test_coffer_run_polls_quietly_with_only_the_permission_get(self):
        secret("db", k=f"{MARK}-1")
        # The scheduler may create a Lease, but neither change nor delete it.
        self.addCleanup(output, "kubectl", "delete", "leases", "--all")
        output("kubectl", "create", "role", "get", "--verb=get", "--resource=secrets")
        output("kubectl", "create", "rolebinding", "get", "--role=get", "--user=system:kube-scheduler")
        until(lambda: "yes" in output("kubectl", "auth", "can-i", "get", "secrets", "--as=system:kube-scheduler"))
        script = 'echo started; while grep -q -e -1$ "$COFFER_SECRETS_DIR/db/k"; do sleep 0.2; done'
        command = [COFFER, "run", f"--kubeconfig={CLUSTER}/pki/scheduler.kubeconfig", "--mount=db", "--", "sh", "-c"]
        with subprocess.Popen([*command, script], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
            try:
                self.assertEqual(run.stdout.readline(), "started\n")
                rotate("db", k=f"{MARK}-2")
                lines = run.communicate(timeout=120)[1].splitlines()
            finally:
                run.terminate()
        self.assertEqual(run.returncode, 0)
        self.assertIn("cannot list", lines[0])
        self.assertLessEqual(sum("cannot announce the command" not in line for line in lines), 2, lines)

    def test_a_kubelets_root_directory_is_refused(self):
        (CLUSTER / "other/plugins_registry").mkdir(parents=True)
        flags = [f"--container-runtime-endpoint=unix://{CLUSTER}/containerd.sock", "--node-ip=127.0.0.1"]
        self.assertIn("is a kubelet's root", output(COFFER, "node", f"--root-dir={CLUSTER}/other", *flags))

    def test_up_runs_containers_and_calls_credential_plugins(self):
        version = "credentialprovider.kubelet.k8s.io/v1"
        response = {
            "kind": "CredentialProviderResponse",
            "apiVersion": version,
            "cacheKeyType": "Image",
            "auth": {ADDRESS: LOGIN},
        }
        provider = {
            "name": "sh",
            "apiVersion": version,
            "matchImages": [ADDRESS],
            "defaultCacheDuration": "1m",
            "args": ["-c", 'grep -q \'"serviceAccountToken":"ey\' && echo "$0"', json.dumps(response)],
            "tokenAttributes": {
                "serviceAccountTokenAudience": "registry",
                "cacheType": "Token",
                "requireServiceAccount": True,
            },
        }
        config = {"kind": "CredentialProviderConfig", "apiVersion": "kubelet.config.k8s.io/v1", "providers": [provider]}
        (CLUSTER / "plugins.json").write_text(json.dumps(config))
        flags = ["--image-credential-provider-config=plugins.json", "--image-credential-provider-bin-dir=/bin"]

        def kubectl(*arguments, **options):
            return output("kubectl", "--kubeconfig", CLUSTER / "coffer-data/kubeconfig", *arguments, **options)

        @contextlib.contextmanager
        def up():
            command = [COFFER, "up", f"--container-runtime-endpoint=unix://{CLUSTER}/containerd.sock", *flags]
            with subprocess.Popen(command, cwd=CLUSTER, stdout=subprocess.PIPE) as process:
                try:
                    self.assertIn(b"KUBECONFIG", process.stdout.readline())
                    yield
                finally:
                    process.terminate()

        token = {
            "name": "v",
            "projected": {"sources": [{"serviceAccountToken": {"audience": "registry", "path": "t"}}]},
        }
        main = container("trap exit TERM; echo hello; sleep 3600 & wait", ["v:/v"], image=registry.push("plugin"))
        spec = {"containers": [main], "volumes": [token], "hostNetwork": True}
        with up():
            kubectl(
                "create",
                "-f-",
                input=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}),
            )
            self.assertIn(
                "met", kubectl("wait", "--for=condition=Ready", "--timeout=90s", "pod/p"), kubectl("get", "events")
            )
            before = tasks()
        with up():
            until(lambda: kubectl("logs", "p") == "hello\n")
            self.assertEqual((kubectl("exec", "p", "--", "head", "-c2", "/v/t"), tasks()), ("ey", before))
            kubectl("delete", "pod/p")


def verdicts(name, *flags):
    """What `coffer trace` says about each use of a Secret. A file is current whether or not its program is older."""
    command = [COFFER, "trace", f"secret/{name}", "--output=json", *flags]
    report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)
    return sorted(f"{one['kind']} {one['state'].replace('fileUpdated', 'current')}" for one in report["consumers"])


def restart_container(pod):
    count = pod.first()["restartCount"]
    os.kill(int(pod.process().name), signal.SIGKILL)
    until(lambda: pod.first()["restartCount"] == count + 1 and "running" in pod.first()["state"], 40)


def named_volume(name, **source):
    return {"name": name, "secret": {"secretName": name, **source}}


class Up(contextlib.AbstractContextManager):
    """A data directory of `coffer up` with one pod, `app`, on the cluster's containerd."""

    def __init__(self, name, in_memory=False):
        directory = CLUSTER / name
        directory.mkdir()
        if in_memory:
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
        self.data = directory / "data"
        self.log = directory / "log"
        self.command = [COFFER, "up", f"--data-dir={self.data}"]
        self.kubeconfig = f"--kubeconfig={self.data}/kubeconfig"

    @contextlib.contextmanager
    def running(self, *flags):
        with (
            self.log.open("a") as log,
            subprocess.Popen([*self.command, *flags], stdout=subprocess.PIPE, stderr=log) as process,
        ):
            try:
                assert b"KUBECONFIG" in process.stdout.readline(), self.log.read_text()
                yield
            finally:
                process.terminate()

    def kubectl(self, *arguments, **options):
        return output("kubectl", self.kubeconfig, *arguments, **options)

    def create(self, *objects):
        command = ["kubectl", self.kubeconfig, "create", "-f-"]
        subprocess.run(command, input="".join(map(json.dumps, objects)), text=True, check=True)

    def start_pod(self, create_secret=True):
        """Returns the directory in /proc of a container that mounts the Secret `db` at /v."""
        if create_secret:
            self.kubectl("create", "secret", "generic", "db", f"--from-literal=k={MARK}-1")
        spec = {"containers": [container(mounts=["v:/v"])], "volumes": [volume("db")]}
        spec |= {"hostNetwork": True, "terminationGracePeriodSeconds": 1}
        self.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec})

        waited = self.kubectl("wait", "--for=condition=Ready", "--timeout=90s", "pod/app")
        assert "condition met" in waited, self.kubectl("get", "events")
        identifier = self.kubectl("get", "pod/app", "-ojsonpath={.status.containerStatuses[0].containerID}")
        return pathlib.Path("/proc", tasks()[identifier.split("/")[-1]])

    def read(self, path):
        return self.kubectl("exec", "app", "--", "cat", path)

    def verdicts(self, name):
        return verdicts(name, self.kubeconfig)

    def reboot(self):
        """Ends the containers and removes the mounts, but no file."""
        for task in tasks():
            output("ctr", "tasks", "kill", "--signal=KILL", task)
        until(lambda: not tasks())
        output("umount", "--recursive", *self.data.glob("node/pods/*"))

    def __exit__(self, *_):
        """Removes the pod from the runtime, also after a failure."""
        output("umount", self.data / "node")
        with self.running(RUNTIME):
            self.kubectl("delete", "pods", "--all")
            until(lambda: not output("ctr", "containers", "ls", "-q"))


class Mounts(Case):
    """Each case reads the files inside the container, and compares them with the verdicts of `coffer trace`."""

    def reads(self, pod, values):
        """Waits until each path in the container has its value."""
        for path, value in values.items():
            until(lambda path=path, value=value: pod.exec(f"cat {path}") == f"{MARK}-{value}", 30)

    def is_traced(self, name, *expected):
        with contextlib.suppress(TimeoutError):
            until(lambda: verdicts(name) == list(expected), 20)
        self.assertEqual(verdicts(name), list(expected))

    def test_a_replaced_tmpfs_is_stale_until_the_container_restarts(self):
        secret("db", k=f"{MARK}-1")
        pod = Pod("app", container(mounts=["v:/v", "v:/sub:k"]), volumes=[volume("db")]).reaches("Running")
        with down("node"):
            subprocess.run(["umount", "--lazy", pod.directory], check=True)
        rotate("db", k=f"{MARK}-2")
        until(lambda: (pod.directory / "volumes/kubernetes.io~secret/v/k").read_text() == f"{MARK}-2")

        self.reads(pod, {"/v/k": 1, "/sub": 1})
        self.is_traced("db", "file stale", "subPath stale")
        pod.shows("StaleMount", "restart the container")

        # The record is in the runtime, so it outlasts the node.
        with down("node"):
            rotate("db", k=f"{MARK}-3")
        until(lambda: (pod.directory / "volumes/kubernetes.io~secret/v/k").read_text() == f"{MARK}-3")
        self.is_traced("db", "file stale", "subPath stale")

        restart_container(pod)
        self.reads(pod, {"/v/k": 3, "/sub": 3})
        self.is_traced("db", "file current", "subPath current")

    def test_a_removed_directory_is_stale_although_the_secret_is_unchanged(self):
        secret("db", k=f"{MARK}-1")
        pod = Pod("app", container(mounts=["v:/v"]), volumes=[volume("db")]).reaches("Running")
        shutil.rmtree(pod.directory / "volumes/kubernetes.io~secret/v")
        call("PATCH", pod.path, {"metadata": {"labels": {"sync": "now"}}})

        self.assertIn("No such file", pod.exec("cat /v/k"))
        self.is_traced("db", "file stale")
        # It is stale also for a program that reads its files only at its start.
        self.assertEqual(verdicts("db", "--files-read-once"), ["file stale"])
        self.assertIn("Pod/app", output(COFFER, "restart", "secret/db", "--dry-run"))

        restart_container(pod)
        self.reads(pod, {"/v/k": 1})
        self.is_traced("db", "file current")

    def test_the_node_starts_only_where_the_runtime_sees_its_mounts(self):
        command = pathlib.Path(f"/proc/{pid('node')}/cmdline").read_text().split("\0")[:-1]
        unshare = ["unshare", "--mount", "--kill-child"]
        in_container = ["--pid", "--mount-proc"]
        without_ptrace = ["setpriv", "--bounding-set=-sys_ptrace"]
        hidden = [["--propagation=slave"], ["--propagation=slave", *without_ptrace], in_container]
        secret("db", k=f"{MARK}-1")
        with down("node"):
            for flags in hidden:
                ended = subprocess.run(
                    [*unshare, *flags, *command], capture_output=True, text=True, timeout=30, check=False
                )
                self.assertEqual(ended.returncode, 1)
                self.assertRegex(ended.stderr, "(?s)cannot see the node's mounts.*PrivateTmp")

            for number, flags in enumerate([[], without_ptrace, in_container]):
                with subprocess.Popen([*unshare, "--propagation=unchanged", *flags, *command]) as node:
                    try:
                        pod = Pod(f"app{number}", container(mounts=["v:/v"]), volumes=[volume("db")])
                        self.reads(pod.reaches("Running"), {"/v/k": 1})
                    finally:
                        node.kill()

    def test_a_node_with_another_name_wipes_no_running_container(self):
        up = self.enterContext(Up("renamed"))
        with up.running(RUNTIME):
            file = up.start_pod() / "root/v/k"
        with up.running(RUNTIME, "--node-name=other"):
            until(lambda: "still uses them" in up.log.read_text() or not file.exists() or not file.read_text())
            self.assertEqual(file.read_text(), f"{MARK}-1")

    def test_up_needs_the_runtime_until_the_containers_are_gone(self):
        for medium in ("disk", "tmpfs"):
            with self.subTest(medium), Up(medium, in_memory=medium == "tmpfs") as up:
                with up.running(RUNTIME):
                    process = up.start_pod()

                refused = subprocess.run(up.command, capture_output=True, text=True, timeout=30, check=False)
                self.assertEqual(refused.returncode, 2)
                self.assertIn("add --container-runtime-endpoint", refused.stderr)
                self.assertEqual((process / "root/v/k").read_text(), f"{MARK}-1")

                with up.running(RUNTIME):
                    up.kubectl("patch", "secret/db", "-p", json.dumps({"stringData": {"k": f"{MARK}-2"}}))
                    until(lambda up=up: up.read("/v/k") == f"{MARK}-2" and up.verdicts("db") == ["file current"])

                up.reboot()
                with up.running():
                    until(lambda up=up: next(up.data.glob("node/pods/*/volumes/*/v/k"), None))

    def test_a_rotation_revokes_nothing_that_a_container_with_a_lost_mount_has(self):
        service = TokenService()
        self.addCleanup(service.shutdown)
        up = self.enterContext(Up("rotation"))
        flags = [RUNTIME, "--rotation-namespaces=default", "--rotation-settling-time=1s"]
        with up.running(*flags):
            up.create(*service.manifests("db"))
            process = up.start_pod(create_secret=False)
            first = up.read("/v/k")
        subprocess.run(["umount", "--lazy", *up.data.glob("node/pods/*")], check=True)

        with up.running(*flags):
            waited = output(COFFER, "rotate", "es/db", "--wait", "--timeout=75s", up.kubeconfig)
            self.assertEqual((up.read("/v/k"), len(service.valid)), (first, 2), waited)
            self.assertIn(first, service.valid.values())
            self.assertEqual(up.verdicts("db"), ["file stale"])

            os.kill(int(process.name), signal.SIGKILL)
            until(lambda: first not in service.valid.values(), 240)
            self.assertEqual([up.read("/v/k")], list(service.valid.values()))

    def test_a_sub_path_restarts_with_the_files_that_its_volume_still_has(self):
        items = [{"key": "k", "path": "k", "mode": 0o440}, {"key": "other", "path": "other"}]
        pods = []
        for name in ("deleted", "reduced"):
            secret(name, k=f"{MARK}-1", other="x")
            volumes = [named_volume(name, items=items)]
            pods.append(Pod(name, container(mounts=[f"{name}:/sub:k"]), volumes=volumes).reaches("Running"))
        with down("node"):
            call("DELETE", "secrets/deleted")
            call("PATCH", "secrets/reduced", {"data": {"other": None}})

        for pod in pods:
            restart_container(pod.shows("FailedMount"))
            self.assertEqual(pod.exec("cat /sub; stat -c ' %a' /sub"), f"{MARK}-1 440\n")
            self.assertEqual(pod.consumers(), ["subPath stale"])

        secret("deleted", k=f"{MARK}-1", other="x")
        rotate("reduced", k=f"{MARK}-2", other="x")
        self.is_traced("deleted", "subPath current")
        self.is_traced("reduced", "subPath stale")

    def test_mounts_inside_a_volume_last_as_long_as_the_container(self):
        secret("db", k=f"{MARK}-1")
        secret("outer", a=f"{MARK}-a1", p="placeholder")
        items = [{"key": "a", "path": "conf/a"}, {"key": "p", "path": "p"}]
        volumes = [named_volume("outer", items=items), volume("db")]
        nested = container(mounts=["outer:/app", "v:/app/conf/db", "v:/app/p:k"])
        pod = Pod("app", nested, volumes=volumes).reaches("Running")
        self.reads(pod, {"/app/conf/a": "a1", "/app/conf/db/k": 1, "/app/p": 1})

        rotate("outer", a=f"{MARK}-a2")
        rotate("db", k=f"{MARK}-2")
        self.reads(pod, {"/app/conf/a": "a2"})
        # The removal of the old version is what would detach a mount inside it.
        until(lambda: len(list(pod.directory.glob("volumes/*/outer/..2*"))) == 1)
        self.reads(pod, {"/app/conf/db/k": 2, "/app/p": 1})
        self.is_traced("db", "file current", "subPath stale")
        self.assertEqual(pod.first()["restartCount"], 0)

        shared = Pod("shared", nested, container(mounts=["outer:/etc/app"], name="reader"), volumes=volumes)
        shared.shows("FailedMount", 'mount at /app/p in container "c" would hide', 'at /etc/app in container "reader"')
        self.is_traced("outer", "file current", "file missing")

    def test_sub_paths_that_name_the_volume_or_its_version(self):
        secret("db", k=f"{MARK}-1")
        mounts = ["v:/whole:.", "v:/version:..data", "v:/file:..data/k", "memory:/memory"]
        volumes = [volume("db"), {"name": "memory", "emptyDir": {"medium": "Memory"}}]
        pod = Pod("app", container(mounts=mounts), volumes=volumes).reaches("Running")
        self.assertEqual(pod.exec("stat -c %F /version/k; stat -c %a /memory"), "regular file\n1777\n")
        self.is_traced("db", "file current", "subPath current", "subPath current")

        rotate("db", k=f"{MARK}-2")
        self.reads(pod, {"/whole/k": 2, "/version/k": 1, "/file": 1})
        self.is_traced("db", "file current", "subPath stale", "subPath stale")

    def test_a_terminating_pod_keeps_the_files_of_an_optional_secret(self):
        secret("gone", k=f"{MARK}-1")
        secret("db", other=f"{MARK}-1")
        script = "trap 'echo TERM' TERM; echo up; while :; do sleep 1; done"
        sources = [{"secret": {"name": "gone", "optional": True}}, {"secret": {"name": "db"}}]
        volumes = [named_volume("gone", optional=True), {"name": "p", "projected": {"sources": sources}}]
        pod = Pod("app", container(script, ["gone:/v", "p:/p"]), volumes=volumes)
        until(lambda: "up" in pod.log())
        call("DELETE", f"{pod.path}?gracePeriodSeconds=600")
        try:
            # The node has seen the deletion once it has signalled the container.
            until(lambda: "TERM" in pod.log())
            call("DELETE", "secrets/gone")
            self.is_traced("gone", "file stale", "file stale")
            self.reads(pod, {"/p/k": 1, "/v/k": 1})

            with down("node"):
                rotate("db", other=f"{MARK}-2")
            self.reads(pod, {"/p/other": 2, "/p/k": 1, "/v/k": 1})
            self.is_traced("db", "file current")
        finally:
            call("DELETE", f"{pod.path}?gracePeriodSeconds=1")


unittest.main(warnings="ignore")
