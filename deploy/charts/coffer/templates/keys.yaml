{{- include "coffer.resolveNulls" . -}}
{{- with .Values.keyManager -}}
{{- if .create -}}
{{- $c := dict "root" $ "values" . "suffix" "-key-manager" "command" (list "keys" "run") "flags" (dict "etcd-prefix" .etcdPrefix) -}}
{{- include "coffer.addEtcd" (list $c "etcd" .etcd) -}}
{{- include "coffer.addSharedPort" $c -}}
{{- include "coffer.workload" $c -}}
{{- include "coffer.rolesFromFile" (list $c "files/keys-rbac.yaml" "coffer-keys") -}}
{{- end -}}
{{- end -}}

{{- with .Values.keyAgent -}}
{{- if .create -}}
{{- $config := required "keyAgent.config is required: the path of the API server's --encryption-provider-config" .config -}}
{{- $c := dict "root" $ "values" . "suffix" "-key-agent" "command" (list "keys" "agent") "daemon" true -}}
{{- $_ := set $c "flags" (dict "node-name" "$(NODE_NAME)" "apiserver-url" .apiServerURL "config" (print "/etc/coffer/encryption/" (base $config))) -}}
{{- $_ := set $c.flags "escrow-recipient" (join "," .escrowRecipients) -}}
{{- $_ := set $c "env" (list
  (dict "name" "NODE_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "spec.nodeName")))
  (dict "name" "HOST_IP" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.hostIP")))) -}}
{{- $directory := dict "hostPath" (dict "path" (dir $config) "type" "Directory") -}}
{{- $_ := set $c "mounts" (list (dict "name" "encryption" "path" "/etc/coffer/encryption" "source" $directory "writable" true)) -}}
{{- include "coffer.addSharedPort" $c -}}
{{- include "coffer.workload" $c -}}
{{- include "coffer.rolesFromFile" (list $c "files/keys-rbac.yaml" "coffer-keys-agent") -}}
{{- end -}}
{{- end }}
