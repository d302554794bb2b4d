apiVersion: generators.coffer.dev/v1alpha1
kind: DatabaseLogin
metadata: {name: shop}
spec:
  engine: postgresql
  host: db.example.com
  database: shop
  role: shop
  adminSecretRef: {name: db-admin}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: db
  annotations: {}
spec:
  dataFrom:
    - sourceRef:
        generatorRef: {kind: DatabaseLogin, name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  template:
    spec:
      containers:
        - name: web
          image: shop
          env:
            - name: PGUSER
              valueFrom: {secretKeyRef: {name: db, key: username}}
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: db, key: password}}
