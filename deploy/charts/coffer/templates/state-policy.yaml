{{- include "coffer.resolveNulls" . -}}
{{- $v := .Values -}}
{{- if and $v.createOperator $v.generatorStatePolicy.create -}}
{{- $c := dict "root" . "values" (omit $v) "suffix" "" -}}
{{- $scope := $v.scopedNamespace | default ($v.scopedRBAC | ternary .Release.Namespace "") -}}
{{- /* Releases for different namespaces may have the same name. */ -}}
{{- $name := list (include "coffer.name" (list $c "-generatorstate")) $scope | compact | join "-" -}}
{{- $operator := printf "system:serviceaccount:%s:%s" (include "coffer.namespace" $c) (include "coffer.account" $c) -}}
{{- $writers := prepend $v.generatorStatePolicy.additionalUsernames $operator | toJson -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
{{ include "coffer.metadata" (list $c (dict "name" $name "cluster" true)) }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [generators.external-secrets.io]
        apiVersions: ["*"]
        resources: [generatorstates]
        operations: [CREATE, UPDATE]
  validations:
    - expression: {{ printf "request.userInfo.username in %s || (oldObject != null && oldObject.spec == object.spec)" $writers | quote }}
      reason: Forbidden
      message: only the operator may create a GeneratorState or change its spec; see generatorStatePolicy in the chart's values
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
{{ include "coffer.metadata" (list $c (dict "name" $name "cluster" true)) }}
spec:
  policyName: {{ quote $name }}
  validationActions: [Deny]
  {{- with $scope }}
  matchResources:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}
  {{- end }}
{{- end }}
