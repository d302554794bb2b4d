//! Checks that a consumer which reads a rotating password also reads the name that changes with it. Pure.
//!
//! The logins of a role and the access keys of a user each have a name of their own. A container that reads a key with
//! the password, but none with the name, would present the new password under the old name, and fail to log in.
//!
//! [`LoginKeys`] says which keys of a target have the two parts, and [`Consumer`] which keys a workload reads.

mod consumer;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::login::PASSWORD_ONLY_CONSUMERS;
use coffer_model::annotations::rotation::ConsumerWarning;
use coffer_model::secret::Secret;
use coffer_template::Engine;
use serde_json::Value as Json;

pub use self::consumer::{Consumer, Container, Variable};
use crate::fetch::rewrite;
use crate::spec::ExternalSecret;

/// Which outputs of a generator contain the user name and the password, if each of its credentials has another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outputs {
    /// What messages call the name and the password, such as "key ID" and "secret key".
    nouns: (&'static str, &'static str),
    with_name: &'static [&'static str],
    with_password: &'static [&'static str],
}

impl Outputs {
    /// Returns the outputs of a generator with this `kind` and `spec`. `None` if its credentials have no name, or all
    /// have the same one.
    pub fn of_generator(kind: &str, spec: &Json) -> Option<Self> {
        match kind {
            "DatabaseLogin" if spec["user"].is_null() => Some(Self {
                nouns: ("user name", "password"),
                with_name: &["username", "uri"],
                with_password: &["password", "uri"],
            }),
            "AccessKey" => Some(Self {
                nouns: ("key ID", "secret key"),
                with_name: &["access_key_id"],
                with_password: &["secret_access_key"],
            }),
            _ => None,
        }
    }
}

/// The keys of a target that have the name and the password of one generator's credential. A URL has both.
#[derive(Debug, Clone)]
pub struct LoginKeys {
    secret: String,
    outputs: Outputs,
    with_name: BTreeSet<String>,
    with_password: BTreeSet<String>,
    /// The keys that will contain the name, but that the Secret does not have yet.
    added: BTreeSet<String>,
    acknowledged: Acknowledged,
}

/// The consumers that an annotation declares to get the login's name from somewhere other than the Secret.
#[derive(Debug, Clone)]
pub struct Acknowledged(Vec<String>);

impl Acknowledged {
    /// Reads the consumers from the [`PASSWORD_ONLY_CONSUMERS`] annotation of `object`.
    pub fn of(object: &ExternalSecret) -> Self {
        let names =
            object.annotations.get(PASSWORD_ONLY_CONSUMERS).into_iter().flat_map(|list| list.split(','));
        Self(names.map(|name| name.trim().to_owned()).collect())
    }

    /// Whether the annotation lists `consumer`, given as `KIND/NAME`. Case is ignored.
    pub fn contains(&self, consumer: &str) -> bool {
        self.0.iter().any(|name| name.eq_ignore_ascii_case(consumer))
    }
}

/// Whether `target` has already received an issued credential. If so, its consumers have coped with a changed user name
/// before.
pub fn has_issued_credential(target: &Secret) -> bool {
    Credentials::all(&target.metadata).any(|it| !it.entries.is_empty())
}

/// Returns the `consumers` that read the password of one of the `logins` but not its user name, and so would fail to
/// log in once both change. Finished Jobs and pods are left out.
pub fn password_only_consumers(logins: &[LoginKeys], consumers: &[Consumer]) -> Vec<PasswordOnly> {
    let unfinished = consumers.iter().filter(|it| !it.has_finished());
    unfinished.filter_map(|consumer| logins.iter().find_map(|it| it.password_only(consumer))).collect()
}

impl LoginKeys {
    /// Finds the target's keys that get the `outputs` of the generator in `spec.dataFrom[index]` of `object`.
    ///
    /// `None` if the manifest does not show the keys, because it is invalid or has a `templateFrom`.
    pub fn of(object: &ExternalSecret, index: usize, outputs: Outputs, engine: &Engine) -> Option<Self> {
        let spec = object.spec.as_deref().ok()?;
        let template = spec.target.template.as_deref();
        if spec.target.manifest.is_some() || template.is_some_and(|it| !it.template_from.is_empty()) {
            return None;
        }

        let rewrites = &spec.data_from.get(index)?.rewrites;
        let keys_with = |outputs: &[&str]| {
            let placeholders = outputs.iter().map(|it| ((*it).to_owned(), String::new().into()));
            let fetched = rewrite::apply(engine, rewrites, placeholders.collect()).ok()?;
            let Some(template) = template else { return Some(fetched.into_keys().collect()) };

            let rendered =
                template.data.iter().filter(|(_, text)| fetched.keys().any(|it| refers_to(text, it)));
            let kept =
                fetched.keys().filter(|key| template.keeps_fetched() && !template.data.contains_key(*key));
            Some(rendered.map(|(key, _)| key).chain(kept).cloned().collect())
        };

        Some(Self {
            secret: object.target().name,
            outputs,
            with_name: keys_with(outputs.with_name)?,
            with_password: keys_with(outputs.with_password)?,
            added: BTreeSet::new(),
            acknowledged: Acknowledged::of(object),
        })
    }

