//! The values to push. Generated ones are stored in a record before any address receives them, and are erased from
//! it once all have them, because people choose a generator to keep values out of the cluster.
//!
//! An address that is added later gets the values that are read back from a store. A changed interval counts from the
//! edit, and a wider `dataTo` pattern takes effect at the next trigger. After a switch from ESO, the generated values
//! of its last push are kept.
//!
//! A token is revoked only after every address has its successor, and one that is left in a store stays valid.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::eso::push_secret::Entry;
use coffer_model::eso::template::Template;
use coffer_providers::contract::SecretMap;
use coffer_resolver::ErrorKind;
use coffer_resolver::render::TemplateSources;
use coffer_runtime::api::ObjectKey;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::observed::Value;
use super::source::{self, Source};
use crate::context::view::View;
use crate::credential::act::issue::Run;
use crate::generated::{self, Class, Record, Section};
use crate::generator::{self, Resolved};
use crate::push_record::error::Error;
use crate::push_record::generation::GenerationStamp;
use crate::push_record::ledger::Receipt;
use crate::push_record::object::{PUSH_SECRETS, PushSecret};

/// ESO's key for the GeneratorStates of a PushSecret.
pub(super) const GENERATOR_STATE_KEY: &str = "__pushsecret";

/// The values that one reconcile pushes, and the record of the generated ones.
pub(super) struct Values {
    object: Arc<PushSecret>,
    /// The source Secrets before the template.
    pub(super) secrets: Vec<Source>,
    /// What to push, after the template. Unless the values are known, it has only their likely keys.
    pub(super) sources: Vec<Source>,
    pub(super) state: Value,
    /// The generation of the values, if a generator or a random template creates them.
    pub(super) generation: Option<GenerationStamp>,
    pub(super) generator: Option<Resolved>,
    /// Whether the same spec and source always give these values.
    pub(super) is_repeatable: bool,
    /// The source keys that were read back from a store. "" stands for the whole source.
    recovered: BTreeSet<String>,
    template: Option<Arc<(Template, TemplateSources)>>,
    record: Option<Record>,
    /// The generated values that the record has to hold before any write to a store.
    stored: Option<generated::Generation>,
}

impl Values {
    pub(super) fn none(object: Arc<PushSecret>) -> Self {
        Self {
            object,
            secrets: Vec::new(),
            sources: Vec::new(),
            state: Value::Known,
            generation: None,
            generator: None,
            is_repeatable: false,
            recovered: BTreeSet::new(),
            template: None,
            record: None,
            stored: None,
        }
    }

    /// Reads the source and the record. It writes nothing, and runs no generator.
    pub(super) async fn load(&mut self, view: &View) -> Result<(), Error> {
        let object = self.object.clone();
        let spec = self.object.spec.clone()?;
        if let Some(reference) = &spec.selector.generator_ref {
            let resolved = generator::resolve(view, &object.meta.namespace, reference).await;
            self.generator = Some(resolved.map_err(generator_failed)?);
        } else {
            self.secrets =
                source::read(view, &object, spec.selector.secret.as_ref()).await.map_err(Error::of_source)?;
        }
        if self.lacks_source() {
            return Ok(());
        }

        let mut is_generated = self.generator.is_some();
        if let Some(template) = &spec.template {
            let texts = view.resolver.template_sources(&object.meta.namespace, Some(template)).await?;
            is_generated = is_generated || view.resolver.makes_credential(template, &texts).await;
            self.template = Some(Arc::new((template.clone(), texts)));
        }
        if is_generated || has_record(view, &object) {
            let record = Record::read(&view.api, &subject(&object)).await.map_err(Arc::new)?;
            self.record.insert(record).labels = view.own_labels(&object.meta.labels);
        }

        if is_generated {
            self.choose_generation(view);
        }
        if self.state == Value::Known { self.render(view).await } else { Ok(()) }
    }

    pub(super) fn lacks_source(&self) -> bool {
        self.generator.is_none() && self.secrets.is_empty()
    }

    /// Whether the value of `receipt` is from a source Secret in its present version. `None` if nothing shows that.
    pub(super) fn has_same_source(&self, receipt: &Receipt) -> Option<bool> {
        let then = receipt.input.as_ref().filter(|it| !it.version.is_empty() && self.generator.is_none())?;
        Some(
            self.secrets
                .iter()
                .any(|now| (&now.input.secret, &now.input.version) == (&then.secret, &then.version)),
        )
    }

