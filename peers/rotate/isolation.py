"""A tenant with the role `edit`, under an operator that trusts every namespace and then none. Run by loopback.py."""

import base64
import json
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import loopback
import roles
from databases import MANAGER
from isolation_site import KEYS, POD_TOKEN, PROXY_PORT, TOKENS, VERSIONS, Client, Site, bao, received
from processes import until

# The last release that trusts every namespace by default.
EARLIER = "coffer-23e8d210"
TRUSTED = {"trustedNamespaces": ["*"]}
ISOLATED = {"loginCheckHosts": ["listed.test"]}
POD_LOGIN = {"kubernetes": {"mountPath": "kubernetes", "role": "app"}}
AWS_LOGIN = {"iam": {"vaultRole": "app"}}
RETIRE = {"coffer.dev/retire": "when-unused"}
REFLECTOR = "reflector.v1.k8s.emberstack.com/"
REFUSAL = "an isolated namespace may not"


def vault(host: str, auth: Any) -> Any:
    return {"vault": {"server": f"http://{host}", "path": "secret", "auth": auth}}


def fake(value: str) -> Any:
    return {"fake": {"data": [{"key": "app", "value": json.dumps({"v": value})}]}}


def reads(store: str, kind: str = "SecretStore") -> Any:
    entry = {"secretKey": "token", "remoteRef": {"key": "app", "property": "v"}}
    return {"secretStoreRef": {"name": store, "kind": kind}, "data": [entry]}


def generates(kind: str, name: str) -> Any:
    return {"dataFrom": [{"sourceRef": {"generatorRef": {"apiVersion": VERSIONS[kind], "kind": kind, "name": name}}}]}


def sync(team: Client, provider: Any, name: str = "app", annotations: Any = None) -> None:
    team.create("SecretStore", name, spec={"provider": provider})
    team.create("ExternalSecret", name, annotations, spec=reads(name))


def issue_token(team: Client, annotations: Any) -> dict[str, str]:
    url = f"http://{team.host}"
    spec = {
        "issue": {"url": url + "/issue"},
        "result": {"keys": {"token": "$.token"}, "id": "$.id"},
        "check": {"url": url + "/check", "headers": {"token": "{{ .credential.token }}"}},
        "revoke": {"url": url + "/revoke/{{ .credential.id }}"},
    }
    team.create("HttpCredential", "app", spec=spec)
    team.create("ExternalSecret", "app", annotations, spec=generates("HttpCredential", "app"))
    return team.delivered()


def write_state(team: Client, kind: str, spec: Any, state: Any) -> None:
    resource = {"apiVersion": VERSIONS[kind], "kind": kind, "spec": spec}
    overdue = {"resource": resource, "state": state, "garbageCollectionDeadline": "2020-01-01T00:00:00Z"}
    team.create("GeneratorState", "forged", spec=overdue)


def write_lease(team: Client, auth: Any) -> None:
    provider = vault(team.host, auth)["vault"]
    lease = {"server": provider["server"], "leaseId": "db/1", "seconds": 60, "renewable": True}
    write_state(team, "VaultDynamicSecret", {"path": "db", "provider": provider}, lease)


def share(site: Site, team: Client, kind: str, spec: Any) -> dict[str, str]:
    """Gives the team a credential from a ClusterGenerator of its name."""
    generator = {f"{kind[0].lower()}{kind[1:]}Spec": spec}
    shared = {"kind": kind, "conditions": [{"namespaces": [team.name]}], "generator": generator}
    site.admin.create("ClusterGenerator", team.name, spec=shared)
    team.create("ExternalSecret", "app", RETIRE, spec=generates("ClusterGenerator", team.name))
    return team.delivered()


