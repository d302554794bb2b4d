{{/* The named templates of ESO's chart, for `extraObjects`, and for parent charts that pass their `.Subcharts` entry. They describe this chart's objects. */}}

{{/* Takes (list ROOT SUFFIX TEMPLATE): renders that template for the operator, the webhook or the certcontroller. */}}
{{- define "coffer.forComponent" -}}
{{- $root := index . 0 -}}
{{- include "coffer.resolveNulls" $root -}}
{{- $values := get (dict "" $root.Values "-webhook" $root.Values.webhook "-cert-controller" $root.Values.certController) (index . 1) -}}
{{- include (index . 2) (dict "root" $root "values" $values "suffix" (index . 1)) -}}
{{- end -}}

{{- define "coffer.plainName" }}{{ include "coffer.name" (list . "") }}{{ end -}}
{{- define "coffer.plainLabels" }}{{ include "coffer.labels" (list . dict) }}{{ end -}}
{{- define "coffer.budgetName" }}{{ .values.podDisruptionBudget.nameOverride | default (include "coffer.name" (list . "-pdb")) }}{{ end -}}

{{- define "external-secrets.name" }}{{ .Values.nameOverride | default .Chart.Name }}{{ end -}}
{{- define "external-secrets.chart" }}{{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}{{ end -}}
{{- define "external-secrets.fullname" }}{{ include "coffer.forComponent" (list . "" "coffer.plainName") }}{{ end -}}
{{- define "external-secrets.namespace" }}{{ include "coffer.forComponent" (list . "" "coffer.namespace") }}{{ end -}}
{{- define "external-secrets.componentName" }}{{ include "coffer.plainName" (dict "root" (first .) "suffix" (last .)) }}{{ end -}}
{{- define "external-secrets.render" }}{{ tpl (kindIs "string" .value | ternary .value (toYaml .value)) .context }}{{ end -}}
{{- define "external-secrets.isOpenShift" }}{{ if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}true{{ end }}{{ end -}}
{{- define "external-secrets.shouldRenderServiceMonitor" }}{{ include "coffer.hasPrometheus" . | empty | not }}{{ end -}}
{{- define "external-secrets.renderSecurityContext" -}}
{{ include "coffer.securityContext" (list (dict "root" .context) (set (omit .securityContext) "enabled" true)) }}
{{- end -}}

{{- define "external-secrets.labels" }}{{ include "coffer.forComponent" (list . "" "coffer.plainLabels") }}{{ end -}}
{{- define "external-secrets.selectorLabels" }}{{ include "coffer.forComponent" (list . "" "coffer.selector") }}{{ end -}}
{{- define "external-secrets.serviceAccountName" }}{{ include "coffer.forComponent" (list . "" "coffer.account") }}{{ end -}}
{{- define "external-secrets.pdbName" }}{{ include "coffer.forComponent" (list . "" "coffer.budgetName") }}{{ end -}}

{{- define "external-secrets-webhook.labels" }}{{ include "coffer.forComponent" (list . "-webhook" "coffer.plainLabels") }}{{ end -}}
{{- define "external-secrets-webhook.selectorLabels" }}{{ include "coffer.forComponent" (list . "-webhook" "coffer.selector") }}{{ end -}}
{{- define "external-secrets-webhook.serviceAccountName" }}{{ include "coffer.forComponent" (list . "-webhook" "coffer.account") }}{{ end -}}
{{- define "external-secrets.webhookPdbName" }}{{ include "coffer.forComponent" (list . "-webhook" "coffer.budgetName") }}{{ end -}}

{{- define "external-secrets-cert-controller.labels" }}{{ include "coffer.forComponent" (list . "-cert-controller" "coffer.plainLabels") }}{{ end -}}
{{- define "external-secrets-cert-controller.selectorLabels" }}{{ include "coffer.forComponent" (list . "-cert-controller" "coffer.selector") }}{{ end -}}
{{- define "external-secrets-cert-controller.serviceAccountName" }}{{ include "coffer.forComponent" (list . "-cert-controller" "coffer.account") }}{{ end -}}
{{- define "external-secrets.certControllerPdbName" }}{{ include "coffer.forComponent" (list . "-cert-controller" "coffer.budgetName") }}{{ end -}}

{{/* Takes the operator's component. Fails if a default of this chart would take something from the running operator. */}}
{{- define "coffer.checkPredecessor" -}}
{{- $c := . -}}
{{- $v := .root.Values -}}
{{- $namespace := include "coffer.namespace" $c -}}
{{- $same := lookup "apps/v1" "Deployment" $namespace (include "coffer.name" (list $c "")) -}}
{{- range empty $same | ternary (lookup "apps/v1" "Deployment" $namespace "").items (list $same) -}}
{{- $pod := .spec.template.spec -}}
{{- $container := first $pod.containers -}}
{{- if and (eq $container.name "external-secrets") (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $c.root.Release.Name) -}}
{{- $name := dig "metadata" "labels" "app.kubernetes.io/name" "" . -}}
{{- if and (not $v.nameOverride) (ne $name $c.root.Chart.Name) -}}
{{- fail (printf "this upgrade would rename the operator and its ServiceAccount, which stores and cloud identities may name: put nameOverride: %s in your values, or nameOverride: %s to accept that" $name $c.root.Chart.Name) -}}
{{- end -}}
{{- if and $v.scopedRBAC (not $v.scopedNamespace) (not (contains `"--namespace=` (toJson $container.args))) -}}
{{- fail "the running operator serves all namespaces, and scopedRBAC would limit it to the release's: turn scopedRBAC off, or set scopedNamespace" -}}
{{- end -}}
{{- /* ESO and Coffer 0.1.2 trust all namespaces without the flag. An operator for one namespace trusts that by default. */ -}}
{{- $trusted := list "*" -}}
{{- range $container.args }}{{ if hasPrefix "--trusted-namespaces=" . }}{{ $trusted = trimPrefix "--trusted-namespaces=" . | splitList "," }}{{ end }}{{ end -}}
{{- $isChosen := or (kindIs "slice" $v.trustedNamespaces) (hasKey ($v.extraArgs | default dict) "trusted-namespaces") -}}
{{- if and (without $trusted $namespace "") (not (or $isChosen $v.scopedRBAC $v.scopedNamespace)) -}}
{{- fail "this upgrade would isolate namespaces that the running operator trusts, and their stores and leases may need that. Set trustedNamespaces to the value that this prints: coffer operator plan --ambient-credentials=cluster-stores" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
