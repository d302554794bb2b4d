{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values.restarter -}}
{{- if $v.create -}}
{{- if and .Values.createOperator (or .Values.restarts.enabled (hasKey (.Values.extraArgs | default dict) "enable-restarts")) -}}
{{- fail "restarter.create and restarts.enabled would both restart each workload: set only one of them" -}}
{{- end -}}
{{- $c := dict "root" . "values" $v "suffix" "-restarter" "command" (list "restarter") -}}
{{- $lease := get ($v.extraArgs | default dict) "leader-election-id" | default (include "coffer.name" (list $c "")) -}}
{{- /* Even one replica needs the Lease, because an update starts its successor first. */ -}}
{{- $_ := set $c "flags" (dict "namespace" $v.scopedNamespace "enable-leader-election" true "leader-election-id" $lease) -}}
{{- include "coffer.addRestarts" $c -}}
{{- include "coffer.addTrustedNamespaces" $c -}}
{{- include "coffer.addHealthPort" $c -}}
{{- include "coffer.workload" $c -}}

{{- if $v.rbac.create -}}
{{- $rules := include "coffer.restartRules" .Values.restarts | fromYamlArray -}}
{{- if not $v.scopedNamespace }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes") "verbs" (list "list")) }}{{ end -}}
{{- include "coffer.role" (list $c (dict "rules" $rules "cluster" (empty $v.scopedNamespace) "namespace" $v.scopedNamespace)) -}}
{{- if $v.scopedNamespace }}{{ include "coffer.markerRole" $c }}{{ end -}}
{{- include "coffer.leaseRole" (list $c $lease) -}}
{{- if $v.metrics.listen.auth.enabled }}{{ include "coffer.authDelegator" $c }}{{ end -}}
{{- end -}}
{{- end }}
