# Each is a policy, its binding and a namespace of the same name.
#   mutations: an apply configuration where it begins with Object, else a JSON patch
#   of:        group, version and resource; ConfigMaps unless given
#   spec, binding: more fields
#   asked:     method, path (behind its group and version) and body; a ConfigMap with k: v is created unless given
#   differs:   why the answers differ

# Apply configurations, after upstream's TestApplyConfiguration and TestCompilation.
adds: {mutations: [&adds "Object{data: {'l': 'w'}}"]}
overwrites: {mutations: [&appends "Object{data: {'k': object.data.k + '!'}}"]}
nothing: {mutations: ["Object{}"]}
labels: {mutations: [&labels "Object{metadata: Object.metadata{labels: {'seen': 'yes'}}}"]}
optional: {mutations: ["Object{?immutable: object.?immutable, data: {?'l': object.data.?k, ?'m': object.data.?m}}"]}
nulls: {mutations: ["Object{data: null}"], differs: &lenient upstream fails to convert null and a map inside of a map or list}
maps-in-maps: {mutations: ["Object{metadata: {'labels': {'a': 'b'}}}"], differs: *lenient}
sets: {mutations: ["Object{metadata: Object.metadata{finalizers: ['a.b/c']}}", "Object{metadata: Object.metadata{finalizers: ['a.b/d']}}"]}
empty-list: {mutations: ["Object{metadata: Object.metadata{finalizers: []}}"]}
twice-in-a-set: {mutations: ["Object{metadata: Object.metadata{finalizers: ['a.b/c', 'a.b/c']}}"]}
unknown-field: {mutations: ["Object{nothing: 1}"]}
wrong-type: {mutations: ["Object{immutable: 'yes'}"], differs: the type of a wrong value is named and not the value}
wrong-name: {mutations: ["Object{metadata: Object.spec{name: 'b'}}"]}
other-kind: {mutations: ["Object{kind: 'Secret'}"]}
renames: {mutations: ["Object{metadata: Object.metadata{name: 'b'}}"]}
moves-away: {mutations: ["Object{metadata: Object.metadata{namespace: 'shared'}}"]}
makes-invalid: {mutations: ["Object{data: {'no key': ''}}"]}
fails: {mutations: [&fails "Object{data: object.nothing}"]}
sidecar:
  of: &deployments [apps, v1, deployments]
  mutations:
  - >-
    Object{spec: Object.spec{replicas: object.spec.replicas + 100, template: Object.spec.template{spec: Object.spec.template.spec{
    containers: [Object.spec.template.spec.containers{name: 'side', image: 'j'}, Object.spec.template.spec.containers{name: 'c', env: [Object.spec.template.spec.containers.env{name: 'A'}]}]}}}}
  - "Object{metadata: Object.metadata{labels: {'defaulted': object.spec.template.spec.containers[0].imagePullPolicy}}}"
  asked:
  - &deployment [POST, apps/v1 deployments, {metadata: {name: a}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}]
atomic-struct: {of: *deployments, asked: [*deployment], mutations: ["Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'c': 'd'}}}}"]}
atomic-list:
  of: *deployments
  asked: [*deployment]
  mutations: ["Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [Object.spec.template.spec.containers{name: 'c', args: ['x']}]}}}}"]

