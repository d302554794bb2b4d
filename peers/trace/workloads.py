"""Workloads on a kube-apiserver without controllers or nodes. The scripts play those parts."""

import os
from collections.abc import Callable
from typing import Any

from api import connect

Json = dict[str, Any]
GROUPS = {"jobs": "batch", "cronjobs": "batch"}


def administrator() -> Callable[..., Any]:
    return connect(f"{os.environ['CLUSTER']}/pki", int(os.environ["PORT"]))


def content(plural: str, data: dict[str, str]) -> Json:
    """The body of a Secret or ConfigMap."""
    return {"stringData" if plural == "secrets" else "data": data}


def pod_spec(container: Json, **fields: Any) -> Json:
    probe = {"exec": {"command": ["true"]}}
    container = {"name": "app", "image": "registry.example/app:1", "readinessProbe": probe} | container
    return {"nodeName": "n", "containers": [container], **fields}


class Workload:
    def __init__(self, namespace: str, plural: str, name: str) -> None:
        self.namespace, self.plural, self.name = namespace, plural, name
        self.group = f"/apis/{GROUPS.get(plural, 'apps')}/v1/namespaces/{namespace}"
        self.path = f"{self.group}/{plural}/{name}"
        self.pod = ""
        self.owner: Json = {}
        self.seen: Any = None

    def create(self, send: Callable[..., Any], annotations: Json, template: Json, **spec: Any) -> None:
        labels = template.setdefault("metadata", {})["labels"] = {"app": self.name}
        if self.plural in GROUPS:
            template["spec"]["restartPolicy"] = "Never"
        else:
            spec["selector"] = {"matchLabels": labels}
        spec["template"] = template
        if self.plural == "cronjobs":
            spec = {"schedule": "@yearly", "jobTemplate": {"spec": spec}}
        metadata = {"name": self.name, "annotations": annotations}
        self.owner = created = send(f"{self.group}/{self.plural}", {"metadata": metadata, "spec": spec})
        if self.plural == "deployments":
            owned = {"name": f"{self.name}-h", "labels": labels, "ownerReferences": self.owners()}
            spec = {"selector": spec["selector"], "template": template}
            self.owner = send(f"{self.group}/replicasets", {"metadata": owned, "spec": spec})
        if self.plural != "cronjobs":
            self.roll(send, created)

    def owners(self) -> list[Json]:
        kind = {field: self.owner[field] for field in ["apiVersion", "kind"]}
        return [kind | {field: self.owner["metadata"][field] for field in ["name", "uid"]} | {"controller": True}]

    def roll(self, send: Callable[..., Any], workload: Json) -> None:
        """Replaces its pod with a ready one from the template of `workload`."""
        pods, template = f"namespaces/{self.namespace}/pods", workload["spec"]["template"]
        self.seen = (workload["metadata"]["uid"], template)
        metadata = template["metadata"] | {"generateName": f"{self.name}-", "ownerReferences": self.owners()}
        metadata["labels"] = metadata["labels"] | {"pod-template-hash": "h"}
        pod = send(pods, {"metadata": metadata, "spec": template["spec"]})["metadata"]
        now = pod["creationTimestamp"]
        done = {"terminated": {"exitCode": 0, "startedAt": now, "finishedAt": now}}
        status: Json = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "app", "ready": True, "state": {"running": {"startedAt": now}}}],
            "initContainerStatuses": [
                {"name": it["name"], "state": done} for it in template["spec"].get("initContainers", [])
            ],
        }
        send(f"{pods}/{pod['name']}/status", {"status": status}, "PATCH")
        if self.pod:
            send(f"{pods}/{self.pod}", {"gracePeriodSeconds": 0}, "DELETE")
        self.pod = pod["name"]
        counts = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"]
        if self.plural == "daemonsets":
            counts = [f"{it}NumberScheduled" for it in ["desired", "current", "updated"]] + ["numberAvailable"]
        if self.plural not in GROUPS:
            status = {**dict.fromkeys(counts, 1), "observedGeneration": workload["metadata"]["generation"]}
            send(f"{self.path}/status", {"status": status}, "PATCH")

    def differs(self, workload: Json) -> bool:
        """Whether `workload` has been re-created, or has another template than the pod."""
        return bool(self.seen != (workload["metadata"]["uid"], workload["spec"]["template"]))

    def is_restarted(self, send: Callable[..., Any]) -> bool:
        if self.plural == "cronjobs":
            jobs = send(f"{self.group}/jobs", None, "GET")["items"]
            return any(it["metadata"]["name"].startswith(f"{self.name}-") for it in jobs)
        return self.differs(send(self.path, None, "GET"))
