{{- include "coffer.resolveNulls" . -}}
{{- /* Names and selectors equal those of the subchart in ESO's chart, so that an upgrade keeps the server. */ -}}
{{- $v := get .Values "bitwarden-sdk-server" -}}
{{- if $v.enabled -}}
{{- $base := $v.nameOverride | default "bitwarden-sdk-server" -}}
{{- $name := $v.fullnameOverride | default (contains $base .Release.Name | ternary .Release.Name (print .Release.Name "-" $base)) | trunc 63 | trimSuffix "-" -}}
{{- $selector := dict "app.kubernetes.io/name" $base "app.kubernetes.io/instance" .Release.Name -}}
{{- $account := $v.serviceAccount.name | default ($v.serviceAccount.create | ternary $name "default") -}}
{{- $metadata := dict -}}
{{- range $kind, $own := dict "account" $v.serviceAccount "service" $v.service "deployment" (dict "labels" $v.deploymentLabels "annotations" $v.deploymentAnnotations) -}}
{{- $_ := set $metadata $kind (dict "name" (eq $kind "account" | ternary $account $name) "namespace" ($v.namespaceOverride | default $.Release.Namespace)
  "labels" (merge dict $selector $own.labels $v.commonLabels) "annotations" $own.annotations) -}}
{{- end -}}
{{- $tls := $v.image.tls -}}
{{- if $v.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata.account | nindent 2 }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- toYaml $metadata.service | nindent 2 }}
spec:
  type: {{ $v.service.type }}
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: http, port: {{ int $v.service.port }}, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- toYaml $metadata.deployment | nindent 2 }}
spec:
  replicas: {{ int $v.replicaCount }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata: {{- dict "labels" (merge dict $selector $v.podLabels) "annotations" $v.podAnnotations | toYaml | nindent 6 }}
    spec:
      serviceAccountName: {{ quote $account }}
      {{- range $field, $value := merge (pick $v "affinity" "imagePullSecrets" "nodeSelector" "tolerations")
        (dict "securityContext" $v.podSecurityContext "dnsPolicy" $v.podDnsPolicy "dnsConfig" $v.podDnsConfig) }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
        - name: bitwarden-sdk-server
          image: {{ print $v.image.repository ":" ($v.image.tag | default "v0.6.0") | quote }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          ports:
            - {name: http, containerPort: 9998, protocol: TCP}
          {{- range $probe, $path := dict "livenessProbe" "/live" "readinessProbe" "/ready" }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: http, scheme: {{ $tls.enabled | ternary "HTTPS" "HTTP" }}}
          {{- end }}
          {{- range $field, $value := dict "env" $v.extraEnv "resources" $v.resources "securityContext" $v.securityContext }}
          {{- if $value }}
          {{ $field }}: {{ toJson $value }}
          {{- end }}
          {{- end }}
          {{- if not $tls.enabled }}
          args: [--insecure]
          {{- else }}
          volumeMounts: {{ $tls.volumeMounts | default (list (dict "name" $tls.secretName "mountPath" "/certs")) | toJson }}
      {{- $items := list (dict "key" "tls.crt" "path" "cert.pem") (dict "key" "tls.key" "path" "key.pem") (dict "key" "ca.crt" "path" "ca.pem") }}
      volumes: {{ $tls.volumes | default (list (dict "name" $tls.secretName "secret" (dict "secretName" $tls.secretName "items" $items))) | toJson }}
          {{- end }}
{{- end }}
