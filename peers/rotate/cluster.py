"""Requests to the cluster of `cargo xtask conformance rotate`."""

import json
import os
import re
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

CLUSTER = Path(os.environ["CLUSTER"])
COFFER = os.environ["COFFER_BINARY"]
SERVER = re.findall(r'server: "(.*?)"', Path(os.environ["KUBECONFIG"]).read_text())[0]
TLS = ssl.create_default_context(cafile=CLUSTER / "pki/ca.crt")
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT
TLS.load_cert_chain(CLUSTER / "pki/admin.crt", CLUSTER / "pki/admin.key")
# The kubelet's syncFrequency in xtask/src/rotate.rs.
SYNC = 20


def kubectl(*arguments: str, given: Any = None) -> str:
    done = subprocess.run(["kubectl", *arguments], input=json.dumps(given), text=True, capture_output=True, check=False)
    assert done.returncode == 0, f"kubectl {arguments}: {done.stderr}"
    return done.stdout


def get(path: str) -> Any:
    """The object, or None. Polling with kubectl would take much of the CPU."""
    try:
        with urllib.request.urlopen(SERVER + path, context=TLS) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise
