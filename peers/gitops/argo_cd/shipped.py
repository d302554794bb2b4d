"""The files that Coffer ships, under Argo CD: the chart, the examples and the health check."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import yaml
from argo import HEALTH, ROOT, Application, Json, send, start
from lab import COFFER, Cluster
from machine import run, until
from sequences import generator, password

APPLIES = {"client": [], "server": ["ServerSideApply=true"]}


def chart(stack: ExitStack, cluster: Cluster, apply: str) -> None:
    """The first sync into a cluster without the CRDs leaves nothing to sync, and Coffer's own kinds are strict."""
    app = Application(cluster, f"chart-{apply}")
    shutil.copytree(ROOT / "deploy/charts/coffer", app.repository / "chart")
    values = {
        "monitor": {"create": True},
        "restarter": {"create": True},
        "rotations": {"namespaces": ["*"], "referenceTable": {"skip": [{"group": "example.com"}]}},
    }
    app.source |= {"path": "chart", "helm": {"valuesObject": values}}
    app.options = APPLIES[apply]
    # The webhook has no pod here.
    stack.callback(app.kubectl, "delete", "validatingwebhookconfigurations", "--all")
    with ExitStack() as first:
        start(first, cluster, {})
        app.apply()

    # The certcontroller writes these fields.
    app.send("PATCH", f"secrets/{app.name}-coffer-webhook", {"stringData": {"tls.crt": "example"}})
    bundle = [{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "Y2E="}]
    app.kubectl("patch", "validatingwebhookconfiguration/secretstore-validate", "--type=json", "-p", json.dumps(bundle))

    # A running controller reloads all schemas for each event of a CRD, which takes minutes. A new one does so once.
    start(stack, cluster, {})
    app.check_in_sync()

    (login, *_) = (it for it in manifests() if it["kind"] == "DatabaseLogin")
    login["spec"]["privilege"] = ["SELECT"]
    path = f"/apis/{login['apiVersion']}/namespaces/{app.name}/databaselogins?fieldValidation=Strict"
    assert 'unknown field "spec.privilege"' in cluster.call(path, "POST", login)[1]["message"]
    send(cluster, "PATCH", app.path, {"metadata": {"finalizers": None}})
    app.delete()


def manifests() -> Iterator[Json]:
    """Each complete object of the operator's kinds in the manual and in examples/."""
    texts = [it.read_text() for it in sorted(ROOT.glob("examples/*.yaml"))]
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]:
        texts += re.findall(r"(?:```yaml|<<'?EOF'?)\n(apiVersion:.*?)\n(?:```|EOF)", page.read_text(), re.DOTALL)
    for text in texts:
        for found in yaml.safe_load_all(text):
            if re.search(r"external-secrets\.io/|generators\.coffer\.dev/", found["apiVersion"]):
                yield found


def examples(stack: ExitStack, cluster: Cluster, apply: str) -> None:
    """They name servers that do not exist, so no operator may run meanwhile."""
    app = Application(cluster, f"examples-{apply}")
    app.options = APPLIES[apply]
    objects = list(manifests())
    assert len(objects) > 50
    for number, example in enumerate(objects):
        example["metadata"].pop("namespace", None)
        example["metadata"]["name"] += f"-{number}"
    start(stack, cluster, {})
    app.apply(*objects)
    app.check_in_sync()


def assess(rotation: Json) -> str:
    """Runs the health check in Argo CD's own interpreter."""
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": HEALTH}
    Path("argocd-cm.yaml").write_text(json.dumps(settings))
    Path("rotation.yaml").write_text(json.dumps(rotation))
    command = "admin settings resource-overrides health rotation.yaml --argocd-cm-path=argocd-cm.yaml"
    return str(re.findall(r"STATUS: (\w+)", run(os.environ["ARGOCD"], *command.split()))[0])


def health(app: Application) -> None:
    """The health check follows a real Rotation, which never takes its Application out of sync."""

    def check(condition: str, reason: str, expected: str) -> None:
        latest: Json = {}

        def has_condition() -> bool:
            latest.update(app.send("GET", "rotations/db", api="/apis/coffer.dev/v1alpha1") or {})
            conditions = latest.get("status", {}).get("conditions", [])
            return (condition, "True", reason) in [(it["type"], it["status"], it["reason"]) for it in conditions]

        until(f"the Rotation is {condition} with {reason}", has_condition)
        assert assess(latest) == expected and assess(latest | {"status": {}}) == "Progressing"

    rotating = password("db")
    rotating["spec"] |= {"refreshPolicy": "Periodic", "refreshInterval": "8760h"}
    rotating["metadata"]["annotations"]["coffer.dev/retire"] = "when-unused"
    app.sync(generator(), rotating)
    check("Ready", "Rotated", "Healthy")

    app.send("POST", "configmaps", {"metadata": {"name": "copy"}, "data": app.values("db")})
    run(COFFER, "rotate", "es/db", f"--namespace={app.name}")
    check("Reconciling", "InProgress", "Progressing")
    app.kubectl("annotate", "es/db", "coffer.dev/paused=true")
    check("Stalled", "Paused", "Degraded")
    app.sync(generator(), rotating)

    app.send("DELETE", "configmaps/copy")
    app.kubectl("annotate", "es/db", "coffer.dev/paused-")
    check("Ready", "Rotated", "Healthy")
    app.kubectl("annotate", "es/db", "coffer.dev/paused=true")
    check("Ready", "Paused", "Suspended")