# JSON patches, after upstream's TestJSONPatch.
patch-adds: {mutations: [&patch "[JSONPatch{op: 'add', path: '/data/p', value: 'q'}]"]}
patch-all: {mutations: ["[JSONPatch{op: 'copy', from: '/data/k', path: '/data/l'}, JSONPatch{op: 'move', from: '/data/l', path: '/data/m'}, JSONPatch{op: 'replace', path: '/data/m', value: 'x'}, JSONPatch{op: 'remove', path: '/data/k'}]"]}
patch-test-holds: {mutations: ["[JSONPatch{op: 'test', path: '/data/k', value: 'v'}, JSONPatch{op: 'remove', path: '/data'}]"]}
patch-test-fails: {mutations: ["[JSONPatch{op: 'add', path: '/data/l', value: ''}, JSONPatch{op: 'test', path: '/data/k', value: 'w'}]"]}
patch-escapes: {mutations: [*labels, "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a.b/c'), value: 'd'}]"]}
patch-values: {mutations: ["[JSONPatch{op: 'add', path: '/binaryData', value: {'b': b'ab'}}, JSONPatch{op: 'add', path: '/data/t', value: timestamp(0)}, JSONPatch{op: 'add', path: '/data/d', value: duration('90s')}, JSONPatch{op: 'add', path: '/metadata/labels', value: object.data}]"]}
patch-numbers: {of: *deployments, asked: [*deployment], mutations: ["[JSONPatch{op: 'add', path: '/spec/replicas', value: 3.0}, JSONPatch{op: 'add', path: '/spec/minReadySeconds', value: 4u}, JSONPatch{op: 'add', path: '/spec/strategy', value: Object.spec.strategy{type: 'Recreate'}}]"]}
patch-each: {mutations: ["object.data.map(k, JSONPatch{op: 'add', path: '/data/' + k + k, value: k})"]}
patch-nowhere: {mutations: ["[JSONPatch{op: 'add', path: '/a/b', value: 1}]"]}
patch-no-op: {mutations: ["[JSONPatch{path: '/data'}]"]}
patch-no-from: {mutations: ["[JSONPatch{op: 'move', path: '/data'}]"]}
patch-wrong-name: {mutations: ["[JSONPatch{op: 'add', path: '/metadata', value: Object.metadata{labels: Object.labels{}}}]"]}
patch-unknown-field: {spec: &open {failurePolicy: Ignore}, mutations: ["[JSONPatch{op: 'add', path: '/nothing', value: 1}]"]}
patch-wrong-type: {mutations: ["[JSONPatch{op: 'add', path: '/immutable', value: 1}]"]}
patch-managers: {mutations: ["[JSONPatch{op: 'replace', path: '/metadata/managedFields/0/operation', value: 'Spoil'}]"]}

# Order, failures and conditions, after upstream's TestDispatcher.
in-order: {mutations: [*appends, *patch, *appends]}
again: {spec: {reinvocationPolicy: IfNeeded}, mutations: [*appends]}
again-unless: {spec: {reinvocationPolicy: IfNeeded, matchConditions: [{name: c, expression: "object.data.k == 'v'"}]}, mutations: [*appends]}
fails-twice: {mutations: [*fails, *adds, "Object{data: object.less}"]}
fails-open: {spec: *open, mutations: [*adds, *fails, *patch]}
condition-no: {spec: {matchConditions: [{name: c, expression: "false"}]}, mutations: [*adds]}
condition-fails: {spec: {matchConditions: &failing [{name: c, expression: object.nothing == 1}]}, mutations: [*adds]}
condition-fails-open: {spec: {failurePolicy: Ignore, matchConditions: *failing}, mutations: [*adds]}
not-selected: {binding: {matchResources: {objectSelector: {matchLabels: {a: b}}}}, mutations: [*adds]}
variables: {spec: {variables: [{name: k, expression: object.data.k}]}, mutations: [&doubles "Object{data: {'k': variables.k + variables.k}}", *doubles]}
sees: {mutations: ["Object{data: {'n': namespaceObject.metadata.name, 'o': request.operation, 'a': string(authorizer.requestResource.check('get').allowed())}}"]}
too-dear: {mutations: ["Object{immutable: [lists.range(2000)].all(l, l.all(a, a in l))}"]}
every-verb:
  mutations: ["Object{data: {'before': oldObject == null ? 'none' : oldObject.data.k}}"]
  asked:
  - [APPLY, configmaps/a, {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: one}}]
  - [PATCH, configmaps/a, {data: {k: two}}]
  - [PUT, configmaps/a, {metadata: {name: a}, data: {k: three}}]
  - [DELETE, configmaps/a, {}]

