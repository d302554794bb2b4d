"""Gives a controller the roles that the chart renders, and finds the requests that the API server has denied.

    roles.py DIRECTORY

xtask runs this after a suite, with the directory of its cluster. It fails if a service account was denied a request
outside a matching `expect_denied`. `coffer_sim::peers::Roles` does the same for tests in Rust.
"""

import atexit
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

Json = dict[str, Any]

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CHART = os.environ.get("COFFER_CHART") or str(DEPLOY / "charts/coffer")
# The tests run the controllers themselves, so they install no workload.
ACCESS_KIND = re.compile(r"^kind: (ServiceAccount|(Cluster)?Role(Binding)?)$", re.MULTILINE)
TIMEOUT_SECONDS = 600
# Files in the cluster's directory. The second has the audit IDs of the denials that a suite has expected.
AUDIT_LOG, EXPECTED = "audit.log", "expected-denials"

KUBECONFIGS = Path(tempfile.mkdtemp(prefix="roles-"))
atexit.register(shutil.rmtree, KUBECONFIGS, ignore_errors=True)
# The kubeconfig of each release. A suite that starts a controller again installs nothing.
INSTALLED: dict[str, str] = {}


def run(*command: str, given: str = "") -> str:
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr}")
    return done.stdout


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


def install_crds() -> None:
    """Applies the chart's CRDs, which no controller's role may create."""
    run("kubectl", "apply", "--server-side", "--force-conflicts", "--validate=false", "-f", str(DEPLOY / "crds"))

    def are_established() -> bool:
        crds = json.loads(run("kubectl", "get", "crds", "-o=json"))["items"]
        conditions = [crd["status"].get("conditions") or [] for crd in crds]
        return all(any((it["type"], it["status"]) == ("Established", "True") for it in own) for own in conditions)

    wait_for("the CRDs", are_established)


def install(controller: Literal["operator", "restarter", "monitor"], namespace: str, values: Json) -> str:
    """Applies a controller's account and roles from a release in `namespace`, and returns its kubeconfig.

    The cluster is that of $KUBECONFIG. The namespaces must exist. As in a pod, the kubeconfig's namespace is the
    release's, so the controller keeps its Lease there.
    """
    identity = json.dumps([os.environ["KUBECONFIG"], controller, namespace, values])
    release = f"coffer-{zlib.crc32(identity.encode()):08x}"
    if release in INSTALLED:
        return INSTALLED[release]

    template = ["helm", "template", release, CHART, f"--namespace={namespace}", "--values=-"]
    template += ["--set=installCRDs=false,webhook.create=false", f"--show-only=templates/{controller}.yaml"]
    if controller != "operator":
        template.append(f"--set=createOperator=false,{controller}.create=true")
    documents = run(*template, given=json.dumps(values)).split("\n---")
    access = "\n---".join(it for it in documents if ACCESS_KIND.search(it))
    applied = run("kubectl", "apply", "--server-side", "--validate=false", "-o=json", "-f-", given=access)
    objects = json.loads(applied)["items"]

    (account,) = (it["metadata"]["name"] for it in objects if it["kind"] == "ServiceAccount")
    INSTALLED[release] = kubeconfig_of(namespace, account, objects)
    return INSTALLED[release]


def kubeconfig_of(namespace: str, account: str, objects: list[Json]) -> str:
    """Writes the kubeconfig of a service account, once it has the permissions of the roles among `objects`."""
    wait_for_roles(f"system:serviceaccount:{namespace}:{account}", objects)

    token = run("kubectl", "create", "token", account, f"--namespace={namespace}", "--duration=24h")
    config = json.loads(run("kubectl", "config", "view", "--raw", "--flatten", "--minify", "-o=json"))
    config["users"][0]["user"] = {"token": token.strip()}
    config["contexts"][0]["context"]["namespace"] = namespace
    kubeconfig = KUBECONFIGS / f"{namespace}.{account}"
    kubeconfig.write_text(json.dumps(config))
    return str(kubeconfig)


