//! The findings about the Secret itself, and about its stored copy.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::InputKind;
use coffer_inventory::secret::{Subject, lifetimes};
use coffer_inventory::text;
use coffer_model::ObjectRef;

use super::{AT_REST, Findings, Judge};
use crate::evaluate::cause::{AtRestCause, Cause, ObjectCause};
use crate::evaluate::facts::Facts;
use crate::evaluate::remedy::Remedy;
use crate::output::AtRest;
use crate::output::finding::Severity::{Problem, Undetermined, Warning};
use crate::output::finding::{Finding, FindingKind};
use crate::output::waiver::Waiver;
use crate::search::options::Options;

impl<'a> Judge<'a> {
    pub(super) fn secret(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        self.existence(facts, found);
        self.expiry(found);
        self.losses(facts, found);
    }

    fn existence(&self, facts: &Facts<'_>, found: &mut Findings<'a>) {
        let Subject { kind, key, unreadable, .. } = self.subject;
        let has_pods = facts.holders.iter().any(|it| !it.pod.finished);
        let is_unused = facts.sources.is_empty() && facts.referrers.is_empty() && !has_pods;
        let has_departed = *kind == InputKind::Secret && self.options.departed.contains_key(key);

        let (severity, cause) = match &facts.secret {
            Some(secret) if secret.deleting => (Problem, ObjectCause::Deleting),
            Some(_) => return,
            None if *unreadable => (Problem, ObjectCause::Unreadable),
            None if self.is_known_deleted() => return,
            None if facts.dispensable => {
                found.skipped(&format!("whether the {kind} existed earlier"));
                (Warning, ObjectCause::AbsentAndOptional)
            }
            None if is_unused && has_departed => (Warning, ObjectCause::Departed),
            None if is_unused => (Problem, ObjectCause::AbsentAndUnused),
            None => (Problem, ObjectCause::Absent),
        };
        found.add(severity, Cause::Object(self.subject, cause));
    }

    fn expiry(&self, found: &mut Findings<'a>) {
        let Some(secret) = &self.subject.secret else { return };

        if let Some(expired) = secret.lifetimes.expires.and_then(|it| credential(it, self.inventory)) {
            found.add(expired.severity, Cause::Expiry(expired));
        }
        let stated = secret.token_expiry().filter(|_| secret.lifetimes.expires.is_none());
        if let Some(expired) = stated.and_then(|it| token(it, self.inventory, self.options)) {
            found.add(expired.severity, Cause::Expiry(expired));
        }
        for name in &secret.lifetimes.unread {
            found.skipped(&format!("the companion Secret {name}"));
        }

        let expiry = secret.certificate_expiry();
        if let Some(finding) = expiry.and_then(|it| certificate(it, self.inventory, self.options)) {
            found.add(finding.severity, Cause::Expiry(finding));
        }
    }

    /// Reports the keys whose last change has lost all or part of their value. With `--old-value-file`, where a person
    /// is about to revoke, that has to be acknowledged. Otherwise it is a warning.
    fn losses(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        for (key, loss) in &facts.losses {
            let cause = Cause::Loss { key, loss: *loss };

            // `Key/SECRET.KEY` acknowledges the key of this Secret only, and `Key/KEY` that of any object.
            let of_this_object = ObjectRef::new("Key", "", format!("{}.{key}", self.subject.key.name));
            let of_any_object = ObjectRef::new("Key", "", key);
            let is_acknowledged =
                facts.acknowledged.covers(&of_this_object) || facts.acknowledged.covers(&of_any_object);

            if self.options.mode().has_given_value() && !is_acknowledged {
                let name = if facts.is_copy { of_this_object } else { of_any_object };
                found.add(Undetermined, cause).remedy =
                    Some(Remedy::AcceptGap(Waiver::of_holder(&name.to_string())));
            } else {
                found.add(Warning, cause);
            }
        }
    }

    pub(super) fn at_rest(&self, at_rest: &'a AtRest, found: &mut Findings<'a>) {
        if self.subject.kind != InputKind::Secret {
            return;
        }
        let is_from_given_store = self.options.at_rest.contains_key(&self.subject.key.name);

        let (cause, remedy) = match at_rest {
            AtRest::Plaintext => (AtRestCause::Plaintext, None),
            AtRest::Encrypted { provider, key, readable: false, .. } if is_from_given_store => {
                (AtRestCause::NotInGivenConfiguration { provider, key }, None)
            }
            AtRest::Encrypted { provider, key, readable: false, .. } => {
                (AtRestCause::ServerLacksKey { provider, key }, None)
            }
            AtRest::Encrypted { key, only_in_memory: true, .. } => {
                (AtRestCause::KeyOnlyInMemory { key }, Some(Remedy::Audit))
            }
            AtRest::Encrypted { key, stale: true, .. } => {
                (AtRestCause::NotUnderWriteKey { key }, Some(Remedy::Rewrite))
            }
            AtRest::Encrypted { .. } => return,
            AtRest::Unverified { .. } => return found.skipped("whether the stored copy decrypts"),
            AtRest::Unknown { why } => {
                if is_from_given_store && self.subject.secret.is_some() {
                    found.add(Undetermined, Cause::AtRest(AtRestCause::Unknown { why }));
                }
                return found.skipped(AT_REST);
            }
        };
        found.add(Problem, Cause::AtRest(cause)).remedy = remedy;
    }
}

/// The finding on a credential that has expired.
pub(crate) fn credential(expiry: i64, inventory: &Inventory) -> Option<Finding> {
    lifetimes::finding(expiry, inventory.now)
        .map(|message| Finding::new(Problem, FindingKind::Other, message))
}

/// The finding on a JWT or a kubeconfig that has expired. It says nothing about an old value, so it holds no wait.
pub(crate) fn token(expiry: i64, inventory: &Inventory, options: &Options) -> Option<Finding> {
    let severity = if options.mode().waits() { Warning } else { Problem };
    lifetimes::finding(expiry, inventory.now)
        .map(|message| Finding::new(severity, FindingKind::Other, message))
}

/// The finding on a certificate that has expired or expires soon.
pub(crate) fn certificate(expiry: i64, inventory: &Inventory, options: &Options) -> Option<Finding> {
    let left = expiry - inventory.now.as_second();
    if left < 0 {
        let message = format!("the certificate expired {} ago", text::span(-left));
        return Some(Finding::new(Problem, FindingKind::ExpiredCertificate, message));
    }
    let message = format!("the certificate expires in {}", text::span(left));
    (left.unsigned_abs() < options.expiry_warning.as_secs())
        .then(|| Finding::new(Warning, FindingKind::ExpiringCertificate, message))
}
