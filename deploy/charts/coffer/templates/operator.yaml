{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values -}}
{{- $c := dict "root" . "values" (omit $v) "suffix" "" "container" "external-secrets" "command" (list "operator") -}}
{{- $_ := set $c "requests" (dict "cpu" "100m" "memory" "128Mi") -}}
{{- $scope := $v.scopedNamespace | default ($v.scopedRBAC | ternary .Release.Namespace "") -}}
{{- $lease := $v.leaderElectionID | default (include "coffer.name" (list $c "-controller")) -}}
{{- $extra := $v.extraArgs | default dict -}}
{{- $rotates := include "coffer.rotates" . -}}
{{- /* ESO takes no Lease by default, so a role that was written for it may not allow one. */ -}}
{{- $elect := kindIs "bool" $v.leaderElect | ternary $v.leaderElect (or (and $v.rbac.create $v.rbac.leaderElection.create) $v.restarts.enabled $rotates | empty | not) -}}

{{- if $v.createOperator -}}
{{- if and $scope (not $v.scopedRBAC) (or $v.processClusterStore $v.processClusterExternalSecret $v.processClusterPushSecret) -}}
{{- fail "an operator with a scopedNamespace uses no cluster-scoped store: set scopedRBAC=true, or turn off processClusterStore, processClusterExternalSecret and processClusterPushSecret" -}}
{{- end -}}
{{- if and $v.processClusterPushSecret (not $v.processPushSecret) (not $scope) -}}
{{- fail "processClusterPushSecret needs processPushSecret" -}}
{{- end -}}
{{- if not (or $v.crds.createSecretStore $v.processSecretStore) -}}
{{- fail "the operator needs the SecretStore CRD even with processSecretStore=false: set crds.createSecretStore=true" -}}
{{- end -}}
{{- if and (lt 1 (int $v.replicaCount)) (not $elect) (ne (get $extra "enable-leader-election" | toString) "true") -}}
{{- fail "a replicaCount above 1 needs leaderElect=true, or the replicas would overwrite each other's Secrets; with rbac.create=false, also let the operator get, create, update and patch Leases" -}}
{{- end -}}

{{- if .Release.IsUpgrade }}{{ include "coffer.checkPredecessor" $c }}{{ end -}}

{{- $live := $v.livenessProbe.spec -}}
{{- $port := kindIs "string" ($live.httpGet).port | ternary $live.port (($live.httpGet).port | default $live.port) | int -}}
{{- $_ := set $c "ports" (dict "live" $port) -}}
{{- $_ := set $c "probes" dict -}}
{{- if $v.livenessProbe.enabled }}{{ $_ := set $c.probes "livenessProbe" (omit $live "address" "port") }}{{ end -}}
{{- if $v.readinessProbe.enabled }}{{ $_ := set $c.probes "readinessProbe" $v.readinessProbe.spec }}{{ end -}}

{{- $flags := merge (include "coffer.processFlags" $c | fromYaml) (dict
  "live-addr" (print ($live.address | default "") ":" $port)
  "namespace" $scope
  "controller-class" $v.controllerClass
  "concurrent" $v.concurrent
  "store-requeue-interval" $v.storeRequeueInterval) -}}
{{- $_ := set $c "flags" $flags -}}
{{- range $flag, $on := dict
  "enable-cluster-store-reconciler" (and $v.processClusterStore (not $scope))
  "enable-cluster-external-secret-reconciler" (and $v.processClusterExternalSecret (not $scope))
  "enable-cluster-push-secret-reconciler" (and $v.processClusterPushSecret (not $scope))
  "enable-push-secret-reconciler" $v.processPushSecret
  "enable-secret-store-reconciler" $v.processSecretStore
  "record-source-versions" $v.recordSourceVersions -}}
{{- if not $on }}{{ $_ := set $flags $flag false }}{{ end -}}
{{- end -}}
{{- if $elect -}}
{{- $_ := merge $flags (dict "enable-leader-election" true "leader-election-id" $lease
  "leader-election-lease-duration" $v.leaderElectionLeaseDuration
  "leader-election-renew-deadline" $v.leaderElectionRenewDeadline
  "leader-election-retry-period" $v.leaderElectionRetryPeriod) -}}
{{- end -}}
{{- include "coffer.addTrustedNamespaces" $c -}}
{{- $_ := set $flags "login-check-hosts" (join "," $v.loginCheckHosts) -}}
{{- if $v.genericTargets.enabled }}{{ $_ := set $flags "unsafe-allow-generic-targets" true }}{{ end -}}
{{- if $v.restarts.enabled -}}
{{- $_ := set $flags "enable-restarts" true -}}
{{- include "coffer.addRestarts" $c -}}
{{- end -}}

