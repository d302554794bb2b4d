apiVersion: v2
name: coffer
description: Coffer's operator for External Secrets, with optional key rotation and etcd replication
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.25.0-0"
keywords: [secrets, external-secrets, encryption]
