"""Volcengine's SDK reads secrets from the mock. Arguments: HOST:PORT, key ID, secret key, role and OIDC token."""

import sys

import volcenginesdkcore
import volcenginesdkkms
from volcenginesdkcore.auth.providers.sts_oidc_provider import StsOidcCredentialProvider
from volcenginesdkcore.rest import ApiException


def read(host, version=None, **credentials):
    configuration = volcenginesdkcore.Configuration()
    configuration.host, configuration.scheme, configuration.region = host, "http", "cn-beijing"
    for name, value in credentials.items():
        setattr(configuration, name, value)
    api = volcenginesdkkms.KMSApi(volcenginesdkcore.ApiClient(configuration))
    request = volcenginesdkkms.GetSecretValueRequest(secret_name="db", version_id=version)
    try:
        return api.get_secret_value(request).secret_value
    except ApiException as error:
        return error.status


def main(host, key_id, secret, role, token):
    provider = StsOidcCredentialProvider(role_trn=role, oidc_token=token, host=host, scheme="http")
    print(read(host, ak=key_id, sk=secret))
    print(read(host, "v1", ak=key_id, sk=secret))
    print(read(host, "v9", ak=key_id, sk=secret))
    print(read(host, ak=key_id, sk="wrong"))
    print(read(host, credential_provider=provider))


if __name__ == "__main__":
    main(*sys.argv[1:])
