# Istio 1.31 alpha API. Sources: istio/api gateway.proto and CRDs, the istiod chart, the task "Plug in CA Certificates"; multicluster label and istio-ca-secret from memory. The gateway workload is in istio-system, so credentialName resolves there, also for the Gateway in istio-apps.
apiVersion: v1
kind: Namespace
metadata: {name: istio-system}
---
apiVersion: v1
kind: Namespace
metadata: {name: istio-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: istiod, namespace: istio-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: istiod}
  template:
    metadata:
      labels: {app: istiod}
    spec:
      containers:
      - name: main
        image: registry.example.com/istiod:1
        volumeMounts:
        - {name: cacerts, mountPath: /mnt/cacerts}
        - {name: istio-kubeconfig, mountPath: /mnt/istio-kubeconfig}
      volumes:
      - name: cacerts
        secret: {secretName: cacerts, optional: true}
      - name: istio-kubeconfig
        secret: {secretName: istio-kubeconfig, optional: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: istio-ingressgateway, namespace: istio-system}
spec:
  replicas: 0
  selector:
    matchLabels: {app: istio-ingressgateway}
  template:
    metadata:
      labels: {app: istio-ingressgateway}
    spec:
      containers:
      - name: main
        image: registry.example.com/istio-ingressgateway:1
        volumeMounts:
        - {name: istio-ingressgateway-certs, mountPath: /mnt/istio-ingressgateway-certs}
        - {name: istio-ingressgateway-ca-certs, mountPath: /mnt/istio-ingressgateway-ca-certs}
      volumes:
      - name: istio-ingressgateway-certs
        secret: {secretName: istio-ingressgateway-certs, optional: true}
      - name: istio-ingressgateway-ca-certs
        secret: {secretName: istio-ingressgateway-ca-certs, optional: true}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public, namespace: istio-system}
spec:
  selector: {app: istio-ingressgateway}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [public.example.com]
    tls: {mode: SIMPLE, credentialName: public-credential}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: partners, namespace: istio-system}
spec:
  selector: {app: istio-ingressgateway}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [partners.example.com]
    tls: {mode: MUTUAL, credentialName: partners-credential}
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {name: waf, namespace: istio-system}
spec:
  selector:
    matchLabels: {app: istio-ingressgateway}
  url: oci://registry.example.com/waf:1
  imagePullSecret: wasm-registry
---
apiVersion: v1
kind: Secret
metadata:
  name: istio-ca-secret
  namespace: istio-system
  annotations: {test.coffer.dev/users: convention}
type: istio.io/ca-root
stringData: {ca-cert.pem: dummy, ca-key.pem: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: istio-remote-secret-west
  namespace: istio-system
  labels: {istio/multiCluster: 'true'}
  annotations: {networking.istio.io/cluster: west, test.coffer.dev/users: label}
stringData: {west: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: public-credential
  namespace: istio-system
  annotations: {test.coffer.dev/users: Gateway/public}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: partners-credential
  namespace: istio-system
  annotations: {test.coffer.dev/users: Gateway/partners}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: partners-credential-cacert
  namespace: istio-system
  annotations: {test.coffer.dev/users: convention}
stringData: {cacert: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: bookinfo-credential
  namespace: istio-system
  annotations: {test.coffer.dev/users: Gateway/bookinfo}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: wasm-registry
  namespace: istio-system
  annotations: {test.coffer.dev/users: WasmPlugin/waf}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{}}'}
---
apiVersion: v1
kind: Secret
metadata:
  name: public
  namespace: istio-system
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: bookinfo, namespace: istio-apps}
spec:
  selector: {app: istio-ingressgateway}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [bookinfo.example.com]
    tls: {mode: SIMPLE, credentialName: bookinfo-credential}
---
apiVersion: v1
kind: Service
metadata: {name: reviews, namespace: istio-apps}
spec:
  selector: {app: reviews}
  ports:
  - {name: web, port: 80}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: bookinfo, namespace: istio-apps}
spec:
  hosts: [bookinfo.example.com]
  gateways: [bookinfo]
  http:
  - route:
    - destination: {host: reviews}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: bank, namespace: istio-apps}
spec:
  hosts: [bank.example.com]
  resolution: DNS
  ports:
  - {number: 443, name: https, protocol: HTTPS}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: bank, namespace: istio-apps}
spec:
  host: bank.example.com
  workloadSelector:
    matchLabels: {app: checkout}
  trafficPolicy:
    portLevelSettings:
    - port: {number: 443}
      tls: {mode: MUTUAL, credentialName: bank-client}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: checkout, namespace: istio-apps}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: bank-client-reader, namespace: istio-apps}
rules:
- apiGroups: ['']
  resources: [secrets]
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: bank-client-reader, namespace: istio-apps}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: bank-client-reader}
subjects:
- {kind: ServiceAccount, name: checkout, namespace: istio-apps}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: checkout, namespace: istio-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: checkout}
  template:
    metadata:
      labels: {app: checkout}
    spec:
      containers:
      - {name: main, image: 'registry.example.com/checkout:1'}
      serviceAccountName: checkout
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: legacy, namespace: istio-apps}
spec:
  replicas: 0
  selector:
    matchLabels: {app: legacy}
  template:
    metadata:
      labels: {app: legacy}
      annotations: {sidecar.istio.io/userVolume: '{"certs":{"secret":{"secretName":"legacy-certs"}}}', sidecar.istio.io/userVolumeMount: '{"certs":{"mountPath":"/etc/certs"}}'}
    spec:
      containers:
      - {name: main, image: 'registry.example.com/legacy:1'}
---
apiVersion: v1
kind: Secret
metadata:
  name: bank-client
  namespace: istio-apps
  annotations: {test.coffer.dev/users: DestinationRule/bank}
type: kubernetes.io/tls
stringData: {ca.crt: dummy, tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: legacy-certs
  namespace: istio-apps
  annotations: {test.coffer.dev/users: Deployment/legacy}
type: kubernetes.io/tls
stringData: {tls.crt: dummy, tls.key: dummy}
---
apiVersion: v1
kind: Secret
metadata:
  name: reviews
  namespace: istio-apps
  annotations: {test.coffer.dev/users: ''}
---
apiVersion: v1
kind: Secret
metadata:
  name: bookinfo
  namespace: istio-apps
  annotations: {test.coffer.dev/users: ''}
