"""The application of one scenario: carries out the actions of a row, and compares the result with its outcome."""

import base64
import json
import os
import shutil
import subprocess
import time
from dataclasses import dataclass, field
from secrets import token_hex

import backends
import operations
from cluster import CLUSTER, get, kubectl
from flux import Repository
from manifests import LOGIN_VARIABLES, VARIABLES
from processes import TIMEOUT
from table import Action, Commit, Create, Manifest, Operation, Outcome, Row, Run, Store

# The values that an Outcome names, each with its variables.
VALUES = {"token": ["TOKEN"], "session": ["SESSION"], "login": ["PGUSER", "PGPASSWORD"]}
# Longer than the delay and the interval of automatic restarts, so that an unwanted rollout has time to begin.
QUIET_SECONDS = 20

Variables = dict[str, str]


@dataclass
class Observation:
    rollouts: int = 0
    """Since the scenario began."""
    pods: list[Variables] = field(default_factory=list)
    logins: list[str] = field(default_factory=list)
    leftovers: set[str] = field(default_factory=set)
    rotations: list[str] = field(default_factory=list)
    """The unfinished ones."""
    unsettled: list[str] = field(default_factory=list)
    """What is not yet as the commit asks."""

    def since(self, earlier: Observation) -> Outcome:
        new = {name for name in VALUES if self.values(name) - earlier.values(name)}
        return Outcome(
            rollouts=self.rollouts - earlier.rollouts,
            new=frozenset(new),
            logins=len(self.logins),
            pods=len(self.pods),
            leftovers=len(self.leftovers),
            is_held=bool(self.rotations),
        )

    def values(self, name: str) -> set[tuple[str, ...]]:
        held = {tuple(pod[variable] for variable in VALUES[name]) for pod in self.pods}
        return {value for value in held if all(value)}


