//! Fills Secrets of type `kubernetes.io/service-account-token`, and deletes them with their account.
//!
//! | Secret | Service account | Actions |
//! |---|---|---|
//! | lacks a token, the namespace or the current CA | exists | fill in what is missing |
//! | exists | is missing or was recreated | check in the store, and delete the Secret if that confirms it |
//! | is deleted | exists and refers to it | remove the reference |
//!
//! An existing token is never reissued.

use coffer_auth::authn::service_account_username;
use coffer_auth::ports::{Change, GroupResource, Interest, ServedResource};
use coffer_auth::tokens::LEGACY_ISSUER;
use coffer_auth::tokens::jws::SigningKey;
use coffer_types::meta::Meta as _;
use coffer_types::{SecretBytes, Value};
use serde_json::{Map, Value as Json};

use super::root_ca::{self, ClusterCa};
use super::{
    Action, Controller, Edit, Event, Key, Mirror, OptionalController, Owner, Precondition, Target, core,
    queue,
};

const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
const NAME_ANNOTATION: &str = "kubernetes.io/service-account.name";
const UID_ANNOTATION: &str = "kubernetes.io/service-account.uid";

/// The values with which a service account token Secret is filled.
#[derive(Debug, Clone, PartialEq)]
pub struct Filling {
    /// PEM of the CA.
    ca: SecretBytes,
    /// The new token, or `None` if the Secret already has one.
    token: Option<SecretBytes>,
    /// Name of the account.
    account: String,
    /// UID of the account.
    uid: String,
}

impl Filling {
    /// Sets the CA and the account's annotations in a Secret, and the namespace and token if they are missing.
    pub(super) fn apply(&self, secret: &mut Value) {
        if data(secret, "ca.crt") != Some(&self.ca) && !self.ca.is_empty() {
            secret.set(&["data", "ca.crt"], self.ca.clone());
        }
        if data(secret, "namespace").is_none_or(SecretBytes::is_empty) {
            let namespace = SecretBytes::from(secret.namespace().to_owned());
            secret.set(&["data", "namespace"], namespace);
        }
        if let Some(token) = self.token.as_ref().filter(|_| lacks_token(secret)) {
            secret.set(&["data", "token"], token.clone());
        }
        secret.set(&["metadata", "annotations", NAME_ANNOTATION], self.account.as_str());
        secret.set(&["metadata", "annotations", UID_ANNOTATION], self.uid.as_str());
    }
}

/// The controller that fills token Secrets, and deletes those whose account is gone.
pub(super) struct TokenSecrets {
    key: SigningKey,
    ca_source: ClusterCa,
    ca: SecretBytes,
    accounts: Mirror,
    /// The Secrets of the token type. No others are cached.
    secrets: Mirror,
}

impl TokenSecrets {
    pub(super) fn new(key: SigningKey, ca_source: impl Into<ClusterCa>) -> Self {
        let ca_source: ClusterCa = ca_source.into();
        Self {
            key,
            ca: ca_source.pem().to_owned().into(),
            ca_source,
            accounts: Mirror::default(),
            secrets: Mirror::default(),
        }
    }

    /// Returns the action that a token Secret needs: querying the store if its ServiceAccount seems to be gone, or
    /// filling in its missing token, namespace or CA.
    fn action_for(&self, secret: &Value) -> Option<Action> {
        let target = Target::of(&core("secrets"), secret);
        let name = secret.annotation(NAME_ANNOTATION).unwrap_or_default();
        let uid = secret.annotation(UID_ANNOTATION).unwrap_or_default();
        let account = self.accounts.get(secret.namespace(), name);
        let Some(account) = account.filter(|account| uid.is_empty() || account.uid() == uid) else {
            let owner = Owner {
                api_version: "v1".to_owned(),
                kind: "ServiceAccount".to_owned(),
                name: name.to_owned(),
                uid: uid.to_owned(),
                blocks: false,
            };
            return Some(Action::CheckOwners(target, vec![owner]));
        };

        let wrong_ca = !self.ca.is_empty() && data(secret, "ca.crt") != Some(&self.ca);
        let no_namespace = data(secret, "namespace").is_none_or(SecretBytes::is_empty);
        if !wrong_ca && !no_namespace && !lacks_token(secret) {
            return None;
        }

        let token = if lacks_token(secret) { Some(self.sign(account, secret)?) } else { None };
        let filling = Filling {
            ca: self.ca.clone(),
            token,
            account: account.name().to_owned(),
            uid: account.uid().to_owned(),
        };
        Some(Action::Edit(target, Edit::FillToken(filling)))
    }

