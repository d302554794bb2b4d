"""Credentials that do not work, and passwords that change in place, under pods without a readiness probe."""

import base64
import secrets
import subprocess
import time
from typing import Any

from case import HOUR, RETIRE, Case
from cluster import COFFER
from processes import until
from servers import CREATE, DATABASE

CHECK = {"coffer.dev/check-login": f"postgresql://{DATABASE['PGHOST']}/postgres?sslmode=disable"}
ROUNDS = 5


def deploy(case: Case, names: list[str], secret: str = "db") -> None:
    pod = case.pod("variable")
    del pod["containers"][0]["readinessProbe"]
    for variable in pod["containers"][0]["env"]:
        if "valueFrom" in variable:
            variable["valueFrom"]["secretKeyRef"]["name"] = secret
    for name in names:
        template = {"metadata": {"labels": {"app": name}}, "spec": pod}
        spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
        case.create("apps/v1", "Deployment", name, spec=spec)
    until("the first logins", lambda: all_log_in(case, len(case.get("deployments", "apis/apps/v1")["items"])))


def all_log_in(case: Case, count: int) -> bool:
    last = [case.results(it["metadata"]["name"])[-1:] for it in case.get("pods")["items"]]
    return last == [["ok"]] * count


def bad_user(case: Case) -> None:
    """A user that cannot log in reaches no pod, and the command says why."""
    case.begin(RETIRE | CHECK, HOUR)
    deploy(case, ["web"])
    good = case.current()
    case.bao.role(CREATE.replace("LOGIN", "NOLOGIN"))
    case.check("the command names the cause", "has rejected the new" in case.run("--wait", code=1).stdout, True)
    until("the gauge of stuck rotations", lambda: case.gauge("coffer_rotation_stuck") == 1)
    case.check("the user in the target, and the users", (case.current(), len(case.history())), (good, 2))
    case.bao.role()
    case.run("--wait")
    case.check("failed logins of the pods", case.results().count("failed"), 0)
    case.check_one_user()


def generated(case: Case) -> None:
    """A password that nothing sets on the server can be undone, and with a check it is not delivered."""

    def password() -> str:
        return base64.b64decode(case.get("secrets/db")["data"]["password"]).decode()

    case.start_operator()
    case.create("generators.external-secrets.io/v1alpha1", "Password", "db", spec={"length": 32, "symbols": 0})
    source = {"sourceRef": {"generatorRef": {"kind": "Password", "name": "db"}}}
    target = {"template": {"data": {"username": "generated_app", "password": "{{ .password }}"}}}
    case.create("external-secrets.io/v1", "ExternalSecret", "db", RETIRE, spec={"dataFrom": [source], "target": target})
    until("the password", case.record)
    good = password()
    case.postgres.query(f"""CREATE ROLE "generated_app" LOGIN PASSWORD '{good}'""")
    time.sleep(2)
    deploy(case, ["web"])
    for flag in ("--dry-run", "--wait"):
        case.check(f"the warning of {flag}", "no readiness probe: Deployment/web" in case.run(flag).stdout, True)
    case.run("--undo", "--wait")
    until("a login after the undo", lambda: all_log_in(case, 1))
    case.kubectl("annotate", "externalsecret/db", *map("=".join, CHECK.items()))
    case.check("the check rejects the next", "has rejected the new" in case.run(code=124, timeout=15).stdout, True)
    case.check("the target has the working password", password() == good, True)
    # No store has a generated password, so the operator keeps the one that it has replaced.
    case.check_secrecy("Secret/db.replaced")
    case.kubectl("delete", "secret", "db.replaced")


def one_password(case: Case) -> None:
    """One role gets a new password. Coffer restarts three of its Deployments, and `kubectl` three others.

    Both sides have the same store, and start when the role has changed. One runs `coffer rotate`. The other runs
    `coffer refresh`, and `kubectl rollout restart` as soon as its Secret has the password.
    """

    def change(verb: str) -> None:
        password = secrets.token_urlsafe(18)
        data = [{"key": "username", "value": "onepassword_app"}, {"key": "password", "value": password}]
        store = {"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "db"}}
        case.kubectl("apply", "-f-", given=store | {"spec": {"provider": {"fake": {"data": data}}}})
        case.postgres.query(f"""{verb} ROLE "onepassword_app" LOGIN PASSWORD '{password}'""")

    case.start_operator()
    change("CREATE")
    keys = [{"secretKey": key, "remoteRef": {"key": key}} for key in ("username", "password")]
    spec: Any = {"refreshPolicy": "OnChange", "secretStoreRef": {"name": "db"}, "data": keys}
    case.create("external-secrets.io/v1", "ExternalSecret", "db", RETIRE | CHECK, spec=spec)
    case.create("external-secrets.io/v1", "ExternalSecret", "manual", spec=spec)
    until("both Secrets", lambda: case.record() and case.get("secrets/manual"))
    time.sleep(2)
    sides = {side: [f"{side}-{it}" for it in ("api", "web", "worker")] for side in ("coffer", "kubectl")}
    deploy(case, sides["coffer"])
    deploy(case, sides["kubectl"], "manual")
    for _ in range(ROUNDS):
        change("ALTER")
        with subprocess.Popen([COFFER, "rotate", "es/db", "-n", case.name], stdout=subprocess.DEVNULL):
            subprocess.run([COFFER, "refresh", "es/manual", "-n", case.name], check=True, capture_output=True)
            case.kubectl("rollout", "restart", "deployment", *sides["kubectl"])
        time.sleep(3)
        until("the new pods", lambda: all_log_in(case, 6))
        ours, theirs = (case.results(f"{side}-*").count("failed") for side in sides)
        print(f"{case.name}: failed logins so far: {ours} with Coffer, {theirs} with kubectl", flush=True)
        case.check("a cut-over", case.record()["generations"][-1].get("cutOver"), True)
    # Each pod logs in once a second, so the phase of its loop decides about one failure in each round.
    case.check(f"{ours} failed logins are within that of {theirs}", ours <= theirs + 3 * ROUNDS, True)
    case.kubectl("delete", "deployment", *sides["kubectl"])
    case.run("--status", "--wait")
