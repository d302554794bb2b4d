# Crossplane 2.4 rc, provider-sql 0.16, provider-helm 1.4. Sources: cluster/charts/crossplane, cluster/crds, examples/ of both providers.
apiVersion: v1
kind: Namespace
metadata: {name: crossplane-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: crossplane-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: crossplane, namespace: crossplane-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: crossplane}
  template:
    metadata:
      labels: {app: crossplane}
    spec:
      containers:
      - name: main
        image: registry.example.com/crossplane:1
        env:
        - {name: TLS_SERVER_SECRET_NAME, value: crossplane-tls-server}
        - {name: TLS_CLIENT_SECRET_NAME, value: crossplane-tls-client}
        volumeMounts:
        - {name: crossplane-tls-server, mountPath: /mnt/crossplane-tls-server}
        - {name: crossplane-tls-client, mountPath: /mnt/crossplane-tls-client}
      initContainers:
      - name: init
        image: registry.example.com/crossplane:2
        args: [core, init]
        env:
        - {name: TLS_CA_SECRET_NAME, value: crossplane-root-ca}
      volumes:
      - name: crossplane-tls-server
        secret: {secretName: crossplane-tls-server}
      - name: crossplane-tls-client
        secret: {secretName: crossplane-tls-client}
---
apiVersion: pkg.crossplane.io/v1
kind: Provider
metadata: {name: provider-sql}
spec:
  package: registry.example.com/crossplane/provider-sql:v0.16.0
  packagePullSecrets:
  - {name: package-pull}
  runtimeConfigRef: {name: proxied}
---
apiVersion: pkg.crossplane.io/v1beta1
kind: DeploymentRuntimeConfig
metadata: {name: proxied}
spec:
  deploymentTemplate:
    spec:
      selector: {}
      template:
        spec:
          containers:
          - name: package-runtime
            envFrom:
            - secretRef: {name: proxy-env}
---
apiVersion: pkg.crossplane.io/v1beta1
kind: ImageConfig
metadata: {name: mirror}
spec:
  matchImages:
  - {type: Prefix, prefix: mirror.example.com}
  registry:
    authentication:
      pullSecretRef: {name: mirror-pull}
---
apiVersion: postgresql.sql.crossplane.io/v1alpha1
kind: ProviderConfig
metadata: {name: postgres}
spec:
  credentials:
    source: PostgreSQLConnectionSecret
    connectionSecretRef: {namespace: crossplane-system, name: postgres-admin}
---
apiVersion: postgresql.sql.crossplane.io/v1alpha1
kind: Role
metadata: {name: shop-owner}
spec:
  providerConfigRef: {name: postgres}
  forProvider:
    privileges: {login: true}
    passwordSecretRef: {namespace: crossplane-apps, name: shop-password, key: password}
  writeConnectionSecretToRef: {namespace: crossplane-apps, name: shop-connection}
---
apiVersion: postgresql.sql.crossplane.io/v1alpha1
kind: Database
metadata: {name: shop}
spec:
  providerConfigRef: {name: postgres}
  forProvider: {owner: shop-owner}
---
apiVersion: helm.crossplane.io/v1beta1
kind: ProviderConfig
metadata: {name: edge}
spec:
  credentials:
    source: Secret
    secretRef: {namespace: crossplane-system, name: edge-kubeconfig, key: kubeconfig}
  identity:
    type: GoogleApplicationCredentials
    source: Secret
    secretRef: {namespace: crossplane-system, name: gcp-credentials, key: credentials.json}
---
apiVersion: helm.crossplane.io/v1beta1
kind: Release
metadata: {name: wordpress}
spec:
  providerConfigRef: {name: edge}
  forProvider:
    namespace: wordpress
    chart:
      name: wordpress
      repository: https://charts.example.com
      version: 1.0.0
      pullSecretRef: {namespace: crossplane-system, name: chart-login}
    valuesFrom:
    - secretKeyRef: {namespace: crossplane-apps, name: wordpress-values, key: values.yaml}
    - configMapKeyRef: {namespace: crossplane-apps, name: wordpress-defaults, key: values.yaml}
  writeConnectionSecretToRef: {namespace: crossplane-system, name: wordpress-connection}
---
apiVersion: apiextensions.crossplane.io/v1
kind: Composition
metadata: {name: databases}
spec:
  compositeTypeRef: {apiVersion: example.org/v1, kind: XDatabase}
  mode: Pipeline
  pipeline:
  - step: render
    functionRef: {name: function-kcl}
    credentials:
    - name: registry
      source: Secret
      secretRef: {namespace: crossplane-system, name: function-credentials}
---
apiVersion: v1
kind: Secret
metadata:
  name: crossplane-root-ca
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Deployment/crossplane}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: crossplane-tls-server
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Deployment/crossplane}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: crossplane-tls-client
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Deployment/crossplane}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: provider-sql-tls-server
  namespace: crossplane-system
  ownerReferences:
  - {apiVersion: pkg.crossplane.io/v1, kind: Provider, name: provider-sql, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Provider/provider-sql}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: provider-sql-tls-client
  namespace: crossplane-system
  ownerReferences:
  - {apiVersion: pkg.crossplane.io/v1, kind: Provider, name: provider-sql, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Provider/provider-sql}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: package-pull
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Provider/provider-sql}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: proxy-env
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: DeploymentRuntimeConfig/proxied}
stringData: {HTTPS_PROXY: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: mirror-pull
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: ImageConfig/mirror}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: postgres-admin
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: ProviderConfig/postgres}
stringData: {username: dummy, password: dummy, endpoint: dummy, port: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: edge-kubeconfig
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: ProviderConfig/edge}
stringData: {kubeconfig: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: gcp-credentials
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: ProviderConfig/edge}
stringData: {credentials.json: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: chart-login
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Release/wordpress}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: wordpress-connection
  namespace: crossplane-system
  ownerReferences:
  - {apiVersion: helm.crossplane.io/v1beta1, kind: Release, name: wordpress, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Release/wordpress}
type: connection.crossplane.io/v1alpha1
---
apiVersion: v1
kind: Secret
metadata:
  name: function-credentials
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: Composition/databases}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: postgres
  namespace: crossplane-system
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: wordpress-defaults, namespace: crossplane-apps}
data: {values.yaml: ''}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: crossplane-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      containers:
      - name: main
        image: registry.example.com/shop:1
        env:
        - name: PGPASSWORD
          valueFrom:
            secretKeyRef: {name: shop-connection, key: password}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-password
  namespace: crossplane-apps
  annotations: {test.coffer.dev/users: Role/shop-owner}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-connection
  namespace: crossplane-apps
  ownerReferences:
  - {apiVersion: postgresql.sql.crossplane.io/v1alpha1, kind: Role, name: shop-owner, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'Role/shop-owner,Deployment/shop'}
type: connection.crossplane.io/v1alpha1
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: wordpress-values
  namespace: crossplane-apps
  annotations: {test.coffer.dev/users: Release/wordpress}
stringData: {values.yaml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop
  namespace: crossplane-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: wordpress-defaults
  namespace: crossplane-apps
  annotations: {test.coffer.dev/users: ''}