    /// Issues a legacy token, which names the account and the Secret and never expires.
    fn sign(&self, account: &Value, secret: &Value) -> Option<SecretBytes> {
        let claims: Map<String, Json> = [
            ("iss", LEGACY_ISSUER.to_owned()),
            ("kubernetes.io/serviceaccount/namespace", account.namespace().to_owned()),
            ("kubernetes.io/serviceaccount/secret.name", secret.name().to_owned()),
            ("kubernetes.io/serviceaccount/service-account.name", account.name().to_owned()),
            ("kubernetes.io/serviceaccount/service-account.uid", account.uid().to_owned()),
            ("sub", service_account_username(account.namespace(), account.name())),
        ]
        .into_iter()
        .map(|(name, text)| (name.to_owned(), Json::from(text)))
        .collect();
        // Signing cannot fail with a valid key. If it does, the Secret is left unchanged until the next resync.
        self.key.sign(&claims).ok().map(|token| SecretBytes::from(token.as_bytes().to_vec()))
    }

    /// Returns the keys of the token Secrets that name the account `key`.
    fn secrets_of(&self, account: &Key) -> Vec<Key> {
        let is_own = |secret: &&Value| secret.annotation(NAME_ANNOTATION).unwrap_or_default() == account.name;
        self.secrets.in_namespace(&account.namespace).filter(is_own).map(Key::of).collect()
    }

    /// Returns the edit that removes a deleted Secret from its account's `secrets`, if it is listed there.
    fn remove_reference(&self, secret: &Value) -> Option<Action> {
        let account = self.accounts.get(secret.namespace(), secret.annotation(NAME_ANNOTATION)?)?;
        let references = account.get("secrets").and_then(Value::as_array).unwrap_or_default();
        let refers = references.iter().any(|reference| reference.str_at(&["name"]) == secret.name());
        let target = Target::of(&core("serviceaccounts"), account);
        refers.then(|| Action::Edit(target, Edit::ForgetSecret(secret.name().to_owned())))
    }
}

impl Controller for TokenSecrets {
    fn name(&self) -> &'static str {
        "service-account-token-secrets"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        let mut resources = vec![core("serviceaccounts"), core("secrets")];
        if self.ca_source.watches_published_ca() {
            resources.push(core("configmaps"));
        }
        resources
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        match resource.resource.as_str() {
            "secrets" => Interest::Field("type", SECRET_TYPE),
            "configmaps" => Interest::Field("metadata.name", root_ca::NAME),
            _ => Interest::Whole,
        }
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::ServiceAccountToken)
    }

    /// Allows a Secret to be filled or deleted only if it is unchanged, because it may otherwise belong to another
    /// account now.
    fn precondition(&self, action: &Action) -> Option<Precondition> {
        let (Action::Delete(target, _) | Action::Edit(target, Edit::FillToken(_))) = action else {
            return None;
        };
        Some(self.secrets.unchanged(target))
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(resource, change) if resource.resource == "serviceaccounts" => {
                let is_list = matches!(change, Change::Reset(_));
                let accounts = self.accounts.apply(change);
                if is_list {
                    return queue(self.secrets.keys());
                }
                queue(accounts.iter().flat_map(|account| self.secrets_of(account)))
            }
            Event::Changed(resource, change) if resource.resource == "configmaps" => {
                if !self.ca_source.apply(&change) {
                    return Vec::new();
                }
                self.ca = self.ca_source.pem().to_owned().into();
                queue(self.secrets.keys())
            }
            Event::Changed(_, Change::Deleted(secret)) if is_token_secret(&secret) => {
                let action = self.remove_reference(&secret);
                self.secrets.apply(Change::Deleted(secret));
                action.into_iter().collect()
            }
            Event::Changed(_, change) => queue(self.secrets.apply_if(change, is_token_secret)),
            Event::Resync => queue(self.secrets.keys()),
            Event::OwnersChecked { dependent, absent } if !absent.is_empty() => {
                vec![Action::Delete(dependent, None)]
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let secret = self.secrets.get(&key.namespace, &key.name);
        let live = secret.filter(|secret| self.accounts.synced() && secret.deletion_timestamp().is_none());
        live.and_then(|secret| self.action_for(secret)).into_iter().collect()
    }
}

fn is_token_secret(secret: &Value) -> bool {
    secret.str_at(&["type"]) == SECRET_TYPE
}

fn data<'a>(secret: &'a Value, key: &str) -> Option<&'a SecretBytes> {
    secret.at(&["data", key]).and_then(Value::as_bytes)
}

fn lacks_token(secret: &Value) -> bool {
    data(secret, "token").is_none_or(SecretBytes::is_empty)
}
