# Grafana Operator after 5.24 (60d3ebd2). Sources: examples/, api/v1beta1, config/crd, generated names in controllers/. Model-labelled.
apiVersion: v1
kind: Namespace
metadata: {name: grafana}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: Grafana
metadata:
  name: panels
  namespace: grafana
  labels: {audience: staff}
spec:
  config:
    database: {type: postgres, host: 'db.example.com:5432', name: boards, password: '$__file{/mnt/boards-login/password}'}
  deployment:
    spec:
      template:
        spec:
          containers:
          - name: grafana
            env:
            - name: GF_AUTH_GENERIC_OAUTH_CLIENT_SECRET
              valueFrom:
                secretKeyRef: {name: sso-client, key: secret}
            envFrom:
            - secretRef: {name: mail-relay}
            volumeMounts:
            - {name: boards-login, mountPath: /mnt/boards-login}
          volumes:
          - name: boards-login
            secret: {secretName: boards-login}
  ingress:
    spec:
      rules:
      - host: panels.example.com
        http:
          paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: panels-service
                port: {number: 3000}
      tls:
      - hosts: [panels.example.com]
        secretName: panels-https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: panels-deployment
  namespace: grafana
  ownerReferences:
  - {apiVersion: grafana.integreatly.org/v1beta1, kind: Grafana, name: panels, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: panels-deployment}
  template:
    metadata:
      labels: {app: panels-deployment}
    spec:
      containers:
      - name: main
        image: registry.example.com/panels-deployment:1
        env:
        - name: GF_SECURITY_ADMIN_PASSWORD
          valueFrom:
            secretKeyRef: {name: panels-admin-credentials, key: GF_SECURITY_ADMIN_PASSWORD}
        - name: GF_AUTH_GENERIC_OAUTH_CLIENT_SECRET
          valueFrom:
            secretKeyRef: {name: sso-client, key: secret}
        envFrom:
        - secretRef: {name: mail-relay}
        volumeMounts:
        - {name: boards-login, mountPath: /mnt/boards-login}
      volumes:
      - name: boards-login
        secret: {secretName: boards-login}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: panels-ingress
  namespace: grafana
  ownerReferences:
  - {apiVersion: grafana.integreatly.org/v1beta1, kind: Grafana, name: panels, uid: OWNER, controller: true}
spec:
  rules:
  - host: panels.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: panels-service
            port: {number: 3000}
  tls:
  - hosts: [panels.example.com]
    secretName: panels-https
---
apiVersion: grafana.integreatly.org/v1beta1
kind: Grafana
metadata:
  name: hosted
  namespace: grafana
  labels: {audience: staff}
spec:
  external:
    url: https://hosted.example.com
    apiKey: {name: hosted-access, key: token}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: Grafana
metadata:
  name: factory
  namespace: grafana
  labels: {audience: staff}
spec:
  external:
    url: https://factory.example.com
    adminUser: {name: factory-login, key: user}
    adminPassword: {name: factory-login, key: password}
  client:
    tls:
      certSecretRef: {name: factory-client, namespace: grafana}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDatasource
