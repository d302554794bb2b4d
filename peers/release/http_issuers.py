"""Mocks of the services that issue tokens, access keys and leases. Each has a fixed name behind one HTTP proxy."""

import hashlib
import hmac
import json
import re
import secrets
import threading
from abc import abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from issuers import ADMINISTRATOR, Credential, Issuer, Values, secret_of, serve

ESO_GENERATORS = "generators.external-secrets.io/v1alpha1"
PASSWORD_REFERENCE = {"name": "admin", "key": "password"}
# The status, and a body that is sent as JSON unless it is a string.
Response = tuple[int, Any]


class Request(NamedTuple):
    method: str
    path: list[str]
    headers: Message
    body: bytes


class Service(Issuer):
    """A credential's digest is its secret, and its index gives its identifier."""

    url: str

    def __init__(self) -> None:
        self.issued: list[Credential] = []
        self.allows_changes = True

    @abstractmethod
    def respond(self, request: Request) -> Response: ...

    def may_change(self, password: str | None) -> bool:
        return self.allows_changes and password == ADMINISTRATOR["password"]

    def failure_status(self) -> int:
        """In a deleted namespace, the operator abandons a credential after a 403, and waits after a 503."""
        return 403 if self.allows_changes else 503

    def issue(self, role: str) -> tuple[int, str]:
        """Returns the index and the secret."""
        self.issued.append(Credential(role, secrets.token_hex(16), is_valid=True))
        return len(self.issued) - 1, self.issued[-1].digest

    def revoke(self, index: int) -> None:
        self.issued[index] = self.issued[index]._replace(is_valid=False)

    def install(self, roles: Iterable[str]) -> None:
        """The service knows its administrator, and takes any role."""

    def allow_changes(self, is_allowed: bool) -> None:
        self.allows_changes = is_allowed

    def credentials(self) -> list[Credential]:
        return list(self.issued)

    def accepts(self, values: Values) -> bool:
        return any(it.is_valid and it.digest == secret_of(values) for it in self.issued)

    def dump(self) -> str:
        return json.dumps(self.issued)

    def restore(self, dump: str) -> None:
        self.issued = [Credential(*fields) for fields in json.loads(dump)]


def start_proxy(stack: ExitStack, services: Iterable[Service]) -> str:
    """Returns its URL. It forwards nothing."""
    by_host = {urlsplit(service.url).netloc: service for service in services}
    lock = threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            url = urlsplit(self.path)
            received = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            request = Request(self.command, url.path.split("/")[1:], self.headers, received)
            with lock:
                status, body = by_host[url.netloc].respond(request)

            content = (body if isinstance(body, str) else json.dumps(body)).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_POST = do_PUT = do_DELETE = do_GET

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

    server = Server(("127.0.0.1", 0), Handler)
    serve(stack, server)
    return f"http://127.0.0.1:{server.server_port}"


class Tokens(Service):
    name = "token"
    generator_kind = "HttpCredential"
    url = "http://tokens.invalid"

    def generator_spec(self, role: str) -> dict[str, Any]:
        administrator = {"Token": "{{ .admin.password }}"}
        return {
            "secrets": [{"name": "admin", "secretRef": {"name": "admin"}}],
            "issue": {"url": f"{self.url}/roles/{role}/tokens", "headers": administrator},
            "result": {"keys": {"token": "$.token"}, "id": "$.id"},
            "check": {"url": f"{self.url}/user", "headers": {"Token": "{{ .credential.token }}"}},
            "revoke": {"url": self.url + "/tokens/{{ .credential.id }}", "headers": administrator},
        }

    def respond(self, request: Request) -> Response:
        token = request.headers.get("Token", "")
        match request.method, request.path:
            case "GET", ["user"]:
                return 200 if self.accepts({"token": token}) else 401, {}
            case "POST", ["roles", role, "tokens"] if self.may_change(token):
                index, secret = self.issue(role)
                return 201, {"id": index, "token": secret}
            case "DELETE", ["tokens", number] if self.may_change(token):
                self.revoke(int(number))
                return 200, {}
        return self.failure_status(), {}


