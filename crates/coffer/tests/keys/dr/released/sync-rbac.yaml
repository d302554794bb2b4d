# The permissions of `coffer sync run`. Apply this on both sites: either can become the Standby,
# and --source-kubeconfig uses the same account on the Active.
apiVersion: v1
kind: ServiceAccount
metadata: {name: coffer-sync, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: coffer-sync}
rules:
  - {apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
  - {apiGroups: [cluster.alauda.io], resources: [etcdencryptionconfigs], resourceNames: [default], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: coffer-sync}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: coffer-sync}
subjects: [{kind: ServiceAccount, name: coffer-sync, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coffer-sync, namespace: kube-system}
rules:
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list]}
  # An empty Secret, which shows whether the Standby has a new key of the KMS.
  - {apiGroups: [""], resources: [secrets], resourceNames: [coffer-kms-probe], verbs: [get]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [etcd-sync-mirror], verbs: [get, update, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coffer-sync, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coffer-sync}
subjects: [{kind: ServiceAccount, name: coffer-sync, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coffer-sync, namespace: kube-public}
rules:
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [etcd-sync, etcd-encryption-standby-status], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coffer-sync, namespace: kube-public}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coffer-sync}
subjects: [{kind: ServiceAccount, name: coffer-sync, namespace: kube-system}]
