"""The Helm chart from install to uninstall. Run by `cargo xtask conformance install`.

The argument is the path of the API server's EncryptionConfiguration.
"""

import base64
import contextlib
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import roles
from api import CLUSTER, pid, until
from tools import (
    CHART,
    NODE_ADDRESS,
    PATIENCE,
    apply,
    await_gone,
    await_value,
    background,
    endpoints,
    get,
    helm,
    kubectl,
    refusal,
    request,
    restricted_namespace,
    run,
)

ENCRYPTION = Path(sys.argv[1])
COFFER = os.environ["COFFER_BINARY"]
PKI = CLUSTER / "pki"
TOKEN = secrets.token_hex(32)
OWN_ETCD, ACTIVE_ETCD = f"http://{NODE_ADDRESS}:2379", f"https://{NODE_ADDRESS}:2479"
DOCUMENTS = Path("peers/install/objects.yaml").read_text().split("---\n")
FAKE = """
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: fake}
spec: {provider: {fake: {data: [{key: k, value: VALUE}]}}}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: fake}
spec: {refreshInterval: 5s, secretStoreRef: {name: fake}, data: [{secretKey: k, remoteRef: {key: k}}]}
"""
PUSH = """
apiVersion: v1
kind: Secret
metadata: {name: source}
stringData: {k: kept}
---
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: push}
spec:
  deletionPolicy: Delete
  secretStoreRefs: [{kind: ClusterSecretStore, name: bao}]
  selector: {secret: {name: source}}
  data: [{match: {secretKey: k, remoteRef: {remoteKey: left, property: k}}}]
"""
ACCOUNTS = [
    *(f"coffer:{name}" for name in ["coffer", "coffer-cert-controller", "coffer-key-manager", "coffer-sync"]),
    "kube-system:coffer-key-agent",
]
BAD = "{apiVersion: external-secrets.io/v1, kind: ExternalSecret, metadata: {name: bad}, spec: {}}"
OPTIONS: dict[str, Any] = {
    "replicaCount": 2,
    "crds": {"unsafeServeV1Beta1": True},
    "genericTargets": {"enabled": True},
    "restarts": {"enabled": True},
    "notifications": {"enabled": True, "tokenSecretName": "notifications"},
    "metrics": {"service": {"enabled": True}},
    "podDisruptionBudget": {"enabled": True},
    "keyManager": {"create": True, "etcd": {"servers": [OWN_ETCD]}},
    "keyAgent": {"create": True, "config": str(ENCRYPTION)},
}


def bao(path: str, body: Any = None) -> Any:
    return json.loads(request(f"http://{NODE_ADDRESS}:8200/v1/{path}", body, {"X-Vault-Token": TOKEN}) or "{}")


def set_up_openbao() -> None:
    until(lambda: bao("secret/data/db", {"data": {"user": "app", "password": "one"}}))
    kubectl("create serviceaccount reviewer")
    kubectl("create clusterrolebinding reviewer --clusterrole=system:auth-delegator --serviceaccount=default:reviewer")
    bao("sys/auth/kubernetes", {"type": "kubernetes"})
    cluster = {"kubernetes_host": "https://10.96.0.1", "kubernetes_ca_cert": (PKI / "ca.crt").read_text()}
    bao("auth/kubernetes/config", cluster | {"token_reviewer_jwt": kubectl("create token reviewer").strip()})
    policy = 'path "secret/*" { capabilities = ["create", "read", "update", "delete", "list"] }'
    bao("sys/policies/acl/secrets", {"policy": policy})
    for role, namespace, account in [("operator", "coffer", "coffer"), ("tenant", "shop", "tenant")]:
        bound = {"bound_service_account_names": [account], "bound_service_account_namespaces": [namespace]}
        bao(f"auth/kubernetes/role/{role}", bound | {"policies": ["secrets"]})


def webhook_rejects_a_bad_manifest() -> None:
    expected = "denied the request: either data or dataFrom should be specified"
    until(lambda: expected in refusal("kubectl", "create", "-f-", given=BAD))


