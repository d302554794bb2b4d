# Elastic ECK 3.6 snapshot. Sources: config/samples, config/recipes, deploy/eck-operator, the expected Secrets in test/e2e; licence label from memory.
apiVersion: v1
kind: Namespace
metadata: {name: elastic-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: elastic}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: elastic-operator, namespace: elastic-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: elastic-operator}
  template:
    metadata:
      labels: {app: elastic-operator}
    spec:
      containers:
      - name: main
        image: registry.example.com/elastic-operator:1
        env:
        - {name: WEBHOOK_SECRET, value: elastic-webhook-server-cert}
        volumeMounts:
        - {name: elastic-webhook-server-cert, mountPath: /mnt/elastic-webhook-server-cert}
      volumes:
      - name: elastic-webhook-server-cert
        secret: {secretName: elastic-webhook-server-cert}
  serviceName: elastic-operator
---
apiVersion: v1
kind: Secret
metadata:
  name: elastic-webhook-server-cert
  namespace: elastic-system
  annotations: {test.coffer.dev/users: StatefulSet/elastic-operator}
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: eck-license
  namespace: elastic-system
  labels: {license.k8s.elastic.co/scope: operator}
  annotations: {test.coffer.dev/users: label}
stringData: {license: dummy}
---
apiVersion: elasticsearch.k8s.elastic.co/v1
kind: Elasticsearch
metadata: {name: logs, namespace: elastic}
spec:
  version: 9.1.0
  nodeSets:
  - {name: default, count: 1}
  secureSettings:
  - {secretName: s3-snapshot-keys}
  http:
    tls:
      certificate: {secretName: logs-http-cert}
  auth:
    fileRealm:
    - {secretName: file-users}
    roles:
    - {secretName: custom-roles}
  monitoring:
    metrics:
      elasticsearchRefs:
      - {secretName: monitoring-cluster}
---
apiVersion: kibana.k8s.elastic.co/v1
kind: Kibana
metadata: {name: dashboards, namespace: elastic}
spec:
  version: 9.1.0
  count: 1
  elasticsearchRef: {name: logs}
  secureSettings:
  - secretName: kibana-keys
    entries:
    - {key: encryptionKey, path: xpack.security.encryptionKey}
  podTemplate:
    spec:
      containers:
      - name: kibana
        env:
        - name: SMTP_PASSWORD
          valueFrom:
            secretKeyRef: {name: smtp-login, key: password}
---
apiVersion: beat.k8s.elastic.co/v1beta1
kind: Beat
metadata: {name: filebeat, namespace: elastic}
spec:
  type: filebeat
  version: 9.1.0
  elasticsearchRef: {name: logs}
  kibanaRef: {name: dashboards}
  configRef: {secretName: filebeat-config}
  daemonSet: {}
---
apiVersion: logstash.k8s.elastic.co/v1alpha1
kind: Logstash
metadata: {name: ingest, namespace: elastic}
spec:
  version: 9.1.0
  count: 1
  elasticsearchRefs:
  - {name: logs, clusterName: logs}
  pipelinesRef: {secretName: ingest-pipelines}
