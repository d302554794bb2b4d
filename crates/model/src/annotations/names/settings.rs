//! The rows of the names that people and commands set.

use super::{Form, Kind, Name, Writer, values};
use crate::annotations::generators::{EXPIRES, IDENTITY, LOGIN_NAMESPACE};
use crate::annotations::login::{CHECK, CHECK_INTERVAL, IGNORED_SECRETS, PASSWORD_ONLY_CONSUMERS};
use crate::annotations::optional::OPTIONAL;
use crate::annotations::replace_by::REPLACE_BY;
use crate::annotations::rotation::{
    FILES_REREAD, KEEP_FOR, PAUSED, REFRESH_AT, RETIRE, RETIRE_AFTER, REVOKE, ROTATE, UNDO,
};

/// The defaults for a row of [`SETTINGS`].
const SETTING: Name = Name {
    name: "",
    writer: Writer::Person,
    form: Form::Annotation,
    kinds: &[],
    syntax: None,
    requests_value: false,
    location: "",
    description: "",
};

/// The defaults for a row of [`REQUESTS`].
const REQUEST: Name = Name { writer: Writer::Command, ..SETTING };

pub(super) const SETTINGS: &[Name] = &[
    Name {
        name: "coffer.dev/adopt",
        kinds: &[Kind::ExternalSecret, Kind::PushSecret],
        syntax: Some(&values::SWITCH),
        location: "ExternalSecret, PushSecret",
        description: "It unblocks a [sync](../syncing/operator.md#when-it-waits) or a [push](../syncing/push-secrets.md#when-a-push-waits) whose message names it.",
        ..SETTING
    },
    Name {
        name: OPTIONAL,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::ENTRIES),
        location: "ExternalSecret",
        description: "A sync [skips these entries](../syncing/optional-entries.md) while their store does not have them.",
        ..SETTING
    },
    Name {
        name: LOGIN_NAMESPACE,
        kinds: &[Kind::ClusterGenerator],
        syntax: Some(&values::NAMESPACE),
        location: "ClusterGenerator",
        description: "It reads its [login from this namespace](../syncing/central-login.md), and not from the one that uses it.",
        ..SETTING
    },
    Name {
        name: IDENTITY,
        kinds: &[Kind::WebhookGenerator, Kind::ClusterGenerator],
        syntax: Some(&values::IDENTITY),
        location: "Webhook generator, or its ClusterGenerator",
        description: "Its templates get a token of this ServiceAccount to [exchange](../syncing/short-lived-tokens.md).",
        ..SETTING
    },
    Name {
        name: EXPIRES,
        kinds: &[Kind::WebhookGenerator, Kind::ClusterGenerator],
        syntax: Some(&values::JSON_PATH),
        location: "Webhook generator, or its ClusterGenerator",
        description: "Its response has the [lifetime of its values](../syncing/short-lived-tokens.md#the-expiry) there.",
        ..SETTING
    },
    Name {
        name: REPLACE_BY,
        kinds: &[Kind::Secret],
        syntax: Some(&values::DATE_OR_AGE),
        location: "Secret",
        description: "Its credentials are [due for replacement](../rotation/credentials.md#set-a-deadline) at this date or age.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/token-verified",
        kinds: &[Kind::Secret],
        syntax: Some(&values::UID),
        location: "Secret",
        description: "You confirm that a restored [generated token](../syncing/generators.md) still works.",
        ..SETTING
    },
    // If a generator calls a service, the operator treats the addition of this annotation as a request for a new value.
    Name {
        name: RETIRE,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::RETIREMENT),
        location: "ExternalSecret",
        description: "Each new value starts a [rotation](../rotation/rotate.md).",
        ..SETTING
    },
    Name {
        name: CHECK_INTERVAL,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::INTERVAL),
        location: "ExternalSecret",
        description: "It lengthens the time between its [checks and surveys](rotations.md#timing-of-checks-and-surveys).",
        ..SETTING
    },
    Name {
        name: KEEP_FOR,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::DURATION),
        location: "ExternalSecret",
        description: "Under `coffer.dev/retire`, a replaced credential [stays valid for at least this time](../rotation/rotate.md#time-for-holders-that-coffer-cannot-see).",
        ..SETTING
    },
    Name {
        name: RETIRE_AFTER,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::DEADLINE),
        location: "ExternalSecret",
        description: "A replaced credential is [revoked after this time](../rotation/rotate.md#a-deadline-and-a-pause), whoever holds it.",
        ..SETTING
    },
    Name {
        name: PAUSED,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::PAUSE),
        location: "ExternalSecret",
        description: "Its refreshes, restarts and revocations [wait](../rotation/rotate.md#a-deadline-and-a-pause).",
        ..SETTING
    },
    Name {
        name: REFRESH_AT,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::SHARE),
        location: "ExternalSecret",
        description: "A credential that [expires](rotations.md#expiry) is replaced after this share of its lifetime. The default is `67%`.",
        ..SETTING
    },
    Name {
        name: CHECK,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::LOGIN),
        location: "ExternalSecret",
        description: "A changed credential is delivered only after it has [logged in](../rotation/rotate.md#check-the-login-before-delivery).",
        ..SETTING
    },
    Name {
        name: FILES_REREAD,
        kinds: &[Kind::ExternalSecret, Kind::Secret, Kind::ConfigMap, Kind::Workload],
        syntax: Some(&values::SWITCH),
        location: "ExternalSecret, Secret, ConfigMap, workload",
        description: "Programs read their mounted files again. A pod that only mounts a changed Secret then holds no revocation, gets no warning, and is not restarted by a rotation or `coffer restart`.",
        ..SETTING
    },
    Name {
        name: PASSWORD_ONLY_CONSUMERS,
        kinds: &[Kind::ExternalSecret],
        syntax: Some(&values::WORKLOADS),
        location: "ExternalSecret",
        description: "These workloads may read the password without the user name or key ID, because that reaches them in another way.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/acknowledged-holders",
        kinds: &[Kind::Secret],
        syntax: Some(&values::HOLDERS),
        location: "Secret",
        description: "Waits and rotations pass these [objects that Coffer cannot check](../rotation/references.md), such as `Ingress/web,GitRepository/*`.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/restart-wave",
        kinds: &[Kind::Workload],
        syntax: Some(&values::WAVE),
        location: "Workload",
        description: "Lower waves [restart](../rotation/restarts.md) first.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/restart-window",
        kinds: &[Kind::Workload],
        syntax: Some(&values::WINDOW),
        location: "Workload",
        description: "Automatic restarts begin only in this window.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/restart-all-at-once",
        kinds: &[Kind::Secret, Kind::ConfigMap],
        syntax: Some(&values::SWITCH),
        location: "Secret, ConfigMap",
        description: "Its workloads [restart together](../rotation/restarts.md#restart-all-at-once), and no failure stops them.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/evict-only-pod",
        kinds: &[Kind::Workload],
        syntax: Some(&values::SWITCH),
        location: "Workload",
        description: "A restart may evict the workload's only pod.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/skip-pod-checks",
        kinds: &[Kind::Workload],
        syntax: Some(&values::SWITCH),
        location: "Workload",
        description: "A restart does not check that the cluster would admit a new pod.",
        ..SETTING
    },
    Name {
        name: IGNORED_SECRETS,
        kinds: &[Kind::Workload],
        syntax: Some(&values::SECRETS),
        location: "Workload",
        description: "It reads these Secrets without needing their new values, as a database does that a chart bundles with its application.",
        ..SETTING
    },
    Name {
        name: "coffer.dev/sync-rules",
        form: Form::Label,
        kinds: &[Kind::ConfigMap],
        syntax: Some(&values::SWITCH),
        location: "ConfigMap in `kube-system`",
        description: "The ConfigMap holds [replication rules](../encryption/sync.md#rules).",
        ..SETTING
    },
    Name {
        name: "coffer.dev/sync-order",
        kinds: &[Kind::ConfigMap],
        syntax: Some(&values::ORDER),
        location: "The same ConfigMap",
        description: "Prefixes with a lower number are copied first. The default is 0.",
        ..SETTING
    },
];

