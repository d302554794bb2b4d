"""Publishes Coffer to the cluster's registry, and installs it from there."""

import json
import shlex
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from cluster import CLUSTER, get, kubectl
from processes import TIMEOUT, until
from registry import ADDRESS, Registry
from table import Manifest
from tools import run

REPOSITORY = f"{ADDRESS}/example/coffer"
# What `xtask publish` reports, as NAME=VALUE lines.
OUTPUTS = CLUSTER / "published"
# The defaults are 30 seconds each. Shorter times make the suite faster, and leave a pod less time to let go of a login.
TIMES = {"rotations.settlingTime": "5s", "restarts.probation": "5s"}
# On a busy machine the API server can stall for longer than the default Lease, and the operator would then exit.
LEASE = {"leaderElectionLeaseDuration": "90s", "leaderElectionRenewDeadline": "75s"}


def publish(stack: ExitStack, xtask: str, packages: str) -> None:
    registry = Registry(password=None)
    stack.enter_context(registry.process)
    stack.callback(registry.process.kill)
    run(xtask, "publish", "--packages", packages, "--repository", REPOSITORY, "--plain-http", f"--outputs={OUTPUTS}")


def install(namespaces: Sequence[str], values: Mapping[str, object]) -> None:
    """Runs the command that the release prints, with no value for the image. An existing release is upgraded."""
    published = dict(line.split("=", 1) for line in OUTPUTS.read_text().splitlines())
    command = shlex.split(published["install"])
    if get("/api/v1/namespaces/coffer"):
        command = ["upgrade" if word == "install" else word for word in command]
    # In an isolated namespace, each rotation under Flux's valuesFrom would wait for an acknowledgement.
    scope = {"rotations.namespaces": namespaces, "trustedNamespaces": namespaces}
    for name, value in {**scope, **TIMES, **LEASE, **values}.items():
        command.append(f"--set-json={name}={json.dumps(value)}")
    run(*command, f"--timeout={TIMEOUT}s")

    # Otherwise the operator with the earlier values could still be the leader.
    until("the end of the earlier pods", lambda: not any("deletionTimestamp" in it["metadata"] for it in pods()))
    images = {container["imageID"] for pod in pods() for container in pod["status"]["containerStatuses"]}
    assert images == {f"{REPOSITORY}@{published['image-digest']}"}, f"the pods run {images}"


def pods() -> list[Manifest]:
    return list(get("/api/v1/namespaces/coffer/pods")["items"])


def may_restart_everywhere() -> bool:
    """Whether the API server lets the operator restart a Deployment in a namespace that no value names."""
    request = {"namespace": "default", "group": "apps", "resource": "deployments", "verb": "patch"}
    spec = {"user": "system:serviceaccount:coffer:coffer", "resourceAttributes": request}
    review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}
    return bool(json.loads(kubectl("create", "-f-", "-ojson", given=review))["status"]["allowed"])
