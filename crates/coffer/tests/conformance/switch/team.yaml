# The objects of one team, as "apiVersion kind" -> name -> spec (the whole body for core kinds).
#
# Names carry the expectations: rotating-* follows the value that each turn changes, generated-* is random and
# must never change, failing-* is not Ready under either operator. Unless a spec says otherwise, it refreshes in
# every turn, an ExternalSecret reads the store `vault`, and a PushSecret writes the Secret `source` to it.
v1 Secret:
  credentials: {stringData: {token: root, id: test, key: test, secret-id: approle-secret, password: reader}}
  source: {metadata: {labels: {push: "yes"}}, stringData: {user: app, password: 'p<a>&"s', a_U002f_b: slash}}
  templates: {stringData: {dsn: "postgres://{{ .user }}:{{ .password | urlquery }}@db"}}
  merge: {stringData: {foreign: kept}}
  # Coffer does not take over another value without an annotation.
  adopted: {stringData: {user: ""}}
v1 ConfigMap:
  templates:
    data:
      config.yaml: "database:\n  {{- dict \"user\" .user \"port\" (.port | int) | toYaml | nindent 2 }}\n"
      pairs: "{{ range $key, $value := . }}{{ $key | upper }}: {{ $value | quote }}\n{{ end }}"
v1 ServiceAccount:
  reader: {}
rbac.authorization.k8s.io/v1 Role:
  reader: {rules: [{apiGroups: [""], resources: [secrets], verbs: [get, list, create, update, delete]}]}
rbac.authorization.k8s.io/v1 RoleBinding:
  reader:
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
    subjects: [{kind: ServiceAccount, name: reader}]

external-secrets.io/v1 SecretStore:
  vault:
    provider: {vault: {server: $VAULT, path: secret, auth: {tokenSecretRef: {name: credentials, key: token}}}}
  approle:
    provider:
      vault:
        server: $VAULT
        path: kv1
        version: v1
        auth: {appRole: {path: approle, roleId: approle-id, secretRef: {name: credentials, key: secret-id}}}
  secrets-manager:
    provider:
      aws:
        service: SecretsManager
        region: eu-west-1
        auth: &aws
          secretRef:
            accessKeyIDSecretRef: {name: credentials, key: id}
            secretAccessKeySecretRef: {name: credentials, key: key}
  parameters:
    provider: {aws: {service: ParameterStore, region: eu-west-1, auth: *aws}}
  kubernetes:
    provider:
      kubernetes:
        remoteNamespace: $TEAM
        server: {url: $APISERVER, caBundle: $CA}
        auth: {serviceAccount: {name: reader}}
external-secrets.io/v1beta1 SecretStore:
  fake:
    provider: {fake: {data: [{key: plain, value: one, version: v1}, {key: json, value: '{"a":1.50,"n":null}'}]}}
external-secrets.io/v1 ClusterSecretStore:
  $TEAM:
    conditions: [{namespaceRegexes: ["^$TEAM$"]}]
    provider:
      vault:
        server: $VAULT
        auth: {userPass: {path: userpass, username: reader, secretRef: {name: credentials, key: password}}}

generators.external-secrets.io/v1alpha1 Password:
  password: {length: 32, digits: 5, symbols: 3, noUpper: false, allowRepeat: true}
generators.external-secrets.io/v1alpha1 UUID:
  uuid: {}
generators.external-secrets.io/v1alpha1 Fake:
  fake: {data: {fixed: value}}
generators.external-secrets.io/v1alpha1 VaultDynamicSecret:
  dynamic:
    path: kv1/app
    provider: {server: $VAULT, auth: {tokenSecretRef: {name: credentials, key: token}}}
generators.external-secrets.io/v1alpha1 ClusterGenerator:
  $TEAM: {kind: Password, generator: {passwordSpec: {length: 20, noUpper: true, allowRepeat: true}}}

