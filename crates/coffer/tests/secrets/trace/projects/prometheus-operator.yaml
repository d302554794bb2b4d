# Prometheus Operator 0.93. Sources: Documentation (developer/alerting, platform, API reference), example/prometheus-operator-crd, generated names in pkg/.
apiVersion: v1
kind: Namespace
metadata: {name: prometheus-operator}
---
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: k8s, namespace: prometheus-operator}
spec:
  replicas: 0
  serviceMonitorSelector: {}
  podMonitorSelector: {}
  probeSelector: {}
  scrapeConfigSelector: {}
  secrets: [etcd-client-certs]
  configMaps: [file-targets]
  additionalScrapeConfigs: {name: additional-scrape-configs, key: extra.yaml}
  thanos:
    objectStorageConfig: {name: thanos-objstore, key: thanos.yaml}
  remoteWrite:
  - url: https://metrics.example.com/push
    basicAuth:
      username: {name: remote-write, key: user}
      password: {name: remote-write, key: password}
  alerting:
    alertmanagers:
    - {namespace: prometheus-operator, name: alertmanager-operated, port: web}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: file-targets, namespace: prometheus-operator}
data: {}
---
apiVersion: monitoring.coreos.com/v1
kind: Alertmanager
metadata: {name: main, namespace: prometheus-operator}
spec: {replicas: 0}
---
apiVersion: monitoring.coreos.com/v1
kind: Alertmanager
metadata: {name: teams, namespace: prometheus-operator}
spec:
  replicas: 0
  configSecret: teams-routing
  alertmanagerConfigSelector: {}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: AlertmanagerConfig
metadata: {name: payments, namespace: prometheus-operator}
spec:
  route: {receiver: slack}
  receivers:
  - name: slack
    slackConfigs:
    - channel: alerts
      apiURL: {name: slack-webhook, key: url}
  - name: pagerduty
    pagerdutyConfigs:
    - routingKey: {name: pagerduty-key, key: key}
  - name: mail
    emailConfigs:
    - to: ops@example.com
      from: am@example.com
      smarthost: smtp.example.com:587
      authUsername: am
      authPassword: {name: smtp-login, key: password}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: api, namespace: prometheus-operator}
spec:
  selector:
    matchLabels: {app: api}
  endpoints:
  - port: web
    scheme: https
    basicAuth:
      username: {name: api-basic-auth, key: user}
      password: {name: api-basic-auth, key: password}
    tlsConfig:
      serverName: api
      ca:
        configMap: {name: api-ca, key: ca.crt}
      cert:
        secret: {name: scrape-client, key: tls.crt}
      keySecret: {name: scrape-client, key: tls.key}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: api-ca, namespace: prometheus-operator}
data: {ca.crt: dummy}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: workers, namespace: prometheus-operator}
spec:
  selector:
    matchLabels: {app: worker}
  podMetricsEndpoints:
  - port: web
    authorization:
      credentials: {name: worker-token, key: token}
---
apiVersion: monitoring.coreos.com/v1
kind: Probe
metadata: {name: site, namespace: prometheus-operator}
spec:
  prober: {url: 'blackbox:9115'}
  targets:
    staticConfig:
      static: ['https://example.com']
  bearerTokenSecret: {name: probe-token, key: token}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata: {name: partner, namespace: prometheus-operator}
spec:
  staticConfigs:
  - targets: ['partner.example.com:443']
  oauth2:
    tokenUrl: https://sso.example.com/token
    clientId:
      secret: {name: partner-oauth, key: id}
    clientSecret: {name: partner-oauth, key: secret}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: prometheus-k8s
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Prometheus, name: k8s, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: prometheus-k8s}
  template:
    metadata:
      labels: {app: prometheus-k8s}
    spec:
      containers:
      - name: main
        image: registry.example.com/prometheus-k8s:1
        env:
        - name: OBJSTORE_CONFIG
          valueFrom:
            secretKeyRef: {name: thanos-objstore, key: thanos.yaml}
        volumeMounts:
        - {name: tls-assets, mountPath: /mnt/tls-assets}
        - {name: prometheus-k8s, mountPath: /mnt/prometheus-k8s}
        - {name: prometheus-k8s-web-config, mountPath: /mnt/prometheus-k8s-web-config}
        - {name: etcd-client-certs, mountPath: /mnt/etcd-client-certs}
      volumes:
      - name: tls-assets
        projected:
          sources:
          - secret: {name: prometheus-k8s-tls-assets-0}
      - name: prometheus-k8s
        secret: {secretName: prometheus-k8s}
      - name: prometheus-k8s-web-config
        secret: {secretName: prometheus-k8s-web-config}
      - name: etcd-client-certs
        secret: {secretName: etcd-client-certs}
  serviceName: prometheus-k8s
