# One object of each kind that the operator serves, for the namespace `shop`.
# The operator logs in with the token of its own pod.
apiVersion: external-secrets.io/v1
kind: ClusterSecretStore
metadata: {name: bao}
spec:
  provider:
    vault:
      server: http://10.88.0.1:8200
      path: secret
      auth: {kubernetes: {mountPath: kubernetes, role: operator}}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: db}
spec:
  secretStoreRef: {kind: ClusterSecretStore, name: bao}
  dataFrom: [{extract: {key: db}}]
  target:
    template:
      data: {url: "postgres://{{ .user }}:{{ .password }}@db"}
      templateFrom: [{configMap: {name: template, items: [{key: greeting}]}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: template}
data: {greeting: "hello {{ .user }}"}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: tenant}
---
# The operator requests a token for another account.
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: tenant}
spec:
  provider:
    vault:
      server: http://10.88.0.1:8200
      path: secret
      auth: {kubernetes: {mountPath: kubernetes, role: tenant, serviceAccountRef: {name: tenant}}}
---
apiVersion: generators.external-secrets.io/v1alpha1
kind: ClusterGenerator
metadata: {name: fixed}
spec: {kind: Fake, generator: {fakeSpec: {data: {token: generated}}}}
---
apiVersion: external-secrets.io/v1
kind: ClusterExternalSecret
metadata: {name: token}
spec:
  namespaceSelectors: [{matchLabels: {kubernetes.io/metadata.name: shop}}]
  externalSecretSpec:
    dataFrom: [{sourceRef: {generatorRef: {kind: ClusterGenerator, name: fixed}}}]
---
apiVersion: external-secrets.io/v1alpha1
kind: ClusterPushSecret
metadata: {name: token}
spec:
  namespaceSelectors: [{matchLabels: {kubernetes.io/metadata.name: shop}}]
  pushSecretSpec:
    deletionPolicy: Delete
    refreshInterval: 10s
    secretStoreRefs: [{name: tenant}]
    selector: {secret: {name: token}}
    data: [{match: {secretKey: token, remoteRef: {remoteKey: pushed, property: token}}}]
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: settings}
spec:
  secretStoreRef: {name: tenant}
  data: [{secretKey: user, remoteRef: {key: db, property: user}}]
  target: {manifest: {apiVersion: v1, kind: ConfigMap}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, annotations: {reloader.stakater.com/auto: "true"}}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: app
          image: registry.k8s.io/e2e-test-images/busybox:1.37.0-2
          command: [sh, -c, 'echo "$URL"; exec sleep 100000']
          env: [{name: URL, valueFrom: {secretKeyRef: {name: db, key: url}}}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
