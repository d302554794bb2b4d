# The built-in reference table. `docs/rotation/references.md` describes its format.

fields:
- {group: cert-manager.io, kind: Certificate, path: spec.secretName, role: writes}
- {group: bitnami.com, kind: SealedSecret, path: metadata.name, role: writes}
# Istio reads the Secret in the namespace of the gateway's pods.
- {group: networking.istio.io, kind: Gateway, path: "spec.servers[].tls.credentialName", anyNamespace: true}
- {group: networking.istio.io, kind: Gateway, path: "spec.servers[].tls.credentialName", anyNamespace: true, suffix: -cacert}
- {group: networking.istio.io, kind: DestinationRule, path: "spec.trafficPolicy.tls.credentialName", anyNamespace: true}
- {group: networking.istio.io, kind: DestinationRule, path: "spec.trafficPolicy.portLevelSettings[].tls.credentialName", anyNamespace: true}
- {group: networking.istio.io, kind: DestinationRule, path: "spec.subsets[].trafficPolicy.tls.credentialName", anyNamespace: true}
- {group: networking.istio.io, kind: DestinationRule, path: "spec.subsets[].trafficPolicy.portLevelSettings[].tls.credentialName", anyNamespace: true}
- {group: monitoring.coreos.com, kind: Alertmanager, path: metadata.name, prefix: alertmanager-}
- {group: ceph.rook.io, kind: CephCluster, path: spec.security.kms.connectionDetails.VAULT_CACERT}
- {group: ceph.rook.io, kind: CephObjectRealm, path: metadata.name, suffix: -keys}
- {group: ceph.rook.io, kind: CephObjectStore, path: spec.gateway.caBundleRef}
- {group: ceph.rook.io, kind: CephObjectStore, path: spec.gateway.sslCertificateRef}
- {group: keda.sh, kind: TriggerAuthentication, path: "spec.azureKeyVault.secrets[].name", role: none}
- {group: keda.sh, kind: ClusterTriggerAuthentication, path: "spec.azureKeyVault.secrets[].name", role: none}
# Deployment tools put these names into other objects, and read no Secret for them.
- {group: helm.toolkit.fluxcd.io, kind: HelmRelease, path: spec.values, role: passes}
- {group: kustomize.toolkit.fluxcd.io, kind: Kustomization, path: spec.postBuild.substitute, role: passes}
- {group: argoproj.io, kind: Application, path: spec.source, role: passes}
- {group: argoproj.io, kind: Application, path: spec.sources, role: passes}
- {group: argoproj.io, kind: Application, path: status, role: passes}
- {group: argoproj.io, kind: ApplicationSet, path: spec.template, role: passes}
# With a kubeConfig, Flux writes the values into another cluster, where no search finds them.
- {group: helm.toolkit.fluxcd.io, kind: HelmRelease, path: spec.valuesFrom, role: renders, unless: spec.kubeConfig}
- {group: kustomize.toolkit.fluxcd.io, kind: Kustomization, path: spec.postBuild.substituteFrom, role: renders, unless: spec.kubeConfig}

secrets:
- {controller: argo-cd, label: argocd.argoproj.io/secret-type}
- {controller: argo-cd, label: app.kubernetes.io/part-of=argocd}
- {controller: argo-cd, name: argocd-secret}
- {controller: argo-cd, name: argocd-server-tls}
- {controller: argo-cd, name: argocd-initial-admin-secret, role: writes}
- {controller: eck, label: license.k8s.elastic.co/scope}
- {controller: helm, label: owner=helm, role: writes}
- {controller: istio, name: istio-ca-secret}
- {controller: istio, label: istio/multiCluster=true}
- {controller: sealed-secrets, label: sealedsecrets.bitnami.com/sealed-secrets-key}
- {controller: velero, name: velero-repo-credentials}
- {controller: grafana, label: grafana_datasource}

owners:
- {kindLabel: eck.k8s.elastic.co/owner-kind, nameLabel: eck.k8s.elastic.co/owner-name}

mirrors:
- controller: reflector
  source: reflector.v1.k8s.emberstack.com/reflects
  allowedBy: [reflector.v1.k8s.emberstack.com/reflection-allowed]
  namespacesIn: [reflector.v1.k8s.emberstack.com/reflection-allowed-namespaces]
- controller: kubernetes-replicator
  source: replicator.v1.mittwald.de/replicate-from
  marker: replicator.v1.mittwald.de/replicated-from-version
  allowedBy:
  - replicator.v1.mittwald.de/replication-allowed
  - replicator.v1.mittwald.de/replicate-to
  - replicator.v1.mittwald.de/replicate-to-matching
  selectorsIn: [replicator.v1.mittwald.de/replicate-to-matching]
  namespacesIn:
  - replicator.v1.mittwald.de/replication-allowed-namespaces
  - replicator.v1.mittwald.de/replicate-to

skip:
# Kubernetes' own groups. Trace knows their references.
- {group: admissionregistration.k8s.io}
- {group: apiextensions.k8s.io}
- {group: apiregistration.k8s.io}
- {group: authentication.k8s.io}
- {group: authorization.k8s.io}
- {group: certificates.k8s.io}
- {group: coordination.k8s.io}
- {group: discovery.k8s.io}
- {group: events.k8s.io}
- {group: flowcontrol.apiserver.k8s.io}
- {group: internal.apiserver.k8s.io}
- {group: networking.k8s.io}
- {group: node.k8s.io}
- {group: rbac.authorization.k8s.io}
- {group: resource.k8s.io}
- {group: scheduling.k8s.io}
- {group: storage.k8s.io}
- {group: storagemigration.k8s.io}
# The records of objects whose references trace knows.
- {group: generators.external-secrets.io, kind: GeneratorState}
- {group: coffer.dev, kind: Rotation}
- {group: secrets-store.csi.x-k8s.io, kind: SecretProviderClassPodStatus}
- {group: cert-manager.io, kind: CertificateRequest}
# OpenShift's second views of RBAC and of ImageStreams.
- {group: authorization.openshift.io}
- {group: image.openshift.io, kind: ImageStreamTag}
- {group: image.openshift.io, kind: ImageTag}
# Calico's API server lists these only for a user who may get a tier. They are stored in crd.projectcalico.org.
- {group: projectcalico.org, kind: NetworkPolicy}
- {group: projectcalico.org, kind: GlobalNetworkPolicy}
- {group: projectcalico.org, kind: StagedNetworkPolicy}
- {group: projectcalico.org, kind: StagedGlobalNetworkPolicy}
# Measurements and reports, which are numerous and use no Secret.
- {group: metrics.k8s.io}
- {group: custom.metrics.k8s.io}
- {group: external.metrics.k8s.io}
- {group: wgpolicyk8s.io}
- {group: reports.kyverno.io}
- {group: aquasecurity.github.io}
- {group: cilium.io, kind: CiliumEndpoint}
- {group: cilium.io, kind: CiliumIdentity}

publicKeys: [ca.crt, ca.pem, ca-bundle, known_hosts, host, hostname, port, user, username, database, dbname, namespace, region, bucket, email, type]
