"""A client for the API server of a data directory. Starting kubectl would cost more than the request."""

import http.client
import json
import re
import ssl
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The resources that are not in `v1`.
VERSIONS = {
    "deployments": "apps/v1",
    "replicasets": "apps/v1",
    "externalsecrets": "external-secrets.io/v1",
    "generatorstates": "generators.external-secrets.io/v1alpha1",
    "leases": "coordination.k8s.io/v1",
    "rotations": "coffer.dev/v1alpha1",
}
CLUSTER_SCOPED = ("namespaces", "validatingadmissionpolic")


class NotFound(Exception):
    """The server has responded with 404."""


@dataclass(frozen=True)
class Api:
    """A `name` is RESOURCE, RESOURCE/NAME or RESOURCE/NAME/SUBRESOURCE, such as `secrets/db`."""

    data_directory: Path
    namespace: str

    def is_ready(self) -> bool:
        try:
            with closing(self.connect()) as connection:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == 200
        except OSError:
            return False

    def get(self, name: str) -> Any:
        """Returns None if the object is absent."""
        try:
            return self.request("GET", self.path(name))
        except NotFound:
            return None

    def in_all_namespaces(self, resource: str) -> list[Any]:
        return list(Api(self.data_directory, "").get(resource)["items"])

    def create(self, manifest: dict[str, Any]) -> Any:
        resource = (manifest["kind"].lower() + "s").replace("policys", "policies")
        return self.request("POST", self.path(resource, manifest["apiVersion"]), manifest)

    def patch(self, name: str, **patch: Any) -> None:
        self.request("PATCH", self.path(name), patch)

    def annotate(self, name: str, key: str, value: str | None) -> None:
        self.patch(name, metadata={"annotations": {key: value}})

    def delete(self, name: str) -> None:
        """Does not wait for a kubelet."""
        self.request("DELETE", self.path(name), {"gracePeriodSeconds": 0})

    def path(self, name: str, version: str | None = None) -> str:
        version = version or VERSIONS.get(name.partition("/")[0], "v1")
        prefix = "/api/v1" if version == "v1" else f"/apis/{version}"
        if self.namespace and not name.startswith(CLUSTER_SCOPED):
            prefix += f"/namespaces/{self.namespace}"
        return f"{prefix}/{name}"

    def request(self, method: str, path: str, body: Any = None) -> Any:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with closing(self.connect()) as connection:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": content_type})
            response = connection.getresponse()
            content = response.read().decode()

        # The resource's cache is still being filled.
        if response.status == 429:
            time.sleep(int(response.getheader("Retry-After", "1")))
            return self.request(method, path, body)
        if response.status == 404:
            raise NotFound(path)
        assert response.status < 300, f"{method} {path}: {content}"
        return json.loads(content)

    def connect(self) -> http.client.HTTPSConnection:
        pki = self.data_directory / "pki"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(pki / "ca.crt")
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")

        (address,) = re.findall(r"https://(127\.0\.0\.1:\d+)", (self.data_directory / "kubeconfig").read_text())
        return http.client.HTTPSConnection(address, context=context)
