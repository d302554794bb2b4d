//! What asks for another write under an interval of 0. Any other would revert a value that was rotated in its store.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_model::eso::push_secret::{Entry, Spec};
use coffer_model::hash::json_hash;
use coffer_providers::contract::{Found, SourceSecret};
use coffer_runtime::events::Severity;
use serde_json::{Value as Json, json};

use super::batch::{Incomplete, batches};
use super::ledger::{Location, Record};
use super::ownership::{Standing, differs};
use super::remote::Remote;
use super::seed::Unversioned;
use super::survey::Survey;
use super::sync::{Attempt, Item, ItemId};
use super::{PushSecret, interval, seed};
use crate::object::{ADOPT, FORCE_SYNC, Meta, is_bookkeeping};
use crate::stamp::Stamp;

/// The settings of a recipe that matches no others.
pub(super) const UNKNOWN_SETTINGS: &str = "-";

/// A recipe with the requests of `recipe`, and settings that match no others.
pub(super) fn without_settings(recipe: &str) -> String {
    Stamp::text(UNKNOWN_SETTINGS, Stamp(recipe).requests())
}

/// Digests that leave out labels, the annotations of deployment tools and the deletion policy.
#[derive(Clone)]
pub(super) struct Once {
    /// Present if the interval is 0.
    request: Option<String>,
    /// The [`Stamp`] of the settings that shape all values, and of each annotation that asks for an overwrite.
    recipe: String,
    /// Whether a text in another object affects the values.
    reads_texts: bool,
}

/// What has been edited since a value was written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edit {
    None,
    /// The entry's metadata, or the name of its source. The value may be the same.
    Surroundings,
    /// The template or the source key, so that an earlier source may no longer show what was written.
    Value,
}

impl Once {
    /// `spec` was decoded from `json`.
    pub(super) fn of(meta: &Meta, spec: &Spec, json: &Json) -> Option<Self> {
        let (mut annotations, mut fields) = (meta.annotations.clone(), json.as_object()?.clone());
        annotations.retain(|name, _| !is_bookkeeping(name));
        let digest = |json: Json| json_hash(&json)[..8].to_owned();
        fields.remove("deletionPolicy");
        let request = (interval(spec) == Ok(Duration::ZERO)).then(|| digest(json!([annotations, fields])));
        fields.retain(|name, _| {
            !["data", "refreshInterval", "secretStoreRefs", "selector"].contains(&name.as_str())
        });
        let forces = |(name, value): &(&String, &String)| {
            FORCE_SYNC.contains(&name.as_str()) || *name == ADOPT && *value == "true"
        };
        let forcing = annotations.iter().filter(forces);
        let recipe = Stamp::text(&digest(json!(fields)), forcing.map(|it| digest(json!(it))));
        let reads_texts = spec.template.as_ref().is_some_and(|template| template.sources().next().is_some());
        Some(Self { request, recipe, reads_texts })
    }
}

impl PushSecret {
    /// Changes with each edit that asks for a push.
    pub(super) fn request(&self) -> Option<&String> {
        self.once.as_ref()?.request.as_ref()
    }

    /// What a receipt keeps for [`Survey::edit_since`], even with an interval, because an edit can stop that.
    pub(super) fn receipt_recipe(&self) -> Option<&String> {
        Some(&self.once.as_ref().filter(|_| self.origin.is_none())?.recipe)
    }

    /// [`Self::receipt_recipe`] under an interval of 0.
    pub(super) fn recipe(&self) -> Option<&String> {
        self.request().and(self.receipt_recipe())
    }

    /// Whether a periodic push has rendered the value of `record` with the present template, and nobody has asked
    /// for another since.
    pub(super) fn has_rendered(&self, record: &Record) -> bool {
        let recipes = self.once.as_ref().zip(record.recipe.as_ref());
        record.origin.is_none()
            && self.spec.as_ref().is_ok_and(|spec| spec.selector.secret.is_some())
            && recipes.is_some_and(|(now, then)| Stamp(&now.recipe).is_covered_by(Stamp(then)))
    }

    /// Whether no edit since the last complete push asks for another.
    pub(super) fn has_pushed_request(&self) -> bool {
        let mut current = self.ledger.records().filter(|it| !it.stale).peekable();
        self.request().is_some()
            && !self.status.synced_resource_version.is_empty()
            && current.peek().is_some()
            && current.all(|it| it.request.as_ref() == self.request())
    }
}

/// Why a value that exists is not written again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    /// The write would be the last one again.
    Repeated,
    /// The write could revert a rotation.
    Rotated,
    /// Another property of its remote secret is kept for that reason, and the two may belong together.
    Paired,
}

/// What [`Survey::find_rotated`] has read about the values that stay. A value that is to
/// be written is read again, because that proof has to be from under the lock.
pub(super) type Staying = BTreeMap<ItemId, (Kept, Option<Found>)>;

