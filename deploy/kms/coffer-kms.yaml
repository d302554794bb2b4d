# A static pod for each control-plane node; see docs/encryption/kms.md.
apiVersion: v1
kind: Pod
metadata:
  name: coffer-kms
  namespace: kube-system
  labels:
    component: coffer-kms
    tier: control-plane
spec:
  # The API server needs the plugin before the cluster has a network or DNS.
  hostNetwork: true
  priorityClassName: system-node-critical
  priority: 2000001000
  securityContext:
    # The user of kubeadm's kube-apiserver, because only the plugin's own user may call it.
    runAsUser: 0
    runAsGroup: 0
    seccompProfile:
      type: RuntimeDefault
  containers:
  - name: plugin
    image: coffer:0.2.0
    args:
    - kms-plugin
    - --listen=unix:///run/coffer/kms.sock
    - --transit-address=https://bao.example.com:8200
    - --transit-ca-file=/etc/kubernetes/coffer-kms/ca.crt
    - --transit-key=kubernetes
    - --transit-role-id-file=/etc/kubernetes/coffer-kms/role-id
    - --transit-secret-id-file=/etc/kubernetes/coffer-kms/secret-id
    - --healthz-addr=127.0.0.1:10269
    - -v
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    resources:
      requests:
        cpu: 10m
        memory: 32Mi
    # Liveness does not depend on OpenBao, because a restart would not help.
    livenessProbe:
      httpGet: {host: 127.0.0.1, port: 10269, path: /healthz}
      timeoutSeconds: 15
      failureThreshold: 8
    readinessProbe:
      httpGet: {host: 127.0.0.1, port: 10269, path: /readyz}
      periodSeconds: 5
      timeoutSeconds: 5
    volumeMounts:
    - {name: login, mountPath: /etc/kubernetes/coffer-kms, readOnly: true}
    - {name: socket, mountPath: /run/coffer}
  volumes:
  - name: login
    hostPath: {path: /etc/kubernetes/coffer-kms, type: Directory}
  - name: socket
    hostPath: {path: /run/coffer, type: DirectoryOrCreate}