class GitLab(Service):
    """Each role is a project. Identifiers count from 1."""

    name = "gitlab"
    generator_version = ESO_GENERATORS
    generator_kind = "GitlabDeployToken"
    url = "http://gitlab.invalid"

    def generator_spec(self, role: str) -> dict[str, Any]:
        auth = {"token": {"secretRef": PASSWORD_REFERENCE}}
        return {"url": self.url, "projectID": role, "name": "db", "scopes": ["read_registry"], "auth": auth}

    def respond(self, request: Request) -> Response:
        if not self.may_change(request.headers["Private-Token"]):
            return self.failure_status(), {}
        match request.method, request.path:
            case "POST", ["api", "v4", "projects", role, "deploy_tokens"]:
                index, secret = self.issue(role)
                return 201, {"id": index + 1, "username": "app", "token": secret}
            case "DELETE", ["api", "v4", "projects", role, "deploy_tokens", number]:
                if self.issued[int(number) - 1].role == role:
                    self.revoke(int(number) - 1)
                    return 204, ""
        return 404, {"message": "404 Not Found"}


class Grafana(Service):
    """Each role is an instance under its own path, with one service account. Identifiers count from 1."""

    name = "grafana"
    generator_version = ESO_GENERATORS
    generator_kind = "Grafana"
    url = "http://grafana.invalid"

    def generator_spec(self, role: str) -> dict[str, Any]:
        account = {"name": "app", "role": "Viewer"}
        return {"url": f"{self.url}/{role}", "auth": {"token": PASSWORD_REFERENCE}, "serviceAccount": account}

    def respond(self, request: Request) -> Response:
        if not self.may_change(request.headers.get("Authorization", "").removeprefix("Bearer ")):
            return self.failure_status(), {}
        match request.method, request.path:
            case "GET", [_, "api", "serviceaccounts", "search"]:
                return 200, {"totalCount": 1, "serviceAccounts": [{"id": 7, "name": "app", "login": "sa-app"}]}
            case "POST", [role, "api", "serviceaccounts", "7", "tokens"]:
                index, secret = self.issue(role)
                return 200, {"id": index + 1, "key": secret}
            case "DELETE", [_, "api", "serviceaccounts", "7", "tokens", number]:
                self.revoke(int(number) - 1)
                return 200, {"message": "Service account token deleted"}
        return 404, {"message": "service account not found"}


class Leases(Service):
    """A secrets engine of Vault. The leases of unfinished.py are from a real OpenBao, which cannot import them."""

    name = "lease"
    generator_version = ESO_GENERATORS
    generator_kind = "VaultDynamicSecret"
    url = "http://vault.invalid"
    # Every lease and every renewal lasts for a century, so no recorded one becomes due.
    seconds = 100 * 365 * 24 * 3600

    def generator_spec(self, role: str) -> dict[str, Any]:
        provider = {"server": self.url, "auth": {"tokenSecretRef": PASSWORD_REFERENCE}}
        return {"provider": provider, "path": f"creds/{role}"}

    def respond(self, request: Request) -> Response:
        failure = self.failure_status(), {"errors": ["the request has failed"]}
        if request.headers["X-Vault-Token"] != ADMINISTRATOR["password"]:
            return failure

        term = {"request_id": "1", "lease_duration": self.seconds, "renewable": True}
        match request.method, request.path:
            case "GET", ["v1", "auth", "token", "lookup-self"]:
                return 200, {"data": {"ttl": 0}}
            case "GET", ["v1", "creds", role] if self.allows_changes:
                index, secret = self.issue(role)
                return 200, term | {"lease_id": f"creds/{role}/{index}", "data": {"password": secret}}
            case "PUT", ["v1", "sys", "leases", "revoke", "creds", _, number] if self.allows_changes:
                self.revoke(int(number))
                return 204, ""
            case "PUT", ["v1", "sys", "leases", "lookup" | "renew"]:
                lease = json.loads(request.body)["lease_id"]
                if self.issued[int(lease.rpartition("/")[2])].is_valid:
                    return 200, term | {"lease_id": lease}
                return 400, {"errors": ["lease not found"]}
        return failure


