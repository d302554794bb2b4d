flags:
- --admission-control-config-file=$DIRECTORY/admission
- --enable-admission-plugins=EventRateLimit,AlwaysPullImages,DenyServiceExternalIPs,DefaultStorageClass
- --disable-admission-plugins=DefaultTolerationSeconds,MutatingAdmissionPolicy
- --allow-privileged=false
- --audit-policy-file=$DIRECTORY/audit
- --audit-log-path=$DIRECTORY/audit.log

files:
  audit:
    apiVersion: audit.k8s.io/v1
    kind: Policy
    rules: [{level: Metadata, users: [admin], omitStages: [RequestReceived]}]
  admission:
    apiVersion: apiserver.config.k8s.io/v1
    kind: AdmissionConfiguration
    plugins:
    - name: PodSecurity
      path: overridden
      configuration:
        apiVersion: pod-security.admission.config.k8s.io/v1
        kind: PodSecurityConfiguration
        defaults: {enforce: baseline, audit: restricted, audit-version: v1.20}
        exemptions: {namespaces: [infra], usernames: [installer], runtimeClasses: [sandbox]}
    - {name: PodSecurity, path: second-entry}
    - {name: MutatingAdmissionPolicy, path: disabled}
    - {name: NoSuchPlugin, path: unknown}
    - {name: EventRateLimit, path: events}
    - {name: ResourceQuota, path: $DIRECTORY/quota}
    - name: MutatingAdmissionWebhook
      configuration: {apiVersion: apiserver.config.k8s.io/v1, kind: WebhookAdmissionConfiguration, kubeConfigFile: $DIRECTORY/mutating}
    - name: ValidatingAdmissionWebhook
      configuration: {apiVersion: apiserver.config.k8s.io/v1, kind: WebhookAdmissionConfiguration, kubeConfigFile: $DIRECTORY/validating}
  events:
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    kind: Configuration
    limits: [{type: Server, qps: 1000, burst: 1000, unknown: field}, {type: SourceAndObject, qps: 1, burst: 2}]
  quota:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - {resource: secrets, matchContains: [count/]}
    - resource: pods
      matchScopes: &critical [{scopeName: PriorityClass, operator: In, values: [system-node-critical, other]}]
  mutating:
    users: [{name: "*", user: {token: fallback}}, {name: "$WEBHOOK", user: {token: exact}}]
  validating:
    users:
    - {name: other.example, user: {token: foreign}}
    - {name: "*", user: {username: a, password: b, client-certificate: $PKIadmin.crt, client-key: $PKIadmin.key}}

# `code` is the expected status, `repeat` sends until it comes, and `show` also compares a field of the response.
steps:
# PodSecurity: labels, defaults and exemptions.
- {send: &namespace POST /api/v1/namespaces, code: 201, body: {metadata: {name: team}}}
- send: *namespace
  code: 201
  body: {metadata: {name: infra, labels: &restricted {pod-security.kubernetes.io/enforce: restricted}}}
- send: *namespace
  code: 201
  body: {metadata: {name: open, labels: {pod-security.kubernetes.io/enforce: privileged, pod-security.kubernetes.io/audit: privileged}}}
- send: *namespace
  code: 422
  body: {metadata: {name: typo, labels: {pod-security.kubernetes.io/enforce: Restricted, pod-security.kubernetes.io/warn-version: v1.01}}}
- {send: POST /apis/node.k8s.io/v1/runtimeclasses, code: 201, body: {metadata: {name: sandbox}, handler: sandbox}}
- send: &pod POST /api/v1/namespaces/team/pods
  code: 403
  body: &host {metadata: {name: host, labels: {app: a}}, spec: {hostPID: true, containers: &app [{name: app, image: "app:1"}]}}
- {send: *pod, code: 201, body: *host, as: installer}
- {send: POST /api/v1/namespaces/infra/pods, code: 201, body: *host}
- {send: POST /api/v1/namespaces/open/pods, code: 201, body: *host}
- {send: *pod, code: 201, body: {metadata: {name: boxed}, spec: {runtimeClassName: sandbox, hostIPC: true, containers: *app}}}
# A disabled plugin, AlwaysPullImages and --allow-privileged.
- {send: *pod, code: 201, body: {metadata: {name: b}, spec: {containers: *app}}, show: /spec/tolerations}
- {send: *pod, code: 201, body: {metadata: {name: a}, spec: {containers: *app}}, show: /spec/containers/0/imagePullPolicy}
- send: *pod
  code: 422
  body: &privileged {metadata: {name: c}, spec: {containers: [{name: app, image: app, securityContext: {privileged: true}}]}}