{{- if and $v.rotations.namespaceSelector (or $scope $v.rotations.limitSearch) -}}
{{- fail "rotations.namespaceSelector needs the whole cluster: unset scopedRBAC, scopedNamespace and rotations.limitSearch, or name the namespaces in rotations.namespaces" -}}
{{- end -}}
{{- if $rotates -}}
{{- $_ := merge $flags (dict "rotation-namespaces" (join "," $v.rotations.namespaces)
  "rotation-namespace-selector" $v.rotations.namespaceSelector "rotation-settling-time" $v.rotations.settlingTime
  "rotation-kubelet-sync-period" $v.rotations.kubeletSyncPeriod "restart-probation" $v.restarts.probation
  "rotation-acknowledged-holders" (join "," $v.rotations.acknowledgedHolders)
  "restart-max-parallel" (int $v.restarts.maxParallel | toString)) -}}
{{- if $v.rotations.limitSearch }}{{ $_ := set $flags "rotation-limit-search" true }}{{ end -}}
{{- if $v.restarts.evict }}{{ $_ := set $flags "restart-evict" true }}{{ end -}}
{{- with $v.rotations.referenceTable -}}
{{- $source := dict "configMap" (dict "name" (include "coffer.name" (list $c "-references"))) -}}
{{- $_ := set $c "mounts" (append ($c.mounts | default list) (dict "name" "references" "path" "/etc/coffer/references" "source" $source)) -}}
{{- $_ := set $flags "rotation-reference-table" "/etc/coffer/references/table.yaml" -}}
{{- /* The operator reads the file only when it starts. */ -}}
{{- $_ := set $c.values "podAnnotations" (merge (dict "checksum/references" (toYaml . | sha256sum)) ($v.podAnnotations | default $v.global.podAnnotations | default dict)) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "coffer.metadata" (list $c (dict "ending" "-references")) }}
data:
  table.yaml: {{ toYaml . | quote }}
{{- end -}}
{{- end -}}

{{- if $v.onepasswordSDK.enabled }}{{ include "coffer.addOnePassword" $c }}{{ end -}}

{{- with $v.notifications -}}
{{- if .enabled -}}
{{- $_ := set $flags "notification-addr" (print ":" (int .port)) -}}
{{- $_ := set $c.ports "notifications" .port -}}
{{- $tokens := required "notifications.tokenSecretName is required" .tokenSecretName -}}
{{- include "coffer.addSecret" (list $c "notification-tokens" $tokens (dict "notification-token-file" "tokens")) -}}
{{- include "coffer.addSecret" (list $c "notification-tls" .tlsSecretName (dict "notification-tls-cert-file" "tls.crt" "notification-tls-key-file" "tls.key")) -}}
{{- include "coffer.service" (list $c (dict "ending" "-notifications" "target" "notifications" "service" .service)) -}}
{{- end -}}
{{- end -}}
{{- include "coffer.workload" $c -}}

{{- if $v.rbac.create -}}
{{- $rules := include "coffer.operatorRules" . | fromYamlArray -}}
{{- include "coffer.role" (list $c (dict "ending" "-controller" "cluster" (not $v.scopedRBAC) "namespace" $scope "rules" $rules)) -}}
{{- if include "coffer.hasRotationRoles" . -}}
{{- $search := dict "apiGroups" (list "*") "resources" (list "*") "verbs" (list "list") -}}
{{- $rules := append (include "coffer.restartRules" $v.restarts | fromYamlArray) $search -}}
{{- range uniq $v.rotations.namespaces }}{{ include "coffer.role" (list $c (dict "ending" "-rotations" "namespace" . "rules" $rules)) }}{{ end -}}
{{- end -}}
{{- if $v.scopedRBAC }}{{ include "coffer.markerRole" $c }}{{ end -}}
{{- if or $elect (hasKey $extra "enable-leader-election") -}}
{{- if $v.rbac.leaderElection.create -}}
{{- include "coffer.leaseRole" (list $c (get $extra "leader-election-id" | default ($elect | ternary $lease "external-secrets-controller"))) -}}
{{- end -}}
{{- else if $rotates -}}
{{- /* Without an election, `coffer rotate` finds the operator by a Lease of its own. */ -}}
{{- $leases := dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "verbs" (list "create" "patch" "delete") -}}
{{- include "coffer.role" (list $c (dict "ending" "-lease" "rules" (list $leases))) -}}
{{- end -}}
{{- end -}}
{{- if or $v.systemAuthDelegator (and $v.rbac.create $v.metrics.listen.auth.enabled) }}{{ include "coffer.authDelegator" $c }}{{ end -}}
{{- end }}
