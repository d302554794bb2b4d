{{- include "coffer.resolveNulls" . -}}
{{- /* Roles for the cluster's users, with the resources of ESO's chart and Coffer's own kinds. */ -}}
{{- $v := .Values -}}
{{- if $v.rbac.create -}}
{{- $c := dict "root" . "values" dict "suffix" "" -}}
{{- $read := list "get" "list" "watch" -}}
{{- $write := list "create" "update" "patch" "delete" "deletecollection" -}}
{{- $requests := compact (list "externalsecrets" ($v.processPushSecret | ternary "pushsecrets" "")) -}}
{{- $platform := list "secretstores" -}}
{{- range $kind, $on := dict "clustersecretstores" $v.processClusterStore "clusterexternalsecrets" $v.processClusterExternalSecret "clusterpushsecrets" $v.processClusterPushSecret -}}
{{- if $on }}{{ $platform = append $platform $kind }}{{ end -}}
{{- end -}}
{{- $generators := include "coffer.generators" . | fromJsonArray -}}
{{- $own := list "accesskeys" "databaselogins" "httpcredentials" -}}

{{- /* A store or generator can use the operator's identity, so no built-in role may write one. Only the operator writes a Rotation. */ -}}
{{- $roles := dict
  "view" (list
    (list "external-secrets.io" (concat $requests (without $platform "clusterexternalsecrets")) $read)
    (list "generators.external-secrets.io" (append $generators "generatorstates") $read)
    (list "generators.coffer.dev" $own $read)
    (list "coffer.dev" (list "rotations") $read))
  "edit" (list (list "external-secrets.io" $requests $write))
  "platform-admin" (list
    (list "external-secrets.io" $platform (concat $read $write))
    (list "generators.external-secrets.io" $generators (concat $read $write))
    (list "generators.external-secrets.io" (list "generatorstates") (concat $read (list "patch" "delete")))
    (list "generators.coffer.dev" $own (concat $read $write))) -}}
{{- range $role, $grants := $roles -}}
{{- $labels := dict -}}
{{- range $into, $on := dict "view" (and $v.rbac.aggregateToView (eq $role "view")) "edit" $v.rbac.aggregateToEdit "admin" $v.rbac.aggregateToAdmin -}}
{{- if and $on (ne $role "platform-admin") }}{{ $_ := set $labels (print "rbac.authorization.k8s.io/aggregate-to-" $into) "true" }}{{ end -}}
{{- end -}}
{{- $rules := list -}}
{{- range $grants }}{{ $rules = append $rules (dict "apiGroups" (slice . 0 1) "resources" (index . 1) "verbs" (last .)) }}{{ end -}}
{{- include "coffer.role" (list $c (dict "ending" (print "-" $role) "unbound" true "labels" $labels "rules" $rules
  "cluster" (not $v.scopedRBAC) "namespace" ($v.scopedNamespace | default $.Release.Namespace))) -}}
{{- end -}}

{{- if $v.rbac.servicebindings.create -}}
{{- $rules := list (dict "apiGroups" (list "external-secrets.io") "resources" $requests "verbs" $read) -}}
{{- include "coffer.role" (list $c (dict "ending" "-servicebindings" "unbound" true "cluster" true "rules" $rules
  "labels" (dict "servicebinding.io/controller" "true"))) -}}
{{- end -}}
{{- end }}