class Application:
    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.directory = CLUSTER / "scenarios" / namespace
        self.results = self.directory / "results"
        self.results.mkdir(parents=True)
        self.kubeconfig = shutil.copy(os.environ["KUBECONFIG"], self.directory / "kubeconfig")
        kubectl("config", f"--kubeconfig={self.kubeconfig}", "set-context", "--current", f"--namespace={namespace}")

        # The last revision of each Deployment that there has been, by UID.
        self.revisions: dict[str, int] = {}
        self.observed = Observation()
        backends.create_database(namespace)
        self.store(token_hex(16))
        self.repository = Repository(namespace, self.results)

    def check(self, row: Row) -> None:
        for action in row.actions:
            self.perform(action)

        # Flux must not undo what Coffer has done, and Coffer must not take a reconciliation for a request.
        self.reach(row.outcome)
        self.repository.reconcile()
        time.sleep(QUIET_SECONDS)
        self.observed = self.reach(row.outcome)

        self.check_credentials()

    def stop(self) -> None:
        """Frees the processor for the other scenarios."""
        self.repository.suspend()
        kubectl("delete", "deployments", "--all", "-n", self.namespace, "--wait=false")

    def perform(self, action: Action) -> None:
        match action:
            case Commit():
                self.repository.push(action)
            case Store(token):
                self.store(token)
            case Run():
                self.run(action)
            case Create(manifests):
                file = self.directory / "created.yaml"
                file.write_text(self.repository.render(manifests))
                self.run(Run(f"kubectl create -f {file.name}"))
            case Operation(name):
                getattr(operations, name)(self.namespace)

    def store(self, token: str) -> None:
        self.token = token
        backends.store(f"{self.namespace}/api", {"token": token})

    def run(self, action: Run) -> None:
        done = subprocess.run(
            ["timeout", str(TIMEOUT), "sh", "-c", action.line],
            cwd=self.directory,
            env={**os.environ, "KUBECONFIG": str(self.kubeconfig)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        transcript = f"$ {action.line}\n{done.stdout}"
        with (self.directory / "commands.log").open("a") as log:
            log.write(transcript)
        assert done.returncode == action.code, f"the exit code is {done.returncode}:\n{transcript}"
        assert action.prints in done.stdout, f"the output lacks {action.prints!r}:\n{transcript}"

    def reach(self, expected: Outcome) -> Observation:
        deadline = time.monotonic() + TIMEOUT
        while True:
            observed = self.observe()
            actual = observed.since(self.observed)
            failed = [line for line in self.attempts() if line != "ok"]
            assert not failed, f"{len(failed)} logins of the application have failed, first: {failed[0]}"
            if actual == expected and not observed.unsettled:
                return observed

            is_reachable = actual.rollouts <= expected.rollouts and time.monotonic() < deadline
            report = [f"expected {expected}", f"found    {actual}", *observed.unsettled, *observed.rotations]
            assert is_reachable, "\n".join(report)
            time.sleep(2)

    def check_credentials(self) -> None:
        """Of all the logins that a pod has ever had, PostgreSQL accepts those in use, and the reported ones."""
        every_pod = Observation(pods=[self.variables(file.stem) or {} for file in self.results.glob("*.variables")])
        accepted = {login for login in every_pod.values("login") if backends.accepts(*login)}
        in_use = self.observed.values("login")
        # The row has counted the logins that an unfinished rotation keeps.
        reported = {it for it in accepted - in_use if it[0] in self.observed.leftovers or self.observed.rotations}
        accepted -= reported
        assert accepted == in_use, f"PostgreSQL accepts {users(accepted)}, and the pods use {users(in_use)}"
        assert self.attempts() or not in_use, "no pod has logged in"

    def attempts(self) -> list[str]:
        """`ok` or the error for each login, including those of pods that are gone."""
        return [line for file in self.results.glob("*.logins") for line in file.read_text().splitlines()]

    def variables(self, pod: str) -> Variables | None:
        """What the pod's program has started with."""
        file = self.results / f"{pod}.variables"
        return dict(line.split("=", 1) for line in file.read_text().splitlines()) if file.exists() else None

    def items(self, version: str, resource: str) -> list[Manifest]:
        return list(get(f"/{version}/namespaces/{self.namespace}/{resource}")["items"])

    def observe(self) -> Observation:
        observed = Observation(logins=backends.enabled_logins(self.namespace))
        self.observe_external_secrets(observed)
        self.observe_deployments(observed)
        secrets = self.items("api/v1", "secrets")
        self.observe_pods(observed, secrets)
        observed.rotations = unfinished_rotations(secrets)
        for state in self.items("apis/generators.external-secrets.io/v1alpha1", "generatorstates"):
            listed = json.loads(state["metadata"].get("annotations", {}).get("coffer.dev/leftovers", "[]"))
            observed.leftovers |= {it["name"] for it in listed}
        return observed

    def observe_external_secrets(self, observed: Observation) -> None:
        head = self.repository.head
        manifests = [*head.manifests, *(head.release.templates if head.release else [])]
        committed = {it["metadata"]["name"] for it in manifests if it["kind"] == "ExternalSecret"}
        existing = {it["metadata"]["name"]: it for it in self.items("apis/external-secrets.io/v1", "externalsecrets")}

        for name in sorted(committed | existing.keys()):
            conditions = existing.get(name, {}).get("status", {}).get("conditions", [])
            is_ready = any(it["type"] == "Ready" and it["status"] == "True" for it in conditions)
            if name not in committed or "deletionTimestamp" in existing.get(name, {}).get("metadata", {}):
                observed.unsettled.append(f"the ExternalSecret {name} is not gone: {json.dumps(conditions)}")
            elif not is_ready:
                observed.unsettled.append(f"the ExternalSecret {name} is not ready: {json.dumps(conditions)}")

    def observe_deployments(self, observed: Observation) -> None:
        for deployment in self.items("apis/apps/v1", "deployments?fieldSelector=metadata.name=web"):
            metadata = deployment["metadata"]
            annotations = metadata.get("annotations", {})
            assert "coffer.dev/unverified" not in annotations, f"a healthy Deployment is marked: {annotations}"
            self.revisions[metadata["uid"]] = int(annotations.get("deployment.kubernetes.io/revision", 0))

            status = deployment["status"]
            counts = {status.get(name, 0) for name in ["replicas", "updatedReplicas", "availableReplicas"]}
            if status.get("observedGeneration") != metadata["generation"] or counts != {deployment["spec"]["replicas"]}:
                observed.unsettled.append(f"the Deployment {metadata['name']} has not finished its rollout")
        observed.rollouts = sum(self.revisions.values())

    def observe_pods(self, observed: Observation, secrets: list[Manifest]) -> None:
        data = {it["metadata"]["name"]: it.get("data", {}) for it in secrets}
        current = {
            variable: base64.b64decode(data.get(secret, {}).get(key, "")).decode()
            for variable, (secret, key) in (VARIABLES | LOGIN_VARIABLES).items()
        }
        if current["TOKEN"] not in ("", self.token):
            observed.unsettled.append("the Secret api lacks the value that OpenBao has")

        for pod in self.items("api/v1", "pods?labelSelector=app=web"):
            name = pod["metadata"]["name"]
            variables = self.variables(name)
            if variables is None or "deletionTimestamp" in pod["metadata"]:
                observed.unsettled.append(f"the pod {name} is starting or stopping")
                continue

            observed.pods.append(variables)
            if stale := [variable for variable, value in variables.items() if value != current[variable]]:
                observed.unsettled.append(f"the pod {name} and the Secrets differ in {', '.join(stale)}")


def unfinished_rotations(secrets: list[Manifest]) -> list[str]:
    """Reads the progress from each companion Secret. A first generation replaces nothing, so it is no rotation."""
    unfinished = []
    for secret in secrets:
        record = json.loads(secret["metadata"].get("annotations", {}).get("coffer.dev/rotation", "{}"))
        if len(record.get("generations", [])) > 1 and record["stage"] != "finished":
            unfinished.append(f"{secret['metadata']['name']} has an unfinished rotation: {record}")
    return unfinished


def users(logins: set[tuple[str, ...]]) -> list[str]:
    return sorted(user for user, _ in logins)