class AccessKeys(Service):
    """IAM and S3, with two keys for each user. Unlike moto, it can be restored with the same keys."""

    name = "key"
    generator_kind = "AccessKey"
    url = "http://iam.invalid"

    def __init__(self) -> None:
        super().__init__()
        self.deleted: list[int] = []

    def generator_spec(self, role: str) -> dict[str, Any]:
        references = {
            "accessKeyIDSecretRef": {"name": "admin", "key": "username"},
            "secretAccessKeySecretRef": PASSWORD_REFERENCE,
        }
        return {"user": role, "endpoint": self.url, "retireOriginal": True, "auth": {"secretRef": references}}

    def original(self, role: str) -> Values:
        _, secret = self.issue(role)
        return {"access_key_id": key_id(secret), "secret_access_key": secret}

    def respond(self, request: Request) -> Response:
        if request.method == "GET":
            if any(it.is_valid and is_signed(request, key_id(it.digest), it.digest) for it in self.issued):
                return 200, xml(ListAllMyBucketsResult="")
            return 403, xml(Error=xml(Code="InvalidAccessKeyId"))
        if not is_signed(request, ADMINISTRATOR["username"], ADMINISTRATOR["password"]):
            return iam_error(403, "SignatureDoesNotMatch")
        return self.administer(dict(parse_qsl(request.body.decode())))

    def administer(self, form: dict[str, str]) -> Response:
        indexes = {
            key_id(it.digest): index
            for index, it in enumerate(self.issued)
            if it.role == form.get("UserName") and index not in self.deleted
        }
        result = ""
        match form:
            case {"Action": "ListAccessKeys"}:
                result = xml(AccessKeyMetadata="".join(map(self.describe, indexes.values())))
            case _ if not self.allows_changes:
                return iam_error(self.failure_status(), "ServiceUnavailable")
            case {"Action": "CreateAccessKey"} if len(indexes) == 2:
                return iam_error(409, "LimitExceeded")
            case {"Action": "CreateAccessKey", "UserName": user}:
                _, secret = self.issue(user)
                result = xml(AccessKey=xml(AccessKeyId=key_id(secret), SecretAccessKey=secret))
            case {"Action": "UpdateAccessKey", "Status": "Inactive", "AccessKeyId": key} if key in indexes:
                self.revoke(indexes[key])
            case {"Action": "DeleteAccessKey", "AccessKeyId": key} if key in indexes:
                self.revoke(indexes[key])
                self.deleted.append(indexes[key])
            case _:
                return iam_error(404, "NoSuchEntity")

        action = form["Action"]
        return 200, f"<{action}Response><{action}Result>{result}</{action}Result></{action}Response>"

    def describe(self, index: int) -> str:
        key = self.issued[index]
        return xml(member=xml(AccessKeyId=key_id(key.digest), Status="Active" if key.is_valid else "Inactive"))

    def dump(self) -> str:
        return json.dumps([super().dump(), self.deleted])

    def restore(self, dump: str) -> None:
        issued, self.deleted = json.loads(dump)
        super().restore(issued)


def key_id(secret: str) -> str:
    return "MOCK" + hashlib.sha256(secret.encode()).hexdigest()[:16].upper()


def xml(**elements: str) -> str:
    return "".join(f"<{name}>{content}</{name}>" for name, content in elements.items())


def iam_error(status: int, code: str) -> Response:
    return status, xml(ErrorResponse=xml(Error=xml(Code=code, Message=code)))


def is_signed(request: Request, identifier: str, secret: str) -> bool:
    """Checks the Signature Version 4 of a request for `/`."""
    fields = dict(re.findall(r"(\w+)=([^, ]+)", request.headers.get("Authorization", "")))
    signer, _, scope = fields.get("Credential", "").partition("/")
    if signer != identifier:
        return False

    names = fields["SignedHeaders"]
    headers = "".join(f"{name}:{request.headers[name]}\n" for name in names.split(";"))
    canonical = f"{request.method}\n/\n\n{headers}\n{names}\n{hashlib.sha256(request.body).hexdigest()}"
    digest = hashlib.sha256(canonical.encode()).hexdigest()

    signature = f"AWS4{secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{request.headers['X-Amz-Date']}\n{scope}\n{digest}"]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    return hmac.compare_digest(signature.hex(), fields["Signature"])
