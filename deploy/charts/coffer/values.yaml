# The top level configures the operator. The values of the External Secrets Operator's (ESO's) chart keep their names
# and meanings, and the containers keep their names. These differ:
# - leaderElect, livenessProbe and readinessProbe are on by default, and securityContext.runAsUser is 65532.
# - concurrent applies to each store.
# - extraArgs passes false and 0 as values, where ESO's chart passes the bare flag.
# - webhook.metrics.service is a Service of its own, FULLNAME-webhook-metrics.
# - A replicaCount above 1 elects a leader even without leaderElect. With rbac.create=false, it is rejected.
# - image.flavour is rejected.
# - extendedMetricLabels is ignored with a note. So are crds.conversion.enabled if installCRDs is true, and a
#   webhook.image or certController.image that names an image `external-secrets` other than image.repository.
# - enableHTTP2, vault.* and certController.enablePartialCache have no effect: metrics and webhooks use HTTP/1.1, each
#   store keeps its client and token for up to an hour, and only metadata is cached.
#
# FULLNAME is the name of the operator's Deployment.
# null restores a default, except that a boolean becomes false, a list other than trustedNamespaces becomes empty, and
# a security context, node selector, lifecycle or optional duration is removed.
# The schema checks the names directly under `resources`, but not the content of Kubernetes' other types.
# All pods but those of the key agent and the Bitwarden SDK server meet the Pod Security level `restricted`.
# In a clone, the chart has symbolic links into deploy/, so copy it with `helm package`. Helm's notices are harmless.
#
# The Bitwarden SDK server, the sidecar for 1Password, the NetworkPolicies, and the objects for cert-manager, the
# Prometheus Operator, Grafana and OpenShift are rendered in tests, but not run against those products.

# A published chart names its release's image here, by a digest that another repository or tag drops.
# In a clone, build one with `cargo xtask dist`.
image:
  repository: coffer
  # Defaults to the chart's appVersion.
  tag: ""
  # sha256:…; pins the image.
  digest: ""
  pullPolicy: IfNotPresent

# Rejects the unknown values that ESO's chart ignores, instead of listing them in the release's notes.
# Helm prints no notes for a dependency, so the Deployments list them in the annotation coffer.dev/ignored-values.
strictValues: false

nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
commonLabels: {}
# More manifests, as objects or strings. They are rendered as templates, and deleted with the release.
# They can read any value, and call ESO's named templates in templates/_eso.tpl, such as external-secrets.fullname.
extraObjects: []

# Used by each component that has no value of its own.
global:
  # Replaces every image's repository.
  repository: ""
  affinity: {}
  hostAliases: []
  imagePullSecrets: []
  nodeSelector: {}
  podAnnotations: {}
  podLabels: {}
  tolerations: []
  topologySpreadConstraints: []
  compatibility:
    openshift:
      # Leaves user and group IDs to the platform: auto (on OpenShift), force or disabled.
      adaptSecurityContext: auto

# Installs and upgrades the CRDs. The chart never deletes one, because that would delete the Secrets of its objects: each
# has helm.sh/resource-policy=keep, and Prune=false for Argo CD. To adopt existing CRDs, add Helm's annotation first,
# or undoing a failed upgrade would delete them. It does not protect them from an uninstall of ESO's release.
installCRDs: true
crds:
  createClusterExternalSecret: true
  createClusterGenerator: true
  createClusterPushSecret: true
  createClusterSecretStore: true
  createPushSecret: true
  createSecretStore: true
  annotations: {}
  # Whether v1beta1 is served. Without a value, it is served where the installed CRDs serve it.
  # Before you set false, move every Helm release to v1: Helm cannot upgrade one with a version that is not served.
  unsafeServeV1Beta1: null
  # Refuses an upgrade that would delete a CRD of ESO's release. The check needs permission to get CRDs,
  # and to list them in order to notice a kind that only a newer ESO has. Turn it off for a release without that.
  # Argo CD does not allow it, so there the chart refuses to leave out any CRD that the cluster has.
  checkOnUpgrade: true
  # Keeps the fields of installed CRDs that the chart's lack. Without this, every object loses those fields.
  # Under Argo CD, which hides the installed CRDs, it lets ESO's kinds accept any field. They then lose the defaults and
  # enumerated values of a newer ESO, and keep the defaults of ESO 0.16 only while v1beta1 is served.
  keepInstalledFields: true
  conversion:
    # With installCRDs=false: lets the certcontroller maintain the conversion webhook of your own CRDs.
    enabled: false

