{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values.sync -}}
{{- if $v.create -}}
{{- if not (and $v.source.servers $v.target.servers) }}{{ fail "sync.source.servers and sync.target.servers are required" }}{{ end -}}
{{- /* The Active's copy of this release must not overwrite the replicator, and --prune must not delete it. */ -}}
{{- $own := list .Release.Namespace .Values.namespaceOverride $v.namespace .Values.keyManager.namespace .Values.keyAgent.namespace -}}
{{- $local := concat ($v.localNamespaces | default list) $own | compact | uniq | join "," -}}
{{- $c := dict "root" . "values" $v "suffix" "-sync" "command" (list "sync" "run") "flags" (dict "etcd-prefix" $v.etcdPrefix "local-namespaces" $local "approve" $v.approve) -}}
{{- $extra := $v.extraArgs | default dict -}}
{{- if and (hasKey $extra "assume-same-keys") (not (or $v.sourceKubeconfigSecretName (hasKey $extra "source-kubeconfig"))) -}}
{{- fail "assume-same-keys needs sync.sourceKubeconfigSecretName, or the Active would migrate to a KMS key that this site lacks" -}}
{{- end -}}
{{- if and (has "default" $own) (not (has "default" ($v.localNamespaces | default list))) (not (hasKey $extra "local-namespaces")) -}}
{{- fail "the release's namespaces are not replicated, so a failover would lose the objects of default: use another namespace, or add default to sync.localNamespaces to accept that" -}}
{{- end -}}
{{- if and .Release.IsUpgrade (not (kindIs "slice" $v.localNamespaces)) (not (hasKey $extra "local-namespaces")) -}}
{{- $running := lookup "apps/v1" "Deployment" (include "coffer.namespace" $c) (include "coffer.name" (list $c "")) -}}
{{- if regexMatch `"--local-namespaces=([^"]*,)?default[,"]` (toJson (dig "spec" dict $running)) -}}
{{- fail "the running replicator leaves out the namespace default, so a failover loses its objects. Set sync.localNamespaces to [] to replicate it, or to [default] to keep it local" -}}
{{- end -}}
{{- end -}}
{{- include "coffer.addEtcd" (list $c "source-etcd" $v.source) -}}
{{- include "coffer.addEtcd" (list $c "target-etcd" $v.target) -}}
{{- include "coffer.addSecret" (list $c "source" $v.sourceKubeconfigSecretName (dict "source-kubeconfig" "kubeconfig")) -}}
{{- include "coffer.addSecret" (list $c "encryption" $v.encryptionConfigSecretName (dict "encryption-provider-config" "encryption.yaml")) -}}
{{- include "coffer.addSharedPort" $c -}}
{{- /* A former Active has the objects of deploy/sync/rbac.yaml, which Helm would not adopt, so these names differ. */ -}}
{{- if and (eq (include "coffer.namespace" $c) "kube-system") (eq (include "coffer.account" $c) "coffer-sync") (not $v.serviceAccount.name) -}}
{{- $_ := set $v.serviceAccount "name" "coffer-sync-replicator" -}}
{{- end -}}
{{- include "coffer.workload" $c -}}
{{- include "coffer.rolesFromFile" (list (set $c "roleEnding" "-replicator") "files/sync-rbac.yaml" "coffer-sync") }}
---
apiVersion: v1
kind: ConfigMap
{{ include "coffer.metadata" (list $c (dict "namespace" "kube-system" "labels" (dict "coffer.dev/sync-rules" "true"))) }}
data:
  # The Active's copies name its namespace and its release, so they would lock this release out.
  ignore-equal.txt: |
    {{- $root := trimSuffix "/" $v.etcdPrefix }}
    {{- range $ending := list "-auth-delegator" "-cert-controller" "-cert-controller-auth-delegator" "-controller" "-edit" "-key-agent"
      "-key-manager" "-monitor" "-monitor-auth-delegator" "-platform-admin" "-servicebindings" "-sync" "-sync-replicator"
      "-view" "-webhook-auth-delegator" }}
    {{- range list "clusterroles" "clusterrolebindings" }}
    {{ $root }}/{{ . }}/{{ include "coffer.name" (list (dict "root" $ "suffix" "") $ending) }}
    {{- end }}
    {{- end }}
    {{- range include (print .Template.BasePath "/crds.yaml") . | splitList "\n---\n" }}
    {{- with (fromYaml .).metadata }}
    {{ $root }}/apiextensions.k8s.io/customresourcedefinitions/{{ .name }}
    {{- end }}
    {{- end }}

{{- /* Without a cluster, Helm knows no kinds at all. */}}
{{- $kinds := .Capabilities.APIVersions }}
{{- $presumed := and (not ($kinds.Has "v1/ConfigMap")) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- if and (not $v.skipFence) (or $presumed ($kinds.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy")) }}
{{- range .Files.Get "files/sync-fence.yaml" | required "files/sync-fence.yaml is missing" | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- $live := lookup $object.apiVersion $object.kind "" $object.metadata.name }}
{{- $owner := dig "metadata" "annotations" dict $live }}
{{- /* A fence that kubectl or another release applied stays as it is. */}}
{{- if or (not $live) (and (eq (get $owner "meta.helm.sh/release-name") $.Release.Name) (eq (get $owner "meta.helm.sh/release-namespace") $.Release.Namespace)) }}
{{- /* It must outlast the replicator until the promotion. */}}
{{- $_ := set $object.metadata "annotations" (dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false") }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
