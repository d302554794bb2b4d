//! The rows of the names that Coffer maintains.

use super::{Form, Kind, Name, Writer};

const fn annotation(name: &'static str, location: &'static str, description: &'static str) -> Name {
    Name {
        name,
        writer: Writer::Coffer,
        form: Form::Annotation,
        kinds: &[],
        syntax: None,
        requests_value: false,
        location,
        description,
    }
}

const fn label(name: &'static str, location: &'static str, description: &'static str) -> Name {
    Name { form: Form::Label, ..annotation(name, location, description) }
}

/// Builds the row of a name that is neither a label nor an annotation. `form` is what the manual calls it.
const fn other(
    form: &'static str,
    name: &'static str,
    location: &'static str,
    description: &'static str,
) -> Name {
    Name { form: Form::Other(form), ..annotation(name, location, description) }
}

const fn on_external_secret(name: &'static str, description: &'static str) -> Name {
    Name { kinds: &[Kind::ExternalSecret], ..annotation(name, "ExternalSecret", description) }
}

/// The names that Coffer writes and users may want to read. The other lists of this module are documented for
/// contributors.
pub(super) const REPORTS: &[Name] = &[
    label(
        "coffer.dev/internal",
        "Records, copies and saved credentials",
        "What the Secret holds. Selectors, triggers, reports and every search but `--value-file` skip it.",
    ),
    annotation(
        "coffer.dev/delete-after",
        "A copy of replaced values, or the record of a deleted ExternalSecret",
        "The time of its deletion, or `when-unneeded`. Remove it to keep a copy; for a record, set a later time.",
    ),
    on_external_secret("coffer.dev/source-versions", "The version of each remote key at the last sync"),
    annotation("coffer.dev/key-changes", "Target Secret", "The time at which each key last changed"),
    annotation(
        "coffer.dev/exported-keys",
        "EtcdEncryptionConfig",
        "The check values of the keys that `coffer keys export` has saved",
    ),
    annotation(
        "coffer.dev/authenticator",
        "An event in the audit log",
        "The authenticator that identified the user",
    ),
    other(
        "condition",
        "coffer.dev/SecretsMaterialized",
        "Pod",
        "Where Coffer's node has written its volumes",
    ),
    annotation(
        "coffer.dev/ignored-values",
        "The chart's workloads, under a wrapper chart",
        "The values that have no effect",
    ),
];

pub(super) const SYNCING: &[Name] = &[
    annotation("coffer.dev/target", "A record of generated values", "The name of its target"),
    annotation(
        "coffer.dev/replaced",
        "A copy of replaced values",
        "Its target, where the values came from, and when the target had them",
    ),
    annotation(
        "coffer.dev/generator-state",
        "`NAME.prepared-HASH`, `STATE.credential`",
        "The GeneratorState of its values",
    ),
    annotation(
        "coffer.dev/namespace",
        "The mark of a database login, on its server",
        "The namespace that may change the login",
    ),
    on_external_secret("coffer.dev/notified-at", "The time of the last notification from its store"),
    annotation(
        "coffer.dev/login-checked",
        "Target Secret",
        "That its values have logged in, and whether the change is a cut-over",
    ),
    annotation(
        "coffer.dev/provenance-HASH",
        "Target Secret",
        "Which of its values were generated, and from what",
    ),
    annotation("coffer.dev/templates-HASH", "Target Secret", "A digest of the templates from `templateFrom`"),
    annotation(
        "coffer.dev/stores-HASH",
        "Target Secret",
        "A digest of the stores' settings at the last sync",
    ),
    annotation(
        "coffer.dev/absent-HASH",
        "Target Secret",
        "Digests of the entries that were skipped, because they are optional or a deletion policy allows it",
    ),
    annotation("coffer.dev/unmatched-HASH", "Target Secret", "Digests of the entries that gave no value"),
    annotation(
        "coffer.dev/selectors",
        "ClusterExternalSecret, ClusterPushSecret",
        "Digests of the selector terms that have been applied",
    ),
];

