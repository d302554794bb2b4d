{{/*
Takes (list COMPONENT OPTIONS): a role with `rules`, bound to the component's account unless `unbound` is set.
The other options are those of coffer.metadata.
*/}}
{{- define "coffer.role" -}}
{{- $options := last . -}}
{{- $kind := $options.cluster | default false | ternary "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
{{ include "coffer.metadata" . }}
rules: {{- toYaml $options.rules | nindent 2 }}
{{- if not $options.unbound }}
{{- include "coffer.binding" (list (first .) $options $kind (include "coffer.name" (list (first .) ($options.ending | default "")))) }}
{{- end }}
{{- end -}}

{{/* Takes (list COMPONENT OPTIONS KIND ROLE). */}}
{{- define "coffer.binding" -}}
{{- $c := first . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ index . 2 }}Binding
{{ include "coffer.metadata" (slice . 0 2) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ index . 2 }}
  name: {{ last . | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "coffer.account" $c | quote }}
    namespace: {{ include "coffer.namespace" $c | quote }}
{{- end -}}

{{/* Lets a component review tokens and permissions. */}}
{{- define "coffer.authDelegator" -}}
{{- include "coffer.binding" (list . (dict "ending" "-auth-delegator" "cluster" true) "ClusterRole" "system:auth-delegator") }}
{{- end -}}

{{/* Takes (list COMPONENT LEASE). RBAC cannot limit `create` to a name. */}}
{{- define "coffer.leaseRole" -}}
{{- $leases := dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") -}}
{{- $rules := list (merge (dict "verbs" (list "create")) $leases) (merge (dict "verbs" (list "get" "update" "patch") "resourceNames" (rest .)) $leases) -}}
{{- include "coffer.role" (list (first .) (dict "ending" "-leaderelection" "rules" $rules)) }}
{{- end -}}

{{/* Takes (list COMPONENT FILE NAME): the roles of that name in a plain manifest, under the release's names and the component's `roleEnding`. */}}
{{- define "coffer.rolesFromFile" -}}
{{- $c := first . -}}
{{- $name := last . -}}
{{- if and $c.root.Values.rbac.create $c.values.rbac.create -}}
{{- range $c.root.Files.Get (index . 1) | required (print (index . 1) " is missing") | splitList "\n---\n" -}}
{{- $role := fromYaml . -}}
{{- if and $role.rules (eq $role.metadata.name $name) -}}
{{- $cluster := eq $role.kind "ClusterRole" -}}
{{- $rules := concat $role.rules (and $cluster $c.values.rbac.extraRules | default list) -}}
{{- include "coffer.role" (list $c (dict "ending" $c.roleEnding "cluster" $cluster "namespace" $role.metadata.namespace "rules" $rules)) }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The resources of the generators, as a JSON list. */}}
{{- define "coffer.generators" -}}
{{- $names := list -}}
{{- range $path, $_ := .Files.Glob "files/crds/generators.external-secrets.io_*" -}}
{{- $names = append $names (splitList "_" $path | last | trimSuffix ".yaml") -}}
{{- end -}}
{{- without $names "generatorstates" (.Values.processClusterGenerator | ternary "" "clustergenerators") | toJson -}}
{{- end -}}

{{/* Lets a component without a ClusterRole recognize a Standby. */}}
{{- define "coffer.markerRole" -}}
{{- if or .root.Values.sync.create .root.Values.keyManager.create -}}
{{- $marker := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list "etcd-sync") "verbs" (list "get" "watch") -}}
{{- include "coffer.role" (list . (dict "ending" "-marker" "namespace" "kube-public" "rules" (list $marker))) -}}
{{- end -}}
{{- end -}}

{{/* Takes the values `restarts`: the requests of automatic restarts. */}}
{{- define "coffer.restartRules" -}}
- {apiGroups: [""], resources: [secrets], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [secrets], resourceNames: [coffer-restart], verbs: [create, patch]}
- {apiGroups: [""], resources: [configmaps], verbs: [get{{ if .configMaps }}, list, watch{{ end }}]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
- {apiGroups: [""], resources: [pods], verbs: [list{{ if .checkAdmission }}, create{{ end }}]}
- {apiGroups: [""], resources: [serviceaccounts], verbs: [get]}
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
- {apiGroups: [""], resources: [resourcequotas, limitranges], verbs: [list]}
- {apiGroups: [""], resources: [namespaces], verbs: [get]}
- {apiGroups: [apps], resources: [replicasets], verbs: [list]}
- {apiGroups: [apps], resources: [deployments, statefulsets, daemonsets], verbs: [list, watch, patch]}
- {apiGroups: [argoproj.io], resources: [rollouts], verbs: [list, watch, patch]}
{{- if .csi }}
- {apiGroups: [secrets-store.csi.x-k8s.io], resources: [secretproviderclasses], verbs: [get]}
- {apiGroups: [secrets-store.csi.x-k8s.io], resources: [secretproviderclasspodstatuses], verbs: [list, watch]}
{{- end }}
{{- if .evict }}
- {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
{{- end }}
{{- end -}}

{{/* Not empty if some namespace is isolated. */}}
{{- define "coffer.isolates" -}}
{{- if not (has "*" (.Values.trustedNamespaces | default list)) }}true{{ end -}}
{{- end -}}

{{/* Not empty if the operator carries out rotations. */}}
{{- define "coffer.rotates" -}}
{{- if or .Values.rotations.namespaces .Values.rotations.namespaceSelector }}true{{ end -}}
{{- end -}}

{{/* Not empty if each namespace of rotations gets its own Role. RBAC cannot follow a selector. */}}
{{- define "coffer.hasRotationRoles" -}}
{{- $namespaces := .Values.rotations.namespaces | default list -}}
{{- if and $namespaces (not .Values.scopedRBAC) (not (has "*" $namespaces)) (not .Values.rotations.namespaceSelector) }}true{{ end -}}
{{- end -}}

{{/* The requests that the operator makes. */}}
{{- define "coffer.operatorRules" -}}
{{- $v := .Values -}}
{{- $wide := not $v.scopedRBAC -}}
{{- $kinds := dict "externalsecrets" true "secretstores" true "pushsecrets" $v.processPushSecret
  "clustersecretstores" (and $wide $v.processClusterStore)
  "clusterexternalsecrets" (and $wide $v.processClusterExternalSecret)
  "clusterpushsecrets" (and $wide $v.processClusterPushSecret) -}}
{{- $served := list -}}{{- $statuses := list -}}{{- $owners := list -}}
{{- range $kind, $on := $kinds -}}
{{- if $on -}}
{{- $served = append $served $kind -}}
{{- $statuses = append $statuses (print $kind "/status") -}}
{{- if not (hasSuffix "stores" $kind) }}{{ $owners = append $owners (print $kind "/finalizers") }}{{ end -}}
{{- end -}}
{{- end -}}
- {apiGroups: [external-secrets.io], resources: {{ toJson $served }}, verbs: [list, watch, patch]}
- {apiGroups: [external-secrets.io], resources: {{ toJson $statuses }}, verbs: [patch]}
{{- if $v.openshiftFinalizers }}
- {apiGroups: [external-secrets.io], resources: {{ toJson $owners }}, verbs: [update]}
{{- end }}
{{- if $kinds.clusterexternalsecrets }}
- {apiGroups: [external-secrets.io], resources: [externalsecrets], verbs: [create, delete]}
- {apiGroups: [""], resources: [namespaces], verbs: [patch]}
{{- end }}
{{- if $kinds.clusterpushsecrets }}
- {apiGroups: [external-secrets.io], resources: [pushsecrets], verbs: [create, delete]}
{{- end }}
- apiGroups: [generators.external-secrets.io]
  resources: {{ without (include "coffer.generators" . | fromJsonArray) ($wide | ternary "" "clustergenerators") | toJson }}
  verbs: [get]
- {apiGroups: [generators.coffer.dev], resources: [accesskeys, databaselogins, httpcredentials], verbs: [get]}
- {apiGroups: [coffer.dev], resources: [rotations], verbs: [get, create, delete]}
- {apiGroups: [coffer.dev], resources: [rotations/status], verbs: [update]}
- {apiGroups: [generators.external-secrets.io], resources: [generatorstates], verbs: [get, list, watch, create, patch, delete]}
- {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, update, delete]}
- {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [serviceaccounts], verbs: [get]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [apps], resources: [deployments, statefulsets, daemonsets], verbs: [list]}
- {apiGroups: [batch], resources: [cronjobs, jobs], verbs: [list]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list]}
{{- if $wide }}
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
{{- end }}
{{- if include "coffer.isolates" . }}
- {apiGroups: [""], resources: [services], verbs: [get]}
{{- end }}
{{- if $v.rbac.serviceAccountTokenCreate }}
- {apiGroups: [""], resources: [serviceaccounts/token], verbs: [create]}
{{- end }}
{{- if $v.genericTargets.enabled }}
- {apiGroups: [""], resources: [configmaps], verbs: [create, update, delete]}
{{- range $v.genericTargets.resources }}
- {apiGroups: [{{ toJson .apiGroup }}], resources: {{ toJson .resources }}, verbs: {{ toJson .verbs }}}
{{- end }}
{{- end }}
{{- $local := include "coffer.hasRotationRoles" . }}
{{- $rotates := include "coffer.rotates" . }}
{{- if $rotates }}
{{- if and $local $v.rotations.limitSearch }}
- {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list]}
{{- else }}
- {apiGroups: ["*"], resources: ["*"], verbs: [list]}
{{- end }}
- {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [get]}
{{- end }}
{{- if or $v.restarts.enabled (and $rotates (not $local)) }}
{{ include "coffer.restartRules" $v.restarts }}
{{- end }}
{{- if and $wide (or $v.restarts.enabled $rotates) }}
- {apiGroups: [""], resources: [nodes], verbs: [list]}
{{- end }}
{{- range $v.rbac.extraRules }}
- {{ toJson . }}
{{- end }}
{{- end -}}
