# The fence keeps a Standby from running the Active's Jobs and from reclaiming its volumes.
# Apply it on both sites. It acts only while the ConfigMap kube-public/etcd-sync exists.
# Update it in place. After it is deleted, an API server no longer notices changes of that ConfigMap until it restarts.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: coffer-standby
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    # An API server that cannot list ConfigMaps denies everything that matches, but the control plane must still start.
    namespaceSelector:
      matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}]
    resourceRules:
      - {apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE]}
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
      - {apiGroups: [""], apiVersions: [v1], resources: [persistentvolumes/status], operations: [UPDATE]}
      # The replicator tests the fence with a dry run that creates this ConfigMap.
      - {apiGroups: [""], apiVersions: [v1], resources: [configmaps], resourceNames: [coffer-standby-probe], operations: [CREATE]}
  variables:
    - name: space
      expression: "request.kind.kind == 'PersistentVolume' ? dyn(object).spec.?claimRef.?namespace.orValue('') : request.namespace"
    # The replicator publishes the namespaces that it does not replicate in the marker.
    - name: local
      expression: >-
        variables.space in ['kube-node-lease', 'kube-public', 'kube-system'] ||
        params.?data[?'status.json'].orValue('').find('"localNamespaces":[^]]*').contains('"' + variables.space + '"')
  validations:
    - expression: >-
        variables.local || !object.metadata.?ownerReferences.orValue([]).exists(owner,
        owner.apiVersion == 'batch/v1' && owner.kind == {'Job': 'CronJob', 'Pod': 'Job'}[?request.kind.kind].orValue(''))
      message: Jobs wait until this Standby is promoted; if kube-public/etcd-sync is already deleted, restart the API servers
      reason: Forbidden
    - expression: >-
        request.kind.kind != 'PersistentVolume' || variables.local ||
        dyn(object).status.phase != 'Released' || dyn(oldObject).status.phase == 'Released'
      message: volumes stay bound until this Standby is promoted; if kube-public/etcd-sync is already deleted, restart the API servers
      reason: Forbidden
    - expression: request.kind.kind != 'ConfigMap'
      message: the fence is in effect
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: coffer-standby
spec:
  policyName: coffer-standby
  paramRef: {namespace: kube-public, name: etcd-sync, parameterNotFoundAction: Allow}
  validationActions: [Deny]