def rotating(namespace: str) -> Json:
    """The values for `coffer operator --namespace=NAMESPACE --rotation-namespaces=NAMESPACE`."""
    return one_namespace(namespace) | {"rotations": {"namespaces": [namespace]}, "leaderElect": False}


def one_namespace(namespace: str) -> Json:
    """The values for `coffer operator --namespace=NAMESPACE`."""
    cluster_kinds = ["processClusterStore", "processClusterExternalSecret", "processClusterPushSecret"]
    return {"scopedNamespace": namespace, **dict.fromkeys(cluster_kinds, False)}


def wait_for_roles(user: str, objects: list[Json]) -> None:
    """Asks about one request of each rule for resources. The authorizer caches roles, and would deny too early."""
    reviews = []
    for role in objects:
        for rule in (it for it in role.get("rules", []) if "resources" in it):
            resource, _, subresource = rule["resources"][0].partition("/")
            request = {
                "namespace": role["metadata"].get("namespace"),
                "verb": rule["verbs"][0],
                "group": rule["apiGroups"][0],
                "resource": resource,
                "subresource": subresource,
                "name": rule.get("resourceNames", [""])[0],
            }
            spec = {"user": user, "resourceAttributes": request}
            reviews.append({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec})

    def are_allowed() -> bool:
        questions = json.dumps({"apiVersion": "v1", "kind": "List", "items": reviews})
        answers = run("kubectl", "create", "--validate=false", "-o=jsonpath={.status.allowed}", "-f-", given=questions)
        return answers.count("true") == len(reviews)

    wait_for(f"the roles of {user}", are_allowed)


@dataclass(frozen=True)
class Request:
    audit_id: str
    # NAMESPACE:NAME of the service account.
    account: str
    verb: str
    # Without the query.
    path: str
    is_dry_run: bool
    is_denied: bool


def is_dry_run_of_pod(request: Request) -> bool:
    """Whether this is the check before a restart that the chart permits only with `restarts.checkAdmission`."""
    return request.is_dry_run and request.verb == "create" and request.path.endswith("/pods")


def requests(cluster: Path) -> list[Request]:
    """Those of service accounts so far. A watch has two events, but counts once."""
    # The server may be in the middle of the last line.
    lines = (cluster / AUDIT_LOG).read_text().split("\n")[:-1]
    events = {event["auditID"]: event for event in map(json.loads, lines)}
    return [
        Request(
            audit_id=audit_id,
            account=event["user"]["username"].removeprefix("system:serviceaccount:"),
            verb=event["verb"],
            path=event["requestURI"].partition("?")[0],
            is_dry_run="dryRun=All" in event["requestURI"],
            is_denied=event.get("annotations", {}).get("authorization.k8s.io/decision") == "forbid",
        )
        for audit_id, event in events.items()
    ]


@contextmanager
def expect_denied(is_expected: Callable[[Request], bool]) -> Iterator[None]:
    """Declares that a permission is missing on purpose while the block runs, in a cluster of xtask."""
    cluster = Path(os.environ["CLUSTER"])
    earlier = set(requests(cluster))
    try:
        yield
    finally:
        denied = [it for it in requests(cluster) if it.is_denied and it not in earlier]
        with (cluster / EXPECTED).open("a") as file:
            file.writelines(f"{it.audit_id}\n" for it in denied if is_expected(it))


def check(cluster: Path) -> None:
    """Fails if the API server has denied a request that no `expect_denied` has covered."""
    file = cluster / EXPECTED
    expected = set(file.read_text().split()) if file.exists() else set()
    audited = requests(cluster)

    unexpected = [it for it in audited if it.is_denied and it.audit_id not in expected]
    counts = Counter(f"{it.account} may not {it.verb} {it.path}" for it in unexpected)
    if counts:
        lines = [f"  {denial} ({count} times)" for denial, count in sorted(counts.items())]
        sys.exit("\n".join(["the API server has denied requests that the suite did not expect:", *lines]))
    print(f"service accounts made {len(audited)} requests, and none was denied unexpectedly", flush=True)


if __name__ == "__main__":
    check(Path(sys.argv[1]))
