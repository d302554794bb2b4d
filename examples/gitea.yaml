# A Gitea token that can read repositories. It is tested against Gitea 1.25, whose tokens have no expiry.
#
# Replace the host, the user shop and its repository app. The Secret has that user's own login, which needs no
# administrator's rights. The user must not have two-factor authentication, with which Gitea rejects a password alone.
#
#   kubectl create secret generic gitea-admin --from-file=username --from-file=password
#   kubectl label secret gitea-admin external-secrets.io/type=webhook
apiVersion: generators.coffer.dev/v1alpha1
kind: HttpCredential
metadata: {name: gitea}
spec:
  secrets: [{name: admin, secretRef: {name: gitea-admin}}]
  issue:
    url: https://gitea.example.com/api/v1/users/shop/tokens
    headers:
      Authorization: 'Basic {{ printf "%s:%s" (trim .admin.username) (trim .admin.password) | b64enc }}'
      Content-Type: application/json
    body: '{"name": "shop-{{ uuidv4 }}", "scopes": ["read:repository"]}'
  result: {keys: {token: $.sha1}, id: $.id}
  check:
    url: https://gitea.example.com/api/v1/repos/shop/app
    headers: {Authorization: "token {{ .credential.token }}"}
  revoke:
    url: https://gitea.example.com/api/v1/users/shop/tokens/{{ .credential.id }}
    headers:
      Authorization: 'Basic {{ printf "%s:%s" (trim .admin.username) (trim .admin.password) | b64enc }}'
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: gitea
  annotations: {coffer.dev/retire: when-unused}
spec:
  refreshInterval: 168h
  dataFrom:
    - sourceRef:
        generatorRef: {apiVersion: generators.coffer.dev/v1alpha1, kind: HttpCredential, name: gitea}
