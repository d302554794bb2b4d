//! What provides the value of a Secret's key, and so how to replace it. Pure.

use std::hash::RandomState;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::External;
use coffer_inventory::kinds;
use coffer_inventory::secret::contents::Contents;
use coffer_inventory::secret::{Outline, Secret};
use coffer_runtime::api::ObjectKey;

use super::options::Options;

/// Says how to replace the values of a Secret. It keeps none of them.
pub struct ReplacementAdvice {
    key: ObjectKey,
    outline: Outline,
    contents: Contents,
    is_internal: bool,
}

impl ReplacementAdvice {
    /// Examines `secret`.
    pub fn new(secret: &Secret) -> Self {
        Self {
            key: secret.key(),
            outline: secret.outline(),
            contents: Contents::of(secret, &RandomState::new()),
            is_internal: secret.is_internal() || secret.is_companion(),
        }
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.is_internal
    }

    pub(crate) fn secret_type(&self) -> &str {
        &self.outline.secret_type
    }

    /// The step that replaces the value of `key`. `inventory` has the ExternalSecrets of the namespace.
    pub fn to_replace(&self, key: &str, inventory: &Inventory, options: &Options) -> String {
        let known =
            KnownSecret { key: &self.key, outline: &self.outline, contents: &self.contents, inventory };
        let coffer = |arguments: &[&str]| options.command("coffer", &self.key.namespace, arguments);
        let restart =
            coffer(&["restart", &format!("secret/{}", self.key.name), "--files-read-once", "--wait"]);
        let origin = known.origin(key);
        match (origin, known.source(origin, key).as_str()) {
            (Origin::Generator(external), _) => {
                format!(
                    "run: {}",
                    coffer(&["rotate", &format!("es/{}", external.object.name), "--emergency", "--wait"])
                )
            }
            (Origin::Store(external), store) => {
                let refresh = coffer(&["refresh", &format!("es/{}", external.object.name)]);
                format!("put a new value into {store}, then run: {refresh} && {restart}")
            }
            (Origin::Controller, "") => format!("put a new value into its store, then run: {restart}"),
            (_, "") => format!("write a new value into the Secret and its manifest, then run: {restart}"),
            (_, owner) => format!("set a new value through {owner}, then run: {restart}"),
        }
    }

    /// The command that would make a credential of the Secret rotate, if there is one.
    pub fn to_rotate(&self, options: &Options) -> Option<String> {
        let secret = format!("secret/{}", self.key.name);
        let has_login = self.contents.credentials.iter().any(|it| it.can_be_set_up);
        has_login.then(|| options.command("coffer", &self.key.namespace, &["setup", &secret]))
    }
}

/// Where the value of a Secret's key comes from.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A generator of this ExternalSecret.
    Generator(&'a External),
    /// A store of this ExternalSecret.
    Store(&'a External),
    /// The Secret's owner, or an ExternalSecret that could not be read.
    Controller,
    /// A person or a deployment tool.
    Person,
}

/// A Secret with everything that is known about it, and without its values.
pub(crate) struct KnownSecret<'a> {
    pub(crate) key: &'a ObjectKey,
    pub(crate) outline: &'a Outline,
    pub(crate) contents: &'a Contents,
    pub(crate) inventory: &'a Inventory,
}

impl<'a> KnownSecret<'a> {
    /// Finds out what provides the value of `key`.
    pub(crate) fn origin(&self, key: &str) -> Origin<'a> {
        let writers = self.inventory.writers(self.key);
        let naming = writers.iter().find(|it| it.source.entries.iter().any(|entry| entry.key == key));
        let is_generated = self.contents.generated.contains(key);
        let writes_any_key =
            |it: &&External| it.may_write_unnamed_keys() && !self.contents.foreign.contains(key);
        let candidates = || writers.iter().filter(writes_any_key);
        let generating =
            candidates().find(|it| is_generated && it.source.entries.iter().any(|it| it.generated));

        match generating.or(naming).or_else(|| candidates().next()) {
            Some(external) => {
                // Beside a store, only the operator's record shows that a key has a generated value.
                let entries = &external.source.entries;
                let only_generates = !entries.is_empty() && entries.iter().all(|it| it.generated);
                if is_generated || only_generates {
                    Origin::Generator(external)
                } else {
                    Origin::Store(external)
                }
            }
            None if self.contents.has_controller || self.has_unlisted_writer() => Origin::Controller,
            None => Origin::Person,
        }
    }

    /// Whether an ExternalSecret has written the Secret, and could not be read.
    pub(crate) fn has_unlisted_writer(&self) -> bool {
        self.outline.edited.is_some() && self.inventory.failure(&kinds::EXTERNAL_SECRETS).is_some()
    }

    /// `KIND/NAME` of the generator, the store or the owner behind `origin`, or "".
    pub(crate) fn source(&self, origin: Origin<'_>, key: &str) -> String {
        let (external, is_generated) = match origin {
            Origin::Generator(external) => (external, true),
            Origin::Store(external) => (external, false),
            Origin::Controller | Origin::Person => return self.outline.owner.clone(),
        };
        let entries = external.source.entries.iter().filter(|it| it.generated == is_generated);
        let entry = entries.min_by_key(|it| (it.key != key, it.key != "*")).filter(|it| !it.store.is_empty());
        entry.map_or_else(|| external.object.to_string(), |it| it.store.clone())
    }
}
