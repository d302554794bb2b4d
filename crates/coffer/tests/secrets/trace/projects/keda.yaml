# KEDA 2.20. Sources: keda.sh/docs/concepts/authentication, config/{crd,manager,metrics-server,webhooks}, cmd/operator flags; scaler metadata from memory.
apiVersion: v1
kind: Namespace
metadata: {name: keda}
---
apiVersion: v1
kind: Namespace
metadata: {name: keda-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keda-operator, namespace: keda}
spec:
  replicas: 0
  selector:
    matchLabels: {app: keda-operator}
  template:
    metadata:
      labels: {app: keda-operator}
    spec:
      containers:
      - name: main
        image: registry.example.com/keda-operator:1
        args: [--enable-cert-rotation=true]
        volumeMounts:
        - {name: kedaorg-certs, mountPath: /mnt/kedaorg-certs}
      volumes:
      - name: kedaorg-certs
        secret: {secretName: kedaorg-certs, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keda-metrics-apiserver, namespace: keda}
spec:
  replicas: 0
  selector:
    matchLabels: {app: keda-metrics-apiserver}
  template:
    metadata:
      labels: {app: keda-metrics-apiserver}
    spec:
      containers:
      - name: main
        image: registry.example.com/keda-metrics-apiserver:1
        volumeMounts:
        - {name: kedaorg-certs, mountPath: /mnt/kedaorg-certs}
      volumes:
      - name: kedaorg-certs
        secret: {secretName: kedaorg-certs}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keda-admission, namespace: keda}
spec:
  replicas: 0
  selector:
    matchLabels: {app: keda-admission}
  template:
    metadata:
      labels: {app: keda-admission}
    spec:
      containers:
      - name: main
        image: registry.example.com/keda-admission:1
        volumeMounts:
        - {name: kedaorg-certs, mountPath: /mnt/kedaorg-certs}
      volumes:
      - name: kedaorg-certs
        secret: {secretName: kedaorg-certs}
---
apiVersion: keda.sh/v1alpha1
kind: ClusterTriggerAuthentication
metadata: {name: prometheus}
spec:
  secretTargetRef:
  - {parameter: bearerToken, name: prometheus-token, key: token}
---
apiVersion: v1
kind: Secret
metadata:
  name: kedaorg-certs
  namespace: keda
  labels: {app: keda-operator, app.kubernetes.io/part-of: keda}
  annotations: {test.coffer.dev/users: 'Deployment/keda-operator,Deployment/keda-metrics-apiserver,Deployment/keda-admission'}
stringData: {ca.crt: dummy, tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: prometheus-token
  namespace: keda
  annotations: {test.coffer.dev/users: ClusterTriggerAuthentication/prometheus}
stringData: {token: dummy}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker, namespace: keda-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      containers:
      - name: main
        image: registry.example.com/worker:1
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef: {name: redis-auth, key: password}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: consumer, namespace: keda-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: consumer}
  template:
    metadata:
      labels: {app: consumer}
    spec:
      containers:
      - {name: main, image: 'registry.example.com/consumer:1'}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata: {name: rabbitmq, namespace: keda-apps}
spec:
  secretTargetRef:
  - {parameter: host, name: rabbitmq-connection, key: host}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata: {name: kafka-auth, namespace: keda-apps}
spec:
  secretTargetRef:
  - {parameter: username, name: kafka-auth, key: username}
  - {parameter: password, name: kafka-auth, key: password}
  - {parameter: ca, name: kafka-ca, key: ca.crt}
  configMapTargetRef:
  - {parameter: sasl, name: kafka-settings, key: sasl}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kafka-settings, namespace: keda-apps}
data: {sasl: scram_sha512}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata: {name: key-vault, namespace: keda-apps}
spec:
  azureKeyVault:
    vaultUri: https://vault.example.com
    credentials:
      clientId: app
      tenantId: tenant
      clientSecret:
        valueFrom:
          secretKeyRef: {name: azure-principal, key: secret}
    secrets:
    - {parameter: connection, name: servicebus-connection}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: worker, namespace: keda-apps}
spec:
  scaleTargetRef: {name: worker}
  triggers:
  - type: rabbitmq
    metadata: {queueName: tasks, mode: QueueLength, value: '20'}
    authenticationRef: {name: rabbitmq}
  - type: redis
    metadata: {address: 'redis:6379', listName: jobs, passwordFromEnv: REDIS_PASSWORD}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: consumer, namespace: keda-apps}
spec:
  scaleTargetRef: {name: consumer}
  triggers:
  - type: kafka
    metadata: {bootstrapServers: 'kafka:9093', topic: events, consumerGroup: consumer}
    authenticationRef: {name: kafka-auth}
  - type: prometheus
    metadata: {serverAddress: 'https://prometheus.example.com', query: sum(up), threshold: '5', authModes: bearer}
    authenticationRef: {kind: ClusterTriggerAuthentication, name: prometheus}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledJob
metadata: {name: encoder, namespace: keda-apps}
spec:
  jobTargetRef:
    template:
      spec:
        restartPolicy: Never
        imagePullSecrets:
        - {name: regcred}
        containers:
        - name: main
          image: registry.example.com/encoder:1
          envFrom:
          - secretRef: {name: encoder-env}
  triggers:
  - type: azure-servicebus
    metadata: {queueName: videos}
    authenticationRef: {name: key-vault}
---
apiVersion: v1
kind: Secret
metadata:
  name: redis-auth
  namespace: keda-apps
  annotations: {test.coffer.dev/users: Deployment/worker}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rabbitmq-connection
  namespace: keda-apps
  annotations: {test.coffer.dev/users: TriggerAuthentication/rabbitmq}
stringData: {host: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: kafka-auth
  namespace: keda-apps
  annotations: {test.coffer.dev/users: TriggerAuthentication/kafka-auth}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: kafka-ca
  namespace: keda-apps
  annotations: {test.coffer.dev/users: TriggerAuthentication/kafka-auth}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: azure-principal
  namespace: keda-apps
  annotations: {test.coffer.dev/users: TriggerAuthentication/key-vault}
stringData: {secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: regcred
  namespace: keda-apps
  annotations: {test.coffer.dev/users: ScaledJob/encoder}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: encoder-env
  namespace: keda-apps
  annotations: {test.coffer.dev/users: ScaledJob/encoder}
stringData: {TOKEN: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: rabbitmq
  namespace: keda-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: worker
  namespace: keda-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: servicebus-connection
  namespace: keda-apps
  annotations: {test.coffer.dev/users: ''}
