"""Creates the CRDs and custom resources of `bench.py`."""

from collections.abc import Callable
from typing import Any

GROUPS, KINDS_PER_GROUP = 20, 5
CRDS = GROUPS * KINDS_PER_GROUP
# Of each kind. The first one names a Secret.
OBJECTS = 3
# The string fields of a schema and of an object, besides the reference.
SETTINGS = 40


def definition(group: str, kind: str) -> dict[str, Any]:
    def fields(**properties: Any) -> dict[str, Any]:
        return {"type": "object", "properties": properties}

    text = {"type": "string", "description": "A setting of the program, which the operator passes on unchanged."}
    reference = fields(name={"type": "string", "description": "The name of a Secret."}, key={"type": "string"})
    spec = fields(auth=fields(passwordSecretRef=reference), **{f"setting{it}": text for it in range(SETTINGS)})
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": fields(spec=spec)}}
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    body = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    return {"metadata": {"name": f"{names['plural']}.{group}"}, "spec": body}


def install(send: Callable[..., Any], established: Callable[[], Any], namespace: str, secret: str) -> None:
    """`established` waits for all CRDs."""
    kinds = [(f"operator{it // KINDS_PER_GROUP}.example.com", f"Widget{it}") for it in range(CRDS)]
    for group, kind in kinds:
        send("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition(group, kind))
    established()
    for group, kind in kinds:
        for number in range(OBJECTS):
            spec: dict[str, Any] = {f"setting{it}": f"value-{it}" for it in range(SETTINGS)}
            if number == 0:
                spec["auth"] = {"passwordSecretRef": {"name": secret, "key": "password"}}
            body = {"apiVersion": f"{group}/v1", "kind": kind, "metadata": {"name": f"widget-{number}"}, "spec": spec}
            send(f"/apis/{group}/v1/namespaces/{namespace}/{kind.lower()}s", body)