# Parameters.
own-params:
  spec: &maps {paramKind: {apiVersion: v1, kind: ConfigMap}}
  binding: {paramRef: {name: here, parameterNotFoundAction: Deny}}
  mutations: [&takes "Object{data: params.data}"]
selected-params: {spec: *maps, binding: {paramRef: {namespace: shared, selector: {matchLabels: {l: "yes"}}, parameterNotFoundAction: Deny}}, mutations: [*takes]}
params-missing: {spec: *maps, binding: {paramRef: {name: none, parameterNotFoundAction: Deny}}, mutations: [*takes]}
params-may-miss: {spec: *maps, binding: {paramRef: {name: none, parameterNotFoundAction: Allow}}, mutations: [*takes]}
params-unnamed: {spec: *maps, mutations: ["Object{immutable: params == null}"]}
params-of-no-version: {spec: {paramKind: {apiVersion: v2, kind: ConfigMap}}, mutations: [*adds]}
params-in-their-version:
  spec: {paramKind: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler}}
  binding: {paramRef: {name: a, parameterNotFoundAction: Deny}}
  mutations: ["Object{data: {'cpu': string(params.spec.targetCPUUtilizationPercentage)}}"]
  asked:
  - &autoscaler [POST, autoscaling/v1 horizontalpodautoscalers, {metadata: {name: a}, spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, maxReplicas: 2, targetCPUUtilizationPercentage: 40}}]
  - [POST, configmaps, {metadata: {name: a}}]

# Other kinds, versions and subresources.
custom:
  of: [policy.example.com, v2, stages]
  mutations: ["Object{stage: object.apiVersion + ' ' + request.requestKind.version}", *labels]
  asked:
  - &stage [POST, policy.example.com/v1 stages, {apiVersion: policy.example.com/v1, kind: Stage, metadata: {name: a}}]
  - [POST, policy.example.com/v2 stages, {apiVersion: policy.example.com/v2, kind: Stage, metadata: {name: b}}]
custom-unknown: {of: [policy.example.com, v1, stages], asked: [*stage], mutations: ["Object{nothing: 1}"]}
custom-pruned: {of: [policy.example.com, v1, stages], asked: [*stage], mutations: ["[JSONPatch{op: 'add', path: '/nothing', value: 1}]"]}
status: {of: [policy.example.com, v1, stages/status], mutations: ["Object{status: {'done': true}}"], asked: [*stage, [PATCH, policy.example.com/v1 stages/a/status, {}]]}
autoscaler: {of: [autoscaling, v2, horizontalpodautoscalers], asked: [*autoscaler], spec: {matchConditions: [{name: c, expression: "object.spec.metrics[0].resource.name != 'cpu'"}]}, mutations: [*labels]}
scale:
  of: [apps, v1, deployments/scale]
  mutations: ["[JSONPatch{op: 'add', path: '/spec/replicas', value: object.spec.replicas * 2}]"]
  asked:
  - *deployment
  - [GET, apps/v1 deployments/a/scale, {}]
  - [PATCH, apps/v1 deployments/a/scale, {spec: {replicas: 2}}]
  - [PUT, apps/v1 deployments/a/scale, {metadata: {name: a}, spec: {replicas: 3}}]
  - [PATCH, apps/v1 deployments/a/scale, {spec: {replicas: -1}}]
  - [GET, apps/v1 deployments/a, {}]
secret:
  of: &secrets ["", v1, secrets]
  mutations: ["Object{data: {'l': object.data.k}, stringData: {'m': 'w'}}"]
  asked: [&secret [POST, secrets, {metadata: {name: a}, stringData: {k: v}}]]
secret-error: {of: *secrets, asked: [*secret], mutations: ["Object{type: {}[object.data.k]}"], differs: an error about a Secret holds none of it}
