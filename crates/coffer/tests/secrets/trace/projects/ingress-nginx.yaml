# ingress-nginx 1.15 (it has no CRDs). Sources: docs/user-guide (cli-arguments, nginx-configuration/annotations and configmap), deploy/static/provider/cloud/deploy.yaml.
apiVersion: v1
kind: Namespace
metadata: {name: ingress-nginx}
---
apiVersion: v1
kind: Namespace
metadata: {name: ingress-nginx-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ingress-nginx-controller, namespace: ingress-nginx}
spec:
  replicas: 0
  selector:
    matchLabels: {app: ingress-nginx-controller}
  template:
    metadata:
      labels: {app: ingress-nginx-controller}
    spec:
      containers:
      - name: main
        image: registry.example.com/ingress-nginx-controller:1
        args: [/nginx-ingress-controller, --election-id=ingress-nginx-leader, --configmap=$(POD_NAMESPACE)/ingress-nginx-controller, --default-ssl-certificate=ingress-nginx/default-tls]
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        volumeMounts:
        - {name: ingress-nginx-admission, mountPath: /mnt/ingress-nginx-admission}
      serviceAccountName: ingress-nginx
      volumes:
      - name: ingress-nginx-admission
        secret: {secretName: ingress-nginx-admission}
---
apiVersion: batch/v1
kind: Job
metadata: {name: ingress-nginx-admission-create, namespace: ingress-nginx}
spec:
  suspend: true
  template:
    spec:
      containers:
      - name: main
        image: registry.example.com/ingress-nginx-admission-create:1
        args: [create, --host=ingress-nginx-controller-admission, --namespace=$(POD_NAMESPACE), --secret-name=ingress-nginx-admission]
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
      serviceAccountName: ingress-nginx-admission
      restartPolicy: OnFailure
---
apiVersion: batch/v1
kind: Job
metadata: {name: ingress-nginx-admission-patch, namespace: ingress-nginx}
spec:
  suspend: true
  template:
    spec:
      containers:
      - name: main
        image: registry.example.com/ingress-nginx-admission-patch:1
        args: [patch, --webhook-name=ingress-nginx-admission, --namespace=$(POD_NAMESPACE), --secret-name=ingress-nginx-admission]
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
      serviceAccountName: ingress-nginx-admission
      restartPolicy: OnFailure
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: ingress-nginx, namespace: ingress-nginx}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: ingress-nginx, namespace: ingress-nginx}
rules:
- apiGroups: ['']
  resources: [secrets, configmaps]
  verbs: [get, list, watch]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, update]
  resourceNames: [ingress-nginx-leader]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ingress-nginx, namespace: ingress-nginx}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ingress-nginx}
subjects:
- {kind: ServiceAccount, name: ingress-nginx, namespace: ingress-nginx}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: ingress-nginx-admission, namespace: ingress-nginx}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: ingress-nginx-admission, namespace: ingress-nginx}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ingress-nginx-admission, namespace: ingress-nginx}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ingress-nginx-admission}
subjects:
- {kind: ServiceAccount, name: ingress-nginx-admission, namespace: ingress-nginx}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: ingress-nginx-controller, namespace: ingress-nginx}
data: {ssl-dh-param: ingress-nginx/lb-dhparam, allow-cross-namespace-resources: 'true'}
---
apiVersion: v1
kind: Secret
metadata:
  name: ingress-nginx-admission
  namespace: ingress-nginx
  annotations: {test.coffer.dev/users: 'Deployment/ingress-nginx-controller,Job/ingress-nginx-admission-create,Job/ingress-nginx-admission-patch'}
stringData: {ca: dummy, cert: dummy, key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: default-tls
  namespace: ingress-nginx
  annotations: {test.coffer.dev/users: Deployment/ingress-nginx-controller}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: lb-dhparam
  namespace: ingress-nginx
  annotations: {test.coffer.dev/users: ConfigMap/ingress-nginx-controller}
stringData: {dhparam.pem: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: shared-htpasswd
  namespace: ingress-nginx
  annotations: {test.coffer.dev/users: Ingress/metrics}
stringData: {auth: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: ingress-nginx-controller
  namespace: ingress-nginx
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: ingress-nginx-apps}
spec:
  selector: {app: web}
  ports:
  - {name: web, port: 80}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: extra-headers, namespace: ingress-nginx-apps}
data: {X-Team: web}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  namespace: ingress-nginx-apps
  annotations: {nginx.ingress.kubernetes.io/custom-headers: ingress-nginx-apps/extra-headers}
spec:
  ingressClassName: nginx
  rules:
  - host: web.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
  tls:
  - hosts: [web.example.com]
    secretName: web-tls
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  namespace: ingress-nginx-apps
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: basic-auth}
spec:
  ingressClassName: nginx
  rules:
  - host: admin.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
  tls:
  - hosts: [admin.example.com]
    secretName: web-tls
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: metrics
  namespace: ingress-nginx-apps
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: ingress-nginx/shared-htpasswd}
spec:
  ingressClassName: nginx
  rules:
  - host: metrics.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: partners
  namespace: ingress-nginx-apps
  annotations: {nginx.ingress.kubernetes.io/auth-tls-verify-client: 'on', nginx.ingress.kubernetes.io/auth-tls-secret: ingress-nginx-apps/client-ca}
spec:
  ingressClassName: nginx
  rules:
  - host: partners.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
  tls:
  - hosts: [partners.example.com]
    secretName: partners-tls
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: secure
  namespace: ingress-nginx-apps
  annotations: {nginx.ingress.kubernetes.io/backend-protocol: HTTPS, nginx.ingress.kubernetes.io/proxy-ssl-secret: ingress-nginx-apps/upstream-client}
spec:
  ingressClassName: nginx
  rules:
  - host: secure.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
---
apiVersion: v1
kind: Secret
metadata:
  name: web-tls
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: 'Ingress/web,Ingress/admin'}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: basic-auth
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: Ingress/admin}
stringData: {auth: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: partners-tls
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: Ingress/partners}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: client-ca
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: Ingress/partners}
stringData: {ca.crt: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: upstream-client
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: Ingress/secure}
type: kubernetes.io/tls
stringData: {ca.crt: dummy, tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: web
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: extra-headers
  namespace: ingress-nginx-apps
  annotations: {test.coffer.dev/users: ''}