def have_made_requests(*accounts: str) -> None:
    """xtask checks at the end that none was denied, which proves nothing about an account that the log lacks."""
    idle = set(accounts) - {request.account for request in roles.requests(CLUSTER)}
    assert not idle, f"the audit log has no request of {idle}"


def losing_roles(*accounts: str) -> contextlib.AbstractContextManager[None]:
    """Helm and kubectl remove roles without waiting for the pods that use them."""
    return roles.expect_denied(lambda request: request.account in accounts)


def secret_uids() -> dict[str, str]:
    """All Secrets but Helm's own records."""
    items = get("secrets -A --field-selector=type!=helm.sh/release.v1")["items"]
    return {"{namespace}/{name}".format_map(item["metadata"]): item["metadata"]["uid"] for item in items}


def nothing_is_deleted_by(line: str, values: dict[str, Any] | None = None) -> None:
    before, crds = secret_uids(), kubectl("get crds -o name")
    helm(line, values)
    # A CRD's objects go only after it is marked, and their Secrets only when the garbage collector has run.
    assert set(crds.split()) <= set(kubectl("get crds -o name").split())
    assert not any("deletionTimestamp" in item["metadata"] for item in get("crds")["items"])
    assert not any("deletionTimestamp" in item["metadata"] for item in get("externalsecrets -A")["items"])
    uid = kubectl("create configmap owner -o jsonpath={.metadata.uid}")
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}
    control = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "control", "ownerReferences": [owner]}}
    apply("default", json.dumps(control))
    kubectl("delete configmap owner")
    await_gone("secret control")
    assert before and before.items() <= secret_uids().items()
    print(f"  helm {line.split()[0]} kept {len(before)} Secrets and {len(crds.split())} CRDs")


def install_with_the_defaults() -> None:
    for namespace in ["coffer", "shop"]:
        restricted_namespace(namespace)
    assert "violates PodSecurity" in until(
        lambda: (
            get("sa default -n coffer") and refusal("kubectl", "run", "control", "-n=coffer", "--image=coffer:0.2.0")
        )
    )
    helm(f"install coffer {CHART} -n coffer")
    apply("shop", "---\n".join(DOCUMENTS[:3]))
    await_value("shop", "db", "url", "postgres://app:one@db")
    await_value("shop", "db", "greeting", "hello app")
    webhook_rejects_a_bad_manifest()


def upgrade_turns_on_the_options() -> None:
    kubectl(f"create secret generic notifications -n coffer --from-literal=tokens={TOKEN}")
    kubectl("label node n1 node-role.kubernetes.io/control-plane=")
    run(COFFER, "keys", "init", "--resources=secrets", "--prune-delay=1s", "--no-escrow")
    port = get("endpointslice kubernetes")["ports"][0]["port"]
    OPTIONS["keyAgent"]["apiServerURL"] = f"https://$(HOST_IP):{port}"
    authority = get("secret coffer-webhook -n coffer")["data"]["ca.crt"]
    refusal("kubectl", "get", "--raw=/apis/external-secrets.io/v1beta1/externalsecrets")
    nothing_is_deleted_by(f"upgrade coffer {CHART} -n coffer", OPTIONS)
    assert get("externalsecrets.v1beta1.external-secrets.io db -n shop")["apiVersion"].endswith("/v1beta1")
    assert get("secret coffer-webhook -n coffer")["data"]["ca.crt"] == authority
    record = len(base64.b64decode(get("secret sh.helm.release.v1.coffer.v2 -n coffer")["data"]["release"]))
    print(f"  the release record has {record // 1024} of 1024 KiB")
    assert record < 900 * 1024, "the release record is close to the limit of a Secret"


