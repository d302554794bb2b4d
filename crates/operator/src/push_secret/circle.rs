//! Keeps a push from undoing a change in the store that an ExternalSecret is about to bring to the source.
//! Otherwise that one would read the old value back, and nothing would show the loss.

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::eso::push_secret::{Entry, UpdatePolicy, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_providers::contract::{RemoteRef, SourceSecret};
use coffer_resolver::spec::{ExternalSecret, Source, Spec};

use super::entries::Write;
use super::ledger::{Location, Record};
use super::ownership::{Rules, Standing, differs};
use super::remote::Remote;
use super::survey::Survey;
use crate::external_secret::own_source::finds_name;
use crate::object::ADOPT;

/// An entry of an ExternalSecret that may read what an entry of the PushSecret writes.
struct Read {
    store: StoreKey,
    key: String,
    /// Whether the pushed value is the one that it has read, unless the Secret was edited since.
    is_verbatim: bool,
}

/// Why `write` may not replace the value at `location`, for which `known` is the strongest record.
pub(super) async fn obstacle(
    survey: &mut Survey<'_>,
    remote: &Remote,
    (source, write): (&SourceSecret, &Write<'_>),
    (location, known, rules): (&Location, Option<&Record>, Rules),
) -> Result<Option<String>, String> {
    let object = survey.object;
    let overwrites = rules.policy == UpdatePolicy::Replace && !rules.keeps && !rules.adopt;
    let Some(known) = known.filter(|known| overwrites && Standing::Skipped < known.standing) else {
        return Ok(None);
    };
    let is_unchanged = known.input.as_ref() == Some(&survey.input(source))
        || known.entry == write.entry && survey.is_value_of(known, source);
    let is_as_written = || {
        object.spec.as_ref().is_ok_and(|spec| spec.template.is_none())
            && source.annotations.get(HASH_ANNOTATION) == Some(&hash::data_hash(&source.data))
    };
    for writer in survey.writers_of(&source.name) {
        for read in writer.spec.iter().flat_map(|spec| reads(&writer, spec, &write.entry)).collect::<Vec<_>>()
        {
            if (is_unchanged || read.is_verbatim && is_as_written())
                && leads_to(survey, &read, &write.entry, location).await.unwrap_or(is_unchanged)
            {
                let found = remote.inspect(source, write).await?;
                return Ok(differs(found).then(|| message(location, &writer)));
            }
        }
    }
    Ok(None)
}

fn message(location: &Location, writer: &ExternalSecret) -> String {
    format!(
        "{} has a value that ExternalSecret {} has not read, and the push would undo it; wait for its refresh, or \
         overwrite the value with the annotation {ADOPT}: \"true\"",
        location.address, writer.key.name
    )
}

/// The entries of `spec` whose key and property resemble those of `entry`. Two stores may differ by a prefix.
fn reads(writer: &ExternalSecret, spec: &Spec, entry: &Entry) -> Vec<Read> {
    let (secret_key, to) = (entry.route.secret_key.as_str(), &entry.route.remote_ref);
    let resembles = |RemoteRef { remote, property }: &RemoteRef| {
        let is_pinned = remote.version.parse::<u64>().is_ok();
        (remote.key.ends_with(&to.remote_key) || to.remote_key.ends_with(&remote.key))
            && (property.is_empty() || to.property.is_empty() || *property == to.property)
            && !remote.metadata
            && !is_pinned
    };
    let is_plain =
        spec.target.template.as_ref().is_none_or(|it| it.data.is_empty() && it.template_from.is_empty());
    let mut found = Vec::new();
    for data in spec.data.iter().filter(|data| resembles(&data.remote)) {
        let is_verbatim = *data.secret_key == *secret_key && data.remote.property == to.property;
        found.push((data.store.as_deref(), data.remote.remote.key.clone(), is_verbatim));
    }
    for from in &spec.data_from {
        match &from.source {
            Source::Extract(read) if resembles(read) => {
                let is_alone = spec.data.is_empty() && spec.data_from.len() == 1 && from.rewrites.is_empty();
                // The whole Secret has no keys of others, or the entry is for one member.
                let is_same = match secret_key {
                    "" => read.property == to.property && !spec.target.creation.keeps_foreign_keys(),
                    key => read.property.is_empty() && key == to.property,
                };
                found.push((from.store.as_ref(), read.remote.key.clone(), is_alone && is_same));
            }
            Source::Find(find) if finds_name(find, &to.remote_key) => {
                found.push((from.store.as_ref(), to.remote_key.clone(), false));
            }
            _ => {}
        }
    }
    let reads = found.into_iter().filter_map(|(store, key, is_verbatim)| {
        let store = store.or(spec.store.as_ref())?.key(&writer.key.namespace);
        Some(Read { store, key, is_verbatim: is_verbatim && is_plain })
    });
    reads.collect()
}

/// Whether `read` is of the remote secret at `location`. `None` if its store cannot tell.
async fn leads_to(survey: &mut Survey<'_>, read: &Read, entry: &Entry, location: &Location) -> Option<bool> {
    let store = survey.view.store(&read.store)?;
    if survey.view.resolver.connections.provider(&store).ok()?.0.key() != location.provider {
        return Some(false);
    }
    let mut entry = entry.with_metadata(None);
    entry.route.remote_ref.remote_key.clone_from(&read.key);
    let remote = survey.open(&store_id(&read.store)).await.ok()?;
    Some(remote.locate(&entry).await.ok()?.overlaps(location))
}
