#!/usr/bin/env python3
"""Records the escrow that a release keeps before `keys init`, for crates/coffer/tests/keys/release/escrow.rs.

Usage: escrow.py COFFER PEERS ARCHIVE.tar.gz

The archive has two data directories. In `data`, the only escrow is in a Lease. In `encrypted-leases`, that Lease is
encrypted, so only its copy can be read.
"""

import subprocess
from typing import Any

from record import Recorder, main


def run_with_escrow(recorder: Recorder, directory: str, recipient: str) -> None:
    """Runs `coffer up` until a snapshot with a Secret can be recovered."""
    coffer = recorder.coffer
    kubeconfig = f"--kubeconfig={directory}/kubeconfig"
    flags = [f"--data-dir=/proc/self/cwd/{directory}", "--listen=127.0.0.1:0", f"--escrow-recipient={recipient}"]
    with subprocess.Popen([*coffer, "up", *flags], cwd=recorder.directory) as server:
        try:
            recorder.retry(*recorder.kubectl, kubeconfig, "create", "secret", "generic", "db", "--from-literal=a=b")
            save = f'rm -f saved.db && "$0" snapshot save saved.db {kubeconfig}'
            recover = '"$0" keys recover --snapshot=saved.db --identity=identity --dry-run'
            recorder.retry("sh", "-c", f"{save} && {recover}", *coffer)
        finally:
            server.terminate()
    recorder.retry(*coffer, "defrag", f"--data-dir={directory}")


def record(recorder: Recorder) -> dict[str, Any]:
    recipient = recorder.recipient()
    run_with_escrow(recorder, "data", recipient)

    rules = (recorder.directory / "data/encryption.yaml").read_text()
    assert "  providers:" in rules, "the release writes its encryption file differently"
    file = recorder.directory / "encrypted-leases/encryption.yaml"
    file.parent.mkdir(mode=0o700)
    file.touch(mode=0o600)
    file.write_text(rules.replace("  providers:", "  - leases.coordination.k8s.io\n  providers:"))
    run_with_escrow(recorder, "encrypted-leases", recipient)
    return {}


if __name__ == "__main__":
    main(__doc__, record)
