# RabbitMQ cluster operator 2.22, messaging topology operator 1.20. Sources: docs/examples and config/ of both, generated names in their controllers.
apiVersion: v1
kind: Namespace
metadata: {name: rabbitmq-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: rabbitmq}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: messaging-topology-operator, namespace: rabbitmq-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: messaging-topology-operator}
  template:
    metadata:
      labels: {app: messaging-topology-operator}
    spec:
      containers:
      - name: main
        image: registry.example.com/messaging-topology-operator:1
        volumeMounts:
        - {name: webhook-server-cert, mountPath: /mnt/webhook-server-cert}
      volumes:
      - name: webhook-server-cert
        secret: {secretName: webhook-server-cert}
---
apiVersion: v1
kind: Secret
metadata:
  name: webhook-server-cert
  namespace: rabbitmq-system
  annotations: {test.coffer.dev/users: Deployment/messaging-topology-operator}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: rabbitmq.com/v1beta1
kind: RabbitmqCluster
metadata: {name: broker, namespace: rabbitmq}
spec:
  replicas: 0
  imagePullSecrets:
  - {name: regcred}
  tls: {secretName: broker-tls, caSecretName: broker-ca}
---
apiVersion: rabbitmq.com/v1beta1
kind: RabbitmqCluster
metadata: {name: edge, namespace: rabbitmq}
spec:
  replicas: 0
  secretBackend:
    externalSecret: {name: edge-admin}
  override:
    statefulSet:
      spec:
        template:
          spec:
            containers:
            - name: rabbitmq
              volumeMounts:
              - {name: definitions, mountPath: /import}
            volumes:
            - name: definitions
              secret: {secretName: edge-definitions}
---
apiVersion: rabbitmq.com/v1beta1
kind: Vhost
metadata: {name: orders, namespace: rabbitmq}
spec:
  name: orders
  rabbitmqClusterReference: {name: broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: User
metadata: {name: billing, namespace: rabbitmq}
spec:
  tags: [management]
  importCredentialsSecret: {name: billing-login}
  rabbitmqClusterReference: {name: broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: User
metadata: {name: shipping, namespace: rabbitmq}
spec:
  rabbitmqClusterReference: {name: broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: Permission
metadata: {name: billing, namespace: rabbitmq}
spec:
  vhost: orders
  userReference: {name: billing}
  permissions: {read: .*, write: .*, configure: ''}
  rabbitmqClusterReference: {name: broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: Queue
metadata: {name: invoices, namespace: rabbitmq}
spec:
  name: invoices
  durable: true
  rabbitmqClusterReference:
    connectionSecret: {name: hosted-broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: Federation
metadata: {name: upstream, namespace: rabbitmq}
spec:
  name: upstream
  uriSecret: {name: federation-uri}
  rabbitmqClusterReference: {name: broker}
---
apiVersion: rabbitmq.com/v1beta1
kind: Shovel
metadata: {name: archive, namespace: rabbitmq}
spec:
  name: archive
  srcQueue: old
  destQueue: new
  uriSecret: {name: shovel-uris}
  rabbitmqClusterReference: {name: broker}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker-server
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: RabbitmqCluster, name: broker, uid: OWNER, controller: true}
spec:
  replicas: 0
  selector:
    matchLabels: {app: broker-server}
  template:
    metadata:
      labels: {app: broker-server}
    spec:
      containers:
      - name: main
        image: registry.example.com/broker-server:1
        volumeMounts:
        - {name: confd, mountPath: /mnt/confd}
        - {name: tls, mountPath: /mnt/tls}
        - {name: broker-erlang-cookie, mountPath: /mnt/broker-erlang-cookie}
      imagePullSecrets:
      - {name: regcred}
      volumes:
      - name: confd
        projected:
          sources:
          - secret: {name: broker-default-user}
      - name: tls
        projected:
          sources:
          - secret: {name: broker-tls, optional: true}
          - secret: {name: broker-ca, optional: true}
      - name: broker-erlang-cookie
        secret: {secretName: broker-erlang-cookie}
  serviceName: broker-server
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shipping, namespace: rabbitmq}
spec:
  replicas: 0
  selector:
    matchLabels: {app: shipping}
  template:
    metadata:
      labels: {app: shipping}
    spec:
      containers:
      - name: main
        image: registry.example.com/shipping:1
        envFrom:
        - secretRef: {name: shipping-user-credentials}
---
apiVersion: v1
kind: Secret
metadata:
  name: broker-default-user
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: RabbitmqCluster, name: broker, uid: OWNER, controller: true}
  labels: {app.kubernetes.io/name: broker, app.kubernetes.io/component: rabbitmq, app.kubernetes.io/part-of: rabbitmq}
  annotations: {test.coffer.dev/users: 'RabbitmqCluster/broker,StatefulSet/broker-server'}
stringData: {username: dummy, password: dummy, default_user.conf: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: broker-erlang-cookie
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: RabbitmqCluster, name: broker, uid: OWNER, controller: true}
  labels: {app.kubernetes.io/name: broker, app.kubernetes.io/component: rabbitmq, app.kubernetes.io/part-of: rabbitmq}
  annotations: {test.coffer.dev/users: 'RabbitmqCluster/broker,StatefulSet/broker-server'}
stringData: {.erlang.cookie: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: regcred
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: 'RabbitmqCluster/broker,StatefulSet/broker-server'}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: broker-tls
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: 'RabbitmqCluster/broker,StatefulSet/broker-server'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: broker-ca
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: 'RabbitmqCluster/broker,StatefulSet/broker-server'}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: edge-erlang-cookie
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: RabbitmqCluster, name: edge, uid: OWNER, controller: true}
  labels: {app.kubernetes.io/name: edge, app.kubernetes.io/component: rabbitmq, app.kubernetes.io/part-of: rabbitmq}
  annotations: {test.coffer.dev/users: RabbitmqCluster/edge}
stringData: {.erlang.cookie: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: edge-admin
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: RabbitmqCluster/edge}
stringData: {default_user.conf: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: edge-definitions
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: RabbitmqCluster/edge}
stringData: {definitions.json: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: billing-login
  namespace: rabbitmq
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: User/billing}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: billing-user-credentials
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: User, name: billing, uid: OWNER, controller: true}
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: User/billing}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shipping-user-credentials
  namespace: rabbitmq
  ownerReferences:
  - {apiVersion: rabbitmq.com/v1beta1, kind: User, name: shipping, uid: OWNER, controller: true}
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: 'User/shipping,Deployment/shipping'}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: hosted-broker
  namespace: rabbitmq
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: Queue/invoices}
stringData: {username: dummy, password: dummy, uri: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: federation-uri
  namespace: rabbitmq
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: Federation/upstream}
stringData: {uri: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shovel-uris
  namespace: rabbitmq
  labels: {rabbitmq.com/topology-operator: 'true'}
  annotations: {test.coffer.dev/users: Shovel/archive}
stringData: {srcUri: dummy, destUri: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: broker
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: billing
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: orders
  namespace: rabbitmq
  annotations: {test.coffer.dev/users: ''}