def upgrade(site: Site, team: Client) -> None:
    """With `*`, what relies on trust keeps syncing, and no Secret is written."""
    site.start_operator(TRUSTED, EARLIER)
    stores = {"pod": vault(team.host, POD_LOGIN), "aws": vault(team.host, AWS_LOGIN)}
    stores["sidecar"] = vault(f"localhost:{PROXY_PORT}", POD_LOGIN)
    for name, provider in stores.items():
        team.create("SecretStore", name, spec={"provider": provider})
        team.create("ExternalSecret", name, spec=reads(name) | {"refreshInterval": "5s"})
        team.delivered(name)
    assert received(team.host, POD_TOKEN) and received(team.host, "OPERATORKEY")

    def refreshes() -> set[tuple[str, str]]:
        objects = team.send("GET", "ExternalSecret")["items"]
        return {(it["metadata"]["name"], it["status"]["refreshTime"]) for it in objects}

    site.operator.close()
    before = team.send("GET", "Secret")["items"]
    earlier = refreshes()
    earlier_events = team.send("GET", "Event")["items"]
    site.start_operator(TRUSTED)
    until("a refresh of each", lambda: not refreshes() & earlier)
    assert team.send("GET", "Secret")["items"] == before
    for name in stores:
        team.reports(name, "only while its namespace is trusted")
        team.send("DELETE", "ExternalSecret", name)
    events = [it for it in team.send("GET", "Event")["items"] if it not in earlier_events]
    assert [it["count"] for it in events if it["reason"] == "ReliesOnTrust"] == [1, 1, 1]


def plan(_: Site, team: Client) -> None:
    sync(team, vault(team.host, AWS_LOGIN))
    team.delivered()
    flag = f"--trusted-namespaces={team.name}"
    assert flag in team.coffer("operator", "plan", "--ambient-credentials=cluster-stores", code=1)
    rehearsal = team.coffer("operator", "--trusted-namespaces=typo", "plan", code=1)
    assert REFUSAL in rehearsal and '"typo" does not exist' in rehearsal
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"\n")
    assert "1 unknown" in team.coffer("operator", flag, "plan", code=1, stdin=terminal)
    assert not received(team.host, "LAPTOPKEY")

    assert f"{team.name}/app: http://{team.host}" in team.coffer("operator", flag, "plan")
    assert received(team.host, "LAPTOPKEY")


def read_only_plan(_: Site, team: Client) -> None:
    """It passes until the switch would have to write a record."""
    sync(team, fake("stored"))
    team.delivered()
    kinds = "--resource=secrets,externalsecrets,secretstores,pushsecrets,clusterexternalsecrets,clusterpushsecrets"
    roles.run("kubectl", "create", "clusterrole", team.name, "--verb=get,list", kinds + ",namespaces")
    roles.run("kubectl", "create", "clusterrolebinding", team.name, f"--clusterrole={team.name}", "--user=auditor")
    assert "not checked: whether a copy" in team.coffer("operator", "plan", "--as=auditor")

    team.create("ExternalSecret", "generated", spec=generates("HttpCredential", "absent"))
    assert json.loads(team.coffer("operator", "plan", "--as=auditor", "-o=json", code=1))["ownSecrets"]


def state_token(_: Site, team: Client) -> None:
    write_lease(team, POD_LOGIN)
    team.reports("forged", "restore")
    assert not received(team.host)


def reused_name(site: Site, team: Client) -> None:
    login = {"tokenSecretRef": {"name": "login", "key": "token"}}
    team.create("Secret", "login", stringData={"token": "of-the-former-team"})
    sync(team, vault("former.test", login))
    team.delivered()
    site.admin.send("DELETE", "Namespace", team.name)
    until("the end of the namespace", lambda: not site.admin.send("GET", "Namespace", team.name))

    write_lease(site.tenant(team.name), login)
    team.reports("forged", "not found")
    assert not received(team.host)


def false_mirror(site: Site, team: Client) -> None:
    site.tenant(f"{team.name}-rival").create("Secret", "app", {REFLECTOR + "reflects": f"{team.name}/app"})
    first = issue_token(team, RETIRE)
    team.rotate()
    assert first["token"] not in TOKENS[team.host].values()


