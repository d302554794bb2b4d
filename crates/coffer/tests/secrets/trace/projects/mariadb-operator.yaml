# MariaDB Operator 26.6 (8970edf8). Sources: docs/{tls,configuration}.md, examples/manifests, config/crd, the chart, generated names in api/ and the controllers. Model-labelled.
apiVersion: v1
kind: Namespace
metadata: {name: mariadb-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: mariadb}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dbop-cert-controller, namespace: mariadb-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: dbop-cert-controller}
  template:
    metadata:
      labels: {app: dbop-cert-controller}
    spec:
      containers:
      - name: main
        image: registry.example.com/dbop-cert-controller:1
        args: [cert-controller, --ca-secret-name=dbop-webhook-ca, --ca-secret-namespace=mariadb-system, --cert-secret-name=dbop-webhook-cert, --cert-secret-namespace=mariadb-system]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dbop-webhook, namespace: mariadb-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: dbop-webhook}
  template:
    metadata:
      labels: {app: dbop-webhook}
    spec:
      containers:
      - name: main
        image: registry.example.com/dbop-webhook:1
        volumeMounts:
        - {name: dbop-webhook-ca, mountPath: /mnt/dbop-webhook-ca}
        - {name: dbop-webhook-cert, mountPath: /mnt/dbop-webhook-cert}
      volumes:
      - name: dbop-webhook-ca
        secret: {secretName: dbop-webhook-ca}
      - name: dbop-webhook-cert
        secret: {secretName: dbop-webhook-cert}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: MariaDB
metadata: {name: shop, namespace: mariadb}
spec:
  storage: {size: 20Gi}
  rootPasswordSecretKeyRef: {name: shop-root, key: password, generate: true}
  database: catalog
  username: storefront
  passwordSecretKeyRef: {name: storefront-login, key: password}
  metrics:
    enabled: true
    passwordSecretKeyRef: {name: shop-metrics-password, key: password, generate: true}
  tls: {enabled: true}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: MariaDB, name: shop, uid: OWNER, controller: true}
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
        - name: MARIADB_ROOT_PASSWORD
          valueFrom:
            secretKeyRef: {name: shop-root, key: password}
        volumeMounts:
        - {name: pki, mountPath: /mnt/pki}
      volumes:
      - name: pki
        projected:
          sources:
          - secret: {name: shop-ca-bundle}
          - secret: {name: shop-server-cert}
          - secret: {name: shop-client-cert}
  serviceName: shop-internal
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: MariaDB
metadata: {name: ledger, namespace: mariadb}
spec:
  replicas: 3
  galera: {enabled: true}
  storage: {size: 50Gi}
  imagePullSecrets:
  - {name: regcred}
  rootPasswordSecretKeyRef: {name: ledger, key: password}
  myCnfConfigMapKeyRef: {name: ledger-tuning, key: my.cnf}
  tls:
    enabled: true
    serverCASecretRef: {name: company-ca}
    serverCertSecretRef: {name: ledger-serving}
  bootstrapFrom:
    s3:
      bucket: dumps
      endpoint: s3.example.com
      accessKeyIdSecretKeyRef: {name: dumps-access, key: id}
      secretAccessKeySecretKeyRef: {name: dumps-access, key: secret}
      tls:
        enabled: true
        caSecretKeyRef: {name: dumps-trust, key: ca.crt}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: ledger-tuning, namespace: mariadb}
data: {my.cnf: '[mariadb]'}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: MaxScale
metadata: {name: router, namespace: mariadb}
spec:
  mariaDbRef: {name: ledger}
  auth:
    generate: true
    adminPasswordSecretKeyRef: {name: router-console, key: password}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: User
metadata: {name: analyst, namespace: mariadb}
spec:
  mariaDbRef: {name: shop}
  passwordHashSecretKeyRef: {name: analyst-hash, key: hash}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: Grant
