# The objects that record.py stores in a release's data directory.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Namespace
  metadata: {name: team, labels: {fixture: "true"}}
- apiVersion: v1
  kind: Secret
  metadata: {name: plain-text, labels: {fixture: "true"}}
  stringData: {password: correct horse, unicode: grüß, empty: ""}
- apiVersion: v1
  kind: Secret
  metadata: {name: binary, labels: {fixture: "true"}}
  immutable: true
  data: {bytes: AAEC/f7/}
- apiVersion: v1
  kind: Secret
  metadata: {name: login, labels: {fixture: "true"}}
  type: kubernetes.io/basic-auth
  stringData: {username: a, password: b}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: settings, labels: {fixture: "true"}}
  data: {a: b}
  binaryData: {c: AP8=}
- apiVersion: v1
  kind: ServiceAccount
  metadata: {name: app, labels: {fixture: "true"}}
  imagePullSecrets: [{name: login}]
- apiVersion: v1
  kind: Service
  metadata: {name: web, labels: {fixture: "true"}}
  spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: web, labels: {fixture: "true"}}
  spec:
    nodeName: coffer
    serviceAccountName: app
    volumes: [{name: v, secret: {secretName: db}}]
    containers: [{name: app, image: app, volumeMounts: [{name: v, mountPath: /v}]}]
- apiVersion: v1
  kind: Pod
  metadata: {name: missing-key, labels: {fixture: "true"}}
  spec:
    nodeName: coffer
    serviceAccountName: app
    volumes: [{name: v, secret: {secretName: login, items: [{key: absent, path: a}]}}]
    containers: [{name: app, image: app, volumeMounts: [{name: v, mountPath: /v}]}]
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: disk, labels: {fixture: "true"}}
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
- apiVersion: v1
  kind: LimitRange
  metadata: {name: limits, labels: {fixture: "true"}}
  spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 5Gi}}]}
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: quota, labels: {fixture: "true"}}
  spec: {hard: {replicationcontrollers: "3"}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, labels: {fixture: "true"}}
  spec:
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: app, image: app}]}}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: web, labels: {fixture: "true"}}
  spec:
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: app, image: app}]}}
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: web, labels: {fixture: "true"}}
  spec:
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: app, image: app}]}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: nightly, labels: {fixture: "true"}}
  spec:
    schedule: 0 3 * * *
    jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: web, labels: {fixture: "true"}}
  spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: web, labels: {fixture: "true"}}
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: closed, labels: {fixture: "true"}}
  spec: {podSelector: {}}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: web, labels: {fixture: "true"}}
  spec: {minAvailable: 50%}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: fast, labels: {fixture: "true"}}
  provisioner: example.com/fast
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata: {name: high, labels: {fixture: "true"}}
  value: 1000
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: {name: leader, labels: {fixture: "true"}}
  spec: {holderIdentity: a, renewTime: "2020-01-02T03:04:05.678901Z"}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: {name: reader, labels: {fixture: "true"}}
  rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: reader, labels: {fixture: "true"}}
  roleRef: {kind: Role, name: reader}
  subjects: [{kind: ServiceAccount, name: app}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: {name: frozen, labels: {fixture: "true"}}
  spec:
    matchConstraints: {resourceRules: [{apiGroups: [example.com], apiVersions: [v1], operations: [UPDATE], resources: [widgets]}]}
    validations: [{expression: "false", reason: Forbidden}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata: {name: frozen, labels: {fixture: "true"}}
  spec: {policyName: frozen, validationActions: [Deny]}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: widgets.example.com, labels: {fixture: "true"}}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: widgets, kind: Widget}
    versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
- apiVersion: example.com/v1
  kind: Widget
  metadata: {name: one, labels: {fixture: "true"}}
  spec: {values: [true, -1, 1.5, ü, {a: b}]}
- apiVersion: external-secrets.io/v1
  kind: SecretStore
  metadata: {name: fake, labels: {fixture: "true"}}
  spec: {provider: {fake: {data: [{key: db, value: battery staple}]}}}