external-secrets.io/v1 ExternalSecret:
  property: {data: &user [{secretKey: user, remoteRef: {key: app, property: user}}]}
  extract: {dataFrom: &app [{extract: {key: app}}]}
  json:
    data:
      - {secretKey: whole, remoteRef: {key: app}}
      - {secretKey: path, remoteRef: {key: /app, property: nested.hosts.1}}
      - {secretKey: pinned, remoteRef: {key: rotating, property: value, version: "1"}}
      # Without a property, ESO 2.9 and Coffer return three more fields than ESO 0.16.2.
      - {secretKey: tags, remoteRef: {key: tree/one, property: team, metadataPolicy: Fetch}}
    dataFrom: [{extract: {key: app, property: nested}}]
  decoded:
    data: [{secretKey: binary, remoteRef: {key: encoded, property: binary, decodingStrategy: Base64}}]
    dataFrom: [{extract: {key: encoded, decodingStrategy: Auto, conversionStrategy: Unicode}}]
  find-name: {dataFrom: [{find: {path: tree/, name: {regexp: "one|two"}}}]}
  find-tags: {dataFrom: [{find: {path: tree, tags: {team: a}}}]}
  rewrite:
    dataFrom:
      - extract: {key: encoded}
        rewrite:
          - regexp: {source: '[^\w-.]', target: _}
          - regexp: {source: "(.*)", target: "app_$1"}
          - transform: {template: "{{ .value | upper }}"}
  template-with-a-name-that-is-too-long-for-a-field-manager:
    dataFrom: *app
    target:
      name: registry
      template:
        type: kubernetes.io/dockerconfigjson
        metadata: {labels: {user: "{{ .user }}"}, annotations: {sum: "{{ .user | sha256sum | trunc 8 }}"}}
        data:
          .dockerconfigjson: '{"auths":{"r":{"auth":"{{ printf "%s:%s" .user .password | b64enc }}"}}}'
  template-merge:
    dataFrom: *app
    target:
      template:
        mergePolicy: Merge
        data: {hosts: '{{ (.nested | fromJson).hosts | join "," }}', all: "{{ toJson . }}"}
  template-from:
    dataFrom: *app
    target:
      template:
        templateFrom:
          - configMap: {name: templates, items: [{key: config.yaml}, {key: pairs, templateAs: KeysAndValues}]}
          - secret: {name: templates, items: [{key: dsn}]}
          - {literal: "port: {{ .port }}", target: Annotations}
  merge: {data: *user, target: {creationPolicy: Merge, deletionPolicy: Merge}}
  adopted: {data: *user}
  orphan: {data: *user, target: {creationPolicy: Orphan}}
  immutable: {data: *user, target: {immutable: true}}
  partial:
    target: {deletionPolicy: Delete}
    dataFrom: [{extract: {key: app}}, {extract: {key: absent}}]
  kv1: {secretStoreRef: {name: approle}, dataFrom: *app}
  cluster-store: {secretStoreRef: {name: $TEAM, kind: ClusterSecretStore}, dataFrom: [{extract: {key: secret/app}}]}
  secrets-manager:
    secretStoreRef: {name: secrets-manager}
    data: [{secretKey: host, remoteRef: {key: app, property: nested.hosts.0}}]
    dataFrom: [{extract: {key: app}}, {find: {name: {regexp: "^app$"}}}]
  parameters:
    secretStoreRef: {name: parameters}
    dataFrom: [{extract: {key: /tree/app}}, {find: {path: /tree, name: {regexp: app}}}]
  kubernetes:
    secretStoreRef: {name: kubernetes}
    data: [{secretKey: whole, remoteRef: {key: source}}]
    dataFrom: [{extract: {key: source}}]
  several-sources:
    data: [{secretKey: plain, remoteRef: {key: plain, version: v1}, sourceRef: {storeRef: {name: fake}}}]
    dataFrom:
      - sourceRef: {generatorRef: {kind: Fake, name: fake}}
      - sourceRef: {generatorRef: {kind: VaultDynamicSecret, name: dynamic}}
  rotating-vault: {dataFrom: &rotating [{extract: {key: rotating}}]}
  rotating-secrets-manager: {secretStoreRef: {name: secrets-manager}, dataFrom: *rotating}
  rotating-parameter:
    secretStoreRef: {name: parameters}
    data: [{secretKey: raw, remoteRef: {key: /rotating}}]
    target: {template: {data: {value: "{{ .raw | trim }}"}}}
  generated-hourly:
    refreshInterval: 1h
    dataFrom: &password [{sourceRef: {generatorRef: {kind: Password, name: password}}}]
  generated-once: {refreshInterval: "0", dataFrom: *password}
  generated-created-once:
    refreshPolicy: CreatedOnce
    dataFrom: [{sourceRef: {generatorRef: {kind: ClusterGenerator, name: $TEAM}}}]
  generated-on-change:
    refreshPolicy: OnChange
    data: *user
    dataFrom: [{sourceRef: {generatorRef: {kind: UUID, name: uuid}}}]
  generated-in-template:
    refreshInterval: 24h
    data: *user
    target: {template: {data: {salt: "{{ randAlphaNum 16 }}"}}}
  failing-key: {dataFrom: [{extract: {key: absent}}]}
  failing-template: {data: *user, target: {template: {data: {broken: '{{ fail "no" }}'}}}}