metadata: {name: analyst-read, namespace: mariadb}
spec:
  mariaDbRef: {name: shop}
  username: analyst
  database: catalog
  privileges: [SELECT]
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: Connection
metadata: {name: storefront, namespace: mariadb}
spec:
  mariaDbRef: {name: shop}
  username: storefront
  database: catalog
  secretName: storefront-dsn
  secretTemplate: {key: dsn}
  passwordSecretKeyRef: {name: storefront-login, key: password}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: Backup
metadata: {name: nightly, namespace: mariadb}
spec:
  mariaDbRef: {name: shop}
  storage:
    s3:
      bucket: dumps
      endpoint: s3.example.com
      accessKeyIdSecretKeyRef: {name: dumps-access, key: id}
      secretAccessKeySecretKeyRef: {name: dumps-access, key: secret}
      tls:
        enabled: true
        caSecretKeyRef: {name: dumps-trust, key: ca.crt}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: Restore
metadata: {name: rollback, namespace: mariadb}
spec:
  mariaDbRef: {name: shop}
  backupRef: {name: nightly}
---
apiVersion: k8s.mariadb.com/v1alpha1
kind: ExternalMariaDB
metadata: {name: warehouse, namespace: mariadb}
spec:
  host: warehouse.example.com
  username: manager
  passwordSecretKeyRef: {name: warehouse-login, key: password}
---
apiVersion: v1
kind: Secret
metadata:
  name: dbop-webhook-ca
  namespace: mariadb-system
  annotations: {test.coffer.dev/users: 'Deployment/dbop-cert-controller,Deployment/dbop-webhook'}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dbop-webhook-cert
  namespace: mariadb-system
  annotations: {test.coffer.dev/users: 'Deployment/dbop-cert-controller,Deployment/dbop-webhook'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-root
  namespace: mariadb
  annotations: {test.coffer.dev/users: 'MariaDB/shop,StatefulSet/shop'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-metrics-password
  namespace: mariadb
  annotations: {test.coffer.dev/users: MariaDB/shop}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-ca
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: MariaDB, name: shop, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: MariaDB/shop}
stringData: {ca.crt: dummy, ca.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-ca-bundle
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: MariaDB, name: shop, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'MariaDB/shop,StatefulSet/shop'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-server-cert
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: MariaDB, name: shop, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'MariaDB/shop,StatefulSet/shop'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-client-cert
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: MariaDB, name: shop, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'MariaDB/shop,StatefulSet/shop'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger
  namespace: mariadb
  annotations: {test.coffer.dev/users: MariaDB/ledger}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: regcred
  namespace: mariadb
  annotations: {test.coffer.dev/users: MariaDB/ledger}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: company-ca
  namespace: mariadb
  annotations: {test.coffer.dev/users: MariaDB/ledger}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-serving
  namespace: mariadb
  annotations: {test.coffer.dev/users: MariaDB/ledger}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: router-console
  namespace: mariadb
  annotations: {test.coffer.dev/users: MaxScale/router}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: analyst-hash
  namespace: mariadb
  annotations: {test.coffer.dev/users: User/analyst}
stringData: {hash: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: storefront-login
  namespace: mariadb
  annotations: {test.coffer.dev/users: 'MariaDB/shop,Connection/storefront'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: storefront-dsn
  namespace: mariadb
  ownerReferences:
  - {apiVersion: k8s.mariadb.com/v1alpha1, kind: Connection, name: storefront, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: Connection/storefront}
stringData: {dsn: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dumps-access
  namespace: mariadb
  annotations: {test.coffer.dev/users: 'Backup/nightly,MariaDB/ledger'}
stringData: {id: dummy, secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dumps-trust
  namespace: mariadb
  annotations: {test.coffer.dev/users: 'Backup/nightly,MariaDB/ledger'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: warehouse-login
  namespace: mariadb
  annotations: {test.coffer.dev/users: ExternalMariaDB/warehouse}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop
  namespace: mariadb
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: analyst
  namespace: mariadb
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: nightly
  namespace: mariadb
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: ledger-tuning
  namespace: mariadb
  annotations: {test.coffer.dev/users: ''}
