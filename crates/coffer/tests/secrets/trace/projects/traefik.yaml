# Traefik 3.7. Sources: docs/content/reference/routing-configuration/kubernetes/crd (ingressroute, ingressroutetcp, middleware, serverstransport, tlsoption, tlsstore) and the CRDs.
apiVersion: v1
kind: Namespace
metadata: {name: traefik}
---
apiVersion: v1
kind: Namespace
metadata: {name: traefik-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, namespace: traefik}
spec:
  replicas: 0
  selector:
    matchLabels: {app: traefik}
  template:
    metadata:
      labels: {app: traefik}
    spec:
      containers:
      - name: main
        image: registry.example.com/traefik:1
        args: [--providers.kubernetescrd, --providers.kubernetesingress, --certificatesresolvers.letsencrypt.acme.dnschallenge.provider=cloudflare]
        env:
        - name: CF_DNS_API_TOKEN
          valueFrom:
            secretKeyRef: {name: cloudflare-token, key: token}
---
apiVersion: traefik.io/v1alpha1
kind: TLSStore
metadata: {name: default, namespace: traefik}
spec:
  defaultCertificate: {secretName: wildcard-tls}
  certificates:
  - {secretName: partner-tls}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: dashboard-auth, namespace: traefik}
spec:
  basicAuth: {secret: dashboard-users}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: dashboard, namespace: traefik}
spec:
  entryPoints: [websecure]
  routes:
  - kind: Rule
    match: Host(`traefik.example.com`)
    middlewares:
    - {name: dashboard-auth}
    services:
    - {kind: TraefikService, name: api@internal}
  tls: {certResolver: letsencrypt}
---
apiVersion: v1
kind: Secret
metadata:
  name: cloudflare-token
  namespace: traefik
  annotations: {test.coffer.dev/users: Deployment/traefik}
stringData: {token: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: wildcard-tls
  namespace: traefik
  annotations: {test.coffer.dev/users: TLSStore/default}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: partner-tls
  namespace: traefik
  annotations: {test.coffer.dev/users: TLSStore/default}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboard-users
  namespace: traefik
  annotations: {test.coffer.dev/users: Middleware/dashboard-auth}
stringData: {users: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: dashboard-auth
  namespace: traefik
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: letsencrypt
  namespace: traefik
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Service
metadata: {name: whoami, namespace: traefik-apps}
spec:
  selector: {app: whoami}
  ports:
  - {name: web, port: 80}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: whoami, namespace: traefik-apps}
spec:
  entryPoints: [websecure]
  routes:
  - kind: Rule
    match: Host(`whoami.example.com`)
    middlewares:
    - {name: sso}
    - {name: limit}
    services:
    - {name: whoami, port: 80, serversTransport: backend}
  tls:
    secretName: whoami-tls
    options: {name: mtls}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRouteTCP
metadata: {name: mqtt, namespace: traefik-apps}
spec:
  entryPoints: [mqtt]
  routes:
  - match: HostSNI(`mqtt.example.com`)
    services:
    - {name: mosquitto, port: 1883}
  tls: {secretName: mqtt-tls}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: sso, namespace: traefik-apps}
spec:
  forwardAuth:
    address: https://auth.example.com/verify
    tls: {caSecret: auth-ca, certSecret: auth-client}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: limit, namespace: traefik-apps}
spec:
  rateLimit:
    average: 100
    redis:
      endpoints: ['redis:6379']
      secret: redis-login
---
apiVersion: traefik.io/v1alpha1
kind: TLSOption
metadata: {name: mtls, namespace: traefik-apps}
spec:
  clientAuth:
    secretNames: [clients-ca]
    clientAuthType: RequireAndVerifyClientCert
---
apiVersion: traefik.io/v1alpha1
kind: ServersTransport
metadata: {name: backend, namespace: traefik-apps}
spec:
  serverName: whoami
  rootCAs:
  - {secret: backend-ca}
  certificatesSecrets: [backend-client]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: blog
  namespace: traefik-apps
  annotations: {traefik.ingress.kubernetes.io/router.middlewares: traefik-apps-sso@kubernetescrd}
spec:
  ingressClassName: traefik
  rules:
  - host: blog.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: blog
            port: {number: 80}
  tls:
  - hosts: [blog.example.com]
    secretName: blog-tls
---
apiVersion: v1
kind: Secret
metadata:
  name: whoami-tls
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: IngressRoute/whoami}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: mqtt-tls
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: IngressRouteTCP/mqtt}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: auth-ca
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: Middleware/sso}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: auth-client
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: Middleware/sso}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: redis-login
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: Middleware/limit}
stringData: {username: dummy, password: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: clients-ca
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: TLSOption/mtls}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: backend-ca
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: ServersTransport/backend}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: backend-client
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: ServersTransport/backend}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: blog-tls
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: Ingress/blog}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: whoami
  namespace: traefik-apps
  annotations: {test.coffer.dev/users: ''}