pub(super) const PUSHING: &[Name] = &[
    other(
        "field",
        "coffer.dev/receipts",
        "A PushSecret's status",
        "The receipts of the values that it wrote",
    ),
    other(
        "field",
        "coffer.dev/left",
        "A PushSecret's status",
        "The receipts of the values that it left in their stores",
    ),
    other(
        "tag or custom metadata",
        "coffer.dev/deleted-version",
        "A secret in AWS Secrets Manager or Vault",
        "The version that a PushSecret deleted",
    ),
    other(
        "custom metadata",
        "coffer.dev/checked-history",
        "A secret in Vault",
        "The version up to which pushes explain all of its keys",
    ),
    annotation(
        "coffer.dev/found-empty",
        "A Secret in a `kubernetes` store",
        "A mark that it existed before the first push, so that a deletion leaves it",
    ),
];

pub(super) const CREDENTIALS: &[Name] = &[
    annotation(
        "coffer.dev/credentials-HASH",
        "Target Secret",
        "The lifetimes, leases and GeneratorStates of its credentials",
    ),
    annotation(
        "coffer.dev/credential",
        "GeneratorState",
        "The credential's destination and generator, and the state's own UID",
    ),
    annotation("coffer.dev/term", "GeneratorState", "The term of a lease that the operator renews"),
    annotation(
        "coffer.dev/unconfirmed",
        "GeneratorState",
        "A mark that the credential may not have reached every destination. It is `saving` while the values are being saved, so a credential with that mark and no saved values was never delivered.",
    ),
    annotation(
        "coffer.dev/generator-signatures",
        "GeneratorState",
        "The operator's [proof](../reference/rotations.md#the-operators-own-identity) that a generator had the recorded spec",
    ),
    annotation(
        "coffer.dev/readers",
        "GeneratorState",
        "The targets that were written from a destination of the credential",
    ),
    annotation(
        "coffer.dev/withdrawn",
        "GeneratorState",
        "The time since which no destination has the credential",
    ),
    annotation(
        "coffer.dev/replacement",
        "GeneratorState",
        "The time since which no process can get the credential, whether only running ones and copies keep it valid, and whether a lease is left to expire",
    ),
    annotation(
        "coffer.dev/left-in-store",
        "GeneratorState",
        "A mark that a store may still have the credential",
    ),
    annotation(
        "coffer.dev/original",
        "GeneratorState",
        "A mark that Coffer has [not issued](../reference/rotations.md#the-original-credential) the credential",
    ),
    annotation(
        "coffer.dev/uncopied",
        "GeneratorState",
        "An earlier release's mark that a search found no copy. It counts only without saved values.",
    ),
    annotation(
        "coffer.dev/copies",
        "GeneratorState",
        "The copies that have the credential, and those that have had it with the time by which they lost it",
    ),
    annotation(
        "coffer.dev/ending",
        "Deleted GeneratorState",
        "The holders that were found, and the times of its wait and its revocation",
    ),
    annotation(
        "coffer.dev/survey",
        "GeneratorState",
        "Why the last survey has failed, and whether the generator has another address",
    ),
    annotation(
        "coffer.dev/leaked",
        "GeneratorState, or the mark of a login",
        "An emergency has named the credential.",
    ),
    annotation(
        "coffer.dev/returned",
        "GeneratorState",
        "It [repeats a revocation](../reference/rotations.md#revoked-stays-revoked).",
    ),
    annotation(
        "coffer.dev/leftovers",
        "GeneratorState",
        "The [leftovers](../rotation/runbooks.md#leftovers) on its server",
    ),
    other(
        "finalizer",
        "coffer.dev/saved-credential",
        "`STATE.credential`",
        "It keeps the Secret until its GeneratorState has ended.",
    ),
    Name {
        requests_value: true,
        ..on_external_secret("coffer.dev/rejected-at", "When `replaceWhenRejected` last requested new values")
    },
    other(
        "Secret type",
        "coffer.dev/previous-values",
        "Companion Secret",
        "The values that a rotation has replaced",
    ),
    annotation("coffer.dev/rotation", "Companion Secret", "The rotation's generations and progress"),
    other(
        "label and annotation",
        "coffer.dev/holds",
        "The Lease of `coffer run`",
        "The versions of the Secrets that its command has",
    ),
    other(
        "label and annotation",
        "coffer.dev/rotates",
        "The operator's Lease",
        "The namespaces in which it carries out [rotations](../reference/rotations.md)",
    ),
    annotation(
        "coffer.dev/copied",
        "The mark of a PostgreSQL login",
        "The [settings](../rotation/databases.md#settings-on-postgresql) that Coffer has copied to it",
    ),
    annotation("coffer.dev/database", "The mark of a login", "Its database"),
    annotation("coffer.dev/serial", "The mark of a login", "The order of its issue"),
    annotation("coffer.dev/due", "The mark of a login", "The Unix time at which it is overdue"),
    annotation("coffer.dev/retired", "The mark of a login", "Whether Coffer has disabled it"),
    annotation(
        "coffer.dev/issues",
        "The mark of a MySQL `user`, in a row of `coffer.logins` whose name starts with `@`",
        "Its last nine issues, each with a fingerprint of the hash that the server stores",
    ),
    other(
        "Secret type",
        "coffer.dev/restart-record",
        "The Secret `coffer-restart`",
        "The restart record of its namespace",
    ),
    annotation(
        "coffer.dev/restart",
        "Workload",
        "Its unfinished restart, for a process [without the record](../reference/restarts.md#without-the-record)",
    ),
    annotation(
        "coffer.dev/unverified",
        "Workload",
        "The re-created objects whose old values a node may still cache",
    ),
];

