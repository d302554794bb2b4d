{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values.sync -}}
{{- if $v.create -}}
{{- if not (and $v.source.servers $v.target.servers) }}{{ fail "sync.source.servers and sync.target.servers are required" }}{{ end -}}
{{- /* The Active's copy of this release must not overwrite the replicator, and --prune must not delete it. */ -}}
{{- $own := list .Release.Namespace .Values.namespaceOverride $v.namespace .Values.keyManager.namespace .Values.keyAgent.namespace -}}
{{- $local := concat ($v.localNamespaces | default list) $own | compact | uniq | join "," -}}
{{- $c := dict "root" . "values" $v "suffix" "-sync" "command" (list "sync" "run") "flags" (dict "etcd-prefix" $v.etcdPrefix "local-namespaces" $local) -}}
{{- include "coffer.addEtcd" (list $c "source-etcd" $v.source) -}}
{{- include "coffer.addEtcd" (list $c "target-etcd" $v.target) -}}
{{- include "coffer.addSecret" (list $c "source" $v.sourceKubeconfigSecretName (dict "source-kubeconfig" "kubeconfig")) -}}
{{- include "coffer.addSecret" (list $c "encryption" $v.encryptionConfigSecretName (dict "encryption-provider-config" "encryption.yaml")) -}}
{{- include "coffer.addSharedPort" $c -}}
{{- include "coffer.workload" $c -}}
{{- include "coffer.rolesFromFile" (list $c "files/sync-rbac.yaml" "coffer-sync") }}
---
apiVersion: v1
kind: ConfigMap
{{ include "coffer.metadata" (list $c (dict "namespace" "kube-system" "labels" (dict "coffer.dev/sync-rules" "true"))) }}
data:
  ignore-equal.txt: |
    {{- range list "clusterroles" "clusterrolebindings" }}
    {{ trimSuffix "/" $v.etcdPrefix }}/{{ . }}/{{ include "coffer.name" (list $c "") }}
    {{- end }}
{{- end }}