metadata: {name: metrics, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  datasource:
    name: metrics
    type: prometheus
    access: proxy
    url: https://metrics.example.com
    basicAuth: true
    basicAuthUser: reader
    secureJsonData: {basicAuthPassword: '${PASS}'}
  valuesFrom:
  - targetPath: secureJsonData.basicAuthPassword
    valueFrom:
      secretKeyRef: {name: metrics-reader, key: PASS}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata: {name: latency, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  url: https://wiki.example.com/latency.json
  urlAuthorization:
    basicAuth:
      username: {name: wiki-login, key: user}
      password: {name: wiki-login, key: password}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata: {name: costs, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  jsonnet: '{title: std.extVar(''TENANT'')}'
  envs:
  - name: TENANT
    valueFrom:
      secretKeyRef: {name: costs-tenant, key: id}
  envFrom:
  - secretKeyRef: {name: costs-rates, key: DISCOUNT}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata: {name: capacity, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  configMapRef: {name: capacity-board, key: board.json}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: capacity-board, namespace: grafana}
data: {board.json: '{}'}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaContactPoint
metadata: {name: on-call, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  name: on-call
  receivers:
  - type: slack
    settings: {recipient: incidents}
    valuesFrom:
    - targetPath: url
      valueFrom:
        secretKeyRef: {name: on-call, key: url}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaNotificationPolicy
metadata: {name: routing, namespace: grafana}
spec:
  instanceSelector:
    matchLabels: {audience: staff}
  route: {receiver: on-call}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaServiceAccount
metadata: {name: reports, namespace: grafana}
spec:
  name: reports
  instanceName: panels
  role: Viewer
  tokens:
  - {name: weekly, secretName: reports-access}
  - {name: adhoc}
---
apiVersion: v1
kind: Secret
metadata:
  name: panels-admin-credentials
  namespace: grafana
  ownerReferences:
  - {apiVersion: grafana.integreatly.org/v1beta1, kind: Grafana, name: panels, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: 'Grafana/panels,Deployment/panels-deployment'}
stringData: {GF_SECURITY_ADMIN_USER: dummy, GF_SECURITY_ADMIN_PASSWORD: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: sso-client
  namespace: grafana
  annotations: {test.coffer.dev/users: 'Grafana/panels,Deployment/panels-deployment'}
stringData: {secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: mail-relay
  namespace: grafana
  annotations: {test.coffer.dev/users: 'Grafana/panels,Deployment/panels-deployment'}
stringData: {GF_SMTP_PASSWORD: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: boards-login
  namespace: grafana
  annotations: {test.coffer.dev/users: 'Grafana/panels,Deployment/panels-deployment'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: panels-https
  namespace: grafana
  annotations: {test.coffer.dev/users: 'Grafana/panels,Ingress/panels-ingress'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: hosted-access
  namespace: grafana
  annotations: {test.coffer.dev/users: Grafana/hosted}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: factory-login
  namespace: grafana
  annotations: {test.coffer.dev/users: Grafana/factory}
stringData: {user: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: factory-client
  namespace: grafana
  annotations: {test.coffer.dev/users: Grafana/factory}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: metrics-reader
  namespace: grafana
  annotations: {test.coffer.dev/users: GrafanaDatasource/metrics}
stringData: {PASS: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: wiki-login
  namespace: grafana
  annotations: {test.coffer.dev/users: GrafanaDashboard/latency}
stringData: {user: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: costs-tenant
  namespace: grafana
  annotations: {test.coffer.dev/users: GrafanaDashboard/costs}
stringData: {id: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: costs-rates
  namespace: grafana
  annotations: {test.coffer.dev/users: GrafanaDashboard/costs}
stringData: {DISCOUNT: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: on-call
  namespace: grafana
  annotations: {test.coffer.dev/users: GrafanaContactPoint/on-call}
stringData: {url: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: reports-access
  namespace: grafana
  ownerReferences:
  - {apiVersion: grafana.integreatly.org/v1beta1, kind: GrafanaServiceAccount, name: reports, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: GrafanaServiceAccount/reports, operator.grafana.com/service-account-name: reports, operator.grafana.com/service-account-token-name: weekly}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: panels-reports-adhoc-x7k2q
  namespace: grafana
  ownerReferences:
  - {apiVersion: grafana.integreatly.org/v1beta1, kind: GrafanaServiceAccount, name: reports, uid: OWNER, controller: true}
  annotations: {test.coffer.dev/users: GrafanaServiceAccount/reports, operator.grafana.com/service-account-name: reports, operator.grafana.com/service-account-token-name: adhoc}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: panels
  namespace: grafana
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: metrics
  namespace: grafana
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: capacity-board
  namespace: grafana
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: weekly
  namespace: grafana
  annotations: {test.coffer.dev/users: ''}
