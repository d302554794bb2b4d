# cert-manager 1.21. Sources: deploy/crds and the chart webhook templates (read); cert-manager.io/docs configuration/{acme,ca,vault}, usage/{certificate,ingress}, concepts/ca-injector (from memory).
apiVersion: v1
kind: Namespace
metadata: {name: cert-manager}
---
apiVersion: v1
kind: Namespace
metadata: {name: cert-manager-apps}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: letsencrypt}
spec:
  acme:
    server: https://acme.example.com/directory
    email: ops@example.com
    privateKeySecretRef: {name: letsencrypt-account-key}
    solvers:
    - dns01:
        cloudflare:
          apiTokenSecretRef: {name: cloudflare-api-token, key: api-token}
    - selector:
        dnsZones: [example.org]
      dns01:
        route53:
          region: eu-west-1
          accessKeyIDSecretRef: {name: route53-credentials, key: id}
          secretAccessKeySecretRef: {name: route53-credentials, key: secret}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: zerossl}
spec:
  acme:
    server: https://acme.example.net/directory
    privateKeySecretRef: {name: zerossl}
    externalAccountBinding:
      keyID: kid1
      keySecretRef: {name: zerossl-eab, key: secret}
    solvers:
    - http01:
        ingress: {ingressClassName: nginx}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: selfsigned}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: root-ca, namespace: cert-manager}
spec:
  isCA: true
  commonName: root-ca
  secretName: root-ca-keypair
  issuerRef: {kind: ClusterIssuer, name: selfsigned}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: internal-ca}
spec:
  ca: {secretName: root-ca-keypair}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cert-manager, namespace: cert-manager}
spec:
  replicas: 0
  selector:
    matchLabels: {app: cert-manager}
  template:
    metadata:
      labels: {app: cert-manager}
    spec:
      containers:
      - name: main
        image: registry.example.com/cert-manager:1
        args: [--cluster-resource-namespace=$(POD_NAMESPACE)]
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cert-manager-webhook, namespace: cert-manager}
spec:
  replicas: 0
  selector:
    matchLabels: {app: cert-manager-webhook}
  template:
    metadata:
      labels: {app: cert-manager-webhook}
    spec:
      containers:
      - name: main
        image: registry.example.com/cert-manager-webhook:1
        args: [--dynamic-serving-ca-secret-namespace=$(POD_NAMESPACE), --dynamic-serving-ca-secret-name=cert-manager-webhook-ca, --dynamic-serving-dns-names=cert-manager-webhook]
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
      serviceAccountName: cert-manager-webhook
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cert-manager-webhook, namespace: cert-manager}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: 'cert-manager-webhook:dynamic-serving', namespace: cert-manager}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get, list, watch, update]
  resourceNames: [cert-manager-webhook-ca]
- apiGroups: ['']
  resources: [secrets]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: 'cert-manager-webhook:dynamic-serving', namespace: cert-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: 'cert-manager-webhook:dynamic-serving'}
subjects:
- {kind: ServiceAccount, name: cert-manager-webhook, namespace: cert-manager}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: cert-manager-webhook
  annotations: {cert-manager.io/inject-ca-from-secret: cert-manager/cert-manager-webhook-ca}
---
apiVersion: v1
kind: Secret
metadata:
  name: cert-manager-webhook-ca
  namespace: cert-manager
  labels: {app.kubernetes.io/managed-by: cert-manager-webhook}
  annotations: {cert-manager.io/allow-direct-injection: 'true', test.coffer.dev/users: 'Deployment/cert-manager-webhook,ServiceAccount/cert-manager-webhook,ValidatingWebhookConfiguration/cert-manager-webhook'}
