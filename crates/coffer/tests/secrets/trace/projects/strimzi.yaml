# Strimzi 1.3 snapshot (API v1). Sources: documentation/modules (list of Kafka cluster resources, securing, configuration providers), examples/connect; labels and provider syntax from memory.
apiVersion: v1
kind: Namespace
metadata: {name: strimzi}
---
apiVersion: kafka.strimzi.io/v1
kind: Kafka
metadata: {name: events, namespace: strimzi}
spec:
  kafka:
    listeners:
    - name: tls
      port: 9093
      type: internal
      tls: true
      authentication: {type: tls}
    - name: external
      port: 9094
      type: loadbalancer
      tls: true
      authentication: {type: scram-sha-512}
      configuration:
        brokerCertChainAndKey: {secretName: public-listener-cert, certificate: tls.crt, key: tls.key}
    metricsConfig:
      type: jmxPrometheusExporter
      valueFrom:
        configMapKeyRef: {name: kafka-metrics, key: config.yml}
  entityOperator:
    topicOperator: {}
    userOperator: {}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kafka-metrics, namespace: strimzi}
data: {config.yml: ''}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata:
  name: main
  namespace: strimzi
  labels: {strimzi.io/cluster: events}
spec:
  replicas: 1
  roles: [controller, broker]
  storage: {type: ephemeral}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: payments
  namespace: strimzi
  labels: {strimzi.io/cluster: events}
spec: {partitions: 3, replicas: 1}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: connect-user
  namespace: strimzi
  labels: {strimzi.io/cluster: events}
spec:
  authentication: {type: tls}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: bridge-user
  namespace: strimzi
  labels: {strimzi.io/cluster: events}
spec:
  authentication:
    type: scram-sha-512
    password:
      valueFrom:
        secretKeyRef: {name: bridge-password, key: password}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaConnect
metadata:
  name: pipes
  namespace: strimzi
  annotations: {strimzi.io/use-connector-resources: 'true'}
spec:
  replicas: 0
  bootstrapServers: events-kafka-bootstrap:9093
  groupId: pipes
  configStorageTopic: pipes-configs
  statusStorageTopic: pipes-status
  offsetStorageTopic: pipes-offsets
  tls:
    trustedCertificates:
    - {secretName: events-cluster-ca-cert, pattern: '*.crt'}
  authentication:
    type: tls
    certificateAndKey: {secretName: connect-user, certificate: user.crt, key: user.key}
  config: {config.providers: secrets, config.providers.secrets.class: io.strimzi.kafka.KubernetesSecretConfigProvider}
  build:
    output: {type: docker, image: 'registry.example.com/pipes:1', pushSecret: registry-push}
    plugins:
    - name: debezium
      artifacts:
      - {type: tgz, url: 'https://example.com/p.tgz'}
  template:
    connectContainer:
      env:
      - name: AWS_SECRET_ACCESS_KEY
        valueFrom:
          secretKeyRef: {name: aws-creds, key: key}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaConnector
metadata:
  name: inventory
  namespace: strimzi
  labels: {strimzi.io/cluster: pipes}
spec:
  class: io.debezium.connector.mysql.MySqlConnector
  tasksMax: 1
  config: {database.hostname: mysql, database.password: '${secrets:strimzi/inventory-db:password}'}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: pipes-connect, namespace: strimzi}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: connector-configuration, namespace: strimzi}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get]
  resourceNames: [inventory-db]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: connector-configuration, namespace: strimzi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: connector-configuration}
