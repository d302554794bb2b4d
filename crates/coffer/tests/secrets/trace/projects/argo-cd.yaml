# Argo CD 3.6 development. Sources: manifests/install.yaml; docs/operator-manual (declarative-setup, tls, user-management, applicationset generators). The optional TLS Secrets of repo-server and dex are absent, as in a stock install.
apiVersion: v1
kind: Namespace
metadata: {name: argocd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: argocd-application-controller, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-application-controller}
  template:
    metadata:
      labels: {app: argocd-application-controller}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-application-controller:1
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef: {name: argocd-redis, key: auth}
        volumeMounts:
        - {name: argocd-repo-server-tls, mountPath: /mnt/argocd-repo-server-tls}
        - {name: argocd-repo-server-mtls, mountPath: /mnt/argocd-repo-server-mtls}
      serviceAccountName: argocd-application-controller
      volumes:
      - name: argocd-repo-server-tls
        secret: {secretName: argocd-repo-server-tls, optional: true}
      - name: argocd-repo-server-mtls
        secret: {secretName: argocd-repo-server-mtls, optional: true}
  serviceName: argocd-application-controller
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-server, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-server}
  template:
    metadata:
      labels: {app: argocd-server}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-server:1
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef: {name: argocd-redis, key: auth}
        volumeMounts:
        - {name: argocd-repo-server-tls, mountPath: /mnt/argocd-repo-server-tls}
        - {name: argocd-repo-server-mtls, mountPath: /mnt/argocd-repo-server-mtls}
        - {name: argocd-dex-server-tls, mountPath: /mnt/argocd-dex-server-tls}
      serviceAccountName: argocd-server
      volumes:
      - name: argocd-repo-server-tls
        secret: {secretName: argocd-repo-server-tls, optional: true}
      - name: argocd-repo-server-mtls
        secret: {secretName: argocd-repo-server-mtls, optional: true}
      - name: argocd-dex-server-tls
        secret: {secretName: argocd-dex-server-tls, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-repo-server, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-repo-server}
  template:
    metadata:
      labels: {app: argocd-repo-server}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-repo-server:1
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef: {name: argocd-redis, key: auth}
        volumeMounts:
        - {name: argocd-repo-server-tls, mountPath: /mnt/argocd-repo-server-tls}
        - {name: argocd-repo-server-mtls, mountPath: /mnt/argocd-repo-server-mtls}
      serviceAccountName: argocd-repo-server
      volumes:
      - name: argocd-repo-server-tls
        secret: {secretName: argocd-repo-server-tls, optional: true}
      - name: argocd-repo-server-mtls
        secret: {secretName: argocd-repo-server-mtls, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-applicationset-controller, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-applicationset-controller}
  template:
    metadata:
      labels: {app: argocd-applicationset-controller}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-applicationset-controller:1
        volumeMounts:
        - {name: argocd-repo-server-tls, mountPath: /mnt/argocd-repo-server-tls}
        - {name: argocd-repo-server-mtls, mountPath: /mnt/argocd-repo-server-mtls}
      serviceAccountName: argocd-applicationset-controller
      volumes:
      - name: argocd-repo-server-tls
        secret: {secretName: argocd-repo-server-tls, optional: true}
      - name: argocd-repo-server-mtls
        secret: {secretName: argocd-repo-server-mtls, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-notifications-controller, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-notifications-controller}
  template:
    metadata:
      labels: {app: argocd-notifications-controller}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-notifications-controller:1
        volumeMounts:
        - {name: argocd-repo-server-tls, mountPath: /mnt/argocd-repo-server-tls}
        - {name: argocd-repo-server-mtls, mountPath: /mnt/argocd-repo-server-mtls}
      serviceAccountName: argocd-notifications-controller
      volumes:
      - name: argocd-repo-server-tls
        secret: {secretName: argocd-repo-server-tls, optional: true}
      - name: argocd-repo-server-mtls
        secret: {secretName: argocd-repo-server-mtls, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-dex-server, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-dex-server}
  template:
    metadata:
      labels: {app: argocd-dex-server}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-dex-server:1
        volumeMounts:
        - {name: argocd-dex-server-tls, mountPath: /mnt/argocd-dex-server-tls}
      serviceAccountName: argocd-dex-server
      volumes:
      - name: argocd-dex-server-tls
        secret: {secretName: argocd-dex-server-tls, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: argocd-redis, namespace: argocd}
spec:
  replicas: 0
  selector:
    matchLabels: {app: argocd-redis}
  template:
    metadata:
      labels: {app: argocd-redis}
    spec:
      containers:
      - name: main
        image: registry.example.com/argocd-redis:1
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef: {name: argocd-redis, key: auth}
      serviceAccountName: argocd-redis
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-application-controller, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-application-controller, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-application-controller, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-application-controller}
subjects:
- {kind: ServiceAccount, name: argocd-application-controller, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-applicationset-controller, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-applicationset-controller, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-applicationset-controller, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-applicationset-controller}
subjects:
- {kind: ServiceAccount, name: argocd-applicationset-controller, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-dex-server, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-dex-server, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-dex-server, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-dex-server}
subjects:
- {kind: ServiceAccount, name: argocd-dex-server, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-repo-server, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-server, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-server, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [create, get, list, watch, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-server, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-server}
subjects:
- {kind: ServiceAccount, name: argocd-server, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-redis, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-redis, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get]
  resourceNames: [argocd-redis]
- apiGroups: ['']
  resources: [secrets]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-redis, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-redis}
