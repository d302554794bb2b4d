//! The values that a change has lost instead of replacing them. Pure.
//!
//! A script with an unset variable writes an empty value, and `vault kv put` drops the keys that it does not name.
//! Every pod can be current with that, and a revocation would then close the way back.
//!
//! With an old value, the result is therefore unknown if a key of the Secret or of a tracked copy:
//!
//! - has become empty, or a placeholder such as `null` or `${NAME}`;
//! - has lost a credential inside it, as in `postgres://app:@db`;
//! - has gained quotes or white space around it, as from `echo` without `-n`;
//! - was removed although a workload would take it.
//!
//! The earlier keys come from the history and from the wait itself. Without those, only an empty key that is named like
//! a credential, and a URL with an empty password, are noticed.

use std::collections::BTreeMap;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::credentials::{self, Clue};
use coffer_inventory::input::InputKind;
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::Subject;
use coffer_inventory::words::names_credential;
use coffer_types::SecretBytes;
use memchr::memmem;

use super::copies::memory::{Memory, Versions};
use super::options::Options;

/// What shells, jq, JavaScript and Go's templates print for a value that is missing.
const BLANKS: [&[u8]; 4] = [b"", b"null", b"undefined", b"<no value>"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Emptied,
    Removed,
    /// A URL or a file has lost a credential that was inside it.
    Inner,
    /// The value has gained a line end or a blank, as from `echo`.
    Padded,
    /// The value has gained quotes, as from `jq` without `-r`.
    Quoted,
}

impl Loss {
    pub(crate) fn describe(self, key: &str) -> String {
        match self {
            Self::Emptied => format!("the new value of key {key} is empty or a placeholder"),
            Self::Removed => format!("key {key} was removed, and a workload would take it"),
            Self::Padded => format!("the new value of key {key} has gained white space around it"),
            Self::Quoted => format!("the new value of key {key} has gained quotes around it"),
            Self::Inner => format!("the new value of key {key} has lost a credential"),
        }
    }
}

/// Returns, by key, what the present version of `subject` has lost by mistake rather than replaced, such as an emptied
/// password. If a person `revokes` a value and the history is incomplete, any empty credential counts too.
fn find(subject: &Subject, memory: &Memory, revokes: bool) -> BTreeMap<String, Loss> {
    let Some(Versions { present, earlier }) = memory.versions(subject, revokes) else {
        return BTreeMap::new();
    };

    let filled = earlier.iter().flatten().filter(|(_, old)| !is_blank(old));
    let seen = filled.filter_map(|(key, old)| match present.get(key) {
        None => Some((key, Loss::Removed)),
        Some(new) if is_blank(new) => Some((key, Loss::Emptied)),
        Some(new) if new == old || !revokes => None,
        Some(new) if is_padded(new) && !is_padded(old) => Some((key, Loss::Padded)),
        Some(new) if is_quoted(new) && !is_quoted(old) => Some((key, Loss::Quoted)),
        Some(new) => has_fewer(key, old, new).then_some((key, Loss::Inner)),
    });

    // A Secret that was never updated may have replaced a deleted one, so its history proves nothing.
    let is_known = subject.timeline.as_ref().is_some_and(|it| it.is_complete) && !subject.earlier.is_empty();
    let presumed = present.iter().filter(|_| revokes && !is_known).filter_map(|(key, value)| {
        if is_blank(value) {
            names_credential(key).then_some((key, Loss::Emptied))
        } else {
            has_empty_login(value.expose()).then_some((key, Loss::Inner))
        }
    });
    presumed.chain(seen).map(|(key, loss)| (key.clone(), loss)).collect()
}

/// Whether `value` is one word with white space around it.
fn is_padded(value: &SecretBytes) -> bool {
    let word = value.expose().trim_ascii();
    word.len() < value.len() && word.iter().all(u8::is_ascii_graphic)
}

fn is_quoted(value: &SecretBytes) -> bool {
    matches!(value.expose().trim_ascii(), [b'"', .., b'"'] | [b'\'', .., b'\''])
}

/// Whether `value` is empty, a placeholder such as `null`, or a variable that nothing has expanded.
pub(crate) fn is_blank(value: &SecretBytes) -> bool {
    let is_name = |name: &[u8]| name.iter().all(|it| it.is_ascii_alphanumeric() || b"_. ".contains(it));
    match value.expose().trim_ascii() {
        [b'$', b'{', name @ .., b'}'] | [b'{', b'{', name @ .., b'}', b'}'] => is_name(name),
        text => BLANKS.contains(&text),
    }
}

