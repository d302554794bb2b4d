"""The operator, the servers and the tenant of isolation.py.

An isolated namespace may not name loopback, which is all that this network has. So its servers have names under
`.test`, and the operator reaches them through a proxy that plays them all.
"""

import base64
import http.client
import http.server
import json
import os
import re
import secrets
import subprocess
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import roles
from databases import PostgreSQL
from processes import printed, start, until
from team import COFFER, GROUPS, request, start_api

POD_TOKEN = "made-up-token-of-the-operators-pod"
PROXY_PORT = 3128
BAO = "127.0.0.1:8200"
VARIABLES = {
    **dict.fromkeys(["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"], f"http://127.0.0.1:{PROXY_PORT}"),
    **dict.fromkeys(["NO_PROXY", "no_proxy"], ""),
    "COFFER_METADATA_DISABLED": "true",
    "AWS_ENDPOINT_URL": "http://aws.test",
    "AWS_ACCESS_KEY_ID": "OPERATORKEY",
    "AWS_SECRET_ACCESS_KEY": "made-up",
}
# Runs a command with a pod's token, in a mount namespace of its own.
AS_POD = f"""folder=/var/run/secrets/kubernetes.io/serviceaccount
mount -t tmpfs none /var/run && mkdir -p $folder && echo {POD_TOKEN} >$folder/token && exec "$@" """
VERSIONS = GROUPS | {
    "ClusterGenerator": GROUPS["GeneratorState"],
    "VaultDynamicSecret": GROUPS["GeneratorState"],
    "ClusterSecretStore": GROUPS["SecretStore"],
}

# The host and the text of each request.
REQUESTS: list[tuple[str, str]] = []
# The valid tokens of each host, and the status of each access key, by their IDs.
TOKENS: dict[str, dict[str, str]] = {}
KEYS: dict[str, str] = {}


def received(host: str, text: str = "") -> bool:
    return any(it[0] == host and text in it[1] for it in REQUESTS)


class Proxy(http.server.BaseHTTPRequestHandler):
    """Forwards `bao.test` to OpenBao. It is a mock of IAM, of a token service and of Vault for the other names."""

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def do_CONNECT(self) -> None:
        REQUESTS.append((self.path.partition(":")[0], ""))
        self.send_error(502)

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        host = self.headers["host"].partition(":")[0]
        signed = base64.b64decode(json.loads(body)["iam_request_headers"]) if "iam_request_headers" in body else b""
        REQUESTS.append((host, f"{self.path} {self.headers} {body} {signed.decode()}"))
        code, response = self.respond(host, urlsplit(self.path).path, body)
        text = (response if isinstance(response, str) else json.dumps(response)).encode()
        self.send_response(code)
        self.send_header("content-length", str(len(text)))
        if code == 307:
            self.send_header("location", response)
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_PUT = do_DELETE = do_GET

    def respond(self, host: str, path: str, body: str) -> tuple[int, Any]:
        if host == "bao.test":
            return ask_bao(self.command, path, body, dict(self.headers))
        if host == "aws.test":
            return 200, iam(dict(parse_qsl(body)))

        tokens = TOKENS.setdefault(host, {})
        name = secrets.token_hex(4)
        match path.split("/")[1:]:
            case ["issue"]:
                return 200, {"id": name, "token": tokens.setdefault(name, "Tk" + secrets.token_hex(12))}
            case ["redirect", name]:
                return 307, f"http://localhost:{PROXY_PORT}/{name}"
            case ["check"]:
                return 200 if self.headers["token"] in tokens.values() else 401, {}
            case ["revoke", name]:
                tokens.pop(name, None)
            case [*_, "login"]:
                return 200, {"auth": {"client_token": "made-up-login", "lease_duration": 3600}}
        return 200, {"data": {"data": {"v": "stored"}, "metadata": {"version": 1}}}


def iam(form: dict[str, str]) -> str:
    action = form["Action"]
    result = ""
    if action == "CreateAccessKey":
        name = "MADEUP" + secrets.token_hex(7).upper()
        KEYS[name] = "Active"
        secret = f"<SecretAccessKey>{secrets.token_hex(20)}</SecretAccessKey>"
        result = f"<AccessKey><AccessKeyId>{name}</AccessKeyId>{secret}</AccessKey>"
    elif action == "UpdateAccessKey":
        KEYS[form["AccessKeyId"]] = form["Status"]
    elif action == "ListAccessKeys":
        members = (f"<member><AccessKeyId>{it}</AccessKeyId><Status>{KEYS[it]}</Status></member>" for it in list(KEYS))
        result = f"<AccessKeyMetadata>{''.join(members)}</AccessKeyMetadata>"
    return f"<{action}Response><{action}Result>{result}</{action}Result></{action}Response>"


def ask_bao(method: str, path: str, body: str, headers: dict[str, str]) -> tuple[int, str]:
    connection = http.client.HTTPConnection(BAO)
    connection.request(method, path, body, headers)
    with connection.getresponse() as response:
        return response.status, response.read().decode()


