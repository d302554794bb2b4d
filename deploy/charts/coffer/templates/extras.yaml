{{- include "coffer.resolveNulls" . -}}
{{- with .Values.grafanaDashboard -}}
{{- if .enabled -}}
{{- $labels := merge (dict .sidecarLabel .sidecarLabelValue) (.extraLabels | default dict) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "coffer.metadata" (list (dict "root" $ "values" dict "suffix" "") (dict "ending" "-dashboard" "labels" $labels "annotations" .annotations)) }}
data:
  coffer.json: | {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end -}}
{{- end -}}
{{- /* They may use values that only they know. */ -}}
{{- $context := set (omit .) "Values" (merge (deepCopy (omit .Values)) .Values._ignored.given) -}}
{{- range .Values.extraObjects }}
---
{{ tpl (kindIs "string" . | ternary . (toYaml .)) $context }}
{{- end }}