---
apiVersion: v1
kind: Secret
metadata:
  name: prometheus-k8s
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Prometheus, name: k8s, uid: OWNER, controller: true}
  labels: {managed-by: prometheus-operator, app.kubernetes.io/managed-by: prometheus-operator}
  annotations: {test.coffer.dev/users: 'Prometheus/k8s,StatefulSet/prometheus-k8s'}
---
apiVersion: v1
kind: Secret
metadata:
  name: prometheus-k8s-web-config
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Prometheus, name: k8s, uid: OWNER, controller: true}
  labels: {managed-by: prometheus-operator, app.kubernetes.io/managed-by: prometheus-operator}
  annotations: {test.coffer.dev/users: 'Prometheus/k8s,StatefulSet/prometheus-k8s'}
---
apiVersion: v1
kind: Secret
metadata:
  name: prometheus-k8s-tls-assets-0
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Prometheus, name: k8s, uid: OWNER, controller: true}
  labels: {managed-by: prometheus-operator, app.kubernetes.io/managed-by: prometheus-operator}
  annotations: {test.coffer.dev/users: 'Prometheus/k8s,StatefulSet/prometheus-k8s'}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: alertmanager-main
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Alertmanager, name: main, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: alertmanager-main}
  template:
    metadata:
      labels: {app: alertmanager-main}
    spec:
      containers:
      - name: main
        image: registry.example.com/alertmanager-main:1
        volumeMounts:
        - {name: alertmanager-main-generated, mountPath: /mnt/alertmanager-main-generated}
      volumes:
      - name: alertmanager-main-generated
        secret: {secretName: alertmanager-main-generated}
  serviceName: alertmanager-main
---
apiVersion: v1
kind: Secret
metadata:
  name: alertmanager-main-generated
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Alertmanager, name: main, uid: OWNER, controller: true}
  labels: {managed-by: prometheus-operator, app.kubernetes.io/managed-by: prometheus-operator}
  annotations: {test.coffer.dev/users: 'Alertmanager/main,StatefulSet/alertmanager-main'}
stringData: {alertmanager.yaml.gz: dummy}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: alertmanager-teams
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Alertmanager, name: teams, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: alertmanager-teams}
  template:
    metadata:
      labels: {app: alertmanager-teams}
    spec:
      containers:
      - name: main
        image: registry.example.com/alertmanager-teams:1
        volumeMounts:
        - {name: alertmanager-teams-generated, mountPath: /mnt/alertmanager-teams-generated}
      volumes:
      - name: alertmanager-teams-generated
        secret: {secretName: alertmanager-teams-generated}
  serviceName: alertmanager-teams
---
apiVersion: v1
kind: Secret
metadata:
  name: alertmanager-teams-generated
  namespace: prometheus-operator
  ownerReferences:
  - {apiVersion: monitoring.coreos.com/v1, kind: Alertmanager, name: teams, uid: OWNER, controller: true}
  labels: {managed-by: prometheus-operator, app.kubernetes.io/managed-by: prometheus-operator}
  annotations: {test.coffer.dev/users: 'Alertmanager/teams,StatefulSet/alertmanager-teams'}
stringData: {alertmanager.yaml.gz: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: alertmanager-main
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: convention}
stringData: {alertmanager.yaml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: teams-routing
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: Alertmanager/teams}
stringData: {alertmanager.yaml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: etcd-client-certs
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: 'Prometheus/k8s,StatefulSet/prometheus-k8s'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: additional-scrape-configs
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: Prometheus/k8s}
stringData: {extra.yaml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: thanos-objstore
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: 'Prometheus/k8s,StatefulSet/prometheus-k8s'}
stringData: {thanos.yaml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: remote-write
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: Prometheus/k8s}
stringData: {user: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: slack-webhook
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: AlertmanagerConfig/payments}
stringData: {url: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: pagerduty-key
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: AlertmanagerConfig/payments}
stringData: {key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: smtp-login
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: AlertmanagerConfig/payments}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: api-basic-auth
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ServiceMonitor/api}
stringData: {user: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: scrape-client
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ServiceMonitor/api}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: worker-token
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: PodMonitor/workers}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: probe-token
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: Probe/site}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: partner-oauth
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ScrapeConfig/partner}
stringData: {id: dummy, secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: slack
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: api-ca
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: api
  namespace: prometheus-operator
  annotations: {test.coffer.dev/users: ''}