def every_kind_works_under_the_roles() -> None:
    apply("shop", "---\n".join(DOCUMENTS))
    until(lambda: bao("secret/data/pushed")["data"]["data"] == {"token": "generated"}, PATIENCE)
    until(lambda: get("configmap settings -n shop")["data"] == {"user": "app"})
    until(lambda: "one@db" in kubectl("logs deployment/app -n shop"), PATIENCE)

    # The refresh interval is an hour, so only the notification can bring this value.
    bao("secret/data/db", {"data": {"user": "app", "password": "two"}})
    url = endpoints("coffer", "coffer-notifications")[0] + "/notify"
    request(url, {"key": "db"}, {"Authorization": f"Bearer {TOKEN}"})
    until(lambda: "two@db" in kubectl("logs deployment/app -n shop"), PATIENCE)

    metrics = "".join(request(url + "/metrics") for url in endpoints("coffer", "coffer-metrics"))
    assert re.search(
        r'(?m)^externalsecret_status_condition\{(?=.*"db")(?=.*condition="Ready").*status="False".* 0$', metrics
    )

    kubectl("delete clusterpushsecret/token clusterexternalsecret/token externalsecret/settings -n shop --timeout=5m")
    await_gone("pushsecret/token externalsecret/token secret/token configmap/settings -n shop")

    leader = get("lease coffer-controller -n coffer")["spec"]["holderIdentity"].split("_")[0]
    kubectl(f"delete pod {leader} -n coffer")
    kubectl("delete secret db -n shop")
    await_value("shop", "db", "url", "postgres://app:two@db")


def the_key_manager_and_agent_encrypt_secrets() -> None:
    run(COFFER, "keys", "status", "--wait", f"--timeout={PATIENCE}s")
    stored = subprocess.check_output(["etcdctl", f"--endpoints={OWN_ETCD}", "get", "/registry/secrets/shop/db"])
    assert b"k8s:enc:aesgcm:v1:" in stored and b"postgres" not in stored


def the_replicator_copies_from_another_etcd() -> None:
    files = {"ca.crt": PKI / "ca.crt", "tls.crt": PKI / "admin.crt", "tls.key": PKI / "admin.key"}
    sources = " ".join(f"--from-file={key}={file}" for key, file in files.items())
    kubectl(f"create secret generic active-etcd -n coffer {sources}")
    client = [f"--{flag}={file}" for flag, file in zip(["cacert", "cert", "key"], files.values(), strict=True)]
    namespace = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "copied", "uid": "1"}})
    until(
        lambda: run("etcdctl", f"--endpoints={ACTIVE_ETCD}", *client, "put", "/registry/namespaces/copied", namespace)
    )
    source = {"servers": [ACTIVE_ETCD], "secretName": "active-etcd"}
    OPTIONS["sync"] = {"create": True, "source": source, "target": {"servers": [OWN_ETCD]}}
    # This cluster has objects of its own, so the replicator ends with a plan, and Helm must not wait for it.
    run("helm", "upgrade", "coffer", str(CHART), "-n=coffer", "--values=-", given=json.dumps(OPTIONS))
    logs = "logs -n coffer -l app.kubernetes.io/name=coffer-sync --tail=-1"
    OPTIONS["sync"]["approve"] = until(lambda: re.findall(r"--approve (\S+)", kubectl(logs)), PATIENCE)[0]
    assert not kubectl("get namespace copied --ignore-not-found -o name")
    helm(f"upgrade coffer {CHART} -n coffer", OPTIONS)
    until(lambda: get("namespace copied"), PATIENCE)
    assert "ignore-equal.txt" in run(COFFER, "sync", "explain", "/registry/clusterrolebindings/coffer-sync")
    have_made_requests(*ACCOUNTS)
    # The operator does nothing on a Standby, and the next steps need it.
    del OPTIONS["sync"]
    with losing_roles("coffer:coffer-sync"):
        helm(f"upgrade coffer {CHART} -n coffer", OPTIONS)
        await_gone("pods -n coffer -l app.kubernetes.io/name=coffer-sync")
    kubectl("delete configmap etcd-sync -n kube-public")


def uninstall_deletes_no_secret() -> None:
    kubectl("create namespace pusher")
    apply("pusher", PUSH)
    until(lambda: bao("secret/data/left")["data"]["data"] == {"k": "kept"}, PATIENCE)
    until(lambda: get("pushsecret push -n pusher")["metadata"].get("finalizers"))
    with losing_roles(*ACCOUNTS):
        nothing_is_deleted_by("uninstall coffer -n coffer")
        await_gone("pods -A -l app.kubernetes.io/instance=coffer")
    assert not kubectl("get validatingwebhookconfigurations -o name")
    await_value("shop", "db", "url", "postgres://app:two@db")