pub(super) const KEYS: &[Name] = &[
    label("coffer.dev/key-revision", "A key's Secret", "The key's revision"),
    annotation(
        "coffer.dev/key-check-value",
        "A key's Secret, EtcdKeySeedBundle",
        "The check value of the key",
    ),
    annotation(
        "coffer.dev/root-check-value",
        "A key's Secret, EtcdKeySeedBundle",
        "The check value of the key's root",
    ),
    annotation("coffer.dev/seed-bundle", "A derived key's Secret", "The seed from which the key was derived"),
    other(
        "label and annotation",
        "coffer.dev/escrow",
        "The Leases `coffer-escrow-*`",
        "A node's encrypted [escrow](../encryption/backups.md)",
    ),
    annotation(
        "coffer.dev/pairing",
        "The Standby's marker",
        "The Active's UID, while a pairing is unfinished",
    ),
    annotation(
        "coffer.dev/handover",
        "A former Active's marker",
        "The cluster and the revision of the handover",
    ),
    annotation(
        "coffer.dev/promoted",
        "Job, CronJob",
        "The last promotion. Writing it ends the back-off that the fence caused.",
    ),
];

pub(super) const COMPONENTS: &[Name] = &[
    annotation("node.coffer.dev/secrets", "Pod", "The versions of the Secrets that the node has delivered"),
    label("node.coffer.dev/instance", "Sandbox or container in the runtime", "The node that manages it"),
    annotation("node.coffer.dev/image", "Container in the runtime", "The image as the pod's spec named it"),
    annotation(
        "node.coffer.dev/volumes",
        "Container in the runtime",
        "The device and inode of each volume's directory when it was created",
    ),
    annotation(
        "node.coffer.dev/crashes",
        "Container in the runtime",
        "The number of short runs directly before it",
    ),
    label(
        "coffer.dev/port",
        "The chart's Services",
        "The port that it exposes, by which a ServiceMonitor selects it",
    ),
    annotation(
        "coffer.dev/image",
        "A published chart's `Chart.yaml`",
        "The name and the digest of its release's image",
    ),
];

pub(super) const UNSTORED: &[Name] = &[
    label(
        "coffer.dev/matches-nothing",
        "A selector",
        "`coffer keys` lists objects with it, to check that a server can read them without fetching any.",
    ),
    other(
        "field",
        "coffer.dev/undecodable",
        "The operator's cache",
        "It marks an object that the operator cannot decode.",
    ),
];

pub(super) const RETIRED: &[Name] = &[
    annotation("coffer.dev/taken-over", "Target Secret", "A mark that it had values before its first sync"),
    annotation("coffer.dev/handed-to", "Target Secret", "Its next owner"),
    annotation("coffer.dev/merged-HASH", "Target Secret", "A record of a merge into it"),
];
