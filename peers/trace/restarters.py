"""Runs Coffer's automatic restarts, or Reloader."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import roles
from cluster import FORBIDDEN, kubectl, until

# The default of --leader-election-id.
LEASE = "external-secrets-controller"


@dataclass
class Restarter:
    process: subprocess.Popen[bytes]
    file: Path

    def log(self) -> str:
        return self.file.read_text()

    def printed(self, text: str) -> None:
        def has_printed() -> bool:
            assert self.process.poll() is None, self.log()
            return text in self.log()

        until(text, has_printed)


@contextmanager
def running(kubeconfig: str, *command: str) -> Iterator[Restarter]:
    environment = os.environ | {"KUBECONFIG": kubeconfig}
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, env=environment, stdout=log, stderr=log) as process,
    ):
        restarter = Restarter(process, Path(log.name))
        try:
            yield restarter
        except BaseException:
            print(*restarter.log().splitlines()[-20:], sep="\n")
            raise
        finally:
            process.kill()
        assert not any(form in restarter.log() for form in FORBIDDEN), f"{command[0]} logged a value"


@contextmanager
def coffer(*flags: str, namespace: str = "") -> Iterator[Restarter]:
    """An operator with the chart's roles. It restarts for ConfigMaps too, and with short pauses."""
    values = {
        "restarts": {"enabled": True, "configMaps": True, "evict": "--restart-evict" in flags},
        "leaderElect": "--enable-leader-election" in flags,
        "leaderElectionID": LEASE,
    }
    kubeconfig = roles.install("operator", "default", values | (roles.one_namespace(namespace) if namespace else {}))
    command = [os.environ["COFFER_BINARY"], "operator", "-v", "--live-addr=0", "--metrics-addr=0"]
    command.append(f"--namespace={namespace}" if namespace else "--trusted-namespaces=*")
    pace = ["--restart-delay=1s", "--restart-interval=0s", "--restart-cooldown=0s", "--restart-probation=0s"]
    with running(kubeconfig, *command, "--enable-restarts", "--restart-config-maps", *pace, *flags) as it:
        it.printed("until Ctrl-C")
        yield it


@cache
def reloader_kubeconfig() -> str:
    """Reloader may do anything. It is a service account so that the audit log has its requests."""
    kubectl("create", "serviceaccount", "reloader")
    binding = ["--clusterrole=cluster-admin", "--serviceaccount=default:reloader"]
    kubectl("create", "clusterrolebinding", "reloader", *binding)
    everything = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}
    return roles.kubeconfig_of("default", "reloader", [{"metadata": {}, "rules": [everything]}])


@contextmanager
def reloader(*flags: str) -> Iterator[Restarter]:
    with running(reloader_kubeconfig(), os.environ["RELOADER"], *flags) as it:
        it.printed("Starting Controller")
        yield it