    /// Finds the keys of an existing `target` that get the user name and the password from the generator in
    /// `spec.dataFrom[index]`, which has this `kind` and `spec`. `None` if its user name never changes, or the keys are
    /// unknown.
    pub fn in_target(
        (object, target): (&ExternalSecret, &Secret),
        index: usize,
        (kind, spec): (&str, &Json),
        engine: &Engine,
    ) -> Option<Self> {
        let keys = Self::of(object, index, Outputs::of_generator(kind, spec)?, engine)?;
        Some(keys.in_existing_secret(|key| target.data.contains_key(key)))
    }

    /// Notes which keys with the user name an existing Secret does not have yet, according to `has_key`.
    ///
    /// A container that takes the whole Secret gets an added key too, but its program has never used that key.
    #[must_use]
    pub fn in_existing_secret(mut self, has_key: impl Fn(&str) -> bool) -> Self {
        self.added = self.with_name.iter().filter(|key| !has_key(key)).cloned().collect();
        self
    }

    /// The first container of `consumer` that reads the password but not the user name that changes with it, unless an
    /// annotation allows that.
    pub fn password_only(&self, consumer: &Consumer) -> Option<PasswordOnly> {
        let name = consumer.to_string();
        if consumer.ignores(&self.secret) || self.acknowledged.contains(&name) {
            return None;
        }

        let login_keys = Vec::from_iter(self.with_name.union(&self.with_password).map(String::as_str));
        let used_keys = Vec::from_iter(login_keys.into_iter().filter(|key| !self.added.contains(*key)));
        consumer.containers().find_map(|container| {
            let read = container.keys_read(&self.secret, &used_keys);
            let password_key = read.iter().find(|key| self.with_password.contains(*key))?;

            read.is_disjoint(&self.with_name).then(|| PasswordOnly {
                consumer: name.clone(),
                container: container.name().to_owned(),
                password_key: password_key.clone(),
                secret: self.secret.clone(),
                name_key: self.with_name.difference(&self.with_password).next().cloned(),
                nouns: self.outputs.nouns,
            })
        })
    }
}

/// Whether the text of a template uses the value `name`, as in `.name` or `index . "name"`.
pub fn refers_to(template: &str, name: &str) -> bool {
    let continues_name = |rest: &str| rest.starts_with(|it: char| it.is_alphanumeric() || it == '_');
    let mut actions = template.split("{{").skip(1).map(|it| it.split("}}").next().unwrap_or_default());

    actions.any(|action| {
        let is_field = action.split(&format!(".{name}")).skip(1).any(|rest| !continues_name(rest));
        is_field || action.contains(&format!("\"{name}\""))
    })
}

/// A container that reads the password of a credential, but not its name. `Display` describes the problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PasswordOnly {
    /// As `KIND/NAME`.
    pub consumer: String,
    /// The name of the container.
    pub container: String,
    /// The key from which the container reads the password.
    pub password_key: String,
    secret: String,
    /// A key that has the name without the password, to suggest in the remedy.
    name_key: Option<String>,
    nouns: (&'static str, &'static str),
}

impl PasswordOnly {
    /// Returns a warning that describes the problem and its remedies.
    pub fn warning(&self) -> ConsumerWarning {
        ConsumerWarning::new(self.consumer.clone(), format!("{self}. To let it log in, {}", self.remedy()))
    }

    /// Describes how to give the container the name, or to declare that it gets it elsewhere.
    pub fn remedy(&self) -> String {
        let Self { consumer, secret, nouns: (name, _), .. } = self;
        let source = match &self.name_key {
            Some(key) => format!("the key {key} of Secret {secret}"),
            None => format!("Secret {secret}, which needs a key for it"),
        };
        format!(
            "have it take the {name} from {source}; if the {name} reaches it in another way, annotate the \
             ExternalSecret with {PASSWORD_ONLY_CONSUMERS}={consumer}"
        )
    }
}

impl fmt::Display for PasswordOnly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { consumer, container, password_key, secret, nouns: (name, password), .. } = self;
        write!(
            formatter,
            "{consumer} (container {container}) reads the {password} from the key {password_key} of Secret {secret}, \
             but not the {name}, which changes with it"
        )
    }
}