- {send: POST /api/v1/namespaces/team/podtemplates, code: 422, body: {metadata: {name: c}, template: *privileged}}
# A stricter label warns about existing pods and about workloads.
- {send: PATCH /api/v1/namespaces/team, code: 200, body: {metadata: {labels: *restricted}}}
- {send: PATCH /api/v1/namespaces/team, code: 422, body: {metadata: {labels: {pod-security.kubernetes.io/audit: ""}}}}
- {send: POST /api/v1/namespaces/team/podtemplates, code: 201, body: {metadata: {name: a}, template: *host}}
- send: POST /apis/apps/v1/namespaces/team/deployments
  code: 201
  body: &workload {metadata: {name: a}, spec: {selector: {matchLabels: {app: a}}, template: *host}}
- {send: POST /apis/apps/v1/namespaces/team/daemonsets, code: 201, body: *workload}
- {send: POST /apis/apps/v1/namespaces/team/replicasets, code: 201, body: *workload}
- {send: POST /apis/apps/v1/namespaces/team/statefulsets, code: 201, body: *workload}
- {send: POST /apis/apps/v1/namespaces/infra/deployments, code: 201, body: *workload}
- {send: POST /api/v1/namespaces/team/replicationcontrollers, code: 201, body: {metadata: {name: a}, spec: {template: *host}}}
- send: POST /apis/batch/v1/namespaces/team/jobs
  code: 201
  body: &job {metadata: {name: a}, spec: {template: {spec: {restartPolicy: Never, containers: *app}}}}
- {send: POST /apis/batch/v1/namespaces/team/cronjobs, code: 201, body: {metadata: {name: a}, spec: {schedule: "@daily", jobTemplate: *job}}}
- metrics
# Existing pods stay manageable, but get no new image.
- {send: PATCH /api/v1/namespaces/team/pods/host, code: 200, body: {metadata: {labels: {tier: web}}}}
- {send: PATCH /api/v1/namespaces/team/pods/host/status, code: 200, body: {status: {phase: Running}}}
- {send: PATCH /api/v1/namespaces/team/pods/host, code: 403, body: {spec: {containers: [{name: app, image: "app:2"}]}}}
- {send: PATCH /api/v1/namespaces/team, code: 200, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}}}
- {send: PATCH /api/v1/namespaces/team, code: 200, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.30}}}}
# DenyServiceExternalIPs.
- {send: POST /api/v1/namespaces/team/services, code: 201, body: {metadata: {name: a}, spec: {ports: [{port: 80}]}}}
- {send: PATCH /api/v1/namespaces/team/services/a, code: 403, body: {spec: {externalIPs: [192.0.2.1]}}}
# Limited resources need a quota.
- {send: POST /api/v1/namespaces/team/secrets, code: 403, body: {metadata: {name: a}}}
- {send: *pod, code: 500, body: &urgent {metadata: {name: urgent}, spec: {priorityClassName: system-node-critical, containers: *app}}}
- {send: POST /api/v1/namespaces/team/resourcequotas, code: 201, body: {metadata: {name: a}, spec: {hard: {count/secrets: 5}}}}
- {send: PATCH /api/v1/namespaces/team/resourcequotas/a/status, code: 200, body: {status: {hard: {count/secrets: 5}, used: {count/secrets: 0}}}}
- {send: POST /api/v1/namespaces/team/secrets, code: 201, body: {metadata: {name: a}}, repeat: true}
- send: POST /api/v1/namespaces/team/resourcequotas
  code: 201
  body: {metadata: {name: b}, spec: {hard: {pods: 5}, scopeSelector: {matchExpressions: *critical}}}
- {send: *pod, code: 201, body: *urgent, repeat: true}
# EventRateLimit.
- send: POST /api/v1/namespaces/team/events
  code: 429
  repeat: true
  body: &event {metadata: {generateName: a}, source: {component: kubelet}, involvedObject: {kind: Pod, namespace: team, name: a}}
- {send: "POST /api/v1/namespaces/team/events?dryRun=All", code: 201, body: *event}
- {send: POST /api/v1/namespaces/team/events, code: 201, body: {metadata: {name: b}, involvedObject: {kind: Pod, namespace: team, name: b}}}
# The webhook returns its caller's credentials as a warning.
- send: POST /apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations
  code: 201
  body: &webhook
    metadata: {name: a}
    webhooks:
    - name: credentials.example.com
      clientConfig: {url: "https://$WEBHOOK/caller", caBundle: $BUNDLE}
      rules: [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}]
      sideEffects: None
      admissionReviewVersions: [v1]
- {send: POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations, code: 201, body: *webhook}
- {send: POST /api/v1/namespaces/team/configmaps, code: 201, body: {metadata: {name: a}}}
