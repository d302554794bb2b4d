# Specs and webhooks by resource and name, after upstream's validation_test.go and authz_test.go of admissionregistration.
# What is called good… is accepted; what is called …admin is written by somebody who may read Secrets.
mutatingadmissionpolicies:
  good: &mutates
    matchConstraints: &pods {resourceRules: [&rule {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}
    reinvocationPolicy: Never
    mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
  a.static.k8s.io: *mutates
  empty: {}
  words: {<<: *mutates, failurePolicy: Never, reinvocationPolicy: Fail}
  deletes: {<<: *mutates, matchConstraints: &deletes {resourceRules: [{<<: *rule, operations: [DELETE]}]}}
  secrets: {<<: *mutates, paramKind: &secrets {apiVersion: v1, kind: Secret}}
  variables: {<<: *mutates, variables: [{name: a, expression: "Object{}"}], matchConditions: [{name: a, expression: "params.a"}]}
  mutations:
    <<: *mutates
    mutations:
    - {}
    - {patchType: Merge}
    - {patchType: JSONPatch, applyConfiguration: {}}
    - {patchType: ApplyConfiguration, jsonPatch: {}}
    - {patchType: JSONPatch, jsonPatch: {expression: " "}}
    - {patchType: JSONPatch, jsonPatch: {expression: " Object{} "}}
    - {patchType: JSONPatch, jsonPatch: {expression: "[]"}}
    - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 1}]"}}
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object.spec{}"}}
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "object"}}
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{a: variables.a}"}}
mutatingadmissionpolicybindings:
  empty: {}
  deletes: {policyName: good, matchResources: *deletes}
  unknown-policy: {policyName: none, paramRef: &named {name: a, parameterNotFoundAction: Deny}}
validatingadmissionpolicies:
  good: &validates {matchConstraints: *pods, validations: [{expression: "true"}], paramKind: {apiVersion: v1, kind: ConfigMap}}
  good-admin: {<<: *validates, paramKind: *secrets}
  good-unknown-admin: {<<: *validates, paramKind: {apiVersion: a.b/v1, kind: None}}
  secrets: {<<: *validates, paramKind: *secrets}
  kind-empty: {<<: *validates, paramKind: {}}
  kind-slashes: {<<: *validates, paramKind: {apiVersion: a/b/c, kind: a b}}
  kind-group: {<<: *validates, paramKind: {apiVersion: A/, kind: A}}
  kind-version: {<<: *validates, paramKind: {apiVersion: "1", kind: A}}
  rules:
    <<: *validates
    matchConstraints:
      matchPolicy: Loose
      objectSelector: &selector {matchExpressions: [{key: a, operator: Is}]}
      excludeResourceRules: [{<<: *rule, resourceNames: [a, a, "..", a/b]}]
      resourceRules: &rules
      - {}
      - {apiGroups: ["*", a], apiVersions: ["*", ""], operations: ["*", create], resources: ["*/*", ""], scope: All}
      - {<<: *rule, resources: ["a/*", a/b, "*/c", d/c, "*", e]}
      - {<<: *rule, resources: [e, "*"]}
validatingadmissionpolicybindings:
  good: &binds {policyName: good, validationActions: [Deny], paramRef: *named}
  empty: {}
  actions: {policyName: A, validationActions: [Deny, Warn, Warn, deny]}
  no-param: {<<: *binds, paramRef: {}}
  two-params: {<<: *binds, paramRef: {name: a/b, selector: *selector, parameterNotFoundAction: Ignore}}
  lists: {<<: *binds, paramRef: {selector: {}, parameterNotFoundAction: Deny}}
  secrets: {<<: *binds, policyName: good-admin}
  unknown-kind: {<<: *binds, policyName: good-unknown-admin}
validatingwebhookconfigurations:
  good: [&hook {name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a"}}]
  rules: [{<<: *hook, rules: *rules}]
  twice: [*hook, {<<: *hook, admissionReviewVersions: [v1, v1]}, {}, {}]
  url: [{<<: *hook, clientConfig: {url: "https://u@a/b?c#d"}}]
  service: [{<<: *hook, clientConfig: {service: {port: 0, path: a//B}}}]
