{{/*
Resolves null values and removes ignored ones in place; each template calls it first. Helm removes the default of a null
value, or passes the null on if there is no default.
Afterwards a null boolean is false, a null list is empty, and most others are defaults.
*/}}
{{- define "coffer.resolveNulls" -}}
{{- if not (hasKey .Values "_ignored") -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | required "files/defaults.yaml is missing: copy the chart with `helm package`" | fromYaml -}}
{{- $schema := .Files.Get "files/schema.json" | fromJson -}}
{{- $ignored := dict "given" (deepCopy (omit .Values)) "paths" list -}}
{{- include "coffer.removeIgnored" (list .Values $schema "" $schema.definitions $ignored) -}}
{{- /* Coffer's image takes the place of ESO's in these two, so that it is named once. */ -}}
{{- range $name := list "webhook" "certController" -}}
{{- $component := get $.Values $name | default dict -}}
{{- $repository := ($component.image).repository | default "" -}}
{{- if and (eq (base $repository) "external-secrets") (ne $repository ($.Values.image).repository) -}}
{{- $_ := unset $component "image" -}}
{{- $_ := set $ignored "paths" (append $ignored.paths (print $name ".image")) -}}
{{- end -}}
{{- end -}}
{{- /* Older releases of ESO's chart had this on. The CRDs of this chart need no conversion. */ -}}
{{- if and .Values.installCRDs ((.Values.crds).conversion).enabled -}}
{{- $_ := set .Values.crds.conversion "enabled" false -}}
{{- $_ := set $ignored "paths" (append $ignored.paths "crds.conversion.enabled") -}}
{{- end -}}
{{- if .Values.extendedMetricLabels }}{{ $_ := set $ignored "paths" (append $ignored.paths "extendedMetricLabels") }}{{ end -}}
{{- /* ESO lets all replicas act. Coffer's would overwrite each other's Secrets, so they elect one if the chart can allow it. */ -}}
{{- if and (lt 1 (int .Values.replicaCount)) (eq (toString .Values.leaderElect) "false") (.Values.rbac).create -}}
{{- $_ := unset .Values "leaderElect" -}}
{{- $_ := set $ignored "paths" (append $ignored.paths "leaderElect") -}}
{{- end -}}
{{- if and .Values.strictValues $ignored.paths -}}
{{- fail (print "strictValues is set, and these values have no effect: " (sortAlpha $ignored.paths | join ", ")) -}}
{{- end -}}
{{- include "coffer.resolveNullsIn" (list .Values $defaults) -}}
{{- $_ := set .Values "_ignored" $ignored -}}
{{- include "coffer.checkWrapper" (list . $defaults) -}}
{{- end -}}
{{- end -}}

{{/*
Takes (list VALUES SCHEMA PATH DEFINITIONS IGNORED). ESO's chart ignores unknown keys. They are removed here, because
some sections reach a manifest whole.
*/}}
{{- define "coffer.removeIgnored" -}}
{{- $values := index . 0 -}}
{{- $schema := index . 1 -}}
{{- $definitions := index . 3 -}}
{{- $ignored := index . 4 -}}
{{- with get $schema "$ref" }}{{ $schema = get $definitions (base .) }}{{ end -}}
{{- $shared := hasKey $schema "allOf" | ternary $definitions.workload.properties dict -}}
{{- $pattern := $schema.patternProperties | default (dict "^$" dict) | keys | first -}}
{{- range $name, $value := $values -}}
{{- $path := print (index $ 2) $name -}}
{{- $field := get ($schema.properties | default dict) $name | default (get $shared $name) -}}
{{- if $field -}}
{{- if kindIs "map" $value }}{{ include "coffer.removeIgnored" (list $value $field (print $path ".") $definitions $ignored) }}{{ end -}}
{{- else if and (hasKey $schema "x-others") (not (regexMatch $pattern $name)) -}}
{{- $_ := unset $values $name -}}
{{- /* An empty value means nothing, unless it is a misspelt or misplaced trustedNamespaces. */ -}}
{{- if or (contains "trust" (lower $name)) (not (has (toJson $value) (list "null" `""` "{}" "[]"))) }}{{ $_ := set $ignored "paths" (append $ignored.paths $path) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list VALUES DEFAULTS). */}}
{{- define "coffer.resolveNullsIn" -}}
{{- $values := first . -}}
{{- $defaults := last . -}}
{{- /* A null removes the defaults of these, and within them. */ -}}
{{- $removable := list "securityContext" "podSecurityContext" "nodeSelector" "httpGet" "duration" "interval" "scrapeTimeout" "lifecycle" -}}
{{- range $name, $value := $values -}}
{{- if kindIs "invalid" $value -}}
{{- /* As with ESO, a null `ingress` allows nothing. */ -}}
{{- if eq $name "ingress" }}{{ $_ := set $values $name list }}{{ else }}{{ $_ := unset $values $name }}{{ end -}}
{{- else if and (kindIs "map" $value) (not (has $name (list "extraArgs" "podSpecExtra" "strategy"))) -}}
{{- include "coffer.resolveNullsIn" (list $value (has $name $removable | ternary dict (get $defaults $name | default dict))) -}}
{{- end -}}
{{- end -}}
{{- range $name, $default := omit $defaults "hostUsers" -}}
{{- if not (or (hasKey $values $name) (has $name $removable)) -}}
{{- $_ := set $values $name (dig (kindOf $default) $default (dict "bool" false "slice" list)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list ROOT TEXT): renders a text from the values, which may use values that only it knows. */}}
{{- define "coffer.userTemplate" -}}
{{- $root := first . -}}
{{- tpl (last .) (set (omit $root) "Values" (merge (deepCopy (omit $root.Values)) $root.Values._ignored.given)) -}}
{{- end -}}