subjects:
- {kind: ServiceAccount, name: argocd-redis, namespace: argocd}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd-notifications-controller, namespace: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: argocd-notifications-controller, namespace: argocd}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [list, watch]
- apiGroups: ['']
  resources: [configmaps]
  verbs: [get]
  resourceNames: [argocd-notifications-cm]
- apiGroups: ['']
  resources: [secrets]
  verbs: [get]
  resourceNames: [argocd-notifications-secret]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: argocd-notifications-controller, namespace: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: argocd-notifications-controller}
subjects:
- {kind: ServiceAccount, name: argocd-notifications-controller, namespace: argocd}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
  namespace: argocd
  labels: {app.kubernetes.io/part-of: argocd}
data: {url: 'https://argocd.example.com', oidc.config: 'name: SSO

    issuer: https://sso.example.com

    clientID: argocd

    clientSecret: $argocd-oidc:clientSecret

    '}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-notifications-cm, namespace: argocd}
data: {service.slack: 'token: $slack-token'}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: platform, namespace: argocd}
spec:
  sourceRepos: ['*']
  destinations:
  - {server: '*', namespace: '*'}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: guestbook, namespace: argocd}
spec:
  project: platform
  source: {repoURL: 'https://git.example.com/apps.git', path: guestbook}
  destination: {server: 'https://kubernetes.default.svc', namespace: guestbook}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: addons, namespace: argocd}
spec:
  generators:
  - clusters:
      selector:
        matchLabels: {env: prod}
  template:
    metadata: {name: 'addons-{{name}}'}
    spec:
      project: platform
      source: {repoURL: 'https://git.example.com/apps.git', path: deploy}
      destination: {server: '{{server}}', namespace: apps}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: previews, namespace: argocd}
spec:
  generators:
  - pullRequest:
      github:
        owner: acme
        repo: shop
        tokenRef: {secretName: github-token, key: token}
  template:
    metadata: {name: 'preview-{{number}}'}
    spec:
      project: platform
      source: {repoURL: 'https://git.example.com/apps.git', path: deploy}
      destination: {server: 'https://kubernetes.default.svc', namespace: apps}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: services, namespace: argocd}
spec:
  generators:
  - scmProvider:
      github: {organization: acme, appSecretName: github-app}
  template:
    metadata: {name: '{{repository}}'}
    spec:
      project: platform
      source: {repoURL: 'https://git.example.com/apps.git', path: deploy}
      destination: {server: 'https://kubernetes.default.svc', namespace: apps}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-secret
  namespace: argocd
  labels: {app.kubernetes.io/part-of: argocd, app.kubernetes.io/name: argocd-secret}
  annotations: {test.coffer.dev/users: convention}
stringData: {server.secretkey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-initial-admin-secret
  namespace: argocd
  annotations: {test.coffer.dev/users: convention}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-server-tls
  namespace: argocd
  annotations: {test.coffer.dev/users: convention}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-redis
  namespace: argocd
  annotations: {test.coffer.dev/users: 'StatefulSet/argocd-application-controller,Deployment/argocd-server,Deployment/argocd-repo-server,Deployment/argocd-redis,ServiceAccount/argocd-redis'}
stringData: {auth: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-notifications-secret
  namespace: argocd
  labels: {app.kubernetes.io/part-of: argocd}
  annotations: {test.coffer.dev/users: ServiceAccount/argocd-notifications-controller}
stringData: {slack-token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-oidc
  namespace: argocd
  labels: {app.kubernetes.io/part-of: argocd}
  annotations: {test.coffer.dev/users: ConfigMap/argocd-cm}
stringData: {clientSecret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: repo-apps
  namespace: argocd
  labels: {argocd.argoproj.io/secret-type: repository}
  annotations: {test.coffer.dev/users: label}
stringData: {password: dummy, type: git, url: 'https://git.example.com/apps.git'}
---
apiVersion: v1
kind: Secret
metadata:
  name: creds-acme
  namespace: argocd
  labels: {argocd.argoproj.io/secret-type: repo-creds}
  annotations: {test.coffer.dev/users: label}
stringData: {password: dummy, url: 'https://git.example.com/acme'}
---
apiVersion: v1
kind: Secret
metadata:
  name: cluster-prod
  namespace: argocd
  labels: {argocd.argoproj.io/secret-type: cluster, env: prod}
  annotations: {test.coffer.dev/users: label}
stringData: {name: prod, server: 'https://prod.example.com', config: '{}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: github-token
  namespace: argocd
  annotations: {test.coffer.dev/users: ApplicationSet/previews}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: github-app
  namespace: argocd
  labels: {argocd.argoproj.io/secret-type: repo-creds}
  annotations: {test.coffer.dev/users: ApplicationSet/services}
stringData: {githubAppID: dummy, githubAppPrivateKey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: guestbook
  namespace: argocd
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: platform
  namespace: argocd
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: argocd-notifications-cm
  namespace: argocd
  annotations: {test.coffer.dev/users: ''}
