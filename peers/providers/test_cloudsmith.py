"""Cloudsmith's CLI exchanges an OIDC token on the mock."""

import sys
import types

from cloudsmith_cli.core.credentials.oidc.exchange import exchange_oidc_token

url, identity, expected = sys.argv[1:]
context = types.SimpleNamespace(api_host=url, session=None)
assert exchange_oidc_token(context, "acme", "pull", identity) == expected
