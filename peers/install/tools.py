"""kubectl, Helm and background processes for the scripts of `cargo xtask conformance install`."""

import base64
import contextlib
import json
import subprocess
import urllib.request
from collections.abc import Iterator
from typing import Any

from api import CLUSTER, until

CHART = "deploy/charts/coffer"
NODE_ADDRESS = "10.88.0.1"
# Generous, because a debug build shares the machine with the control plane.
PATIENCE = 600


def run(*command: str, given: str | None = None) -> str:
    result = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(f"{' '.join(command)}: {result.stdout}{result.stderr}")
    return result.stdout


def refusal(*command: str, given: str | None = None) -> str:
    """The message of a command that must fail."""
    try:
        run(*command, given=given)
    except OSError as error:
        return str(error)
    raise AssertionError(f"{command} succeeded")


def kubectl(line: str, given: str | None = None) -> str:
    return run("kubectl", *line.split(), given=given)


def get(line: str) -> Any:
    return json.loads(kubectl(f"get {line} -o json"))


def apply(namespace: str, manifest: str) -> None:
    """Retries, because the API server learns of new CRDs, CAs and endpoints asynchronously."""
    until(lambda: kubectl(f"apply -n {namespace} -f -", manifest))


def helm(line: str, values: dict[str, Any] | None = None) -> str:
    given = [] if values is None else ["--values=-"]
    return run("helm", *line.split(), *given, "--wait", f"--timeout={PATIENCE}s", given=json.dumps(values))


def restricted_namespace(name: str) -> None:
    kubectl(f"create namespace {name}")
    kubectl(f"label namespace {name} pod-security.kubernetes.io/enforce=restricted")


def await_value(namespace: str, name: str, key: str, expected: str) -> None:
    until(lambda: base64.b64decode(get(f"secret {name} -n {namespace}")["data"][key]).decode() == expected, PATIENCE)


def await_gone(line: str) -> None:
    until(lambda: not kubectl(f"get {line} --ignore-not-found -o name"), PATIENCE)


def endpoints(namespace: str, service: str) -> list[str]:
    """The ready addresses of a Service. The cluster has no kube-proxy."""
    slices = get(f"endpointslices -n {namespace} -l kubernetes.io/service-name={service}")["items"]
    return [
        f"http://{endpoint['addresses'][0]}:{one['ports'][0]['port']}"
        for one in slices
        for endpoint in one["endpoints"] or []
        if endpoint["conditions"]["ready"]
    ]


def request(url: str, body: Any = None, headers: dict[str, str] | None = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, headers or {}), timeout=60) as response:
        return str(response.read().decode())


@contextlib.contextmanager
def background(name: str, *command: str) -> Iterator[None]:
    with (CLUSTER / f"{name}.log").open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.kill()
            process.wait()
