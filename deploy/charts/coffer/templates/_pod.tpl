{{/*
A component's pod. The component also has:
  command  the subcommand's words
  flags    a dict of flags; empty strings are left out
  ports    a dict of the container's ports besides `metrics`
  probes   a dict of the container's probes
  requests  optional; the container's requests, unless the values have resources
  lifecycle  optional; the container's hooks
  container, sidecars  optional; the container's name, and more containers
  env, mounts  optional; a mount has a `name`, a `path`, a volume `source`, and may be `writable`
*/}}
{{- define "coffer.pod" -}}
{{- $v := .values -}}
{{- $global := .root.Values.global -}}
{{- $pod := dict "serviceAccountName" (include "coffer.account" .) -}}
{{- range list "affinity" "hostAliases" "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints"
  "dnsConfig" "dnsPolicy" "hostNetwork" "priorityClassName" "runtimeClassName" "schedulerName" -}}
{{- $value := get $v . | default (get $global .) -}}
{{- if $value }}{{ $_ := set $pod . (deepCopy $value) }}{{ end -}}
{{- end -}}
{{- $selector := dict "matchLabels" (include "coffer.selector" . | fromYaml) -}}
{{- range $pod.topologySpreadConstraints }}{{ $_ := set . "labelSelector" (.labelSelector | default $selector) }}{{ end -}}
{{- if kindIs "bool" $v.hostUsers }}{{ $_ := set $pod "hostUsers" $v.hostUsers }}{{ end -}}
{{- with pick $v "terminationGracePeriodSeconds" | values }}{{ $_ := set $pod "terminationGracePeriodSeconds" (first . | int) }}{{ end -}}
{{- $_ := set $pod "automountServiceAccountToken" (dig "automount" (not .offline) $v.serviceAccount) -}}
{{- with include "coffer.securityContext" (list . $v.podSecurityContext) | fromYaml }}{{ $_ := set $pod "securityContext" . }}{{ end -}}
{{- $_ := set $pod "containers" (prepend (concat (.sidecars | default list) ($v.extraContainers | default list)) (include "coffer.container" . | fromYaml)) -}}
{{- with $v.extraInitContainers }}{{ $_ := set $pod "initContainers" (include "coffer.userTemplate" (list $.root (toYaml .)) | fromYamlArray) }}{{ end -}}
{{- $volumes := list -}}
{{- range .mounts }}{{ $volumes = append $volumes (merge (dict "name" .name) .source) }}{{ end -}}
{{- with concat $volumes ($v.extraVolumes | default list) }}{{ $_ := set $pod "volumes" . }}{{ end -}}
{{- range $field, $value := $v.podSpecExtra }}{{ $_ := set $pod $field $value }}{{ end -}}
metadata:
  labels: {{- include "coffer.labels" (list . ($v.podLabels | default $global.podLabels)) | nindent 4 }}
  {{- with $v.podAnnotations | default $global.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec: {{- toYaml $pod | nindent 2 }}
{{- end -}}

{{- define "coffer.container" -}}
{{- $v := .values -}}
{{- $image := merge (deepCopy ($v.image | default dict)) (omit .root.Values.image (or ($v.image).tag ($v.image).repository | empty | ternary "" "digest")) -}}
{{- $repository := .root.Values.global.repository | default $image.repository -}}
{{- if hasSuffix "external-secrets/external-secrets" $repository -}}
{{- fail (print $repository " is the image of the External Secrets Operator: name Coffer's image in image.repository, and remove the other repositories and tags") -}}
{{- end -}}
{{- $named := .root.Values.image.repository -}}
{{- $default := (.root.Files.Get "files/defaults.yaml" | fromYaml).image.repository -}}
{{- if and .root.Values.global.repository (not (has $named (list "coffer" $default $repository))) (not (hasSuffix "external-secrets/external-secrets" $named)) -}}
{{- fail (printf "global.repository (%s) would replace image.repository (%s): remove the one that is not Coffer's image" $repository $named) -}}
{{- end -}}
{{- $tag := $image.tag | default .root.Chart.AppVersion -}}
{{- $name := print $repository ":" (kindIs "string" $tag | ternary $tag (toJson $tag)) -}}
{{- /* A published chart records its image's digest, which is wrong for any other repository or tag. */ -}}
{{- $published := index .root.Chart.Annotations "coffer.dev/image" | splitList "@" -}}
{{- $digest := $image.digest | default (eq $name (first $published) | ternary (last $published) "") -}}
name: {{ .container | default "coffer" }}
image: {{ print $name (empty $digest | ternary "" (print "@" $digest)) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
args:
{{- range .command }}
  - {{ . }}
{{- end }}
{{- $flags := omit .flags -}}
{{- range $name, $_ := $v.extraArgs }}{{ $flags = omit $flags $name }}{{ end }}
{{- range $name, $value := $flags }}
{{- if not (or (kindIs "invalid" $value) (eq (toString $value) "")) }}
  - {{ include "coffer.flag" (list $name $value) | quote }}
{{- end }}
{{- end }}
{{- range $name, $value := $v.extraArgs }}
  - {{ include "coffer.flag" (list $name $value) | quote }}
{{- end }}
ports:
{{- range $name, $port := merge (dict "metrics" $v.metrics.listen.port) (.ports | default dict) }}
  - {name: {{ $name }}, containerPort: {{ int $port }}, protocol: TCP}
{{- end }}
{{- with .probes }}
{{ toYaml . }}
{{- end }}
{{- with .lifecycle }}
lifecycle: {{ toJson . }}
{{- end }}
{{- with concat (.env | default list) ($v.extraEnv | default list) }}
env: {{ toJson . }}
{{- end }}
{{- /* Any value replaces these, because a default request above a given limit would make the pod invalid. */}}
resources: {{ $v.resources | default (dict "requests" (.requests | default (dict "cpu" "25m" "memory" "64Mi"))) | toJson }}
{{- with include "coffer.securityContext" (list . $v.securityContext) | fromYaml }}
securityContext: {{ toJson . }}
{{- end }}
{{- $mounts := list -}}
{{- range .mounts }}{{ $mounts = append $mounts (dict "name" .name "mountPath" .path "readOnly" (not .writable)) }}{{ end }}
{{- with concat $mounts ($v.extraVolumeMounts | default list) }}
volumeMounts: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* Takes (list NAME VALUE). JSON keeps a large number out of exponent notation. */}}
{{- define "coffer.flag" -}}
{{- $value := last . -}}
--{{ first . }}
{{- if not (has (toJson $value) (list "true" "null" `""`)) }}={{ kindIs "string" $value | ternary $value (toJson $value) }}{{ end -}}
{{- end -}}

{{/* Takes (list COMPONENT CONTEXT). A DaemonSet keeps its user, who owns the host's file. */}}
{{- define "coffer.securityContext" -}}
{{- $c := first . -}}
{{- $context := last . | default dict -}}
{{- $adapt := $c.root.Values.global.compatibility.openshift.adaptSecurityContext -}}
{{- $openshift := or (eq $adapt "force") (and (eq $adapt "auto") ($c.root.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- if and $openshift (not $c.daemon) }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end -}}
{{- if $context.enabled }}{{ omit $context "enabled" | toYaml }}{{ end -}}
{{- end -}}

{{/* Takes (list VALUES PORT): the probes of a component other than the operator. */}}
{{- define "coffer.probes" -}}
{{- range $name, $path := dict "livenessProbe" "/healthz" "readinessProbe" "/readyz" "startupProbe" "/healthz" -}}
{{- $probe := get (first $) $name | default dict -}}
{{- if $probe.enabled }}
{{ $name }}: {{ set (omit $probe "enabled" "address" "port") "httpGet" (dict "path" $path "port" (last $)) | toJson }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a component: the flags that the operator, the webhook, the certcontroller, the restarter and the monitor share. */}}
{{- define "coffer.processFlags" -}}
{{- $listen := .values.metrics.listen -}}
{{- $log := .values.log -}}
{{- $tls := .root.Values.tls -}}
{{- if and $listen.auth.enabled (not $listen.secure.enabled) -}}
{{- fail "metrics.listen.auth needs metrics.listen.secure, so that tokens are encrypted" -}}
{{- end -}}
loglevel: {{ $log.level }}
log-format: {{ $log.format | default "" | quote }}
zap-time-encoding: {{ $log.timeEncoding | default "" | quote }}
tls-min-version: {{ (.values.tls).minVersion | default $tls.minVersion | quote }}
tls-ciphers: {{ (.values.tls).ciphers | default $tls.ciphers | quote }}
tls-curve-preferences: {{ (.values.tls).curvePreferences | default $tls.curvePreferences | join "," | quote }}
metrics-addr: ":{{ int $listen.port }}"
{{- if $listen.secure.enabled }}
metrics-secure: true
metrics-auth: {{ $listen.auth.enabled }}
metrics-cert-dir: {{ quote $listen.secure.certDir }}
metrics-cert-name: {{ quote $listen.secure.certFile }}
metrics-key-name: {{ quote $listen.secure.keyFile }}
{{- end }}
{{- end -}}

{{/* Gives the webhook, the certcontroller, the restarter or the monitor its probes and the shared flags. */}}
{{- define "coffer.addHealthPort" -}}
{{- $ready := .values.readinessProbe -}}
{{- $_ := merge .flags (include "coffer.processFlags" . | fromYaml) (dict "healthz-addr" (print ($ready.address | default "") ":" (int $ready.port))) -}}
{{- $_ := merge . (dict "ports" (dict "ready" $ready.port) "probes" (include "coffer.probes" (list .values "ready") | fromYaml)) -}}
{{- end -}}

{{/* Gives the key manager, the agent or the replicator one port for probes and metrics, and its log level. */}}
{{- define "coffer.addSharedPort" -}}
{{- $listen := .values.metrics.listen -}}
{{- if or $listen.secure.enabled $listen.auth.enabled -}}
{{- fail "keyManager, keyAgent and sync serve metrics over HTTP only: restrict the port with their networkPolicy" -}}
{{- end -}}
{{- $_ := set .flags "listen" (print ":" (int $listen.port)) -}}
{{- $_ := set . "command" (append .command (get (dict "debug" "-vv" "info" "-v") .values.log.level) | compact) -}}
{{- $_ := set . "probes" (include "coffer.probes" (list .values "metrics") | fromYaml) -}}
{{- end -}}

{{/* Takes (list COMPONENT NAME SECRET FILES): mounts a Secret, if one is named. FILES maps flags to its keys. */}}
{{- define "coffer.addSecret" -}}
{{- $c := first . -}}
{{- $path := print "/etc/coffer/" (index . 1) -}}
{{- if index . 2 -}}
{{- $mount := dict "name" (index . 1) "path" $path "source" (dict "secret" (dict "secretName" (index . 2))) -}}
{{- $_ := set $c "mounts" (append ($c.mounts | default list) $mount) -}}
{{- range $flag, $key := last . }}{{ $_ := set $c.flags $flag (print $path "/" $key) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Gives the operator or the restarter the flags of the values `restarts`, and their alerts. */}}
{{- define "coffer.addRestarts" -}}
{{- $v := .root.Values.restarts -}}
{{- range $name, $value := dict "unannotated" $v.unannotated "config-maps" $v.configMaps "csi" $v.csi "evict" $v.evict
  "max-parallel" (int $v.maxParallel | toString) "delay" $v.delay "interval" $v.interval "cooldown" $v.cooldown "probation" $v.probation
  "namespace-selector" $v.namespaceSelector "resource-selector" $v.resourceSelector "ignore-namespaces" (join "," $v.ignoreNamespaces)
  "alert-format" (and $v.alerts.urlSecretName $v.alerts.format) -}}
{{- if $value }}{{ $_ := set $.flags (print "restart-" $name) $value }}{{ end -}}
{{- end -}}
{{- include "coffer.addSecret" (list . "restart-alerts" $v.alerts.urlSecretName (dict "restart-alert-url-file" "url")) -}}
{{- $_ := set . "restarts" true -}}
{{- end -}}

{{/* Takes a component whose `flags` have its `namespace`. The flag is always set, because an earlier image trusts all without it. */}}
{{- define "coffer.addTrustedNamespaces" -}}
{{- $names := .root.Values.trustedNamespaces -}}
{{- if not (kindIs "slice" $names) }}{{ $names = list (include "coffer.namespace" .) .flags.namespace | compact | uniq }}{{ end -}}
{{- $_ := set .flags "trusted-namespaces" (compact $names | join ",") -}}
{{- /* A flag with an empty value is left out. */ -}}
{{- if not (or (compact $names) (hasKey (.values.extraArgs | default dict) "trusted-namespaces")) }}{{ $_ := set .flags "trusted-namespaces=" true }}{{ end -}}
{{- end -}}

{{/* Gives the operator 1Password's core. A sidecar downloads it, so that no other store waits for it. */}}
{{- define "coffer.addOnePassword" -}}
{{- $v := .root.Values.onepasswordSDK -}}
{{- $path := "/var/run/onepassword" -}}
{{- $_ := set . "env" (append (.env | default list) (dict "name" "COFFER_ONEPASSWORD_CORE" "value" (print $path "/core.wasm"))) -}}
{{- $_ := set . "mounts" (append (.mounts | default list) (dict "name" "onepassword" "path" $path "source" (dict "emptyDir" dict))) -}}
{{- /* Its image has no user of its own, unlike Coffer's. */ -}}
{{- $context := .values.securityContext | default dict | deepCopy -}}
{{- if not $context.enabled }}{{ $context = dict "enabled" true }}{{ end -}}
{{- $pod := .values.podSecurityContext | default dict -}}
{{- if not (or (hasKey $context "runAsUser") (and $pod.enabled (hasKey $pod "runAsUser"))) }}{{ $_ := set $context "runAsUser" 65532 }}{{ end -}}
{{- $_ := set . "sidecars" (list (dict "name" "onepassword-core" "image" $v.image "workingDir" $path "resources" $v.resources
  "command" (list "sh" "-c" (.root.Files.Get "files/onepassword-core.sh")) "env" (list (dict "name" "SDK_URL" "value" $v.url))
  "volumeMounts" (list (dict "name" "onepassword" "mountPath" $path))
  "securityContext" (include "coffer.securityContext" (list . $context) | fromYaml))) -}}
{{- end -}}

{{/* Takes (list COMPONENT PREFIX ETCD): adds the flags and the certificates of one etcd. */}}
{{- define "coffer.addEtcd" -}}
{{- $prefix := index . 1 -}}
{{- $_ := set (first .).flags (print $prefix "-servers") (join "," (last .).servers) -}}
{{- $files := dict (print $prefix "-cafile") "ca.crt" (print $prefix "-certfile") "tls.crt" (print $prefix "-keyfile") "tls.key" -}}
{{- include "coffer.addSecret" (list (first .) $prefix (last .).secretName $files) -}}
{{- end -}}
