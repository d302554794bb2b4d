apiVersion: external-secrets.io/v1
kind: ClusterSecretStore
metadata:
  name: vault
spec:
  provider:
    vault:
      server: https://vault.example.com
      path: secret
      auth:
        tokenSecretRef: {name: token, key: token, namespace: tools}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: db
  namespace: shop
  annotations:
    coffer.dev/retire: when-unused
    coffer.dev/keep-for: 7d
spec: # db
  refreshInterval: 1h
  secretStoreRef: {name: vault, kind: ClusterSecretStore}
  target:
    name: db-login
    creationPolicy: Owner
    template:
      templateFrom:
        - configMap: {name: templates, items: [{key: config}]}
      data:
        url: "postgres://{{ .username }}:{{ .password | urlquery }}@db/shop"
  data:
    - secretKey: username
      remoteRef: {key: team/db, property: username}
    - secretKey: password
      remoteRef: {key: team/db, property: password}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: templates, namespace: shop}
data:
  config: "user = {{ .username }}"
---
apiVersion: generators.external-secrets.io/v1alpha1
kind: Password
metadata: {name: session, namespace: shop}
spec: {length: 32}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: cookie, namespace: shop}
spec:
  refreshPolicy: CreatedOnce
  target: {name: cookie, template: {data: {session-key: "{{ .key }}"}}}
  dataFrom:
    - sourceRef:
        generatorRef: {kind: Password, name: session}
      rewrite:
        - regexp: {source: password, target: key}
---
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: cookie, namespace: shop}
spec:
  secretStoreRefs: [{kind: ClusterSecretStore, name: vault}]
  selector: {secret: {name: cookie}}
  data:
    - match: {secretKey: session-key, remoteRef: {remoteKey: team/cookie}}
---
apiVersion: external-secrets.io/v1
kind: ClusterExternalSecret
metadata: {name: registry}
spec:
  namespaceSelectors: [{matchLabels: {team: shop}}]
  externalSecretSpec:
    secretStoreRef: {kind: ClusterSecretStore, name: vault}
    dataFrom: [{extract: {key: registry}}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  namespace: shop
  annotations:
    coffer.dev/restart-wave: '1'
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata:
      labels: {app: shop}
    spec:
      containers:
        - name: shop
          image: shop
          env:
            - name: SESSION_KEY
              valueFrom:
                secretKeyRef: {name: cookie, key: session-key}