def bao(path: str, body: Any) -> None:
    code, text = ask_bao("POST", f"/v1/{path}", json.dumps(body), {"X-Vault-Token": "root"})
    assert code < 300, text


class Site(ExitStack):
    def start_servers(self, logs: Path) -> None:
        self.logs = logs
        self.starts = 0
        self.operator = self.enter_context(ExitStack())
        self.admin = Client(start_api(self, logs / "api.log"), "")
        self.database = PostgreSQL(self, "postgres", logs)

        log = logs / "tenant.log"
        printed(start(self, log, "kubectl", "proxy", "--as=tenant", "--port=0"), log, "\n")
        self.tenant_api = "http://" + str(re.findall(r"serve on (\S+)", log.read_text())[0])
        roles.run("kubectl", "apply", "--validate=false", "-f-", given=render("user-roles", {}))

        log = logs / "bao.log"
        flags = ["-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={BAO}"]
        printed(start(self, log, "bao", "server", *flags), log, "Root Token")
        proxy = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", PROXY_PORT), Proxy))
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        self.callback(proxy.shutdown)

    def start_operator(self, values: dict[str, Any], binary: str = COFFER) -> None:
        """Replaces the operator by one with the role and the trust that the chart gives it for these values."""
        self.operator.close()
        values = {"rotations": {"namespaces": ["*"]}, "leaderElect": False} | values
        flags = re.findall(r"--(?:trusted-namespaces|login-check-hosts)=[\w.,*-]*", render("operator", values))
        # The earlier release runs with its defaults.
        flags = flags if binary == COFFER else []
        flags += ["--rotation-namespaces=*", "--rotation-settling-time=1s", "--metrics-addr=0", "--live-addr=0"]
        flags.append(f"--kubeconfig={roles.install('operator', 'default', values)}")
        command = ["unshare", "--mount", "sh", "-c", AS_POD, "sh", binary, "operator", *flags]
        log = self.logs / "operator.log"
        self.starts += 1
        printed(start(self.operator, log, *command, **VARIABLES), log, "until Ctrl-C", self.starts)

    def tenant(self, name: str) -> Client:
        """A new namespace, as a user who has the role `edit` there."""
        self.admin.create("Namespace", name)
        roles.run("kubectl", "create", "rolebinding", "tenant", "-n", name, "--clusterrole=edit", "--user=tenant")
        question = ["kubectl", "auth", "can-i", "--quiet", "create", "generatorstates", "-n", name, "--as=tenant"]
        until("the tenant's role", lambda: subprocess.call(question) == 0)
        return Client(self.tenant_api, name)


def render(template: str, values: dict[str, Any]) -> str:
    flags = ["--set=installCRDs=false", "--values=-", f"--show-only=templates/{template}.yaml"]
    return str(roles.run("helm", "template", "isolation", roles.CHART, *flags, given=json.dumps(values)))


class Client:
    """One user in one namespace, or with "" outside all."""

    def __init__(self, api: str, name: str) -> None:
        self.api = api
        self.name = name
        self.host = f"{name}.test"

    def send(self, method: str, kind: str, name: str = "", body: Any = None) -> Any:
        group = f"apis/{VERSIONS[kind]}" if kind in VERSIONS else "api/v1"
        parts = [group, self.name and f"namespaces/{self.name}", f"{kind.lower()}s", name]
        return request(self.api, method, "/".join(filter(None, parts)), body)

    def create(self, kind: str, name: str, annotations: Any = None, **fields: Any) -> None:
        head = {"apiVersion": VERSIONS.get(kind, "v1"), "kind": kind}
        self.send("POST", kind, "", head | {"metadata": {"name": name, "annotations": annotations}} | fields)

    def values(self, name: str = "app") -> dict[str, str]:
        data = (self.send("GET", "Secret", name) or {}).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def delivered(self, name: str = "app") -> dict[str, str]:
        return until(f"the Secret {self.name}/{name}", lambda: self.values(name))

    def reports(self, name: str, text: str) -> None:
        def messages() -> str:
            events = self.send("GET", "Event")["items"]
            return "".join(it["message"] for it in events if it["involvedObject"]["name"] == name)

        until(f"an event of {self.name}/{name} with {text}", lambda: text in messages())

    def coffer(self, *arguments: str, code: int = 0, stdin: int = subprocess.DEVNULL) -> str:
        """Runs a command with another cloud identity than the operator's. A terminal as `stdin` gets its stderr."""
        variables = os.environ | VARIABLES | {"AWS_ACCESS_KEY_ID": "LAPTOPKEY"}
        stderr = subprocess.STDOUT if stdin == subprocess.DEVNULL else stdin
        command = [COFFER, *arguments, "-n", self.name]
        done = subprocess.run(command, env=variables, stdin=stdin, stdout=subprocess.PIPE, stderr=stderr, check=False)
        assert done.returncode == code, done.stdout.decode()
        return done.stdout.decode()

    def rotate(self) -> str:
        return self.coffer("rotate", "es/app", "--wait", "--timeout=300s")