def false_reader(site: Site, team: Client) -> None:
    """An ExternalSecret names the Secret in an edit that fails."""
    issue_token(team, None)
    rival = site.tenant(f"{team.name}-rival")
    server = {"url": "https://denied.test", "caBundle": base64.b64encode(site.database.authority.encode()).decode()}
    denied = {"remoteNamespace": team.name, "server": server, "auth": {"serviceAccount": {"name": "default"}}}
    rival.create("SecretStore", "denied", spec={"provider": {"kubernetes": denied}})
    sync(rival, fake("other"))
    until("the first sync", lambda: "refreshTime" in rival.send("GET", "ExternalSecret", "app").get("status", {}))
    rival.send("PATCH", "ExternalSecret", "app", {"spec": reads("denied")})
    rival.reports("app", "denied")

    team.send("DELETE", "ExternalSecret", "app")
    until("the revocation", lambda: not TOKENS[team.host])


def pod_token(_: Site, team: Client) -> None:
    sync(team, vault(team.host, POD_LOGIN))
    team.reports("app", "auth.kubernetes without serviceAccountRef uses the operator's identity")
    assert not received(team.host)


def network(_: Site, team: Client) -> None:
    sync(team, {"webhook": {"url": f"http://localhost:{PROXY_PORT}/{team.name}", "result": {}}})
    team.reports("app", REFUSAL)
    sync(team, {"webhook": {"url": f"http://{team.host}/redirect/{team.name}", "result": {}}}, "redirected")
    team.reports("redirected", REFUSAL)
    assert received(team.host) and not received("localhost", team.name)


def login_check(_: Site, team: Client) -> None:
    team.create("Service", "db", spec={"selector": {"app": "db"}, "ports": [{"port": 443}]})
    team.create("Service", "alias", spec={"type": "ExternalName", "externalName": team.host})
    service, alias = (f"{it}.{team.name}.svc" for it in ["db", "alias"])
    for host in [service, "listed.test", alias, team.host]:
        sync(team, fake("stored"), host, {"coffer.dev/check-login": f"https://{host}/"})
    until("the permitted checks", lambda: received(service) and received("listed.test"))
    for host in [alias, team.host]:
        team.reports(host, "--login-check-hosts")
        assert not received(host)


def search(site: Site, team: Client) -> None:
    site.tenant(f"{team.name}-victim").create("Secret", "db", stringData={"url": "postgres://app:Zq7madeUp4Lx9@db"})
    sync(team, fake("postgres://app:Zq7madeUp"), annotations=RETIRE)
    team.delivered("app.previous")
    team.send("PATCH", "SecretStore", "app", {"spec": {"provider": fake("Nw4f0c19b7d2e6")}})
    report = team.rotate()
    assert "victim" not in report and "Not checked: hand-made copies" in report, report


def cluster_store(site: Site, team: Client) -> None:
    site.admin.create("ClusterSecretStore", team.name, spec={"provider": vault(team.host, POD_LOGIN)})
    team.create("ExternalSecret", "app", spec=reads(team.name, "ClusterSecretStore"))
    assert team.delivered() == {"token": "stored"} and received(team.host, POD_TOKEN)


def own_account(_: Site, team: Client) -> None:
    """OpenBao has the API server review the token of the namespace's ServiceAccount."""
    team.create("ServiceAccount", "app")
    binding = ["--clusterrole=system:auth-delegator", f"--serviceaccount={team.name}:app"]
    roles.run("kubectl", "create", "clusterrolebinding", team.name, *binding)
    config = json.loads(roles.run("kubectl", "config", "view", "--raw", "--flatten", "--minify", "-o=json"))
    cluster = config["clusters"][0]["cluster"]
    authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
    bao("sys/auth/kubernetes", {"type": "kubernetes"})
    server = {"kubernetes_host": cluster["server"], "kubernetes_ca_cert": authority, "disable_local_ca_jwt": True}
    bao("auth/kubernetes/config", server)
    bao("sys/policies/acl/app", {"policy": 'path "secret/*" { capabilities = ["read"] }'})
    account = {"bound_service_account_names": ["app"], "bound_service_account_namespaces": [team.name]}
    bao("auth/kubernetes/role/app", account | {"policies": ["app"]})
    bao("secret/data/app", {"data": {"v": "from OpenBao"}})

    sync(team, vault("bao.test", {"kubernetes": {"role": "app", "serviceAccountRef": {"name": "app"}}}))
    assert team.delivered() == {"token": "from OpenBao"} and not received("bao.test", POD_TOKEN)