---
apiVersion: apm.k8s.elastic.co/v1
kind: ApmServer
metadata: {name: traces, namespace: elastic}
spec:
  version: 9.1.0
  count: 1
  elasticsearchRef: {name: logs}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: logs-es-default
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: logs-es-default}
  template:
    metadata:
      labels: {app: logs-es-default}
    spec:
      containers:
      - name: main
        image: registry.example.com/logs-es-default:1
        volumeMounts:
        - {name: logs-es-internal-users, mountPath: /mnt/logs-es-internal-users}
        - {name: logs-es-xpack-file-realm, mountPath: /mnt/logs-es-xpack-file-realm}
        - {name: logs-es-http-certs-internal, mountPath: /mnt/logs-es-http-certs-internal}
        - {name: logs-es-default-es-config, mountPath: /mnt/logs-es-default-es-config}
        - {name: logs-es-secure-settings, mountPath: /mnt/logs-es-secure-settings}
      volumes:
      - name: logs-es-internal-users
        secret: {secretName: logs-es-internal-users}
      - name: logs-es-xpack-file-realm
        secret: {secretName: logs-es-xpack-file-realm}
      - name: logs-es-http-certs-internal
        secret: {secretName: logs-es-http-certs-internal}
      - name: logs-es-default-es-config
        secret: {secretName: logs-es-default-es-config}
      - name: logs-es-secure-settings
        secret: {secretName: logs-es-secure-settings}
  serviceName: logs-es-default
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-internal-users
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: 'Elasticsearch/logs,StatefulSet/logs-es-default'}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-xpack-file-realm
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: 'Elasticsearch/logs,StatefulSet/logs-es-default'}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-http-certs-internal
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: 'Elasticsearch/logs,StatefulSet/logs-es-default'}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-default-es-config
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: 'Elasticsearch/logs,StatefulSet/logs-es-default'}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-secure-settings
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: 'Elasticsearch/logs,StatefulSet/logs-es-default'}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-transport-ca-internal
  namespace: elastic
  ownerReferences:
  - {apiVersion: elasticsearch.k8s.elastic.co/v1, kind: Elasticsearch, name: logs, uid: OWNER, controller: true}
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs}
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-elastic-user
  namespace: elastic
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs, eck.k8s.elastic.co/credentials: 'true', eck.k8s.elastic.co/owner-kind: Elasticsearch,
    eck.k8s.elastic.co/owner-name: logs, eck.k8s.elastic.co/owner-namespace: elastic}
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {elastic: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-es-http-certs-public
  namespace: elastic
  labels: {common.k8s.elastic.co/type: elasticsearch, elasticsearch.k8s.elastic.co/cluster-name: logs, eck.k8s.elastic.co/owner-kind: Elasticsearch, eck.k8s.elastic.co/owner-name: logs,
    eck.k8s.elastic.co/owner-namespace: elastic}
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {ca.crt: dummy, tls.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: s3-snapshot-keys
  namespace: elastic
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {s3.client.default.secret_key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs-http-cert
  namespace: elastic
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: file-users
  namespace: elastic
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {users: dummy, users_roles: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: custom-roles
  namespace: elastic
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {roles.yml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: monitoring-cluster
  namespace: elastic
  annotations: {test.coffer.dev/users: Elasticsearch/logs}
stringData: {url: dummy, username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboards-kb-config
  namespace: elastic
  ownerReferences:
  - {apiVersion: kibana.k8s.elastic.co/v1, kind: Kibana, name: dashboards, uid: OWNER, controller: true}
  labels: {kibana.k8s.elastic.co/name: dashboards}
  annotations: {test.coffer.dev/users: Kibana/dashboards}
stringData: {kibana.yml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboards-kb-es-ca
  namespace: elastic
  ownerReferences:
  - {apiVersion: kibana.k8s.elastic.co/v1, kind: Kibana, name: dashboards, uid: OWNER, controller: true}
  labels: {elasticsearch.k8s.elastic.co/cluster-name: logs, kibanaassociation.k8s.elastic.co/name: dashboards, kibanaassociation.k8s.elastic.co/namespace: elastic}
  annotations: {test.coffer.dev/users: Kibana/dashboards}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboards-kibana-user
  namespace: elastic
  ownerReferences:
  - {apiVersion: kibana.k8s.elastic.co/v1, kind: Kibana, name: dashboards, uid: OWNER, controller: true}
  labels: {elasticsearch.k8s.elastic.co/cluster-name: logs, kibanaassociation.k8s.elastic.co/name: dashboards, kibanaassociation.k8s.elastic.co/namespace: elastic,
    eck.k8s.elastic.co/credentials: 'true'}
  annotations: {test.coffer.dev/users: Kibana/dashboards}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: kibana-keys
  namespace: elastic
  annotations: {test.coffer.dev/users: Kibana/dashboards}
stringData: {encryptionKey: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: smtp-login
  namespace: elastic
  annotations: {test.coffer.dev/users: Kibana/dashboards}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: filebeat-config
  namespace: elastic
  annotations: {test.coffer.dev/users: Beat/filebeat}
stringData: {beat.yml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ingest-pipelines
  namespace: elastic
  annotations: {test.coffer.dev/users: Logstash/ingest}
stringData: {pipelines.yml: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: traces-apm-token
  namespace: elastic
  labels: {apm.k8s.elastic.co/name: traces, common.k8s.elastic.co/type: apm-server, eck.k8s.elastic.co/credentials: 'true', eck.k8s.elastic.co/owner-kind: ApmServer,
    eck.k8s.elastic.co/owner-name: traces, eck.k8s.elastic.co/owner-namespace: elastic}
  annotations: {test.coffer.dev/users: ApmServer/traces}
stringData: {secret-token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: logs
  namespace: elastic
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboards
  namespace: elastic
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: filebeat
  namespace: elastic
  annotations: {test.coffer.dev/users: ''}
