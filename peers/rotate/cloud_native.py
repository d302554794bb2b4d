"""Follows the advice of `coffer setup` for a Secret of CloudNativePG, beside a stand-in for that operator.

The stand-in does what CloudNativePG's source does with the Secret of a database's owner. It creates that Secret with a
new password whenever it is missing, and sets the password of each new version, unless that has another user name.
"""

import re
import secrets
import subprocess
import threading
from typing import Any

import roles
from case import Case
from cluster import get, kubectl
from databases import PostgreSQL
from passwords import (
    NODE,
    PSQL,
    apply,
    client,
    clients_log_in,
    coffer,
    deploy,
    race,
    request,
    resolve,
    take_over,
    values,
)
from processes import until

GROUP = "postgresql.cnpg.io"
SECRET = "pg-app"
KEYS = {"PGUSER": "username", "PGPASSWORD": "password", "PGPORT": "port", "PGDATABASE": "dbname"}
CRD_LOCK = threading.Lock()


def install_crd() -> None:
    """Creates a CRD without a schema, unless the cluster has CloudNativePG's own."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {"group": GROUP, "scope": "Namespaced", "names": {"kind": "Cluster", "plural": "clusters"}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    crd = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"clusters.{GROUP}"},
    }
    with CRD_LOCK:
        if not get(f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/clusters.{GROUP}"):
            kubectl("create", "-f-", given=crd | {"spec": spec | {"versions": versions}})
        kubectl("wait", "--for=condition=Established", f"crd/clusters.{GROUP}")
        # kubectl retries while the server fills its cache.
        kubectl("get", f"clusters.{GROUP}")


class StandIn:
    def __init__(self, case: Case) -> None:
        self.case, self.stop, self.applied = case, threading.Event(), ""
        host = f"pg-rw.{case.name}.svc"
        resolve(host)
        self.server = PostgreSQL(case.stack, "postgres", case.directory, NODE, [host])
        self.server.query("CREATE ROLE app LOGIN; CREATE DATABASE app OWNER app")

        install_crd()
        case.create(f"{GROUP}/v1", "Cluster", "pg", spec={"instances": 1, "storage": {"size": "1Gi"}})
        uid = case.get("clusters/pg", f"apis/{GROUP}/v1")["metadata"]["uid"]
        self.owner = {"apiVersion": f"{GROUP}/v1", "kind": "Cluster", "name": "pg", "uid": uid, "controller": True}
        case.create("v1", "Secret", "pg-ca", stringData={"ca.crt": self.server.authority})
        # The server's pods read the Secret through the API.
        case.create("v1", "ServiceAccount", "pg")
        case.kubectl("create", "role", "pg", "--verb=get,watch", "--resource=secrets", f"--resource-name={SECRET}")
        case.kubectl("create", "rolebinding", "pg", "--role=pg", f"--serviceaccount={case.name}:pg")

        thread = threading.Thread(target=self.reconcile)
        thread.start()
        case.stack.callback(thread.join)
        case.stack.callback(self.stop.set)
        until("the first password", lambda: self.applied)
        case.start_operator()

    def reconcile(self) -> None:
        while not self.stop.wait(0.2):
            secret = self.case.get(f"secrets/{SECRET}")
            if not secret:
                self.case.kubectl("create", "-f-", given=self.new_secret())
            elif (version := secret["metadata"]["resourceVersion"]) != self.applied:
                login = values(self.case, SECRET)
                if login["username"] == "app":
                    self.server.query(f"SET log_statement = none; ALTER ROLE app PASSWORD '{login['password']}'")
                    self.applied = version

    def new_secret(self) -> dict[str, Any]:
        password, port = secrets.token_hex(32), self.server.port
        data = {
            "username": "app",
            "user": "app",
            "password": password,
            "dbname": "app",
            "host": "pg-rw",
            "port": str(port),
        }
        data["pgpass"] = f"pg-rw:{port}:app:app:{password}\n"
        for prefix, host in [("", f"pg-rw.{self.case.name}"), ("fqdn-", f"pg-rw.{self.case.name}.svc.cluster.local")]:
            data[prefix + "uri"] = f"postgresql://app:{password}@{host}:{port}/app"
            data[prefix + "jdbc-uri"] = f"jdbc:postgresql://{host}:{port}/app?password={password}&user=app"
        metadata = {"name": SECRET, "labels": {"cnpg.io/reload": "true"}, "ownerReferences": [self.owner]}
        return {
            "apiVersion": "v1",
            "kind": "Secret",
            "type": "kubernetes.io/basic-auth",
            "metadata": metadata,
            "stringData": data,
        }

    def accepts(self, login: dict[str, str]) -> bool:
        return self.server.accepts(login | {"database": "app"})


def cloud_native_role(case: Case) -> None:
    """The application moves to a Secret with two logins, and none of its logins fails."""
    operator = StandIn(case)
    original = values(case, SECRET)
    deploy(case, client(case, PSQL, SECRET, KEYS, {"PGHOST": NODE}), ["web"])

    printed = coffer(case, "setup", f"secret/{SECRET}")
    steps = printed.stderr.replace("'...'", "'of the administrator'").replace(
        "password=...", "password='of the administrator'"
    )
    operator.server.query("\n".join(re.findall(r"^ +((?:CREATE|GRANT) .*)", steps, re.MULTILINE)))
    *before, wait = re.findall(r"^ +(kubectl .*)", steps, re.MULTILINE)
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", "\n".join(before)], check=True, capture_output=True)
    apply(case, printed.stdout)
    subprocess.run(wait, shell=True, check=True, capture_output=True)

    rotating = f"{SECRET}-rotating"
    pod = client(case, PSQL, rotating, KEYS, {"PGHOST": NODE})
    case.kubectl(
        "patch",
        "deployment/web",
        "--type=merge",
        "--patch-file=/dev/stdin",
        given={"spec": {"template": {"spec": pod}}},
    )
    case.kubectl("rollout", "status", "deployment/web")
    until("the new pod", lambda: clients_log_in(case))
    first = values(case, rotating)
    coffer(case, "rotate", f"es/{rotating}", "--wait")

    case.check("the keys", values(case, rotating).keys() == original.keys(), True)
    case.check(
        "the logins", [operator.accepts(it) for it in (original, first, values(case, rotating))], [True, False, True]
    )
    case.check("failed logins", case.results().count("failed"), 0)


def cloud_native_secret(case: Case) -> None:
    """CloudNativePG's own Secret rotates, with each of its forms of the password."""
    # The operator looks the Secret's owner up, which the chart's role does not permit for other groups.
    case.stack.enter_context(roles.expect_denied(lambda it: it.verb == "get" and it.path.endswith("/clusters/pg")))
    operator = StandIn(case)
    original = values(case, SECRET)
    apply(case, coffer(case, "setup", f"secret/{SECRET}", "--in-place").stdout)
    take_over(case, SECRET)

    def works() -> bool:
        return operator.accepts(values(case, SECRET))

    race(case, SECRET, client(case, PSQL, SECRET, KEYS, {"PGHOST": NODE}), request(case, SECRET), works)
    present = values(case, SECRET)
    expected = {key: value.replace(original["password"], present["password"]) for key, value in original.items()}
    case.check(
        "the values and the passwords", (present == expected, operator.accepts(original), works()), (True, False, True)
    )
