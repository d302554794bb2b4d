# Rook after 1.20 (d0c3b9ce6). Sources: Documentation/{CRDs,Storage-Configuration}, deploy/examples, generated names in pkg/operator; bucket Secret owner and some data keys from memory. Model-labelled.
apiVersion: v1
kind: Namespace
metadata: {name: rook-ceph}
---
apiVersion: v1
kind: Namespace
metadata: {name: rook-apps}
---
apiVersion: ceph.rook.io/v1
kind: CephCluster
metadata: {name: depot, namespace: rook-ceph}
spec:
  cephVersion: {image: 'registry.example.com/ceph:v19'}
  dataDirHostPath: /var/lib/depot
  mon: {count: 3}
  dashboard: {enabled: true}
  cephConfigFromSecret:
    mgr:
      mgr/dashboard/GRAFANA_API_PASSWORD: {name: charts-login, key: password}
  security:
    kms:
      tokenSecretName: vault-access
      connectionDetails: {KMS_PROVIDER: vault, VAULT_ADDR: 'https://vault.example.com', VAULT_BACKEND_PATH: disks, VAULT_SECRET_ENGINE: kv, VAULT_CACERT: vault-trust}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: toolbox, namespace: rook-ceph}
spec:
  replicas: 0
  selector:
    matchLabels: {app: toolbox}
  template:
    metadata:
      labels: {app: toolbox}
    spec:
      containers:
      - name: main
        image: registry.example.com/toolbox:1
        volumeMounts:
        - {name: rook-ceph-mon, mountPath: /mnt/rook-ceph-mon}
      volumes:
      - name: rook-ceph-mon
        secret: {secretName: rook-ceph-mon}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: rook-ceph-mgr-a
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: rook-ceph-mgr-a}
  template:
    metadata:
      labels: {app: rook-ceph-mgr-a}
    spec:
      containers:
      - name: main
        image: registry.example.com/rook-ceph-mgr-a:1
        volumeMounts:
        - {name: rook-ceph-mgr-a-keyring, mountPath: /mnt/rook-ceph-mgr-a-keyring}
      volumes:
      - name: rook-ceph-mgr-a-keyring
        secret: {secretName: rook-ceph-mgr-a-keyring}
---
apiVersion: ceph.rook.io/v1
kind: CephBlockPool
metadata: {name: volumes, namespace: rook-ceph}
spec:
  replicated: {size: 3}
  mirroring:
    enabled: true
    mode: image
    peers:
      secretNames: [north-site]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: depot-block}
provisioner: rook-ceph.rbd.csi.ceph.com
parameters: {clusterID: rook-ceph, pool: volumes, csi.storage.k8s.io/provisioner-secret-name: rook-csi-rbd-provisioner, csi.storage.k8s.io/provisioner-secret-namespace: rook-ceph,
  csi.storage.k8s.io/controller-expand-secret-name: rook-csi-rbd-provisioner, csi.storage.k8s.io/controller-expand-secret-namespace: rook-ceph, csi.storage.k8s.io/node-stage-secret-name: rook-csi-rbd-node,
  csi.storage.k8s.io/node-stage-secret-namespace: rook-ceph}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: depot-snapshots}
driver: rook-ceph.rbd.csi.ceph.com
deletionPolicy: Retain
parameters: {clusterID: rook-ceph, csi.storage.k8s.io/snapshotter-secret-name: rook-csi-rbd-provisioner, csi.storage.k8s.io/snapshotter-secret-namespace: rook-ceph}
---
apiVersion: ceph.rook.io/v1
kind: CephObjectStore
metadata: {name: media, namespace: rook-ceph}
spec:
  metadataPool:
    replicated: {size: 3}
  dataPool:
    replicated: {size: 3}
  gateway: {instances: 2, securePort: 443, sslCertificateRef: media-https, caBundleRef: company-roots}
---
apiVersion: ceph.rook.io/v1
kind: CephObjectStoreUser
metadata: {name: uploader, namespace: rook-ceph}
spec:
  store: media
  keys:
  - accessKeyRef: {name: uploader-pair, key: id}
    secretKeyRef: {name: uploader-pair, key: secret}