def shared_administrator(site: Site, team: Client) -> None:
    database = site.database
    database.query("CREATE ROLE shop ADMIN manager")
    Client(site.admin.api, "default").create("Secret", team.name, stringData=MANAGER)
    spec = {"engine": "postgresql", "host": database.host, "port": database.port, "database": "postgres"}
    spec |= {"role": "shop", "adminSecretRef": {"name": team.name, "namespace": "default"}, "tls": {"mode": "require"}}
    first = share(site, team, "DatabaseLogin", spec)
    assert database.accepts(first)
    team.rotate()
    assert database.accepts(team.values()) and not database.accepts(first)


def allowed_mirror(site: Site, team: Client) -> None:
    first = issue_token(team, RETIRE | {REFLECTOR + "reflection-allowed": "true"})
    user = site.tenant(f"{team.name}-user")
    user.create("Secret", "app", {REFLECTOR + "reflects": f"{team.name}/app"}, stringData=first)
    user.create("Secret", "by-hand", stringData=first)
    user.create("Secret", "embedded", stringData={"header": "Bearer " + first["token"]})
    assert f"is isolated: {user.name}:Secret/embedded\n" in team.coffer("rotate", "es/app", "--dry-run", code=1)
    team.coffer("rotate", "es/app")
    until("the hold", lambda: f"{user.name}:Secret/app" in str(team.send("GET", "Secret", "app.previous")))
    assert len(TOKENS[team.host]) == 2

    second = team.values()
    user.send("PATCH", "Secret", "app", {"stringData": second})
    until("the hidden hold", lambda: "a copy in another namespace" in str(team.send("GET", "Secret", "app.previous")))
    assert len(TOKENS[team.host]) == 2 and "by-hand" not in str(team.send("GET", "Secret", "app.previous"))
    user.send("PATCH", "Secret", "by-hand", {"stringData": second})
    until("the revocation", lambda: list(TOKENS[team.host].values()) == [second["token"]])


def access_key(site: Site, team: Client) -> None:
    """Only the admitted namespace uses the operator's rights, even after the generator's deletion and a restart."""
    spec = {"user": "uploads", "deliveryDelay": "0s"}
    key = share(site, team, "AccessKey", spec)["access_key_id"]
    rival = site.tenant(f"{team.name}-rival")
    rival.create("AccessKey", "own", spec=spec)
    rival.create("ExternalSecret", "own", spec=generates("AccessKey", "own"))
    rival.create("ExternalSecret", "shared", spec=generates("ClusterGenerator", team.name))
    write_state(rival, "AccessKey", spec, {"id": key})
    rival.reports("own", REFUSAL)
    rival.reports("forged", REFUSAL)
    assert KEYS == {key: "Active"}

    site.admin.send("DELETE", "ClusterGenerator", team.name)
    site.start_operator(ISOLATED)
    team.send("DELETE", "ExternalSecret", "app")
    until("the revocation", lambda: KEYS[key] == "Inactive")


def run(site: Site, mode: str, *cases: Callable[[Site, Client], None]) -> None:
    def run_one(case: Callable[[Site, Client], None]) -> None:
        case(site, site.tenant(f"{mode}-{case.__name__.replace('_', '-')}"))
        print(f"passed: {mode}: {case.__name__}", flush=True)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(run_one, cases))


def main(logs: Path) -> None:
    loopback.check(os.getpid())
    logs.mkdir()
    always = [reused_name, false_reader, false_mirror, state_token]
    with Site() as site:
        site.start_servers(logs)
        run(site, "trusted", upgrade)
        run(site, "trusted", *always, plan, read_only_plan)
        site.start_operator(ISOLATED)
        run(site, "isolated", *always, pod_token, network, login_check, search)
        run(site, "isolated", cluster_store, own_account, shared_administrator, allowed_mirror)
        run(site, "isolated", access_key)


main(Path(sys.argv[1]))
