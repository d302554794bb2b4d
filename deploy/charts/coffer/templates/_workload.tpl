{{/* A component's account and Deployment, or DaemonSet with `daemon`, and the optional objects around it. */}}
{{- define "coffer.workload" -}}
{{- $v := .values -}}
{{- if $v.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "coffer.metadata" (list . (dict "name" (include "coffer.account" .) "labels" $v.serviceAccount.extraLabels "annotations" $v.serviceAccount.annotations)) }}
{{- end }}
---
apiVersion: apps/v1
kind: {{ .daemon | default false | ternary "DaemonSet" "Deployment" }}
{{ include "coffer.metadata" (list . (dict "annotations" (include "coffer.workloadAnnotations" . | fromYaml))) }}
spec:
  {{- if not .daemon }}
  replicas: {{ int $v.replicaCount }}
  {{- end }}
  revisionHistoryLimit: {{ dig "revisionHistoryLimit" 10 (pick $v "revisionHistoryLimit") | int }}
  {{- with $v.strategy }}
  {{ $.daemon | default false | ternary "updateStrategy" "strategy" }}: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels: {{- include "coffer.selector" . | nindent 6 }}
  template: {{- include "coffer.pod" . | nindent 4 }}
{{- if ($v.podDisruptionBudget).enabled }}
{{- $budget := $v.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "coffer.metadata" (list . (dict "name" $budget.nameOverride "ending" "-pdb")) }}
spec:
  {{- pick $budget (hasKey $budget "maxUnavailable" | ternary "maxUnavailable" "minAvailable") | toYaml | nindent 2 }}
  {{- with $budget.unhealthyPodEvictionPolicy }}
  unhealthyPodEvictionPolicy: {{ . }}
  {{- end }}
  selector:
    matchLabels: {{- include "coffer.selector" . | nindent 6 }}
{{- end }}
{{- if $v.networkPolicy.enabled }}
{{- if not (or .offline (hasKey $v.networkPolicy "egress")) -}}
{{- fail (print "networkPolicy.enabled cuts " (include "coffer.name" (list . "")) " off from the API server: list its destinations in networkPolicy.egress, or set that to [] if another policy allows them") -}}
{{- end -}}
{{- $ports := list -}}
{{- range (include "coffer.container" . | fromYaml).ports }}{{ $ports = append $ports (dict "protocol" "TCP" "port" .containerPort) }}{{ end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "coffer.metadata" (list . dict) }}
spec:
  podSelector:
    matchLabels: {{- include "coffer.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress: {{- dig "ingress" (list (dict "ports" $ports)) $v.networkPolicy | toYaml | nindent 4 }}
  egress: {{- $v.networkPolicy.egress | default list | toYaml | nindent 4 }}
{{- end }}
{{- include "coffer.monitoring" . }}
{{- end -}}

{{/* Takes (list COMPONENT OPTIONS): a Service for the container's port `target`, with the values in `service`. */}}
{{- define "coffer.service" -}}
{{- $c := first . -}}
{{- $options := last . -}}
{{- $service := $options.service }}
---
apiVersion: v1
kind: Service
{{ include "coffer.metadata" (list $c (dict "ending" $options.ending "labels" (merge (dict "coffer.dev/port" $options.target) ($service.labels | default dict)) "annotations" $service.annotations)) }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- range $field, $value := merge (pick $service "loadBalancerIP") $c.root.Values.service }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector: {{- include "coffer.selector" $c | nindent 4 }}
  ports:
    - name: {{ $options.target }}
      port: {{ $service.port | default 443 | int }}
      targetPort: {{ $options.target }}
      protocol: TCP
{{- end -}}

{{/* Not empty if the Prometheus Operator's objects are to be rendered. */}}
{{- define "coffer.hasPrometheus" -}}
{{- $mode := .Values.serviceMonitor.renderMode -}}
{{- if or (eq $mode "alwaysRender") (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") -}}
yes
{{- else if eq $mode "failIfMissing" -}}
{{- fail "the cluster does not serve monitoring.coreos.com/v1: install the Prometheus Operator, or change serviceMonitor.renderMode" -}}
{{- end -}}
{{- end -}}

{{/* A component's metrics Service, ServiceMonitor and alerts. The Service's name is the job of its metrics. */}}
{{- define "coffer.monitoring" -}}
{{- $metrics := .values.metrics -}}
{{- $monitor := .root.Values.serviceMonitor -}}
{{- $monitored := and $monitor.enabled (include "coffer.hasPrometheus" .root) -}}
{{- if or $monitored $metrics.service.enabled -}}
{{- include "coffer.service" (list . (dict "ending" "-metrics" "target" "metrics" "service" $metrics.service)) }}
{{- end }}
{{- if $monitored }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "coffer.metadata" (list . (dict "ending" "-metrics" "namespace" ($monitor.namespace | default .root.Values.namespaceOverride | default .root.Release.Namespace) "labels" $monitor.additionalLabels)) }}
spec:
  namespaceSelector:
    matchNames: [{{ include "coffer.namespace" . | quote }}]
  selector:
    matchLabels: {{- include "coffer.selector" . | nindent 6 }}
      coffer.dev/port: metrics
  endpoints:
    - port: metrics
      {{- range $field, $value := pick $monitor "interval" "scrapeTimeout" "honorLabels" "metricRelabelings" "relabelings" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if $metrics.listen.secure.enabled }}
      {{- if not $monitor.tlsConfig }}{{ fail "metrics.listen.secure needs serviceMonitor.tlsConfig, which tells Prometheus how to verify the certificate" }}{{ end }}
      scheme: https
      tlsConfig: {{- toYaml $monitor.tlsConfig | nindent 8 }}
      {{- end }}
      {{- if $metrics.listen.auth.enabled }}
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      {{- end }}
{{- end }}
{{- $rule := .root.Values.prometheusRule -}}
{{- if and $rule.enabled (include "coffer.hasPrometheus" .root) -}}
{{- $names := list (print "coffer" .suffix) (.restarts | default false | ternary "coffer-restarter" "") -}}
{{- $job := include "coffer.name" (list . "-metrics") -}}
{{- $groups := list -}}
{{- range (regexReplaceAllLiteral `job="[^"]*"` (.root.Files.Get "files/alerts.yaml") (print "job=" (quote $job)) | fromYaml).groups -}}
{{- if has .name $names }}{{ $groups = append $groups . }}{{ end -}}
{{- if $rule.runbookUrl -}}
{{- range .rules }}{{ $_ := set .annotations "runbook_url" (print $rule.runbookUrl "#" (lower .alert)) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- /* The certcontroller has no alert for its absence, so it need not be scraped. */ -}}
{{- if and $groups (or $monitored $metrics.service.enabled (ne (toString .suffix) "-cert-controller")) }}
{{- if not (or $monitored $metrics.service.enabled) -}}
{{- fail (print "prometheusRule.enabled needs serviceMonitor.enabled, or its alerts would report the job " $job " as down; if you scrape it yourself, set that component's metrics.service.enabled") -}}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "coffer.metadata" (list $ (dict "namespace" ($rule.namespace | default $.root.Values.namespaceOverride | default $.root.Release.Namespace) "labels" $rule.additionalLabels)) }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
{{- end -}}
