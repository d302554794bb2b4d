//! Follows mirrors and the `kubernetes` provider back to the Secrets that the traced one comes from.

use std::collections::BTreeSet;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::secret::Subject;
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ApiError, ObjectKey};
use kube::Error;

use super::tracer::Tracer;
use crate::search::copies::{follow, remote, values};
use crate::search::holders::unchecked::Acknowledged;

/// The most Secrets that are followed towards the source of a copy.
const MAX_SUPPLIERS: usize = 32;

/// A Secret from which another one, its recipient, takes values through a mirroring controller or the `kubernetes`
/// provider.
struct Supplier {
    key: ObjectKey,
    /// Describes how the values reach the recipient.
    through: String,
    recipient_values: SecretMap,
    /// Whether the recipient has to have exactly the supplier's values.
    is_mirror: bool,
}

impl Tracer<'_> {
    /// Follows the Secrets from which `root` is copied, directly or not, and describes the first that is not current.
    /// Those that cannot be followed are added to `gaps`, the report's list of what was not checked.
    pub(super) async fn origin(&self, root: &Subject, gaps: &mut Vec<String>) -> Option<(Verdict, String)> {
        // A supplier is a Secret from which another takes values, through a mirroring controller or the `kubernetes`
        // provider. `through` describes how.
        let mut pending = self.suppliers(root);
        let mut seen = BTreeSet::from([root.key.clone()]);

        while let Some(supplier) = pending.pop() {
            let Supplier { key, through, .. } = &supplier;
            let found = |verdict, result: &str| Some((verdict, format!("{through} from {key}, {result}")));
            // The isolation of namespaces can forbid a look at the supplier's values.
            if !self.options.may_compare_secret(key) {
                gaps.push(format!("the source {key}"));
                continue;
            }
            if key.namespace.is_empty() {
                return found(Verdict::Unknown, "whose namespace it does not state");
            }
            if MAX_SUPPLIERS < seen.len() {
                return Some((
                    Verdict::Unknown,
                    format!("more than {MAX_SUPPLIERS} Secrets precede this one"),
                ));
            }

            // Read the supplier. If it may be in another cluster, the Secret of that name here proves nothing.
            let read = Subject::read(self.client, key.clone()).await;
            if supplier.may_be_in_another_cluster(&read, &root.key) {
                gaps.push(format!("the source of {key}"));
                continue;
            }
            let subject = match read {
                Ok(subject) => subject,
                Err(error) => {
                    return found(
                        Verdict::Unknown,
                        &format!("which cannot be read: {}", ApiError::from(error).message),
                    );
                }
            };
            let Some(secret) = &subject.secret else {
                return found(Verdict::Unknown, "which does not exist");
            };

            // A mirror must have the values of the Secret that it copies.
            let differing = supplier.differing_keys(&secret.data);
            if !differing.is_empty() {
                return found(Verdict::Stale, &format!("which differs in {}", text::keys(&differing)));
            }
            if !seen.insert(key.clone()) {
                continue;
            }

            // The supplier must in turn be in sync with its own store, and its own suppliers are followed next. Its
            // pods do not matter here, so it is traced with an empty inventory.
            let trace = self.trace_of_other(&subject, &Inventory::default(), Acknowledged::default()).await;
            if let Some(obstacle) = trace.obstacle() {
                return found(trace.verdict, &format!("where {obstacle}"));
            }
            if trace.has_unread_source {
                return found(Verdict::Unknown, "whose store was not read");
            }
            pending.extend(self.suppliers(&subject));
        }
        None
    }

    fn suppliers(&self, Subject { key, secret, .. }: &Subject) -> Vec<Supplier> {
        let Some(secret) = secret else { return Vec::new() };
        let supplier = |key, through, is_mirror| Supplier {
            key,
            through,
            recipient_values: secret.data.clone(),
            is_mirror,
        };

        let mut suppliers = Vec::new();
        if self.options.source.is_some() {
            for source in remote::upstream(self.inventory, key) {
                suppliers.push(supplier(source, format!("the kubernetes provider fills {key}"), false));
            }
        }
        if let Some((controller, source)) = self.options.reference_table.mirrored_from(secret) {
            suppliers.push(supplier(source, format!("{controller} copies {key}"), true));
        }
        suppliers
    }
}

impl Supplier {
    /// Whether the Secret that was `read` here may only share its name with the supplier. A store of the `kubernetes`
    /// provider may be for another cluster, and only a common value shows that it is not.
    fn may_be_in_another_cluster(&self, read: &Result<Subject, Error>, root: &ObjectKey) -> bool {
        match read {
            _ if self.is_mirror => false,
            Err(error) => matches!(error, Error::Api(status) if status.code == 403),
            Ok(Subject { secret: Some(secret), .. }) => {
                self.key == *root || !values::has_any(&self.recipient_values, &secret.data)
            }
            Ok(Subject { secret: None, .. }) => true,
        }
    }

    /// For a mirror, the keys in which the recipient lacks the supplier's `values`.
    fn differing_keys(&self, values: &SecretMap) -> Vec<String> {
        if !self.is_mirror {
            return Vec::new();
        }
        follow::differing(values, values.keys(), Some(&self.recipient_values)).cloned().collect()
    }
}