createOperator: true
# Without a value, it is on if the chart creates the role for the Lease, and with restarts or rotations.
# With your own roles, let the operator and the certcontroller get, create, update and patch Leases in their namespace.
# Without an election, the old and the new pod overlap during an update, and rotations need a Lease of their own.
leaderElect: null
# Defaults to FULLNAME-controller. The certcontroller's Lease is FULLNAME-cert-controller.
leaderElectionID: ""
leaderElectionLeaseDuration: ""
leaderElectionRenewDeadline: ""
leaderElectionRetryPeriod: ""
controllerClass: ""
# ExternalSecrets reconciled at once for each store. extraArgs.concurrent-total limits all stores together.
concurrent: 16
storeRequeueInterval: ""
# Records remote versions and the time of each key's change in annotations, for `coffer trace`.
recordSourceVersions: true

# The namespaces that may use the operator's identity. The others are isolated. [] trusts none, and ['*'] all.
# null trusts the operator's own namespace and scopedNamespace. `coffer operator plan` prints the value that you need.
trustedNamespaces: null
# The hosts, as HOST or *.DOMAIN, that coffer.dev/check-login may name in an isolated namespace, besides its Services.
loginCheckHosts: []

# Serves one namespace with a Role instead of a ClusterRole. The cluster-scoped kinds are then not used.
scopedRBAC: false
# That namespace. Defaults to the release's.
scopedNamespace: ""

# A kind that is off is left out of the operator's role, unless another kind needs it.
processClusterExternalSecret: true
processClusterGenerator: true
processClusterPushSecret: true
processClusterStore: true
processPushSecret: true
processSecretStore: true

# Lets ExternalSecrets write ConfigMaps, and the kinds in `resources`: [{apiGroup, resources, verbs}].
genericTargets:
  enabled: false
  resources: []

# Restarts workloads that have Reloader's annotations and hold a stale key.
restarts:
  # Runs them in the operator. `restarter.create` runs them on their own, with the same values below.
  enabled: false
  # Also workloads without those annotations.
  unannotated: false
  # Also for changes of ConfigMaps.
  configMaps: false
  # Also for new versions in the mounts of the Secrets Store CSI driver.
  csi: false
  # Evicts pods where a rolling restart would not replace them.
  evict: false
  # Grants `create` on pods, for a dry run before a restart that stops a pod before its successor exists.
  # RBAC cannot limit that to dry runs. Without it, such a restart goes ahead, and its event says "not checked".
  checkAdmission: false
  # The workloads of one change that roll at once. With 0, all do and no failure stops them, as with Reloader.
  maxParallel: 1
  # These default to 10s, 5s, 1m and 30s.
  delay: ""
  interval: ""
  cooldown: ""
  probation: ""
  # Label selectors, such as team=shop, for namespaces and for Secrets and ConfigMaps.
  namespaceSelector: ""
  resourceSelector: ""
  ignoreNamespaces: []
  alerts:
    # A Secret whose key `url` is the URL of a webhook.
    urlSecretName: ""
    # chat or json.
    format: chat

# Restarts holders and revokes credentials for `coffer rotate`. `restarts.evict`, `maxParallel` and `probation` apply.
rotations:
  # The namespaces that may use it, or ["*"]. Each has to exist, and gets a Role that allows restarts.
  namespaces: []
  # A label selector for more namespaces, which need not exist yet, such as rotate=true.
  # RBAC cannot follow labels, so the operator may then restart workloads in every namespace.
  # It cannot be combined with limitSearch, scopedRBAC or scopedNamespace. In a namespace without the label,
  # `coffer rotate` is rejected. A refresh there still delivers a new value while fewer than four credentials are valid,
  # but nothing is restarted or revoked until the label returns, even if the ExternalSecret is deleted.
  namespaceSelector: ""
  # Searches only the named namespaces for holders. Otherwise the operator may list every kind in the cluster.
  # In both cases, it may get CRDs, and list nodes and APIServices. A limited search misses the holders in other
  # namespaces, and covers a cluster-scoped kind only if the operator may list it. The rotation of a Secret that allows
  # mirrors then waits until you acknowledge their controller, such as Controller/reflector.
  limitSearch: false
  # Kinds whose controllers take a new value by themselves, such as Ingress or GitRepository.source.toolkit.fluxcd.io.
  # List/PLURAL.GROUP waives a kind that cannot be listed.
  acknowledgedHolders: []
  # More references and kinds to skip, in the format of `coffer trace --reference-table`.
  referenceTable: {}
  # These default to 30s and 1m.
  settlingTime: ""
  kubeletSyncPeriod: ""

