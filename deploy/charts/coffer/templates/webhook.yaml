{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values.webhook -}}
{{- if $v.create -}}
{{- $c := dict "root" . "values" $v "suffix" "-webhook" "container" "webhook" "command" (list "webhook") "offline" (not $v.metrics.listen.auth.enabled) -}}
{{- $name := include "coffer.name" (list $c "") -}}
{{- $namespace := include "coffer.namespace" $c -}}
{{- $labels := dict "external-secrets.io/component" "webhook" -}}
{{- $_ := set $c "flags" (dict "port" $v.port "dns-name" (printf "%s.%s.svc" $name $namespace) "cert-dir" $v.certDir
  "check-interval" $v.certCheckInterval "lookahead-interval" $v.lookaheadInterval) -}}
{{- $_ := set $c "ports" (dict "webhook" $v.port) -}}
{{- include "coffer.addHealthPort" $c -}}
{{- /* Listing the keys leaves out the CA's private key, and starts the pod as soon as they exist. */ -}}
{{- $items := list -}}
{{- range list "ca.crt" "tls.crt" "tls.key" }}{{ $items = append $items (dict "key" . "path" .) }}{{ end -}}
{{- $_ := set $c "mounts" (list (dict "name" "certs" "path" $v.certDir "source" (dict "secret" (dict "secretName" $name "items" $items)))) -}}
{{- $hooks := dict -}}
{{- range $event, $hook := $v.lifecycle -}}
{{- /* A hook has one action, and Helm merges the default one into that of the values. */ -}}
{{- if or (omit $hook "sleep") (semverCompare "<1.30.0-0" $.Capabilities.KubeVersion.Version) }}{{ $hook = omit $hook "sleep" }}{{ end -}}
{{- if $hook }}{{ $_ := set $hooks $event $hook }}{{ end -}}
{{- end -}}
{{- $_ := set $c "lifecycle" $hooks -}}
{{- include "coffer.workload" $c -}}
{{- if $v.service.enabled }}{{ include "coffer.service" (list $c (dict "target" "webhook" "service" $v.service)) }}{{ end -}}
{{- if and .Values.rbac.create $v.metrics.listen.auth.enabled }}{{ include "coffer.authDelegator" $c }}{{ end -}}

{{- $annotations := deepCopy ($v.annotations | default dict) -}}
{{- if not $v.certManager.enabled }}
---
apiVersion: v1
kind: Secret
{{ include "coffer.metadata" (list $c (dict "labels" $labels "annotations" (merge (dict "helm.sh/resource-policy" "keep") ($v.secretAnnotations | default dict)))) }}
{{- else -}}
{{- if $v.certManager.addInjectorAnnotations -}}
{{- $_ := set $annotations "cert-manager.io/inject-ca-from" (print $namespace "/" $name) -}}
{{- end -}}
{{- $cert := $v.certManager.cert -}}
{{- if $cert.create -}}
{{- $_ := required "webhook.certManager.cert.issuerRef.name is required" $cert.issuerRef.name }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "coffer.metadata" (list $c (dict "labels" $labels "annotations" $cert.annotations)) }}
spec:
  secretName: {{ quote $name }}
  commonName: {{ quote $name }}
  dnsNames: {{ list $name (print $name "." $namespace) (get $c.flags "dns-name") | toJson }}
  {{- range $field, $value := omit $cert "create" "annotations" }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end -}}
{{- end -}}

{{- /* These names are ESO's. They are fixed because one certcontroller maintains all such configurations. */ -}}
{{- range $configuration, $kinds := dict "externalsecret-validate" (list "externalsecret") "secretstore-validate" (list "secretstore" "clustersecretstore") }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
{{ include "coffer.metadata" (list $c (dict "name" $configuration "cluster" true "labels" $labels "annotations" $annotations)) }}
webhooks:
  {{- range $kinds }}
  - name: validate.{{ . }}.external-secrets.io
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 5
    failurePolicy: {{ $v.failurePolicy }}
    clientConfig:
      service:
        name: {{ quote $name }}
        namespace: {{ quote $namespace }}
        path: /validate-external-secrets-io-v1-{{ . }}
    rules:
      - apiGroups: [external-secrets.io]
        apiVersions: [v1]
        resources: [{{ . }}s]
        operations: [CREATE, UPDATE]
        scope: "*"
  {{- end }}
{{- end }}
{{- end }}
