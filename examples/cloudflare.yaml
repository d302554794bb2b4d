# A Cloudflare token with the permissions DNS Write and Zone Read in one zone for 30 days.
# It follows the vendor's specification, and is tested only against a mock.
#
# Replace ZONE_ID. The Secret has a token from the template "Create additional tokens".
#
#   kubectl create secret generic cloudflare-admin --from-file=token
#   kubectl label secret cloudflare-admin external-secrets.io/type=webhook
apiVersion: generators.coffer.dev/v1alpha1
kind: HttpCredential
metadata: {name: cloudflare}
spec:
  secrets: [{name: admin, secretRef: {name: cloudflare-admin}}]
  issue:
    url: https://api.cloudflare.com/client/v4/user/tokens
    headers: {Authorization: "Bearer {{ .admin.token }}", Content-Type: application/json}
    body: |
      {
        "name": "shop-{{ uuidv4 }}",
        "policies": [{
          "effect": "allow",
          "resources": {"com.cloudflare.api.account.zone.ZONE_ID": "*"},
          "permission_groups": [{"id": "4755a26eedb94da69e1066d98aa820be"}, {"id": "c8fed203ed3043cba015a93ad1616f1f"}]
        }],
        "expires_on": "{{ dateInZone "2006-01-02T15:04:05Z" (now | dateModify "720h") "UTC" }}"
      }
  result: {keys: {token: $.result.value}, id: $.result.id, expiresAt: $.result.expires_on}
  check:
    url: https://api.cloudflare.com/client/v4/user/tokens/verify
    headers: {Authorization: "Bearer {{ .credential.token }}"}
    expect: {$.result.status: active}
  revoke:
    url: https://api.cloudflare.com/client/v4/user/tokens/{{ .credential.id }}
    headers: {Authorization: "Bearer {{ .admin.token }}"}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: cloudflare
  annotations: {coffer.dev/retire: when-unused}
spec:
  refreshInterval: 168h
  dataFrom:
    - sourceRef:
        generatorRef: {apiVersion: generators.coffer.dev/v1alpha1, kind: HttpCredential, name: cloudflare}