# Refreshes ExternalSecrets when their store reports a change, through the Service FULLNAME-notifications.
notifications:
  enabled: false
  # A Secret whose key `tokens` has one token per line.
  tokenSecretName: ""
  # A kubernetes.io/tls Secret. Without it, the endpoint serves HTTP.
  tlsSecretName: ""
  port: 8443
  service:
    type: ClusterIP
    port: 8443
    annotations: {}

# Adds a sidecar that downloads the WebAssembly file that stores of the provider onepasswordSDK need.
onepasswordSDK:
  enabled: false
  # The archive of 1Password's Go SDK, or a copy of it. The operator accepts only this release's file.
  url: https://proxy.golang.org/github.com/1password/onepassword-sdk-go/@v/v0.4.1.zip
  # Any image with BusyBox.
  image: docker.io/library/alpine:3.22
  resources: {}

# Runs the server that stores of the provider bitwardensecretsmanager call. These are the values of its own chart.
bitwarden-sdk-server:
  enabled: false
  nameOverride: bitwarden-sdk-server
  fullnameOverride: bitwarden-sdk-server
  namespaceOverride: ""
  replicaCount: 1
  image:
    repository: ghcr.io/external-secrets/bitwarden-sdk-server
    # Defaults to v0.6.0.
    tag: ""
    pullPolicy: IfNotPresent
    tls:
      enabled: true
      # A Secret with tls.crt, tls.key and ca.crt, which you create.
      secretName: bitwarden-tls-certs
      volumes: []
      volumeMounts: []
  serviceAccount: {create: true, name: "", labels: {}, annotations: {}}
  service: {type: ClusterIP, port: 9998, labels: {}, annotations: {}}
  commonLabels: {}
  deploymentLabels: {}
  deploymentAnnotations: {}
  podLabels: {}
  podAnnotations: {}
  podSecurityContext: {}
  securityContext: {}
  podDnsPolicy: ""
  podDnsConfig: {}
  resources: {}
  imagePullSecrets: []
  affinity: {}
  nodeSelector: {}
  tolerations: []

rbac:
  create: true
  # Stores with a serviceAccountRef need this, or a Role of their own.
  serviceAccountTokenCreate: true
  # The built-in roles may read ESO's kinds and Coffer's. `edit` and `admin` may write ExternalSecrets and PushSecrets.
  # Writing stores and generators needs the role FULLNAME-platform-admin, which you bind yourself.
  aggregateToView: true
  aggregateToEdit: true
  aggregateToAdmin: true
  servicebindings:
    create: true
  leaderElection:
    # The role for the operator's Lease.
    create: true
  # A flag in extraArgs may need these. restarts, genericTargets and metrics.listen.auth add their own.
  extraRules: []
# Grants the finalizers subresources, for API servers with OwnerReferencesPermissionEnforcement.
openshiftFinalizers: true
# Lets Vault review the operator's token with that same token.
systemAuthDelegator: false

# An admission policy that lets only the operator create a GeneratorState or change its spec. It needs Kubernetes 1.30.
generatorStatePolicy:
  create: false
  # Others who may, such as a second operator or a tool that restores backups.
  additionalUsernames: []

# For metrics over HTTPS, notifications and the webhook. webhook.tls and certController.tls override each value.
tls: &tls
  # "1.2" or "1.3".
  minVersion: ""
  # IANA names of TLS 1.2 cipher suites, separated by commas.
  ciphers: ""
  # Such as [X25519, CurveP256].
  curvePreferences: []

# The IP families of all Services.
service:
  ipFamilyPolicy: ""
  ipFamilies: []

# From here to `podSpecExtra`, each value also exists below every other component. So does `image`.
replicaCount: 1
revisionHistoryLimit: 10
strategy: {}
log: &jsonLog
  level: info
  # json or text. The key manager, its agent and the replicator always log text.
  format: json
serviceAccount: &serviceAccount
  create: true
  name: ""
  annotations: {}
  extraLabels: {}
securityContext: &securityContext
  enabled: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  runAsUser: 65532
  seccompProfile:
    type: RuntimeDefault
podSecurityContext: &podSecurityContext
  enabled: true
metrics: &metrics
  listen:
    port: 8080
    # HTTPS and authorization exist in the operator, the webhook, the certcontroller and the monitor.
    secure:
      enabled: false
      certDir: /etc/tls
      certFile: /etc/tls/tls.crt
      keyFile: /etc/tls/tls.key
    auth:
      enabled: false
  service:
    enabled: false
    port: 8080
    annotations: {}
