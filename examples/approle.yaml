# The secret ID of an AppRole, for 30 days. It is tested against OpenBao 2.7.
#
# Replace the host, the role shop and its role ID shop-role. Each check is a login, so that role needs a short
# token_ttl and no secret_id_num_uses. The server rejects a ttl above the role's secret_id_ttl, so lower 720h to that.
# The Secret has the login of another AppRole with this policy:
#
#   path "auth/approle/role/shop/secret-id" { capabilities = ["update"] }
#   path "auth/approle/role/shop/secret-id-accessor/destroy" { capabilities = ["update"] }
#
#   kubectl create secret generic approle-admin --from-file=role_id --from-file=secret_id
#   kubectl label secret approle-admin external-secrets.io/type=webhook
apiVersion: generators.coffer.dev/v1alpha1
kind: HttpCredential
metadata: {name: approle}
spec:
  secrets: [{name: admin, secretRef: {name: approle-admin}}]
  login:
    url: https://bao.example.com/v1/auth/approle/login
    body: '{"role_id": {{ .admin.role_id | trim | toJson }}, "secret_id": {{ .admin.secret_id | trim | toJson }}}'
    keys: {token: $.auth.client_token}
  issue:
    url: https://bao.example.com/v1/auth/approle/role/shop/secret-id
    headers: {X-Vault-Token: "{{ .login.token }}"}
    body: '{"ttl": "720h"}'
  result: {keys: {secret_id: $.data.secret_id}, id: $.data.secret_id_accessor, expiresIn: $.data.secret_id_ttl}
  check:
    method: POST
    url: https://bao.example.com/v1/auth/approle/login
    body: '{"role_id": "shop-role", "secret_id": {{ .credential.secret_id | toJson }}}'
  revoke:
    method: POST
    url: https://bao.example.com/v1/auth/approle/role/shop/secret-id-accessor/destroy
    headers: {X-Vault-Token: "{{ .login.token }}"}
    body: '{"secret_id_accessor": {{ .credential.id | toJson }}}'
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: approle
  annotations: {coffer.dev/retire: when-unused}
spec:
  refreshInterval: 168h
  dataFrom:
    - sourceRef:
        generatorRef: {apiVersion: generators.coffer.dev/v1alpha1, kind: HttpCredential, name: approle}
