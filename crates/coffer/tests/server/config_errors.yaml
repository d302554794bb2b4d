# Each case is a file from its third line and its errors. Text in «» is not compared with kube-apiserver's.
kinds:
- header: "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration"
  reader: --admission-control-config-file
  cases:
  - - 'plugins: [{name: A, config: {}}]'
    - - '3:21: strict decoding error: unknown field "plugins[0].config"'
  - - "Plugins: []\nmetadata: {}"
    - - '3:1: strict decoding error: unknown field "Plugins"'
      - '4:1: «strict decoding error: »unknown field "metadata"'
  - - "plugins: []\nplugins: []"
    - - "4:1: strict decoding error: yaml: unmarshal errors:«\n  »line 4: key \"plugins\" already set in map"
  - - 'plugins: {name: A}'
    - - '3:1: json: cannot unmarshal object into Go struct field AdmissionConfiguration.plugins of type []v1.AdmissionPluginConfiguration'
  - - 'plugins: [{name: A}, {name: 1}]'
    - - '3:23: json: cannot unmarshal number into Go struct field AdmissionPluginConfiguration.plugins.name of type string'
  - - 'plugins: [{name: PodSecurity, configuration: {defaults: {}}}]'
    - - '3:31: Object ''Kind'' is missing in ''«REDACTED»'''
  - - 'plugins: [{name: PodSecurity, configuration: {kind: PodSecurityConfiguration}}]'
    - - '3:47: Object ''apiVersion'' is missing in ''«REDACTED»'''
  - - 'plugins: [{name: ResourceQuota, configuration: {apiVersion: v1, kind: Quota}}]'
    - - '3:65: no kind "Quota" is registered for version "v1"«; expected ResourceQuotaConfiguration of apiserver.config.k8s.io/v1»'
- header: "apiVersion: pod-security.admission.config.k8s.io/v1beta1\nkind: PodSecurityConfiguration"
  reader: PodSecurity
  cases:
  - - 'defaults: {enforce: a, warn: b, audit: c}'
    - - '3:12: «defaults.»enforce: «Invalid value: "a": »must be one of privileged, baseline, restricted'
      - '3:24: «defaults.»warn: «Invalid value: "b": »must be one of privileged, baseline, restricted'
      - '3:33: «defaults.»audit: «Invalid value: "c": »must be one of privileged, baseline, restricted'
  - - 'defaults: {enforce-version: "1.30", warn-version: v1.01, audit-version: v2.0}'
    - - '3:12: «defaults.»enforce-version: «Invalid value: "1.30": »must be "latest" or "v1.x"'
      - '3:37: «defaults.»warn-version: «Invalid value: "v1.01": »must be "latest" or "v1.x"'
      - '3:58: «defaults.»audit-version: «Invalid value: "v2.0": »must be "latest" or "v1.x"'
  - - 'exemptions: {namespaces: [a.b, ci, ci]}'
    - - '3:27: exemptions.namespaces[0]: Invalid value: "a.b": must not contain dots'
      - '3:36: exemptions.namespaces[2]: Duplicate value: "ci"'
  - - 'exemptions: {runtimeClasses: [VM, vm, vm]}'
    - - '3:31: exemptions.runtimeClasses[0]: Invalid value: "VM": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, ''-'' or ''.'', and must start and end with an alphanumeric character (e.g. ''example.com'', regex used for validation is ''[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*'')'
      - '3:39: exemptions.runtimeClasses[2]: Duplicate value: "vm"'
  - - 'exemptions: {usernames: ["", ann, ann]}'
    - - '3:26: exemptions.usernames[0]: Invalid value: "": username must not be empty'
      - '3:35: exemptions.usernames[2]: Duplicate value: "ann"'
  - - 'exemptions: {users: [ann]}'
    - - '3:14: strict decoding error: unknown field "exemptions.users"'
- header: "apiVersion: eventratelimit.admission.k8s.io/v1alpha1\nkind: Configuration"
  reader: EventRateLimit
  cases:
  - - ''
    - - '1:1: limits: Invalid value: null: must not be empty'
  - - 'limits: []'
    - - '3:1: limits: Invalid value: []: must not be empty'
  - - 'limits: [{type: Pod, qps: -1, cacheSize: -1}]'
    - - '3:11: limits[0].type: Unsupported value: "Pod": supported values: «"Server", "Namespace", "User", "SourceAndObject"»'
      - '3:10: limits[0].burst: Invalid value: 0: must be positive'
      - '3:22: limits[0].qps: Invalid value: -1: must be positive'
      - '3:31: limits[0].cacheSize: Invalid value: -1: must not be negative'
  - - 'limits: [{qps: 1}, {qps: 0.5}]'
    - - '3:21: json: cannot unmarshal number 0.5 into Go struct field Limit.limits.qps of type int32'
- header: "apiVersion: apiserver.config.k8s.io/v1\nkind: ResourceQuotaConfiguration"
  reader: ResourceQuota
  cases:
  - - 'limitedResources: [{apiGroup: apps}]'
    - - '3:20: limitedResources[0].resource: Required value'