subjects:
- {kind: ServiceAccount, name: pipes-connect, namespace: strimzi}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaBridge
metadata: {name: http, namespace: strimzi}
spec:
  replicas: 0
  bootstrapServers: events-kafka-external-bootstrap:9094
  http: {port: 8080}
  tls:
    trustedCertificates:
    - {secretName: public-ca, certificate: ca.crt}
  authentication:
    type: scram-sha-512
    username: bridge-user
    passwordSecret: {secretName: bridge-user, password: password}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: events-entity-operator
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: events-entity-operator}
  template:
    metadata:
      labels: {app: events-entity-operator}
    spec:
      containers:
      - name: main
        image: registry.example.com/events-entity-operator:1
        env:
        - {name: STRIMZI_CA_CERT_NAME, value: events-clients-ca-cert}
        - {name: STRIMZI_CA_KEY_NAME, value: events-clients-ca}
        volumeMounts:
        - {name: events-entity-topic-operator-certs, mountPath: /mnt/events-entity-topic-operator-certs}
        - {name: events-entity-user-operator-certs, mountPath: /mnt/events-entity-user-operator-certs}
        - {name: events-cluster-ca-cert, mountPath: /mnt/events-cluster-ca-cert}
      volumes:
      - name: events-entity-topic-operator-certs
        secret: {secretName: events-entity-topic-operator-certs}
      - name: events-entity-user-operator-certs
        secret: {secretName: events-entity-user-operator-certs}
      - name: events-cluster-ca-cert
        secret: {secretName: events-cluster-ca-cert}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-cluster-ca
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {strimzi.io/ca-key-generation: '0', test.coffer.dev/users: Kafka/events}
stringData: {ca.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-cluster-ca-cert
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {strimzi.io/ca-cert-generation: '0', test.coffer.dev/users: 'Kafka/events,KafkaConnect/pipes,Deployment/events-entity-operator'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-clients-ca
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {strimzi.io/ca-key-generation: '0', test.coffer.dev/users: 'Kafka/events,Deployment/events-entity-operator'}
stringData: {ca.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-clients-ca-cert
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {strimzi.io/ca-cert-generation: '0', test.coffer.dev/users: 'Kafka/events,Deployment/events-entity-operator'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-cluster-operator-certs
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {test.coffer.dev/users: Kafka/events}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-entity-topic-operator-certs
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {test.coffer.dev/users: 'Kafka/events,Deployment/events-entity-operator'}
---
apiVersion: v1
kind: Secret
metadata:
  name: events-entity-user-operator-certs
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: Kafka, name: events, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: Kafka, app.kubernetes.io/managed-by: strimzi-cluster-operator}
  annotations: {test.coffer.dev/users: 'Kafka/events,Deployment/events-entity-operator'}
---
apiVersion: v1
kind: Secret
metadata:
  name: connect-user
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, name: connect-user, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: KafkaUser, app.kubernetes.io/managed-by: strimzi-user-operator}
  annotations: {test.coffer.dev/users: 'KafkaUser/connect-user,KafkaConnect/pipes'}
stringData: {user.crt: dummy, user.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: bridge-user
  namespace: strimzi
  ownerReferences:
  - {apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, name: bridge-user, uid: OWNER, controller: true}
  labels: {strimzi.io/cluster: events, strimzi.io/kind: KafkaUser, app.kubernetes.io/managed-by: strimzi-user-operator}
  annotations: {test.coffer.dev/users: 'KafkaUser/bridge-user,KafkaBridge/http'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: bridge-password
  namespace: strimzi
  annotations: {test.coffer.dev/users: KafkaUser/bridge-user}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: public-listener-cert
  namespace: strimzi
  annotations: {test.coffer.dev/users: Kafka/events}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: public-ca
  namespace: strimzi
  annotations: {test.coffer.dev/users: KafkaBridge/http}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: registry-push
  namespace: strimzi
  annotations: {test.coffer.dev/users: KafkaConnect/pipes}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: aws-creds
  namespace: strimzi
  annotations: {test.coffer.dev/users: KafkaConnect/pipes}
stringData: {key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: inventory-db
  namespace: strimzi
  annotations: {test.coffer.dev/users: 'KafkaConnector/inventory,ServiceAccount/pipes-connect'}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: kafka-metrics
  namespace: strimzi
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: mysql
  namespace: strimzi
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: events
  namespace: strimzi
  annotations: {test.coffer.dev/users: ''}