    /// Chooses the generated values to push: the newest that the receipts or the record have, or new ones if those are
    /// due or a replacement was requested.
    fn choose_generation(&mut self, view: &View) {
        let object = self.object.clone();
        let now = view.clock.now();
        let fresh = object.fresh_generation(now);
        let delivered = object.ledger.generation();
        let stored = self.record.as_ref().and_then(|it| it.sections.get(&object.meta.name)?.pending.clone());
        self.stored = stored
            .filter(|it| it.writer_uid == object.meta.uid && delivered.is_none_or(|last| last.id <= it.id));

        let last = match (self.stored.as_ref().map(GenerationStamp::of_record), delivered) {
            (Some(stored), Some(delivered)) if stored.id == delivered.id => Some(stored.under(delivered)),
            (stored, delivered) => stored.or(delivered.cloned()),
        };
        self.generation = Some(GenerationStamp {
            template: fresh.template.clone(),
            ..last.as_ref().unwrap_or(&fresh).under(&fresh)
        });
        if last.map_or(fresh.replaces, |last| last.is_replaced(&object.meta.key(), &fresh, now)) {
            self.renew(view, true);
        } else if self.stored.is_none() {
            self.without_values(Value::Erased);
        }
    }

    /// Plans a new generation, which `replaces` the values that exist or only fills empty addresses.
    pub(super) fn renew(&mut self, view: &View, replaces: bool) {
        let fresh = self.object.fresh_generation(view.clock.now());
        let id = self.generation.as_ref().map_or(0, |last| last.id.saturating_add(1)).max(fresh.id);
        self.generation = Some(GenerationStamp {
            id,
            replaces: fresh.replaces || replaces && self.object.replaces(),
            ..fresh
        });
        self.without_values(Value::Upcoming);
    }

    /// Replaces the sources with a placeholder that has only the keys which the spec and the receipts name.
    fn without_values(&mut self, state: Value) {
        let object = &self.object;
        let listed = object.spec.iter().flat_map(|spec| &spec.data).map(|it| it.route.secret_key.as_str());
        let keys = listed.chain(object.ledger.current().map(Receipt::source_key));
        self.sources = vec![Source::generated(object, source::placeholder(keys).data)];
        self.state = state;
        self.recovered = BTreeSet::new();
    }

    /// Adds generated values that are no longer in the cluster, and that a store has returned for the source key `key`.
    pub(super) fn recover(&mut self, key: &str, data: SecretMap) {
        self.recovered.extend(data.keys().cloned().chain([key.to_owned()]));
        let known = &mut Arc::make_mut(&mut self.sources[0].secret).data;
        known.retain(|_, _| !key.is_empty());
        known.extend(data);
    }

    pub(super) fn value_of(&self, entry: &Entry) -> Value {
        if self.recovered.contains(&entry.route.secret_key) { Value::Recovered } else { self.state }
    }

    /// Whether the generated values are tokens, which their service can issue again whenever one is in doubt.
    pub(super) fn are_tokens(&self) -> bool {
        let expires = self.generation.as_ref().is_some_and(|it| it.expires.is_some());
        self.generator.as_ref().is_some_and(|it| Class::of(it.kind(), expires) == Class::Token)
    }

    /// Runs the generator and the template for the upcoming values, and stores the result in the record.
    pub(super) async fn generate(&mut self, view: &View, run: &mut Run) -> Result<(), Error> {
        let planned = self.generation.take().unwrap_or_default();
        let mut stored =
            generated::Generation { writer_uid: self.object.meta.uid.clone(), ..planned.to_record() };
        if let Some(generator) = &self.generator {
            let values = run.generate(generator, GENERATOR_STATE_KEY).await.map_err(generator_failed)?;
            let credential = run.credentials().and_then(|mut all| all.remove(GENERATOR_STATE_KEY));
            let source = generated::Source { generator: planned.generator, ..Default::default() };
            let class = Class::of(generator.kind(), credential.is_some());
            stored.entries.push(generated::Entry { source, class, values, credential, ..Default::default() });
        }
        self.generation =
            Some(GenerationStamp { template: planned.template, ..GenerationStamp::of_record(&stored) });
        self.stored = Some(stored);
        self.state = Value::Known;

        // A template that fails must not cost a token for each retry.
        let rendered = self.render(view).await;
        self.store(view).await.and(rendered)
    }

