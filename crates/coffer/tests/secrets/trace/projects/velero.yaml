# Velero 1.18. Sources: site/content/docs/main (api-types/backupstoragelocation, locations, file-system-backup), pkg/install; resource-modifier and policy fields from the CRDs.
apiVersion: v1
kind: Namespace
metadata: {name: velero}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: velero, namespace: velero}
spec:
  replicas: 0
  selector:
    matchLabels: {app: velero}
  template:
    metadata:
      labels: {app: velero}
    spec:
      containers:
      - name: main
        image: registry.example.com/velero:1
        args: [server]
        env:
        - {name: AWS_SHARED_CREDENTIALS_FILE, value: /mnt/cloud-credentials/cloud}
        volumeMounts:
        - {name: cloud-credentials, mountPath: /mnt/cloud-credentials}
      imagePullSecrets:
      - {name: regcred}
      volumes:
      - name: cloud-credentials
        secret: {secretName: cloud-credentials}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-agent, namespace: velero}
spec:
  selector:
    matchLabels: {app: node-agent}
  template:
    metadata:
      labels: {app: node-agent}
    spec:
      containers:
      - name: main
        image: registry.example.com/node-agent:1
        args: [node-agent, server, --node-agent-configmap=node-agent-config]
        volumeMounts:
        - {name: cloud-credentials, mountPath: /mnt/cloud-credentials}
      nodeSelector: {example.com/none: 'true'}
      volumes:
      - name: cloud-credentials
        secret: {secretName: cloud-credentials}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: node-agent-config, namespace: velero}
data: {}
---
apiVersion: velero.io/v1
kind: BackupStorageLocation
metadata: {name: default, namespace: velero}
spec:
  provider: aws
  default: true
  objectStorage: {bucket: backups}
  config: {region: eu-west-1}
---
apiVersion: velero.io/v1
kind: BackupStorageLocation
metadata: {name: minio, namespace: velero}
spec:
  provider: aws
  objectStorage:
    bucket: onprem
    caCertRef: {name: minio-ca, key: ca.crt}
  credential: {name: minio-credentials, key: cloud}
  config: {region: minio, s3Url: 'https://minio.example.com'}
---
apiVersion: velero.io/v1
kind: BackupStorageLocation
metadata: {name: offsite, namespace: velero}
spec:
  provider: gcp
  objectStorage: {bucket: offsite}
  credential: {name: bsl-credentials, key: gcp}
---
apiVersion: velero.io/v1
kind: VolumeSnapshotLocation
metadata: {name: ebs, namespace: velero}
spec:
  provider: aws
  config: {region: eu-west-1}
  credential: {name: snapshot-credentials, key: aws}
---
apiVersion: velero.io/v1
kind: Schedule
metadata: {name: daily, namespace: velero}
spec:
  schedule: 0 3 * * *
  template:
    includedNamespaces: [shop]
    storageLocation: minio
    volumeSnapshotLocations: [ebs]
    resourcePolicy: {kind: configmap, name: volume-policy}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: volume-policy, namespace: velero}
data: {}
---
apiVersion: velero.io/v1
kind: Backup
metadata: {name: before-upgrade, namespace: velero}
spec:
  includedNamespaces: [shop]
  includedResources: [secrets, configmaps]
  storageLocation: offsite
---
apiVersion: velero.io/v1
kind: Restore
metadata: {name: drill, namespace: velero}
spec: {backupName: before-upgrade}
---
apiVersion: velero.io/v1
kind: BackupRepository
metadata: {name: shop-minio-kopia, namespace: velero}
spec: {backupStorageLocation: minio, volumeNamespace: shop, repositoryType: kopia, maintenanceFrequency: 1h0m0s, resticIdentifier: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: cloud-credentials
  namespace: velero
  labels: {component: velero}
  annotations: {test.coffer.dev/users: 'Deployment/velero,DaemonSet/node-agent'}
stringData: {cloud: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: regcred
  namespace: velero
  annotations: {test.coffer.dev/users: Deployment/velero}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: velero-repo-credentials
  namespace: velero
  annotations: {test.coffer.dev/users: convention}
stringData: {repository-password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: minio-ca
  namespace: velero
  annotations: {test.coffer.dev/users: BackupStorageLocation/minio}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: minio-credentials
  namespace: velero
  annotations: {test.coffer.dev/users: BackupStorageLocation/minio}
stringData: {cloud: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: bsl-credentials
  namespace: velero
  annotations: {test.coffer.dev/users: BackupStorageLocation/offsite}
stringData: {gcp: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: snapshot-credentials
  namespace: velero
  annotations: {test.coffer.dev/users: VolumeSnapshotLocation/ebs}
stringData: {aws: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: minio
  namespace: velero
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: volume-policy
  namespace: velero
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: offsite
  namespace: velero
  annotations: {test.coffer.dev/users: ''}
