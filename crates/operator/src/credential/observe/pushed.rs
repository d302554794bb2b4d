//! Which generated credentials of a Secret the stores of its PushSecrets may still have.
//!
//! A pushed token stays valid for as long as the store may have it, so each interval in which a push fails keeps one
//! more.

use coffer_model::eso::template::SourceKind;
use coffer_runtime::api::ApiError;
use coffer_types::time::Timestamp;

use super::readers::{Place, READ_DELAY, Reader};
use crate::api::object::kept;
use crate::context::view::View;
use crate::credential::ledger::record::Record;
use crate::push_record::entries::destination;
use crate::push_record::ledger::{Ownership, Receipt, Tokens};
use crate::push_record::object::{FINALIZER, PUSH_SECRETS, PushSecret};

impl Tokens {
    /// The credentials that a receipt of `object` may stand for if it names none, as one from upstream or an earlier
    /// release does.
    pub(crate) fn unknown(object: &PushSecret, now: Timestamp) -> Self {
        let pushed = object.pushed().filter(|_| object.writes_once() && !object.has_failed());
        let until = pushed.map_or(now.as_second(), |time| time.as_second() + READ_DELAY);
        Self { until: Some(until), ..Self::default() }
    }
}

/// The PushSecrets of one namespace, which may have copied credentials into stores.
pub(crate) struct PushedCopies(Vec<PushSecret>);

impl PushedCopies {
    /// Lists the PushSecrets from the API server and not from the cache, because a revocation depends on the result.
    pub(crate) async fn read(view: &View, namespace: &str) -> Result<Self, ApiError> {
        if !view.settings.push_secrets {
            return Ok(Self(Vec::new()));
        }
        let objects = view.list(PUSH_SECRETS.path(namespace, "", "")).await?;
        let parsed = objects.into_iter().filter_map(|object| kept(&object.into_json(), PushSecret::parse));
        Ok(Self(parsed.map(|kept| kept.object).collect()))
    }

    /// The name of a PushSecret whose stores may have the credential of the GeneratorState `name`, which was delivered
    /// to `secret`.
    pub(crate) fn holder(&self, secret: &str, name: &str, state: &Record) -> Option<&str> {
        let holds = |it: &&PushSecret| receipts(it, secret).any(|receipt| may_have(it, receipt, name, state));
        self.0.iter().find(holds).map(|object| object.meta.name.as_str())
    }

    /// The locations to which the Secret `secret` is pushed. If that is `None`, these are the locations of the values
    /// that the PushSecret with the UID `issuer` generates.
    pub(crate) fn places(&self, view: &View, secret: Option<&str>, issuer: &str) -> Vec<Place> {
        let mut places = Vec::new();
        for object in &self.0 {
            let pushed: Vec<&Receipt> = match secret {
                Some(secret) if renders(object, secret) => object.ledger.receipts().collect(),
                Some(secret) => receipts(object, secret).collect(),
                None => object.ledger.receipts().filter(|_| object.meta.uid == issuer).collect(),
            };
            places.extend(places_of(view, object, pushed));
        }
        places
    }

    /// The PushSecrets that have pushed a template which reads the Secret `secret`. No receipt names its credentials.
    pub(crate) fn renderers(&self, secret: &str) -> impl Iterator<Item = Reader> {
        self.0.iter().filter(move |object| renders(object, secret)).filter_map(|object| {
            let first = object.created.filter(|_| object.seeds());
            let is_current = !object.has_failed() && !object.seeds();
            Some(Reader::pushing(&object.meta.uid, object.meta.key(), object.pushed()?, is_current, first))
        })
    }

    /// Whether a PushSecret other than `object` pushes the credential `name` to the address of `receipt`, and so keeps
    /// it valid.
    pub(crate) fn has_heir(&self, object: &PushSecret, receipt: &Receipt, name: &str) -> bool {
        let covers = |other: &Receipt| {
            !other.stale
                && other.location == receipt.location
                && other.source() == receipt.source()
                && other.tokens.as_ref().is_some_and(|tokens| tokens.states.contains(name))
        };
        let mut others =
            self.0.iter().filter(|it| object.lives_beside(it) && it.meta.has_finalizer(FINALIZER));
        others.any(|other| other.ledger.receipts().any(covers))
    }
}

/// The locations in stores that the `receipts` of `object` describe. A receipt whose store is gone is skipped.
pub(crate) fn places_of<'a>(
    view: &View,
    object: &PushSecret,
    receipts: impl IntoIterator<Item = &'a Receipt>,
) -> Vec<Place> {
    let place = |receipt: &Receipt| {
        let store = view.store(&object.store_key(&receipt.store))?;
        let address = receipt.location.as_ref().map(|at| &at.address);
        Some(Place::pushed(view, store, &destination(&receipt.entry), address))
    };
    receipts.into_iter().filter_map(place).collect()
}

/// Whether the template of `object` reads the Secret `secret`.
fn renders(object: &PushSecret, secret: &str) -> bool {
    let mut sources = object.spec.iter().flat_map(|spec| &spec.template).flat_map(|it| it.sources());
    sources.any(|(kind, name)| kind == SourceKind::Secret && name == secret)
}

/// Whether `receipt` names a credential of its source Secret.
pub(crate) fn is_copy(receipt: &Receipt) -> bool {
    receipt.tokens.as_ref().is_some_and(Tokens::has_names)
}

/// The receipts of `object` whose values may come from `secret`. A receipt from upstream does not name its source, so
/// the selector decides for it.
fn receipts<'a>(object: &'a PushSecret, secret: &'a str) -> impl Iterator<Item = &'a Receipt> {
    let is_selected = object.spec.as_ref().map_or(true, |spec| {
        spec.selector.secret.as_ref().is_some_and(|it| it.name.as_ref().is_none_or(|name| name.0 == secret))
    });
    object.ledger.receipts().filter(move |receipt| match &receipt.input {
        Some(input) => input.secret == secret,
        None => is_selected && receipt.ownership.may_be_pushed(),
    })
}

/// Whether the store may have the credential of the GeneratorState `name` at the address of `receipt`.
pub(crate) fn may_have(object: &PushSecret, receipt: &Receipt, name: &str, state: &Record) -> bool {
    let Some(issued) = state.issued.map(Timestamp::as_second) else { return true };
    let tokens = receipt.tokens.clone().unwrap_or_else(|| Tokens::unknown(object, Timestamp::MAX));
    let is_written = !receipt.stale && Ownership::Skipped < receipt.ownership;
    let follows = is_written && !object.writes_once();

    // A write can take effect although it fails, or before its receipt is saved.
    let may_be_unrecorded = if is_written && object.has_failed() {
        tokens.issued.is_none_or(|[first, _]| first <= issued)
    } else {
        follows && tokens.issued.is_some_and(|[_, last]| last <= issued)
    };

    // No Secret names a credential that upstream or an earlier release has issued.
    let may_be_unnamed = state.destination.is_none() && !(follows && tokens.has_names());
    tokens.states.contains(name) || Some(issued) <= tokens.until || may_be_unrecorded || may_be_unnamed
}