stringData: {ca.crt: dummy, tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: letsencrypt-account-key
  namespace: cert-manager
  labels: {app.kubernetes.io/managed-by: cert-manager}
  annotations: {test.coffer.dev/users: ClusterIssuer/letsencrypt}
stringData: {tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: cloudflare-api-token
  namespace: cert-manager
  annotations: {test.coffer.dev/users: ClusterIssuer/letsencrypt}
stringData: {api-token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: route53-credentials
  namespace: cert-manager
  annotations: {test.coffer.dev/users: ClusterIssuer/letsencrypt}
stringData: {id: dummy, secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: zerossl
  namespace: cert-manager
  labels: {app.kubernetes.io/managed-by: cert-manager}
  annotations: {test.coffer.dev/users: ClusterIssuer/zerossl}
stringData: {tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: zerossl-eab
  namespace: cert-manager
  annotations: {test.coffer.dev/users: ClusterIssuer/zerossl}
stringData: {secret: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: root-ca-keypair
  namespace: cert-manager
  labels: {controller.cert-manager.io/fao: 'true'}
  annotations: {cert-manager.io/certificate-name: root-ca, cert-manager.io/issuer-name: selfsigned, cert-manager.io/issuer-kind: ClusterIssuer, cert-manager.io/issuer-group: cert-manager.io,
    test.coffer.dev/users: 'Certificate/root-ca,ClusterIssuer/internal-ca'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: selfsigned
  namespace: cert-manager
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: vault, namespace: cert-manager-apps}
spec:
  vault:
    server: https://vault.example.com
    path: pki/sign/apps
    caBundleSecretRef: {name: vault-ca, key: ca.crt}
    auth:
      appRole:
        path: approle
        roleId: apps
        secretRef: {name: vault-approle, key: secretId}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: billing, namespace: cert-manager-apps}
spec:
  secretName: billing-tls
  dnsNames: [billing.example.com]
  issuerRef: {kind: Issuer, name: vault}
  keystores:
    pkcs12:
      create: true
      passwordSecretRef: {name: keystore-password, key: password}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  namespace: cert-manager-apps
  annotations: {cert-manager.io/cluster-issuer: letsencrypt}
spec:
  ingressClassName: nginx
  rules:
  - host: shop.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: shop
            port: {number: 80}
  tls:
  - hosts: [shop.example.com]
    secretName: shop-tls
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: shop-tls
  namespace: cert-manager-apps
  ownerReferences:
  - {apiVersion: networking.k8s.io/v1, kind: Ingress, name: shop, uid: OWNER, controller: true}
spec:
  secretName: shop-tls
  dnsNames: [shop.example.com]
  issuerRef: {kind: ClusterIssuer, name: letsencrypt}
---
apiVersion: v1
kind: Secret
metadata:
  name: vault-ca
  namespace: cert-manager-apps
  annotations: {test.coffer.dev/users: Issuer/vault}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: vault-approle
  namespace: cert-manager-apps
  annotations: {test.coffer.dev/users: Issuer/vault}
stringData: {secretId: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: keystore-password
  namespace: cert-manager-apps
  annotations: {test.coffer.dev/users: Certificate/billing}
stringData: {password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: billing-tls
  namespace: cert-manager-apps
  labels: {controller.cert-manager.io/fao: 'true'}
  annotations: {cert-manager.io/certificate-name: billing, cert-manager.io/issuer-name: vault, cert-manager.io/issuer-kind: Issuer, cert-manager.io/issuer-group: cert-manager.io,
    test.coffer.dev/users: Certificate/billing}
type: kubernetes.io/tls
stringData: {keystore.p12: dummy, tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shop-tls
  namespace: cert-manager-apps
  labels: {controller.cert-manager.io/fao: 'true'}
  annotations: {cert-manager.io/certificate-name: shop-tls, cert-manager.io/issuer-name: letsencrypt, cert-manager.io/issuer-kind: ClusterIssuer, cert-manager.io/issuer-group: cert-manager.io,
    test.coffer.dev/users: 'Certificate/shop-tls,Ingress/shop'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: vault
  namespace: cert-manager-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: letsencrypt
  namespace: cert-manager-apps
  annotations: {test.coffer.dev/users: ''}