podDisruptionBudget: &podDisruptionBudget
  # maxUnavailable, if set, replaces minAvailable. unhealthyPodEvictionPolicy is passed on.
  enabled: false
  minAvailable: 1
networkPolicy: &networkPolicy
  # Without `ingress`, the container's ports are open. `egress` is required, except for the webhook: list DNS, the API
  # server, the stores and the servers of login checks, or set it to [] if another policy allows them.
  enabled: false
# While this is empty, the operator requests 100m and 128Mi, and each other component 25m and 64Mi. None has a limit.
resources: {}
# Flags without their dashes, such as {concurrent-total: 64, refuse-foreign-keys: true}.
extraArgs: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraInitContainers: []
deploymentAnnotations: {}
podAnnotations: {}
podLabels: {}
imagePullSecrets: []
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []
hostNetwork: false
hostUsers: null
dnsPolicy: ""
dnsConfig: {}
podSpecExtra: {}

livenessProbe:
  enabled: true
  spec:
    address: ""
    port: 8082
    httpGet: {path: /healthz, port: live}
    timeoutSeconds: 5
    failureThreshold: 5
readinessProbe:
  enabled: true
  spec:
    httpGet: {path: /readyz, port: live}
    timeoutSeconds: 5
    periodSeconds: 5

webhook:
  create: true
  port: 10250
  failurePolicy: Fail
  certDir: /tmp/certs
  certCheckInterval: 5m
  lookaheadInterval: ""
  tls: *tls
  # Keeps a terminating pod serving until the API server has stopped calling it. Before Kubernetes 1.30, `sleep` is left out.
  lifecycle:
    preStop:
      sleep:
        seconds: 10
  terminationGracePeriodSeconds: 30
  # Of the ValidatingWebhookConfigurations.
  annotations: {}
  secretAnnotations: {}
  service:
    enabled: true
    type: ClusterIP
    loadBalancerIP: ""
    annotations: {}
    labels: {}
  # Replaces the certcontroller.
  certManager:
    enabled: false
    addInjectorAnnotations: true
    cert:
      create: true
      issuerRef: {group: cert-manager.io, kind: Issuer, name: ""}
      duration: 8760h0m0s
      renewBefore: ""
      revisionHistoryLimit: 0
      privateKey: {}
      signatureAlgorithm: ""
      annotations: {}
  replicaCount: 1
  livenessProbe: &livenessProbe
    enabled: true
    timeoutSeconds: 5
    failureThreshold: 5
  readinessProbe: &readinessProbe
    enabled: true
    address: ""
    port: 8081
    timeoutSeconds: 5
    periodSeconds: 5
  log: *jsonLog
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

certController:
  create: true
  requeueInterval: 5m
  tls: *tls
  rbac:
    create: true
  replicaCount: 1
  livenessProbe: *livenessProbe
  readinessProbe: *readinessProbe
  log: *jsonLog
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

# `coffer monitor`, which needs no other component. To install it alone, also set createOperator, installCRDs,
# webhook.create and rbac.create to false.
monitor:
  create: false
  # Watches only this namespace, with a Role instead of a ClusterRole.
  scopedNamespace: ""
  # Requests no Secret's data, so expiry, edited values and missing keys are not checked. The role stays the same.
  # A pod with an old value is then only possibly stale, which raises no alert.
  metadataOnly: false
  rbac:
    create: true
  replicaCount: 1
  livenessProbe: *livenessProbe
  readinessProbe: *readinessProbe
  log: &log
    level: info
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

# `coffer restarter`, which `restarts` configures. To install nothing else, set the same values to false as for the monitor.
restarter:
  create: false
  # Watches only this namespace, with a Role instead of a ClusterRole.
  scopedNamespace: ""
  rbac:
    create: true
  replicaCount: 1
  livenessProbe: *livenessProbe
  readinessProbe: *readinessProbe
  log: *log
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

# `coffer keys run`. Run `coffer keys init` once the agents run.
keyManager:
  create: false
  # Defaults to the release's.
  namespace: ""
  # Without servers, no migration is verified and no key is pruned.
  etcd:
    servers: []
    # A Secret with ca.crt, tls.crt and tls.key.
    secretName: ""
  etcdPrefix: /registry
  rbac:
    create: true
    # Grant list and patch on each encrypted resource other than Secrets and ConfigMaps.
    extraRules: []
  replicaCount: 2
  livenessProbe: *livenessProbe
  readinessProbe: &sharedPortProbe
    enabled: true
    timeoutSeconds: 5
    periodSeconds: 5
  log: *log
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

