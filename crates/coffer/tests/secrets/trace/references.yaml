# Objects in the namespace "references" that name the Secret "db". The decoys name something else.
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec: {containers: [{name: c, image: app, envFrom: [{secretRef: {name: db}}]}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: 0 3 * * *
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: c, image: app}]
          volumes: [{name: v, csi: {driver: example.com, nodePublishSecretRef: {name: db}}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: puller}
imagePullSecrets: [{name: db}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  defaultBackend: {service: {name: web, port: {number: 80}}}
  tls: [{secretName: db}, {secretName: absent}]
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  csi: {driver: example.com, volumeHandle: h, nodeStageSecretRef: {name: db, namespace: references}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: example.com
parameters:
  csi.storage.k8s.io/provisioner-secret-name: db
  csi.storage.k8s.io/provisioner-secret-namespace: references
---
apiVersion: external-secrets.io/v1
kind: ClusterSecretStore
metadata: {name: vault}
spec:
  provider:
    vault: {server: https://vault.invalid, auth: {tokenSecretRef: {name: db, namespace: references, key: a}}}
---
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: decoy}
spec:
  provider:
    vault:
      server: https://vault.invalid
      caProvider: {type: ConfigMap, name: db, key: a}
      auth: {kubernetes: {mountPath: k, role: r, serviceAccountRef: {name: db}}}
---
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: by-name}
spec: {secretStoreRefs: [{name: decoy}], selector: {secret: {name: db}}}
---
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: by-label}
spec: {secretStoreRefs: [{name: decoy}], selector: {secret: {selector: {matchLabels: {push: always}}}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gateways.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: unapproved}
spec:
  group: gateway.networking.k8s.io
  names: {kind: Gateway, plural: gateways}
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
