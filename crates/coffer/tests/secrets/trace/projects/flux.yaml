# Flux (source, kustomize, notification 1.9; helm 1.6; image 1.2). Pages: docs/spec of each controller (gitrepositories, ocirepositories, helmrepositories, buckets, kustomizations, helmreleases, providers, receivers, imagerepositories).
apiVersion: v1
kind: Namespace
metadata: {name: flux-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: flux-apps}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: flux-system, namespace: flux-system}
spec:
  interval: 1m
  url: ssh://git@git.example.com/fleet
  ref: {branch: main}
  secretRef: {name: flux-system}
  verify:
    mode: HEAD
    secretRef: {name: pgp-public-keys}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: {name: platform, namespace: flux-system}
spec:
  interval: 5m
  url: oci://registry.example.com/platform
  ref: {tag: stable}
  serviceAccountName: oci-puller
  certSecretRef: {name: registry-ca}
  verify:
    provider: cosign
    secretRef: {name: cosign-pub}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: oci-puller, namespace: flux-system}
imagePullSecrets:
- {name: regcred}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: Bucket
metadata: {name: artifacts, namespace: flux-system}
spec:
  interval: 5m
  endpoint: minio.example.com
  bucketName: artifacts
  secretRef: {name: minio-credentials}
  proxySecretRef: {name: egress-proxy}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: apps, namespace: flux-system}
spec:
  interval: 10m
  prune: true
  path: ./apps
  sourceRef: {kind: GitRepository, name: flux-system}
  decryption:
    provider: sops
    secretRef: {name: sops-age}
  postBuild:
    substituteFrom:
    - {kind: ConfigMap, name: cluster-settings}
    - {kind: Secret, name: cluster-secrets}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: staging, namespace: flux-system}
spec:
  interval: 10m
  prune: true
  sourceRef: {kind: OCIRepository, name: platform}
  dependsOn:
  - {name: apps}
  kubeConfig:
    secretRef: {name: staging-kubeconfig}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: cluster-settings, namespace: flux-system}
data: {region: north}
---
apiVersion: notification.toolkit.fluxcd.io/v1beta3
kind: Provider
metadata: {name: slack, namespace: flux-system}
spec:
  type: slack
  channel: deploys
  secretRef: {name: slack-url}
---
apiVersion: notification.toolkit.fluxcd.io/v1beta3
kind: Alert
metadata: {name: on-call, namespace: flux-system}
spec:
  providerRef: {name: slack}
  eventSeverity: error
  eventSources:
  - {kind: Kustomization, name: apps}
---
apiVersion: notification.toolkit.fluxcd.io/v1
kind: Receiver
metadata: {name: github, namespace: flux-system}
spec:
  type: github
  events: [ping, push]
  secretRef: {name: webhook-token}
  resources:
  - {kind: GitRepository, name: flux-system}
---
apiVersion: image.toolkit.fluxcd.io/v1
kind: ImageRepository
metadata: {name: podinfo, namespace: flux-system}
spec:
  interval: 5m
  image: registry.example.com/podinfo
  secretRef: {name: regcred}
---
apiVersion: image.toolkit.fluxcd.io/v1
kind: ImageUpdateAutomation
metadata: {name: fleet, namespace: flux-system}
spec:
  interval: 30m
  sourceRef: {kind: GitRepository, name: flux-system}
  git:
    commit:
      author: {email: bot@example.com}
      signingKey:
        secretRef: {name: signing-key}
---
apiVersion: v1
kind: Secret
metadata:
  name: flux-system
  namespace: flux-system
  annotations: {test.coffer.dev/users: GitRepository/flux-system}
stringData: {identity: dummy, known_hosts: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: pgp-public-keys
  namespace: flux-system
  annotations: {test.coffer.dev/users: GitRepository/flux-system}
stringData: {dev.asc: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: registry-ca
  namespace: flux-system
  annotations: {test.coffer.dev/users: OCIRepository/platform}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: cosign-pub
  namespace: flux-system
  annotations: {test.coffer.dev/users: OCIRepository/platform}
stringData: {cosign.pub: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: regcred
  namespace: flux-system
  annotations: {test.coffer.dev/users: 'ServiceAccount/oci-puller,ImageRepository/podinfo'}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: minio-credentials
  namespace: flux-system
  annotations: {test.coffer.dev/users: Bucket/artifacts}
stringData: {accesskey: dummy, secretkey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: egress-proxy
  namespace: flux-system
  annotations: {test.coffer.dev/users: Bucket/artifacts}
stringData: {address: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: sops-age
  namespace: flux-system
  annotations: {test.coffer.dev/users: Kustomization/apps}
stringData: {age.agekey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: cluster-secrets
  namespace: flux-system
  annotations: {test.coffer.dev/users: Kustomization/apps}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: staging-kubeconfig
  namespace: flux-system
  annotations: {test.coffer.dev/users: Kustomization/staging}
stringData: {value: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: slack-url
  namespace: flux-system
  annotations: {test.coffer.dev/users: Provider/slack}
stringData: {address: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: webhook-token
  namespace: flux-system
  annotations: {test.coffer.dev/users: Receiver/github}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: signing-key
  namespace: flux-system
  annotations: {test.coffer.dev/users: ImageUpdateAutomation/fleet}
stringData: {git.asc: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: slack
  namespace: flux-system
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: cluster-settings
  namespace: flux-system
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: HelmRepository
metadata: {name: charts, namespace: flux-apps}
spec:
  interval: 1h
  url: https://charts.example.com
  secretRef: {name: charts-auth}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: podinfo, namespace: flux-apps}
spec:
  interval: 10m
  chart:
    spec:
      chart: podinfo
      sourceRef: {kind: HelmRepository, name: charts}
  valuesFrom:
  - {kind: ConfigMap, name: podinfo-defaults}
  - {kind: Secret, name: podinfo-values}
  values:
    redis:
      auth: {existingSecret: podinfo-redis}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: podinfo-defaults, namespace: flux-apps}
data: {values.yaml: 'replicaCount: 2'}
---
apiVersion: v1
kind: Secret
metadata:
  name: charts-auth
  namespace: flux-apps
  annotations: {test.coffer.dev/users: HelmRepository/charts}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: podinfo-values
  namespace: flux-apps
  annotations: {test.coffer.dev/users: HelmRelease/podinfo}
stringData: {values.yaml: '{}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: podinfo-redis
  namespace: flux-apps
  annotations: {test.coffer.dev/users: HelmRelease/podinfo}
stringData: {redis-password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: sh.helm.release.v1.podinfo.v1
  namespace: flux-apps
  labels: {owner: helm, name: podinfo, status: deployed, version: '1'}
  annotations: {test.coffer.dev/users: label}
type: helm.sh/release.v1
stringData: {release: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: podinfo
  namespace: flux-apps
  annotations: {test.coffer.dev/users: ''}