external-secrets.io/v1beta1 ExternalSecret:
  v1beta1: {secretStoreRef: {name: fake}, dataFrom: [{extract: {key: json}}]}

external-secrets.io/v1 ClusterExternalSecret:
  $TEAM-rotating:
    externalSecretName: rotating-child
    externalSecretMetadata: {labels: {from: parent}, annotations: {note: copied}}
    namespaceSelectors: &team [{matchLabels: {kubernetes.io/metadata.name: $TEAM}}]
    externalSecretSpec: {refreshInterval: $INTERVAL, secretStoreRef: {name: vault}, dataFrom: *rotating}
  $TEAM-generated:
    externalSecretName: generated-child
    namespaces: [$TEAM]
    externalSecretSpec:
      refreshInterval: 90m
      dataFrom: *password
      target: {immutable: false, template: {data: {url: "redis://:{{ .password }}@cache"}}}

external-secrets.io/v1alpha1 PushSecret:
  properties:
    deletionPolicy: Delete
    template: {data: {upper: "{{ .user | upper }}"}}
    data:
      - match: {secretKey: upper, remoteRef: {remoteKey: pushed/$TEAM/properties, property: user}}
      - match: {secretKey: a/b, remoteRef: {remoteKey: pushed/$TEAM/properties, property: converted}}
        conversionStrategy: ReverseUnicode
  whole:
    selector: {secret: {selector: {matchLabels: {push: "yes"}}}}
    secretStoreRefs: [{name: secrets-manager}]
    data: [{match: {remoteRef: {remoteKey: pushed/$TEAM}}}]
  kubernetes:
    secretStoreRefs: [{name: kubernetes}]
    selector: {secret: {name: templates}}
    data: [{match: {secretKey: dsn, remoteRef: {remoteKey: pushed, property: dsn}}}]
  rotating:
    selector: {secret: {name: rotating-vault}}
    data: [{match: {secretKey: value, remoteRef: {remoteKey: pushed/$TEAM/rotating, property: value}}}]
  if-not-exists:
    updatePolicy: IfNotExists
    selector: &generator {generatorRef: {kind: Password, name: password}}
    data: [{match: {secretKey: password, remoteRef: {remoteKey: pushed/$TEAM/generated-first, property: password}}}]
  generated:
    refreshInterval: 1h
    deletionPolicy: Delete
    selector: *generator
    data: [{match: {remoteRef: {remoteKey: pushed/$TEAM/generated}}}]
external-secrets.io/v1alpha1 ClusterPushSecret:
  $TEAM-push:
    pushSecretName: generated-child
    namespaceSelectors: *team
    pushSecretSpec:
      refreshInterval: 2h
      secretStoreRefs: [{name: vault}]
      selector: *generator
      data: [{match: {remoteRef: {remoteKey: pushed/$TEAM/generated-child}}}]
