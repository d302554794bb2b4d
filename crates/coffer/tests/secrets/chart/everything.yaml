# Values that turn on every optional object.
installCRDs: false
commonLabels: {team: platform}
replicaCount: 2
leaderElectionLeaseDuration: 137s
leaderElectionRenewDeadline: 1m47s
leaderElectionRetryPeriod: 26s
controllerClass: platform
storeRequeueInterval: 30s
recordSourceVersions: false
trustedNamespaces: []
loginCheckHosts: ["*.db.example.com"]
systemAuthDelegator: true
genericTargets:
  enabled: true
  resources: [{apiGroup: example.com, resources: [apps], verbs: [get, list, watch, create, update, delete]}]
restarts:
  enabled: true
  unannotated: true
  configMaps: true
  csi: true
  evict: true
  maxParallel: 0
  interval: 1s
  cooldown: 5m
  probation: 1m
  namespaceSelector: team in (shop, web)
  resourceSelector: "!frozen"
  ignoreNamespaces: [kube-system, default]
  alerts: {urlSecretName: chat, format: json}
notifications: {enabled: true, tokenSecretName: tokens, tlsSecretName: notify-tls}
extraArgs: {refuse-foreign-keys: true, enable-flood-gate: false, vault-token-cache-size: 1000000, restart-delay: 30s}
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}]
podDisruptionBudget: {enabled: true, maxUnavailable: 1}
networkPolicy: {enabled: true, egress: [{}]}
metrics: &secure
  listen: {secure: {enabled: true}, auth: {enabled: true}}
webhook: {metrics: *secure, lookaheadInterval: 720h, startupProbe: {enabled: true}}
certController: {metrics: *secure}
monitor: {create: true, metadataOnly: true, metrics: *secure, extraArgs: {max-secrets: 50}}
keyManager:
  create: true
  etcd: {servers: ["https://a.example.com:2379", "https://b.example.com:2379"], secretName: etcd}
  rbac: {extraRules: [{apiGroups: [example.com], resources: [apps], verbs: [list, patch]}]}
keyAgent: {create: true, config: /etc/kubernetes/encryption/config.yaml, escrowRecipients: [age1jx9c5wcxs9he3nhsfum2ukdz0c6zh3xgnf58w0wcu7vftu9zp92qvgc82k], log: {level: debug}}
sync:
  create: true
  source: {servers: ["https://active.example.com:2379"], secretName: active-etcd}
  target: {servers: ["https://a.example.com:2379"], secretName: etcd}
  sourceKubeconfigSecretName: active
  encryptionConfigSecretName: encryption
  extraArgs: {prune: true}
  log: {level: warn}
serviceMonitor: {enabled: true, renderMode: alwaysRender, tlsConfig: {serverName: metrics.example.com}}
prometheusRule: {enabled: true}
grafanaDashboard: {enabled: true}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-extra"}}
