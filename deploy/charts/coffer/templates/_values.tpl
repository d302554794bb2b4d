{{/*
Resolves null values in place; each template calls it first. Helm removes the default of a null value, or passes the
null on if there is no default. Afterwards a null boolean is false, a null list is empty, and most others are defaults.
*/}}
{{- define "coffer.resolveNulls" -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | required "files/defaults.yaml is missing: copy the chart with `helm package`" | fromYaml -}}
{{- include "coffer.resolveNullsIn" (list .Values $defaults) -}}
{{- end -}}

{{/* Takes (list VALUES DEFAULTS). */}}
{{- define "coffer.resolveNullsIn" -}}
{{- $values := first . -}}
{{- $defaults := last . -}}
{{- /* A null removes the defaults of these, and within them. */ -}}
{{- $removable := list "securityContext" "podSecurityContext" "nodeSelector" "httpGet" "duration" "interval" "scrapeTimeout" -}}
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
