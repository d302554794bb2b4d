"""Infisical's Python SDK logs in to the mock, and reads and writes secrets there."""

import sys

from infisical_sdk import InfisicalSDKClient
from infisical_sdk.infisical_requests import APIError

url, identity, proof = sys.argv[1:]
client = InfisicalSDKClient(host=url, cache_ttl=None)
client.auth.universal_auth.login(identity, proof)
client.auth.ldap_auth.login(identity, "ada", proof)
client.auth.aws_auth.login(identity)

secrets = client.secrets
root = {"environment_slug": "prod", "secret_path": "/"}
by_id = {**root, "project_id": "project-id"}
by_slug = {**root, "project_slug": "shop"}

assert secrets.get_secret_by_name("FROM_COFFER", **by_slug).secretValue == "pushed"
secrets.create_secret_by_name("FROM_SDK", secret_value="first", **by_id)
secrets.update_secret_by_name("FROM_SDK", secret_value="second", **by_id)
assert [secret.secretKey for secret in secrets.list_secrets(**by_slug).secrets] == ["FROM_COFFER", "FROM_SDK"]
secrets.delete_secret_by_name("FROM_COFFER", **by_id)
try:
    secrets.get_secret_by_name("FROM_COFFER", **by_slug)
except APIError as error:
    assert error.status_code == 404
else:
    raise AssertionError("the deleted secret was read")
