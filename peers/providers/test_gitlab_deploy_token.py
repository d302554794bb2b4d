"""python-gitlab creates and revokes deploy tokens on the mock."""

import sys

import gitlab

url, access_token = sys.argv[1:]
client = gitlab.Gitlab(url, private_token=access_token)
request = {"name": "pull", "scopes": ["read_registry"], "username": "robot", "expires_at": "2099-01-01T00:00:00Z"}

for owner in (client.projects.get("acme/shop", lazy=True), client.groups.get(10, lazy=True)):
    token = owner.deploytokens.create(request)
    assert token.username == "robot"
    assert token.token.startswith("gldt-")
    owner.deploytokens.delete(token.id)
    try:
        owner.deploytokens.delete(token.id)
    except gitlab.GitlabDeleteError as error:
        assert error.response_code == 404
    else:
        raise AssertionError("a token was revoked twice")