def detach() -> str:
    """The Lease of an operator whose roles went before its pod has to expire first."""
    return str(until(lambda: run(COFFER, "operator", "detach"), PATIENCE))


def detaching_releases_a_namespace_with_a_push_secret() -> None:
    assert re.search(r"pusher +PushSecret/push +release", detach())
    kubectl(f"delete namespace pusher --timeout={PATIENCE}s")
    assert bao("secret/data/left")["data"]["data"] == {"k": "kept"}


def a_scoped_release_needs_only_its_namespace() -> None:
    restricted_namespace("team")
    values = {"scopedRBAC": True, "installCRDs": False, "webhook": {"create": False}}
    # A role in one namespace cannot read the marker of a Standby.
    with roles.expect_denied(lambda request: request.path == "/api/v1/namespaces/kube-public/configmaps/etcd-sync"):
        helm(f"install team {CHART} -n team", values | {"rbac": {"servicebindings": {"create": False}}})
        assert "kind: Cluster" not in run("helm", "get", "manifest", "team", "-n=team")
        for namespace in ["shop", "team"]:
            apply(namespace, FAKE.replace("VALUE", "scoped"))
        await_value("team", "fake", "k", "scoped")
        assert "status" not in get("externalsecret fake -n shop")
        have_made_requests("team:team-coffer")
        with losing_roles("team:team-coffer"):
            helm("uninstall team -n team")
            await_gone("pods -n team")


def the_plain_manifests_install_too() -> None:
    kubectl("apply --server-side --force-conflicts -f deploy/crds -f deploy/manifests")
    kubectl(f"wait deployments --all -n coffer --for=condition=Available --timeout={PATIENCE}s")
    await_value("shop", "fake", "k", "scoped")
    webhook_rejects_a_bad_manifest()
    with losing_roles(*ACCOUNTS):
        kubectl("delete -f deploy/manifests")
        await_gone("pods -n coffer")


def the_api_server_accepts_every_option() -> None:
    values = [
        "--values=crates/coffer/tests/secrets/chart/everything.yaml",
        "--set=serviceMonitor.renderMode=skipIfMissing",
    ]
    manifests = run("helm", "template", "coffer", CHART, "-n=coffer", *values)
    # Pod Security warns about a workload's template.
    kubectl("label namespace coffer pod-security.kubernetes.io/warn=restricted")
    kubectl("apply --server-side --force-conflicts --dry-run=server --warnings-as-errors -f -", manifests)


def crds_from_kubectl_are_adopted_and_kept() -> None:
    detach()
    kubectl("delete -f deploy/crds --timeout=5m")
    kubectl("create -f deploy/crds")
    await_value("shop", "db", "url", "postgres://app:two@db")
    values = {"createOperator": False, "webhook": {"create": False}}
    kubectl("annotate -f deploy/crds helm.sh/resource-policy=keep")
    helm(f"install adopted {CHART} --take-ownership", values)
    nothing_is_deleted_by(f"upgrade adopted {CHART}", values | {"installCRDs": False})
    helm("uninstall adopted")