    /// Lets `run` continue the delivery of values from an earlier reconcile, so that completing it confirms their
    /// credential and retires older ones.
    pub(super) fn resume(&self, run: &mut Run) {
        let credential = self.stored.as_ref().and_then(|it| it.entries.first()?.credential.clone());
        match self.generator.as_ref().zip(credential) {
            Some((generator, credential)) => {
                run.continue_delivery(generator, GENERATOR_STATE_KEY, credential)
            }
            None => run.supersede(GENERATOR_STATE_KEY),
        }
    }

    /// Applies the template to each source, with the recorded results of its random calls.
    async fn render(&mut self, view: &View) -> Result<(), Error> {
        let mut sources = match self.stored.as_ref().and_then(|it| it.entries.first()) {
            Some(entry) => vec![Source::generated(&self.object, entry.values.clone())],
            None => self.secrets.clone(),
        };
        let mut is_repeatable = self.generation.is_none();
        if let Some(template) = &self.template {
            let mut draws = SecretMap::new();
            for source in &mut sources {
                // Each Secret that a selector matches gets random values of its own.
                let suffix =
                    format!("/{}", if self.object.selects_by_label() { &source.secret.name } else { "" });
                let known = self.stored.iter().flat_map(|it| &it.draws);
                let known = SecretMap::from_iter(known.filter_map(|(call, value)| {
                    Some((call.strip_suffix(&suffix)?.to_owned(), value.clone()))
                }));
                let engine =
                    view.resolver.engine.with_salt_seed(&format!("{}{suffix}", self.object.meta.uid));
                let used = source::render(engine, template, &mut source.secret, known).await?;
                draws.extend(used.into_iter().map(|(call, value)| (call + &suffix, value)));
            }
            is_repeatable &= draws.is_empty()
                && template.0.template_from.is_empty()
                && !template.0.data.values().any(|it| may_read_clock(it));
            self.stored.iter_mut().for_each(|it| it.draws.clone_from(&draws));
        }
        self.sources = sources;
        self.is_repeatable = is_repeatable;
        Ok(())
    }

    /// Saves the generated values in their record, or removes them from it. Nothing may be pushed before that.
    pub(super) async fn store(&mut self, view: &View) -> Result<(), Error> {
        let Some(record) = &mut self.record else { return Ok(()) };
        let meta = &self.object.meta;
        record.owner = Some(OwnerReference {
            api_version: PUSH_SECRETS.api_version(),
            kind: PUSH_SECRETS.kind.to_owned(),
            name: meta.name.clone(),
            uid: meta.uid.clone(),
            ..OwnerReference::default()
        });
        let section = Section { pending: self.stored.clone(), ..Section::default() };
        Ok(record.store(&view.api, &meta.name, section).await.map_err(Arc::new)?)
    }

    /// Erases the generator's values from the record after a delivery. The random calls of a template over a Secret
    /// stay, because each change of that Secret renders the template again.
    pub(super) async fn erase(&mut self, view: &View) -> Result<(), Error> {
        self.stored.take_if(|it| !it.entries.is_empty());
        self.store(view).await
    }
}

/// The key after which the record and the backups of `object` are named. It has a suffix, because an
/// ExternalSecret's target may have the same name as the PushSecret.
pub(crate) fn subject(object: &PushSecret) -> ObjectKey {
    ObjectKey::new(&object.meta.namespace, format!("{}.pushsecret", object.meta.name))
}

pub(super) fn has_record(view: &View, object: &PushSecret) -> bool {
    view.caches.secrets.get(&Record::empty(&subject(object)).key).is_some()
}

fn may_read_clock(template: &str) -> bool {
    template
        .split(|it: char| !it.is_ascii_alphanumeric())
        .any(|word| ["now", "ago", "durationRound"].contains(&word))
}

fn generator_failed(error: impl ToString) -> Error {
    Error::from(coffer_resolver::Error::new(ErrorKind::Generator, error.to_string())).of_source()
}
