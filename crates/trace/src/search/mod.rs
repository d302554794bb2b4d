//! Finds everything that may still have an old value of a Secret, and so holds back its revocation.
//!
//! # Where to read
//!
//! 1. `pass` reads the cluster once, for all traced Secrets. It uses `copies`, which searches for their values and
//!    follows declared copies, and `holders`, which searches for their names.
//! 2. `pods` says which value each pod of the Secret has, and whether that pod works.
//! 3. `checks` is the list of all other reasons for a hold. Each check has a name, and says in which modes it runs.
//! 4. `holds` says which of the results hold a revocation, and which acknowledgement lets it pass.
//!
//! `mode` has the three purposes of a search, and `options` its settings. `comparison` and `owner` are about the
//! Secret's source, which never holds a rotation, and so is `replacement`. `vacancy` and `losses` belong to step 2. Outside this folder,
//! `report::gather` runs steps 1 to 3, and `evaluate::judge` turns their results into findings by the rules of `holds`.
//!
//! # What holds a revocation
//!
//! Evidence about this credential holds, and so does a search that should have worked and did not, such as a failed
//! list. A place that no search covers, such as another cluster, is reported as "not checked" and holds nothing. An
//! edit of another object, which might once have had the value, is no evidence.
//!
//! | The object | Holds | What lets it pass |
//! |---|---|---|
//! | a pod that has, or may have, an old value of a key that it uses (see `pods`) | yes | only its replacement |
//! | a pod of the Secret that crashes or is not ready | yes, with the exceptions in `pods` | only its recovery |
//! | a workload that wants pods, and has none with the Secret | yes | only such a pod |
//! | a workload without pods that wants none, such as a CronJob between runs | no | |
//! | a Secret, a ConfigMap, or the spec or metadata of a workload, Service, Ingress, ServiceAccount, Namespace or volume with an old value, also encoded or inside a longer text | yes | its correction or deletion; for `coffer trace`, also an ignored copy |
//! | a declared copy that lacks the new value: a mirror, a reader of the same remote key, the target of a push | yes | an acknowledgement, unless it is certainly stale |
//! | a copy that has the new value | only while one of its own pods holds | |
//! | a PushSecret of the Secret | until it has pushed the change | an acknowledgement, unless its push has failed |
//! | a custom resource with an old value in its spec or metadata | yes | an acknowledgement of that exact object |
//! | an object that names the Secret for a controller: an Ingress, a store's login, a field of a custom resource, a container's argument, an RBAC rule with that name | yes | any acknowledgement |
//! | an object that only writes or owns the Secret, or passes its name on to pods | no | |
//! | a deployment tool, such as Flux, that writes the values into other objects | yes, except in a rotation that searches all namespaces | any acknowledgement |
//! | an object whose compressed values are too large to search | yes | any acknowledgement |
//! | a key that the change has emptied or dropped (see `losses`) | only with `--old-value-file`, as `Key/NAME` | any acknowledgement |
//! | an old value in the deployed or the newest Helm revision | only with `--old-value-file`, so never a rotation | an acknowledgement of that exact object |
//! | an old value in a status, in kubectl's last-applied annotation or in an earlier Helm revision | no, it is a warning | |
//! | an old value in a finished pod or Job, in a ReplicaSet without pods, or in Coffer's own Secrets | no, it is not searched | |
//! | an old value that is short or a plain word, or whose key is public, such as `host` or `user` | no, it is not searched for; a credential like that holds as `Key/NAME` | any acknowledgement |
//! | a list that has failed or is forbidden | yes, as `List/NAME` | any acknowledgement, except for the namespace's pods |
//! | an aggregated API that was already down when a rotation began | no | |
//!
//! # The operator's rotations
//!
//! They search in [`mode::Mode::Wait`], with the old values from the companion Secret. They read no container and no
//! external store, and ignore no copy. They assume that a program reads a mounted file only when it starts, unless
//! `coffer.dev/files-reread` says otherwise. Their acknowledgements come from the Secret's annotation
//! `coffer.dev/acknowledged-holders` and from the operator's flag. In an isolated namespace, an object elsewhere counts
//! as a copy only if it is a declared one, or has a whole, long value (see `copies::isolation`).

pub(crate) mod checks;
pub(crate) mod comparison;
pub(crate) mod copies;
pub(crate) mod holders;
pub(crate) mod holds;
pub(crate) mod losses;
pub(crate) mod mode;
pub(crate) mod options;
pub(crate) mod owner;
pub(crate) mod pass;
pub(crate) mod pods;
pub(crate) mod replacement;
pub(crate) mod vacancy;