---
apiVersion: ceph.rook.io/v1
kind: CephObjectRealm
metadata: {name: europe, namespace: rook-ceph}
spec:
  pull: {endpoint: 'https://north.example.com'}
---
apiVersion: ceph.rook.io/v1
kind: CephBucketTopic
metadata: {name: uploads, namespace: rook-ceph}
spec:
  objectStoreName: media
  objectStoreNamespace: rook-ceph
  endpoint:
    kafka:
      uri: kafka://kafka.example.com:9093
      useSSL: true
      userSecretRef: {name: kafka-login, key: user}
      passwordSecretRef: {name: kafka-login, key: password}
---
apiVersion: ceph.rook.io/v1
kind: CephClient
metadata: {name: hypervisor, namespace: rook-ceph}
spec:
  caps: {mon: profile rbd, osd: profile rbd pool=volumes}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: depot-buckets}
provisioner: rook-ceph.ceph.rook.io/bucket
parameters: {objectStoreName: media, objectStoreNamespace: rook-ceph}
---
apiVersion: objectbucket.io/v1alpha1
kind: ObjectBucketClaim
metadata: {name: photos, namespace: rook-apps}
spec: {generateBucketName: photos, storageClassName: depot-buckets}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gallery, namespace: rook-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: gallery}
  template:
    metadata:
      labels: {app: gallery}
    spec:
      containers:
      - name: main
        image: registry.example.com/gallery:1
        envFrom:
        - secretRef: {name: photos}
---
apiVersion: v1
kind: Secret
metadata:
  name: charts-login
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephCluster/depot}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: vault-access
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephCluster/depot}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: vault-trust
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephCluster/depot}
stringData: {cert: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-ceph-mon
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'CephCluster/depot,Deployment/toolbox'}
type: kubernetes.io/rook
stringData: {fsid: dummy, ceph-username: dummy, ceph-secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-ceph-mgr-a-keyring
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'CephCluster/depot,Deployment/rook-ceph-mgr-a'}
type: kubernetes.io/rook
stringData: {keyring: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-ceph-dashboard-password
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: CephCluster/depot}
type: kubernetes.io/rook
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: north-site
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephBlockPool/volumes}
stringData: {token: dummy, pool: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-csi-rbd-provisioner
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'CephCluster/depot,StorageClass/depot-block,VolumeSnapshotClass/depot-snapshots'}
type: kubernetes.io/rook
stringData: {userID: dummy, userKey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-csi-rbd-node
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephCluster, name: depot, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'CephCluster/depot,StorageClass/depot-block'}
type: kubernetes.io/rook
stringData: {userID: dummy, userKey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: media-https
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephObjectStore/media}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: company-roots
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephObjectStore/media}
stringData: {cabundle: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: uploader-pair
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephObjectStoreUser/uploader}
stringData: {id: dummy, secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-ceph-object-user-media-uploader
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephObjectStoreUser, name: uploader, uid: OWNER, controller: true}
  labels: {app: rook-ceph-rgw, user: uploader, rook_cluster: rook-ceph, rook_object_store: media}
  annotations: {test.coffer.dev/users: CephObjectStoreUser/uploader}
type: kubernetes.io/rook
stringData: {AccessKey: dummy, SecretKey: dummy, Endpoint: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: europe-keys
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephObjectRealm/europe}
stringData: {access-key: dummy, secret-key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: kafka-login
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: CephBucketTopic/uploads}
stringData: {user: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-ceph-client-hypervisor
  namespace: rook-ceph
  ownerReferences:
  - {apiVersion: ceph.rook.io/v1, kind: CephClient, name: hypervisor, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: CephClient/hypervisor}
type: kubernetes.io/rook
stringData: {hypervisor: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: media
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: volumes
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: disks
  namespace: rook-ceph
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: photos
  namespace: rook-apps
  ownerReferences:
  - {apiVersion: objectbucket.io/v1alpha1, kind: ObjectBucketClaim, name: photos, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'ObjectBucketClaim/photos,Deployment/gallery'}
stringData: {AWS_ACCESS_KEY_ID: dummy, AWS_SECRET_ACCESS_KEY: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rook-csi-rbd-node
  namespace: rook-apps
  annotations: {test.coffer.dev/users: ''}