def a_release_of_eso_is_upgraded_in_place() -> None:
    kubectl("delete -f deploy/crds --timeout=5m")
    # ESO's published chart has its CRDs as templates, without a policy that keeps them. Its pods never start here.
    peers = Path(shutil.which("helm") or "").parent
    chart = shutil.copytree(peers / "external-secrets-chart", CLUSTER / "eso")
    (chart / "templates/crds.yaml").write_text((peers / "external-secrets-crds").read_text().replace("{{", '{{"{{"}}'))
    restricted_namespace("eso")
    never = ",".join(f"{part}image.pullPolicy=Never" for part in ["", "webhook.", "certController."])
    run("helm", "install", "external-secrets", str(chart), "-n=eso", f"--set={never},webhook.failurePolicy=Ignore")
    ignore = '[{"op":"replace","path":"/webhooks/0/failurePolicy","value":"Ignore"}]'
    kubectl(f"patch validatingwebhookconfiguration secretstore-validate --type=json -p {ignore}")
    apply("eso", FAKE.replace("VALUE", "taken"))
    account = get("serviceaccount external-secrets -n eso")["metadata"]["uid"]

    kubectl("scale deployment/external-secrets -n eso --replicas=0")
    line = f"upgrade external-secrets {CHART} -n eso --set=nameOverride=external-secrets"
    assert "coffer operator plan" in refusal("helm", *line.split())
    line += " --set-json=trustedNamespaces=[]"
    assert "would delete the CRD" in refusal("helm", *line.split(), "--set=installCRDs=false")
    assert "kubectl annotate crd" in refusal("helm", *line.split())
    kubectl("annotate crd --all --overwrite helm.sh/resource-policy=keep")
    nothing_is_deleted_by(line, {})
    await_value("eso", "fake", "k", "taken")
    webhook_rejects_a_bad_manifest()
    assert get("serviceaccount external-secrets -n eso")["metadata"]["uid"] == account
    kept = secret_uids()
    # Coffer's pods outlast the rollback to ESO's roles, because ESO's never start.
    with losing_roles("eso:external-secrets", "eso:external-secrets-cert-controller"):
        run("helm", "rollback", "external-secrets", "1", "-n=eso")
        kubectl("annotate crd --all --overwrite helm.sh/resource-policy=keep")
        nothing_is_deleted_by(line, {})
    nothing_is_deleted_by(line, {"installCRDs": False})
    assert kept.items() <= secret_uids().items()


def servers(stack: contextlib.ExitStack) -> None:
    """OpenBao, the Active's etcd with TLS, and an address of this cluster's etcd that pods can reach."""
    dev = ["-dev", "-dev-no-store-token", f"-dev-root-token-id={TOKEN}", f"-dev-listen-address={NODE_ADDRESS}:8200"]
    stack.enter_context(background("bao", "bao", "server", *dev))
    port = re.findall(r"127\.0\.0\.1:(\d+)", Path(f"/proc/{pid('etcd')}/cmdline").read_text())[0]
    stack.enter_context(
        background("own-etcd", "python3", "peers/node/forward.py", NODE_ADDRESS, "2379", "127.0.0.1", port)
    )
    urls = [f"--{flag}-client-urls={ACTIVE_ETCD}" for flag in ["listen", "advertise"]]
    tls = [f"--cert-file={PKI}/apiserver.crt", f"--key-file={PKI}/apiserver.key", f"--trusted-ca-file={PKI}/ca.crt"]
    stack.enter_context(background("active", "etcd", f"--data-dir={CLUSTER}/active", "--client-cert-auth", *urls, *tls))


def show_state() -> None:
    print(kubectl("get pods -A"), kubectl("get events -A --field-selector=type=Warning,reason!=MissingClusterDNS"))
    for pod in get("pods -A -l app.kubernetes.io/instance")["items"]:
        with contextlib.suppress(OSError):
            print(kubectl("logs --prefix --tail=15 -n {namespace} {name}".format_map(pod["metadata"])))


def main() -> None:
    os.environ["HOME"] = str(CLUSTER)
    with contextlib.ExitStack() as stack:
        servers(stack)
        for step in [
            set_up_openbao,
            install_with_the_defaults,
            upgrade_turns_on_the_options,
            every_kind_works_under_the_roles,
            the_key_manager_and_agent_encrypt_secrets,
            the_replicator_copies_from_another_etcd,
            uninstall_deletes_no_secret,
            detaching_releases_a_namespace_with_a_push_secret,
            a_scoped_release_needs_only_its_namespace,
            the_plain_manifests_install_too,
            the_api_server_accepts_every_option,
            crds_from_kubectl_are_adopted_and_kept,
            a_release_of_eso_is_upgraded_in_place,
        ]:
            started = time.monotonic()
            try:
                step()
            except Exception:
                show_state()
                raise
            print(f"ok {step.__name__} ({time.monotonic() - started:.0f} s)", flush=True)


with roles.expect_denied(roles.is_dry_run_of_pod):
    main()