pub(super) const REQUESTS: &[Name] = &[
    Name {
        name: ROTATE,
        kinds: &[Kind::ExternalSecret],
        requests_value: true,
        location: "ExternalSecret",
        description: "`coffer rotate` asks for a rotation. The operator removes the annotation.",
        ..REQUEST
    },
    Name {
        name: REVOKE,
        kinds: &[Kind::ExternalSecret],
        location: "ExternalSecret",
        description: "The listed credentials are to be revoked as soon as they are replaced, even if they are in use.",
        ..REQUEST
    },
    Name {
        name: UNDO,
        kinds: &[Kind::Secret],
        location: "Companion Secret",
        description: "`coffer rotate --undo` names the generation to restore. The operator removes the annotation.",
        ..REQUEST
    },
    Name {
        name: "coffer.dev/request",
        kinds: &[Kind::EtcdEncryptionConfig],
        location: "EtcdEncryptionConfig",
        description: "`coffer keys` asks the key manager for a rotation or a rollback.",
        ..REQUEST
    },
    Name {
        name: "coffer.dev/pause",
        kinds: &[Kind::EtcdEncryptionConfig],
        location: "EtcdEncryptionConfig",
        description: "`coffer keys pause` or a procedure of `coffer sync` pauses key rotation.",
        ..REQUEST
    },
];
