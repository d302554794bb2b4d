# Objects in the namespace "apps", written from the projects' documented fields. Nothing refers to the Secret "decoy".
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: app}
spec: {url: "https://first0marked0value@git.invalid", secretRef: {name: git}, ref: {name: decoy}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: web}
spec: {secretName: tls, issuerRef: {name: decoy}}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: pg}
spec: {superuserSecret: {name: postgres}, clientSecret: first0marked0value, login: decoy}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: web}
spec: {endpoints: [{basicAuth: {password: {name: scrape, key: a}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  replicas: 0
  selector: {matchLabels: {app: proxy}}
  template:
    metadata: {labels: {app: proxy}}
    spec:
      containers:
      - name: c
        image: app
        args: [--default-ssl-certificate=apps/fallback, --name=decoy, --client-secret=first0marked0value]
        envFrom: [{secretRef: {name: absent, optional: true}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [api, absent]}
- {apiGroups: [""], resources: [secrets], verbs: [delete], resourceNames: [decoy]}
- {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [decoy]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: agent, namespace: default}]
---
apiVersion: v1
kind: Secret
metadata: {name: repository, labels: {argocd.argoproj.io/secret-type: repository}}
