{{/*
Most templates take a component: a dict with `root` (the chart's context), `values` (the component's values) and
`suffix` (what its names end with). Names and selectors equal those of ESO's chart, so that its release can be upgraded.
*/}}

{{- define "coffer.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- .Values.fullnameOverride | default (contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name)) -}}
{{- end -}}

{{/* Takes (list COMPONENT ENDING). Only the release's part is shortened, so the names stay distinct. */}}
{{- define "coffer.name" -}}
{{- $ending := print (first .).suffix (last .) -}}
{{- include "coffer.fullname" (first .).root | trunc (sub 63 (len $ending) | int) | trimSuffix "-" -}}{{ $ending }}
{{- end -}}

{{- define "coffer.namespace" -}}
{{- coalesce .values.namespace .root.Values.namespaceOverride .root.Release.Namespace -}}
{{- end -}}

{{- define "coffer.account" -}}
{{- .values.serviceAccount.name | default (.values.serviceAccount.create | ternary (include "coffer.name" (list . "")) "default") -}}
{{- end -}}

{{- define "coffer.selector" -}}
app.kubernetes.io/name: {{ print (.root.Values.nameOverride | default .root.Chart.Name) .suffix | quote }}
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
{{- end -}}

{{/* Takes (list COMPONENT LABELS). Nothing overrides the selector. */}}
{{- define "coffer.labels" -}}
{{- $c := first . -}}
{{- $version := dict "app.kubernetes.io/version" $c.root.Chart.AppVersion -}}
{{- merge (include "coffer.selector" $c | fromYaml) (last . | default dict) ($c.root.Values.commonLabels | default dict) $version | toYaml -}}
{{- end -}}

{{/* Takes (list COMPONENT OPTIONS), with the options `ending` or `name`, `namespace` or `cluster`, `labels` and `annotations`. */}}
{{- define "coffer.metadata" -}}
{{- $c := first . -}}
{{- $options := last . -}}
metadata:
  name: {{ $options.name | default (include "coffer.name" (list $c ($options.ending | default ""))) | quote }}
  {{- if not $options.cluster }}
  namespace: {{ $options.namespace | default (include "coffer.namespace" $c) | quote }}
  {{- end }}
  labels: {{- include "coffer.labels" (list $c $options.labels) | nindent 4 }}
  {{- with $options.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
