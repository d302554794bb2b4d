apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdkeyseedbundles.cluster.alauda.io
spec:
  group: cluster.alauda.io
  scope: Cluster
  names: {kind: EtcdKeySeedBundle, plural: etcdkeyseedbundles, singular: etcdkeyseedbundle, shortNames: [eksb]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Revision, type: integer, jsonPath: .spec.revision}
    - {name: Group, type: string, jsonPath: .spec.replicationGroupID}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: The public inputs of one derived key. It is replicated to the Standby.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [revision, replicationGroupID, seed]
            x-kubernetes-validations:
            - {rule: self == oldSelf, message: a seed bundle is immutable}
            properties:
              revision: {type: integer, format: int64, minimum: 1}
              replicationGroupID: {type: string, minLength: 1, maxLength: 253}
              dimension: {type: string, default: default, minLength: 1, maxLength: 63}
              derivationAlgorithm: {type: string, default: hkdf-sha512-v1, maxLength: 63, description: hkdf-sha512-v1 or hkdf-sha256-v1.}
              seed: {type: string, maxLength: 256, description: 32 bytes in hexadecimal.}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdkeyseedbundlestates.cluster.alauda.io
spec:
  group: cluster.alauda.io
  scope: Cluster
  names: {kind: EtcdKeySeedBundleState, plural: etcdkeyseedbundlestates, singular: etcdkeyseedbundlestate}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Role, type: string, jsonPath: .status.role}
    - {name: Check, type: string, jsonPath: .status.keyCheckValue}
    schema:
      openAPIV3Schema:
        description: The progress of one seed bundle on this cluster. It is not replicated.
        type: object
        properties:
          spec:
            type: object
            properties:
              bundleRef: {type: object, properties: {name: {type: string}}}
              revision: {type: integer, format: int64}
              approved: {type: boolean, default: false, description: Lets the key write once every server has loaded it.}
          status:
            type: object
            properties:
              phase: {type: string, enum: [Pending, Preparing, Prepared, Approved, Active, Migrating, Migrated, Retired, Failed]}
              role: {type: string, enum: [Active, Standby]}
              keyCheckValue: {type: string, description: Equal on two clusters if their keys are equal.}
              message: {type: string}
              preparedAt: {type: string, format: date-time}
              approvedAt: {type: string, format: date-time}
              activatedAt: {type: string, format: date-time}
              migratedAt: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdencryptionconfigs.cluster.alauda.io
spec:
  group: cluster.alauda.io
  scope: Cluster
  names: {kind: EtcdEncryptionConfig, plural: etcdencryptionconfigs, singular: etcdencryptionconfig, shortNames: [eec]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Role, type: string, jsonPath: .status.rotation.role}
    - {name: Revision, type: integer, jsonPath: .status.revision}
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Message, type: string, jsonPath: .status.message}
    schema:
      openAPIV3Schema:
        description: The settings and the state of key rotation. It is not replicated.
        type: object
        required: [spec]
        x-kubernetes-validations:
        - {rule: "self.metadata.name == 'default'", message: the name must be default}
        properties:
          spec:
            type: object
            required: [type, resources, rotationInterval]
            properties:
              type: {type: string, enum: [aesgcm, identity, kms], description: The provider of new writes. identity turns encryption off. kms follows the KMS plugin of the servers.}
              resources:
                description: Names as in an EncryptionConfiguration. They must include secrets.
                type: array
                minItems: 1
                items: {type: string}
              rotationInterval: {type: string, description: The time between rotations. At least 1h; 0s for no schedule.}
              keyStrategy: {type: string, enum: [random, deterministic], default: random}
              keepRevisions: {type: integer, minimum: 1, default: 8, description: The number of newest keys that stay even when unused.}
              pruneDelay: {type: string, default: 1m, description: The time between the two audits that must find a key unused.}
              replaceKMS: {type: boolean, description: Allows local keys to replace a KMS plugin as the writer.}
              nodes:
                description: The agents that must report. Defaults to the control-plane Nodes.
                type: array
                items: {type: string}
              migration:
                type: object
                properties:
                  qps: {type: integer, minimum: 1, description: Rewrites per second. Defaults to 20.}
              deterministic:
                type: object
                properties:
                  replicationGroupID: {type: string, description: Must be equal on both sites.}
                  dimension: {type: string, default: default, description: The lineage of keys. Change it together with the root.}
                  derivationAlgorithm: {type: string, default: hkdf-sha512-v1, description: hkdf-sha512-v1 or hkdf-sha256-v1.}
                  activationPolicy: {type: string, enum: [timed-approval, manual, ready-approval], description: Defaults to timed-approval until a Standby has reported and to ready-approval from then on.}
                  approvalDelay: {type: string, default: 30m}
                  rootSecretRef:
                    type: object
                    properties:
                      name: {type: string, default: etcd-derivation-root}
                      namespace: {type: string, enum: [kube-system], default: kube-system}
          status:
            description: Written by the manager and the agents. coffer keys status summarizes it.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              revision: {type: integer, format: int64, default: 0, description: The revision of the write key.}
              deployStatus:
                description: The report of each node's agent.
                type: object
                additionalProperties:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  required: [revision, state, message]
                  properties:
                    revision: {type: integer, format: int64}
                    state: {type: string, enum: [Processing, Updated, Success, UpdateFailed, RestartFailed]}
                    message: {type: string}
              migration:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                required: [revision, resources, state, message]
                properties:
                  revision: {type: integer, format: int64}
                  resources: {type: array, items: {type: string}}
                  state: {type: string, enum: [Processing, Success, Failed]}
                  message: {type: string}
                  completeTimestamp: {type: string, format: date-time}