- apiVersion: external-secrets.io/v1
  kind: ClusterSecretStore
  metadata: {name: fake, labels: {fixture: "true"}}
  spec: {provider: {fake: {data: [{key: db, value: battery staple}]}}}
- apiVersion: external-secrets.io/v1
  kind: ExternalSecret
  metadata: {name: db, labels: {fixture: "true"}}
  spec:
    secretStoreRef: {name: fake}
    data: [{secretKey: password, remoteRef: {key: db}}]
- apiVersion: generators.external-secrets.io/v1alpha1
  kind: Password
  metadata: {name: token, labels: {fixture: "true"}}
  spec: {length: 16, noUpper: false, allowRepeat: true}
# An upgrade must not generate this value again.
- apiVersion: external-secrets.io/v1
  kind: ExternalSecret
  metadata: {name: generated, labels: {fixture: "true"}}
  spec:
    refreshInterval: "0"
    target: {template: {metadata: {labels: {fixture: "true"}}, data: {token: "t-{{ .password }}"}}}
    dataFrom: [{sourceRef: {generatorRef: {apiVersion: generators.external-secrets.io/v1alpha1, kind: Password, name: token}}}]
- apiVersion: external-secrets.io/v1
  kind: ExternalSecret
  metadata: {name: rotated, labels: {fixture: "true"}, annotations: {coffer.dev/retire: when-unused}}
  spec:
    refreshInterval: 876000h
    dataFrom: [{sourceRef: {generatorRef: {apiVersion: generators.external-secrets.io/v1alpha1, kind: Password, name: token}}}]
- apiVersion: external-secrets.io/v1
  kind: ExternalSecret
  metadata: {name: broken, labels: {fixture: "true"}}
  spec:
    secretStoreRef: {name: fake, kind: ClusterSecretStore}
    data: [{secretKey: password, remoteRef: {key: absent}}]
- apiVersion: external-secrets.io/v1
  kind: SecretStore
  metadata: {name: unhealthy, labels: {fixture: "true"}}
  spec: {provider: {fake: {data: [], validationResult: 2}}}
# The certificate is valid for more than 7,000 years.
- apiVersion: v1
  kind: Secret
  metadata: {name: tls, labels: {fixture: "true"}}
  type: kubernetes.io/tls
  stringData:
    tls.key: ""
    tls.crt: |
      -----BEGIN CERTIFICATE-----
      MIIBWzCCAQ2gAwIBAgIUVCbeVPUl9SZuqv6aYyRrDNVaApEwBQYDK2VwMBYxFDAS
      BgNVBAMMC3dlYi5leGFtcGxlMCAXDTI2MTIyNzA1MDYwN1oYDzk5NjYxMjAyMDUw
      NjA3WjAWMRQwEgYDVQQDDAt3ZWIuZXhhbXBsZTAqMAUGAytlcAMhAFfAzQzMsofO
      CbNRi1pZmIXYDRcN5U5dTWWyOuMFyLh0o2swaTAdBgNVHQ4EFgQUIeN/cR1Pc6qm
      sTbOFQdo++2qyQIwHwYDVR0jBBgwFoAUIeN/cR1Pc6qmsTbOFQdo++2qyQIwDwYD
      VR0TAQH/BAUwAwEB/zAWBgNVHREEDzANggt3ZWIuZXhhbXBsZTAFBgMrZXADQQD6
      zY3HUh6Xa2gCtMJzN3ozjdSauMxRHzUkgtDIaX0SFthOuF/TQEKuPk+lq+ygvonN
      um3wDLTqoF1C90EEbRcD
      -----END CERTIFICATE-----
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: tls, labels: {fixture: "true"}}
  spec: {tls: [{hosts: [web.example], secretName: tls}], defaultBackend: {service: {name: web, port: {number: 80}}}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: worker, labels: {fixture: "true"}}
  spec:
    selector: {matchLabels: {app: worker}}
    template:
      metadata: {labels: {app: worker}}
      spec: {containers: [{name: app, image: app, envFrom: [{secretRef: {name: generated}}]}]}