impl Survey<'_> {
    /// Notes the remote secrets among `items` that keep a property which may have been rotated.
    pub(super) async fn find_rotated(&mut self, remote: &Remote, items: &[Item<'_>]) -> Result<(), String> {
        (self.rotated, self.staying) = (Incomplete::default(), Staying::new());
        let mut result = Ok(());
        let groups =
            batches(items, true).into_iter().filter(|it| 1 < it.len() && self.object.recipe().is_some());
        for item @ Item { source, write, location } in Vec::from_iter(groups.flatten()) {
            let known = self.ledger.best(location).filter(|_| write.check_key().is_ok());
            let Some(known) = known.filter(|it| self.edit_since(it, &write.entry, source).is_some()) else {
                continue;
            };
            let kept = self.read_kept(remote, item, known).await;
            if !matches!(kept, Ok(None | Some((Kept::Repeated, _)))) {
                self.rotated.add(&source.name, location);
            }
            result = result.and(kept.map(|kept| self.staying.extend(kept.map(|it| (item.id(), it)))));
        }
        result
    }

    /// [`Self::keeping`] after a new read, with what that has found.
    async fn read_kept(
        &self,
        remote: &Remote,
        item: &Item<'_>,
        known: &Record,
    ) -> Result<Option<(Kept, Option<Found>)>, String> {
        let Item { source, write, location } = item;
        let found = remote.look(source, write).await?;
        Ok(self
            .keeping(remote, (source, &write.entry, location), known, found)
            .await?
            .map(|kept| (kept, found)))
    }

    /// Why the value that is `known` at `location` stays, if it does. `found` is `None` if it may not be read.
    ///
    /// An edit of the source is no proof against a rotation, because it may be of a label or another key.
    pub(super) async fn keeping(
        &self,
        remote: &Remote,
        (source, entry, location): (&SourceSecret, &Entry, &Location),
        known: &Record,
        found: Option<Found>,
    ) -> Result<Option<Kept>, String> {
        let Some(edit) = self.edit_since(known, entry, source) else { return Ok(None) };
        let is_repeated = edit == Edit::None && self.has_read(known, source);
        let is_unchanged = match found {
            Some(found) if !differs(found) && found != Found::Unknown => {
                return Ok((edit == Edit::None && found != Found::Absent).then_some(Kept::Repeated));
            }
            // Another store may have another account.
            _ if is_repeated && (found.is_some() || known.store == remote.id) => {
                return Ok(Some(Kept::Repeated));
            }
            None | Some(Found::Unknown) => false,
            Some(_) => seed::is_unchanged(self, remote, known, edit == Edit::Value).await?,
        };
        let paired = self.rotated.withholds(&source.name, location).then_some(Kept::Paired);
        Ok(if is_unchanged { paired } else { Some(Kept::Rotated) })
    }

    /// The receipt `known` while a write with other settings replaces its value. It matches no settings, so that an
    /// undone edit does not hide a write whose result was lost.
    pub(super) fn unsettled(&self, known: &Record, entry: &Entry, source: &SourceSecret) -> Option<Record> {
        self.edit_since(known, entry, source).filter(|it| *it == Edit::Value)?;
        Some(Record { recipe: Some(without_settings(known.recipe.as_ref()?)), ..known.clone() })
    }

    /// `None` unless `record` permits a write of `entry`, and nobody has asked to overwrite its value since.
    fn edit_since(&self, record: &Record, entry: &Entry, source: &SourceSecret) -> Option<Edit> {
        let (then, now) = (Stamp(record.recipe.as_ref()?), Stamp(self.object.recipe()?));
        let has_settings = now.has_settings_of(then) && !self.object.once.as_ref()?.reads_texts;
        if now.has_request_since(then) || record.standing < Standing::Legacy {
            return None;
        }
        let [old_key, new_key] = [&record.entry, entry].map(|it| &it.route.secret_key);
        // A whole Secret has each key under its own name.
        let is_part = old_key.is_empty() && *new_key == entry.route.remote_ref.property;
        let is_same =
            record.entry == *entry && record.restated.is_none() && record.source() == Some(&source.name);
        Some(match has_settings && (old_key == new_key || is_part) {
            true if is_same => Edit::None,
            true => Edit::Surroundings,
            false => Edit::Value,
        })
    }
}

impl Attempt<'_> {
    /// Whether the value that is `known` at the address of `wanted` stays under an interval of 0.
    pub(super) async fn keeps(
        &mut self,
        remote: &Remote,
        item @ Item { source, write, location }: &Item<'_>,
        known: &Record,
        wanted: &Record,
    ) -> Result<bool, String> {
        if self.survey.edit_since(known, &write.entry, source).is_none() {
            return Ok(false);
        }
        let kept = match self.survey.staying.remove(&item.id()) {
            None => self.survey.read_kept(remote, item, known).await?,
            kept => kept,
        };
        let Some((kept, found)) = kept else { return Ok(false) };
        let why = match kept {
            Kept::Repeated => None,
            Kept::Rotated => Some("which"),
            Kept::Paired => Some("because another property"),
        };
        if let Some(why) = why {
            let message = format!(
                "did not write {}, {why} may have been rotated in the store; to overwrite it, change the annotation force-sync",
                location.address
            );
            self.controller.event(&self.survey.object.meta, Severity::Warning, "ValueKept", &message);
            self.has_kept = true;
        }
        let mut kept = Record { stale: false, ..known.clone() };
        // Another store, spelling or entry leads to the same value.
        if known.key() != wanted.key() {
            (kept.store, kept.store_version) = (remote.id.clone(), Some(remote.store_version.clone()));
            kept.entry.route.remote_ref = write.entry.route.remote_ref.clone();
        }
        if known.location != wanted.location {
            (kept.location, kept.entry) = (wanted.location.clone(), write.entry.clone());
        }
        let is_equal = matches!(found, Some(Found::Equal | Found::Marked { equal: true }));
        // This may be the retry of a push that has failed to read the identity.
        if is_equal && kept.identity.is_none() {
            kept.identity = remote.written_identity(&write.entry).await?;
        }
        // The receipt of a periodic push may have no version, and would then cover a later rotation.
        if kept.version.is_none() && kept.standing.is_receipt() && remote.compares() {
            kept.version = Some(String::new());
            self.unversioned.extend(is_equal.then(|| Unversioned {
                item: item.id(),
                record: kept.clone(),
                earlier: None,
            }));
        }
        self.survey.ledger.put(kept);
        Ok(true)
    }
}
