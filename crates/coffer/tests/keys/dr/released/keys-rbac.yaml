# The permissions of `coffer keys run` and `coffer keys agent`. See docs/encryption/keys.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: coffer-keys, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: coffer-keys}
rules:
- {apiGroups: [cluster.alauda.io], resources: [etcdencryptionconfigs], verbs: [get, list, watch]}
- {apiGroups: [cluster.alauda.io], resources: [etcdkeyseedbundles, etcdkeyseedbundlestates], verbs: [list, create]}
- {apiGroups: [cluster.alauda.io], resources: [etcdencryptionconfigs/status, etcdkeyseedbundlestates/status], verbs: [patch]}
- {apiGroups: [""], resources: [nodes], verbs: [list]}
- {apiGroups: [""], resources: [namespaces], resourceNames: [kube-public], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [etcd-sync, etcd-encryption-standby-status], verbs: [get]}
# Migration. Add every other resource that you encrypt.
- {apiGroups: [""], resources: [secrets, configmaps], verbs: [list, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coffer-keys, namespace: kube-system}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [get, create, delete]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [etcd-encryption-manager], verbs: [update, patch]}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: coffer-keys-agent, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: coffer-keys-agent}
rules:
- {apiGroups: [cluster.alauda.io], resources: [etcdencryptionconfigs], verbs: [get, list, watch]}
- {apiGroups: [cluster.alauda.io], resources: [etcdencryptionconfigs/status], verbs: [patch]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coffer-keys-agent, namespace: kube-system}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [list]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, patch, delete]}
---
# For `coffer keys agent --escrow-only`, which reads no Secret.
apiVersion: v1
kind: ServiceAccount
metadata: {name: coffer-keys-escrow, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coffer-keys-escrow, namespace: kube-system}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coffer-keys-escrow, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coffer-keys-escrow}
subjects: [{kind: ServiceAccount, name: coffer-keys-escrow, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: coffer-keys}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: coffer-keys}
subjects: [{kind: ServiceAccount, name: coffer-keys, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coffer-keys, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coffer-keys}
subjects: [{kind: ServiceAccount, name: coffer-keys, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: coffer-keys-agent}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: coffer-keys-agent}
subjects: [{kind: ServiceAccount, name: coffer-keys-agent, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coffer-keys-agent, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coffer-keys-agent}
subjects: [{kind: ServiceAccount, name: coffer-keys-agent, namespace: kube-system}]