- header: "apiVersion: resourcequota.admission.k8s.io/v1beta1\nkind: Configuration"
  reader: ResourceQuota
  cases:
  - - 'limitedResources: [{apiGroup: apps}]'
    - - '3:20: limitedResources[0].resource: Required value'
- header: "apiVersion: apiserver.config.k8s.io/v1\nkind: WebhookAdmissionConfiguration"
  reader: ValidatingAdmissionWebhook
  cases:
  - - 'kubeConfigFile: here'
    - - '3:1: kubeConfigFile: Invalid value: "here": must be an absolute file path'
  - - 'staticManifestsDir: here'
    - - '3:1: staticManifestsDir: Invalid value: "here": must be an absolute file path'
- header: "apiVersion: apiserver.config.k8s.io/v1\nkind: ValidatingAdmissionPolicyConfiguration"
  reader: ValidatingAdmissionPolicy
  cases:
  - - 'staticManifestsDir: here'
    - - '3:1: staticManifestsDir: Invalid value: "here": must be an absolute file path'
- header: "apiVersion: apiserver.config.k8s.io/v1beta1\nkind: TracingConfiguration"
  reader: --tracing-config-file
  cases:
  - - 'samplingRatePerMillion: -1'
    - - '3:1: samplingRatePerMillion: Invalid value: -1: sampling rate must be positive'
  - - 'samplingRatePerMillion: 1000001'
    - - '3:1: samplingRatePerMillion: Invalid value: 1000001: sampling rate per million must be less than or equal to one million'
  - - 'endpoint: http://localhost'
    - - '3:1: endpoint: Invalid value: "http://localhost": unsupported scheme: http.  Options are none, dns, unix, or unix-abstract.  See https://github.com/grpc/grpc/blob/master/doc/naming.md'
  - - 'endpoint: localhost:otlp'
    - - '3:1: endpoint: Invalid value: "dns://localhost:otlp": parse "dns://localhost:otlp": invalid port ":otlp" after host'
  - - "samplingRatePerMillion: -1\nrate: 1"
    - - '4:1: strict decoding error: unknown field "rate"'
- header: "apiVersion: apiserver.k8s.io/v1beta1\nkind: EgressSelectorConfiguration"
  reader: --egress-selector-config-file
  cases:
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: SOCKS}}]'
    - - '3:49: service.connection.protocol: Unsupported value: "SOCKS": supported values: "Direct", "HTTPConnect", "GRPC"'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: Direct, transport: {}}}]'
    - - '3:72: service.connection.transport: Invalid value: "direct": config must be absent for direct connect'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect}}]'
    - - '3:36: service.connection.transport: Required value: transport must be set for HTTPConnect'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: GRPC}}]'
    - - '3:36: service.connection.transport: Required value: transport must be set for GRPC'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {}}}]'
    - - '3:77: service.connection.tcp: Required value: One of TCP or UDS must be set'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: a, tlsConfig: {clientKey: b}}, uds: {}}}}]'
    - - '3:89: service.connection.tcp: Invalid value: {"URL":"a","TLSConfig":{"CABundle":"","ClientKey":"b","ClientCert":"","TLSServerName":""}}: TCP and UDS cannot both be set'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: GRPC, transport: {tcp: {}}}}]'
    - - '3:70: service.connection.uds: Required value: UDS must be set with GRPC'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: GRPC, transport: {uds: {}}}}]'
    - - '3:82: service.connection.udsName: Invalid value: "nil": must be present for UDS connections'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: "http://localhost", tlsConfig: {}}}}}]'
    - - '3:120: service.connection.tlsConfig: Invalid value: "nil": config must not be present when using HTTP'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: localhost}}}}]'
    - - '3:95: service.connection.url: Invalid value: "localhost": supported connection protocols are http:// and https://'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: "https://localhost"}}}}]'
    - - '3:89: service.connection.tlsConfig: Required value: TLSConfig must be present when using HTTPS'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: "https://localhost", tlsConfig: {}}}}}]'
    - - '3:121: service.connection.tlsConfig.clientCert: Invalid value: "nil": Using TLS requires clientCert'
      - '3:121: service.connection.tlsConfig.clientKey: Invalid value: "nil": Using TLS requires requires clientKey'
  - - 'egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {tcp: {url: "https://localhost", tlsConfig: {caBundle: a, clientCert: b, clientKey: c}}}}}]'
    - - '3:133: service.connection.tlsConfig.caBundle: Invalid value: "a": TLS config ca bundle does not exist'
      - '3:146: service.connection.tlsConfig.clientCert: Invalid value: "b": TLS client cert does not exist'
      - '3:161: service.connection.tlsConfig.clientKey: Invalid value: "c": TLS client key does not exist'
  - - "egressSelections:\n- {name: master, connection: &direct {proxyProtocol: Direct}}\n- {name: ControlPlane, connection: *direct}"
    - - '5:4: service.connection[1]: Duplicate value: "controlplane"'
  - - 'egressSelections: [{name: nodes, connection: {proxyProtocol: Direct}}]'
    - - '3:21: service.connection: Unsupported value: "nodes": supported values: "cluster", "controlplane", "etcd"'