/// Whether `new` has fewer credentials inside it. A user that has lost its password can look like a token.
fn has_fewer(key: &str, old: &SecretBytes, new: &SecretBytes) -> bool {
    let [old, new] = [old, new].map(|it| inner(key, it));
    let certain = |all: &[Clue]| all.iter().filter(|it| **it != Clue::User).count();
    new.len() < old.len() || certain(&new) < certain(&old)
}

/// Returns a clue for each credential inside `value`. A password is not searched unless it has a URL, because a
/// random one can look like a login.
fn inner(key: &str, value: &SecretBytes) -> Vec<Clue> {
    if names_credential(key) && memmem::find(value.expose(), b"://").is_none() {
        return Vec::new();
    }
    credentials::within(value.expose()).into_iter().filter(|(_, it)| !is_blank(it)).map(|it| it.0).collect()
}

/// Whether `text` has a URL with an empty password, as in `USER:@`.
pub(crate) fn has_empty_login(text: &[u8]) -> bool {
    memmem::find_iter(text, b"://").any(|at| {
        let mut authorities = text[at + 3..].split(|it| *it == b'/' || it.is_ascii_whitespace());
        authorities.next().is_some_and(|it| memmem::find(it, b":@").is_some())
    })
}

/// Returns the keys whose last change looks like a mistake that deserves a finding, such as an emptied value. Without
/// `--old-value-file`, only an emptied key of a Secret does.
pub(crate) fn worth_reporting(
    subject: &Subject,
    options: &Options,
    local: &Inventory,
    referrers: &[Referrer<'_>],
) -> BTreeMap<String, Loss> {
    let revokes = options.mode().has_given_value();
    let mut losses = find(subject, &options.copies, revokes);
    losses.retain(|key, loss| match loss {
        Loss::Emptied => revokes || subject.kind == InputKind::Secret,
        Loss::Removed => revokes && is_taken(key, subject, local, referrers),
        Loss::Inner | Loss::Padded | Loss::Quoted => revokes,
    });
    losses
}

/// Whether a pod or a pod template would take `key` if `subject` had it.
fn is_taken(key: &str, subject: &Subject, local: &Inventory, referrers: &[Referrer<'_>]) -> bool {
    let pods = local.users_of(subject.kind, &subject.key);
    let mut uses = pods.iter().flat_map(|pod| pod.uses_of(subject.kind, &subject.key.name));
    let is_in_pod = uses.any(|it| it.takes_any_key() || it.named_keys().any(|(name, _)| name == key));

    let is_in_template = referrers.iter().any(|referrer| match referrer.usage {
        Usage::PodTemplate(stated) => stated.takes_any_key || stated.keys.iter().any(|it| it.0 == key),
        _ => false,
    });
    is_in_pod || is_in_template
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::absent_secret;
    use coffer_inventory::secret::Secret;

    #[test]
    fn a_loss_outlasts_the_history_until_it_is_repaired() {
        let url = Some("postgres://app:first-001@db/app");
        for (key, old, new, expected) in [
            ("a", Some("1"), Some("2"), None),
            ("a", Some(""), None, None),
            ("a", Some("1"), None, Some(Loss::Removed)),
            ("a", Some("1"), Some("null\n"), Some(Loss::Emptied)),
            ("a", Some("1"), Some("2\n"), Some(Loss::Padded)),
            ("a", Some("1\n"), Some("2\n"), None),
            ("a", Some("1"), Some("\"2\""), Some(Loss::Quoted)),
            ("a", Some("'1'"), Some("'2'"), None),
            ("token", None, Some(""), Some(Loss::Emptied)),
            ("url", url, Some("postgres://app:second-002@db/app"), None),
            ("url", url, Some("postgres://app@db/app"), Some(Loss::Inner)),
            ("url", url, Some("postgres://service-account-01@db/app"), Some(Loss::Inner)),
            ("url", Some("https://ghp_0123456789abcdef@h"), Some("https://@h"), Some(Loss::Inner)),
            ("url", None, Some("postgres://app:@db/app"), Some(Loss::Inner)),
            ("db-secret", url, Some("postgres://app:@db/app"), Some(Loss::Inner)),
            ("password", Some("ab:cdefghij@kl"), Some("abcdefghijkl"), None),
        ] {
            let memory = Memory::default();
            let attempt = |value: Option<&str>| {
                let mut secret = Secret::default();
                secret.data.extend(value.map(|it| (key.to_owned(), it.to_owned().into())));
                find(&Subject { secret: Some(secret), ..absent_secret() }, &memory, true).remove(key)
            };
            assert_eq!([attempt(old), attempt(new)], [None, expected], "{key} {new:?}");
            assert!(old.is_none() || attempt(old).is_none(), "{key} {new:?}");
        }
    }
}