# `coffer keys agent`, on each control-plane node.
keyAgent:
  create: false
  # The agent mounts a host directory, so its namespace must allow the Pod Security level `privileged`.
  namespace: kube-system
  # The API server's --encryption-provider-config. Its whole directory is mounted, so give it one of its own.
  config: ""
  # The node's own API server. With IPv6, write https://[$(HOST_IP)]:6443.
  apiServerURL: https://$(HOST_IP):6443
  # age public keys. Each identity opens every later backup of etcd; see docs/encryption/backups.md.
  # The nodes keep the last setting; [none] ends escrow.
  escrowRecipients: []
  # Only reads the file and escrows it. The files of k3s, RKE2, Talos and Kubespray need this.
  # The agent then mounts the directory read-only, reads no Secret, and needs neither the manager nor `keys init`.
  # escrowOnly: true
  rbac:
    create: true
  # With the empty value, this label selects a node whatever its value is.
  nodeSelector:
    node-role.kubernetes.io/control-plane: ""
  tolerations:
    - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
  securityContext:
    <<: *securityContext
    # The owner and group of the file.
    runAsNonRoot: false
    runAsUser: 0
    runAsGroup: 0
  livenessProbe: *livenessProbe
  readinessProbe: *sharedPortProbe
  log: *log
  serviceAccount: *serviceAccount
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  networkPolicy: *networkPolicy

# `coffer sync run`. It makes this cluster the Standby and overwrites its objects with the Active's.
# For a failback, set the same values on the former Active. They do not collide with deploy/sync/rbac.yaml.
sync:
  create: false
  # Defaults to the release's.
  namespace: ""
  # The Active's etcd. The Secret has ca.crt, tls.crt and tls.key.
  source:
    servers: []
    secretName: ""
  # This cluster's etcd.
  target:
    servers: []
    secretName: ""
  etcdPrefix: /registry
  # Not replicated. The namespaces of this release are always added; add those of the Active's release if they differ.
  # The release's roles and CRDs are not replicated either. Pass the resulting --local-namespaces to `coffer sync check`.
  # null adds none, and stops an upgrade that would begin to replicate the namespace default.
  localNamespaces: null
  # Leaves out the admission policy that keeps Jobs from running on the Standby. Without it, they are not replicated.
  # It needs Kubernetes 1.30, is not installed twice, and stays when you disable the replicator.
  skipFence: false
  # The ID of a `coffer sync plan` whose overwrites and deletions you accept. An ID works once.
  approve: ""
  # A Secret whose key `kubeconfig` selects the Active. Sites that share a KMS need it, and `assume-same-keys` in extraArgs.
  sourceKubeconfigSecretName: ""
  # For sites without the key manager: a Secret whose key `encryption.yaml` is this cluster's configuration.
  encryptionConfigSecretName: ""
  rbac:
    create: true
  replicaCount: 2
  livenessProbe: *livenessProbe
  readinessProbe: *sharedPortProbe
  log: *log
  serviceAccount: *serviceAccount
  securityContext: *securityContext
  podSecurityContext: *podSecurityContext
  metrics: *metrics
  podDisruptionBudget: *podDisruptionBudget
  networkPolicy: *networkPolicy

# One ServiceMonitor for each component.
serviceMonitor:
  enabled: false
  # Without the Prometheus Operator's CRDs: skipIfMissing, failIfMissing or alwaysRender. Also for prometheusRule.
  renderMode: skipIfMissing
  namespace: ""
  additionalLabels: {}
  interval: 30s
  scrapeTimeout: 25s
  honorLabels: false
  metricRelabelings: []
  relabelings: []
  # Required with metrics.listen.secure.
  tlsConfig: {}

# The alerts in files/alerts.yaml, for the components that are installed. They need serviceMonitor.enabled.
prometheusRule:
  enabled: false
  namespace: ""
  additionalLabels: {}
  # The address of the manual's list of alerts. Each alert's runbook_url is this with its anchor; "" adds none.
  runbookUrl: docs/reference/alerts.md

# files/dashboard.json, in a ConfigMap for Grafana's sidecar.
grafanaDashboard:
  enabled: false
  # Defaults to the release's.
  namespace: ""
  sidecarLabel: grafana_dashboard
  sidecarLabelValue: "1"
  annotations: {}
  extraLabels: {}
