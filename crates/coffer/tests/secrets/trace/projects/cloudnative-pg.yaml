# CloudNativePG 1.30. Sources: docs/src (applications, operator_conf, bootstrap, certificates, backup, connection_pooling), config/manager, pkg/specs/roles.go.
apiVersion: v1
kind: Namespace
metadata: {name: cnpg-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: cnpg-databases}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cnpg-controller-manager, namespace: cnpg-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: cnpg-controller-manager}
  template:
    metadata:
      labels: {app: cnpg-controller-manager}
    spec:
      containers:
      - name: main
        image: registry.example.com/cnpg-controller-manager:1
        args: [controller, --config-map-name=cnpg-controller-manager-config, --secret-name=cnpg-controller-manager-config]
        env:
        - name: OPERATOR_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        volumeMounts:
        - {name: cnpg-webhook-cert, mountPath: /mnt/cnpg-webhook-cert}
      volumes:
      - name: cnpg-webhook-cert
        secret: {secretName: cnpg-webhook-cert, optional: true}
---
apiVersion: v1
kind: Secret
metadata:
  name: cnpg-controller-manager-config
  namespace: cnpg-system
  annotations: {test.coffer.dev/users: Deployment/cnpg-controller-manager}
stringData: {INHERITED_LABELS: team}
---
apiVersion: v1
kind: Secret
metadata:
  name: cnpg-webhook-cert
  namespace: cnpg-system
  ownerReferences:
  - {apiVersion: apps/v1, kind: Deployment, name: cnpg-controller-manager, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Deployment/cnpg-controller-manager}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: cnpg-ca-secret
  namespace: cnpg-system
  ownerReferences:
  - {apiVersion: apps/v1, kind: Deployment, name: cnpg-controller-manager, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Deployment/cnpg-controller-manager}
stringData: {ca.crt: dummy, ca.key: dummy}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: orders, namespace: cnpg-databases}
spec:
  instances: 3
  storage: {size: 1Gi}
  imagePullSecrets:
  - {name: pg-registry}
  bootstrap:
    initdb: {database: shop, owner: shop}
  managed:
    roles:
    - name: reporting
      login: true
      passwordSecret: {name: reporting-password}
  monitoring:
    customQueriesSecret:
    - {name: private-queries, key: queries}
    customQueriesConfigMap:
    - {name: extra-queries, key: queries}
  backup:
    barmanObjectStore:
      destinationPath: s3://backups/pg
      endpointCA: {name: minio-ca, key: ca.crt}
      s3Credentials:
        accessKeyId: {name: aws-creds, key: ID}
        secretAccessKey: {name: aws-creds, key: KEY}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: ledger, namespace: cnpg-databases}
spec:
  instances: 2
  storage: {size: 1Gi}
  enableSuperuserAccess: true
  superuserSecret: {name: ledger-admin}
  certificates: {serverTLSSecret: ledger-server-cert, serverCASecret: company-ca}
  bootstrap:
    initdb:
      database: ledger
      owner: ledger
      secret: {name: ledger-owner}
      import:
        type: microservice
        databases: [ledger]
        source: {externalCluster: legacy}
  externalClusters:
  - name: legacy
    connectionParameters: {host: old.example.com, user: postgres}
    password: {name: legacy-login, key: password}
    sslRootCert: {name: legacy-root, key: ca.crt}
---
apiVersion: postgresql.cnpg.io/v1
kind: Pooler
metadata: {name: orders-rw-pool, namespace: cnpg-databases}
spec:
  cluster: {name: orders}
  instances: 1
  type: rw
  pgbouncer: {poolMode: session}
---
apiVersion: postgresql.cnpg.io/v1
kind: ScheduledBackup
metadata: {name: nightly, namespace: cnpg-databases}
spec:
  schedule: 0 0 2 * * *
  cluster: {name: orders}
---
apiVersion: postgresql.cnpg.io/v1
kind: Database
metadata: {name: analytics, namespace: cnpg-databases}
spec:
  name: analytics
  owner: reporting
  cluster: {name: orders}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: extra-queries, namespace: cnpg-databases}
data: {queries: ''}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: cnpg-databases}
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
        - name: DATABASE_URL
          valueFrom:
            secretKeyRef: {name: orders-app, key: uri}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: orders
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
imagePullSecrets:
- {name: pg-registry}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: orders
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get, watch]
  resourceNames: [orders-app, orders-ca, orders-replication, orders-server, orders-superuser, aws-creds, minio-ca, private-queries, reporting-password]
- apiGroups: ['']
  resources: [configmaps]
  verbs: [get, watch]
  resourceNames: [orders, extra-queries]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: orders
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: orders}
subjects:
- {kind: ServiceAccount, name: orders, namespace: cnpg-databases}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ledger
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: ledger, uid: OWNER, controller: true}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ledger
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: ledger, uid: OWNER, controller: true}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get, watch]
  resourceNames: [ledger-admin, ledger-ca, ledger-owner, ledger-replication, ledger-server-cert, company-ca, legacy-login, legacy-root]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ledger
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: ledger, uid: OWNER, controller: true}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ledger}
subjects:
- {kind: ServiceAccount, name: ledger, namespace: cnpg-databases}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: orders-rw-pool
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Pooler, name: orders-rw-pool, uid: OWNER, controller: true}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: orders-rw-pool
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Pooler, name: orders-rw-pool, uid: OWNER, controller: true}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get, watch]
  resourceNames: [orders-pooler, orders-ca, orders-server]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: orders-rw-pool
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Pooler, name: orders-rw-pool, uid: OWNER, controller: true}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: orders-rw-pool}
subjects:
- {kind: ServiceAccount, name: orders-rw-pool, namespace: cnpg-databases}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders-app
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: orders, app.kubernetes.io/managed-by: cloudnative-pg, cnpg.io/reload: 'true', cnpg.io/userType: app}
  annotations: {test.coffer.dev/users: 'Cluster/orders,Deployment/shop,ServiceAccount/orders'}
type: kubernetes.io/basic-auth
stringData: {uri: dummy, username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders-ca
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: orders, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders,ServiceAccount/orders-rw-pool'}
stringData: {ca.crt: dummy, ca.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders-server
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: orders, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders,ServiceAccount/orders-rw-pool'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders-replication
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: orders, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders-pooler
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: orders, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders-rw-pool'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: pg-registry
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: reporting-password
  namespace: cnpg-databases
  labels: {cnpg.io/reload: 'true'}
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
type: kubernetes.io/basic-auth
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: private-queries
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
stringData: {queries: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: minio-ca
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: aws-creds
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/orders,ServiceAccount/orders'}
stringData: {ID: dummy, KEY: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-ca
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: ledger, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: ledger, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
stringData: {ca.crt: dummy, ca.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-replication
  namespace: cnpg-databases
  ownerReferences:
  - {apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: ledger, uid: OWNER, controller: true}
  labels: {cnpg.io/cluster: ledger, app.kubernetes.io/managed-by: cloudnative-pg}
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-admin
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
type: kubernetes.io/basic-auth
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-owner
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
type: kubernetes.io/basic-auth
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-server-cert
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: company-ca
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: legacy-login
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: legacy-root
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: 'Cluster/ledger,ServiceAccount/ledger'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: reporting
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: legacy
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders
  namespace: cnpg-databases
  annotations: {test.coffer.dev/users: ''}
