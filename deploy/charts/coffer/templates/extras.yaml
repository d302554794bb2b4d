{{- include "coffer.resolveNulls" . -}}
{{- with .Values.grafanaDashboard -}}
{{- if .enabled -}}
{{- $labels := merge (dict .sidecarLabel .sidecarLabelValue) (.extraLabels | default dict) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "coffer.metadata" (list (dict "root" $ "values" dict "suffix" "") (dict "ending" "-dashboard" "namespace" .namespace "labels" $labels "annotations" .annotations)) }}
data:
  coffer.json: | {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end -}}
{{- end -}}
{{- range .Values.extraObjects }}
---
{{ include "coffer.userTemplate" (list $ (kindIs "string" . | ternary . (toYaml .))) }}
{{- end }}
