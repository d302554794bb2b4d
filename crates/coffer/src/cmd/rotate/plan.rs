//! What a rotation would do, and the checks before its request.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations;
use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::refresh::Record;
use coffer_model::annotations::rotation::{self, Generation, RETIRE, Rotation, WHEN_UNUSED};
use coffer_model::eso::Condition;
use coffer_model::secret::SecretMap;
use coffer_operator::rotation_requests::{NotRestorable, Scope};
use coffer_operator::rotation_status::unrevocable_sources;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_trace::text::printable;
use coffer_trace::{Verdict, Waived, gather};
use coffer_types::time::Clock as _;
use serde::Serialize;

use super::subject::Subject;
use super::untested::{self, Untested};
use crate::cli::Global;
use crate::cmd::operator::presence;
use crate::cmd::trace;
use crate::exit::Failure;

const AT_THE_SOURCE: &str = "rotate without --emergency, and revoke the old value at its source";

/// The report of a dry run.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plan {
    pub(crate) target: String,
    /// Whether the ExternalSecret lacks `coffer.dev/retire`.
    pub(crate) adds_annotation: bool,
    /// `KIND/NAME` of the generators that run.
    pub(crate) generators: Vec<String>,
    pub(crate) reads_stores: bool,
    /// The generation that an undo restores.
    pub(crate) restores: Option<u64>,
    /// The GeneratorStates of the credentials that get revoked.
    pub(crate) revokes: BTreeSet<String>,
    /// Those of them that the operator has yet to create.
    #[serde(skip)]
    pub(crate) unrecorded: Vec<String>,
    /// The holders that may have an older lease from before the annotation, and the restored GeneratorStates.
    pub(crate) unrevocable: Vec<String>,
    /// The generators and leases whose values are replaced, but not revoked.
    pub(crate) not_revoked: Vec<String>,
    /// The data of the target.
    #[serde(skip)]
    pub(super) values: SecretMap,
    /// Whether the generation that an undo restores is from another spec, which the next refresh would not use.
    #[serde(skip)]
    pub(crate) has_other_spec: bool,
    pub(crate) emergency: bool,
    /// Whoever has a present value. It is filled only for a dry run or an emergency.
    pub(crate) holders: Vec<String>,
    pub(crate) not_checked: Vec<String>,
    /// Why a kind cannot be searched, by the acknowledgement that waives it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unsearched: BTreeMap<String, String>,
    /// In a dry run, those of the holders that isolation hides from the operator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_awaited: Vec<String>,
    /// Present if no login check covers the new values.
    pub(crate) untested: Option<Untested>,
}

impl Plan {
    /// Fails if a refresh could not be a rotation.
    pub(super) async fn for_rotation(
        subject: &Subject,
        record: Option<&Rotation>,
        emergency: bool,
    ) -> Result<Self, Failure> {
        let (spec, object) = (subject.refreshable()?, &subject.object);
        if spec.target.manifest.is_some() || spec.target.creation == CreationPolicy::None {
            return Err(Failure::problem(format!("ExternalSecret {} writes no Secret", object.key)));
        }
        let failure = Condition::ready(&object.status.conditions).filter(|it| !it.holds());
        let cause = failure
            .map(|it| printable(&format!(". Its sync has failed: {}", it.message)))
            .unwrap_or_default();
        let target = subject.secret(&object.target()).await?.ok_or_else(|| {
            Failure::problem(format!(
                "Secret {} does not exist, so there is nothing to rotate{cause}",
                object.target()
            ))
        })?;
        // Its countdown would pass for a new value.
        if ["ttl", "last_vault_rotation"].iter().all(|key| target.data.contains_key(*key)) {
            return Err(Failure::problem(format!(
                "Secret {} has a static role, whose password a refresh does not change",
                object.target()
            ))
            .next(
                "keep only username and password with a template, and rotate the role at its server first",
            ));
        }
        if spec.has_generators() && record.is_none() && Record::of(&target, &object.key.name).is_none() {
            let message = format!(
                "Coffer's operator has not written Secret {}, and no other would keep its present values{cause}",
                object.target()
            );
            return Err(Failure::problem(message)
                .next("if Coffer's operator runs now, try again after its next refresh"));
        }
        let credentials = Credentials::of(&target.metadata, &object.key.name).unwrap_or_default();
        let Scope { revokes, unrevocable, .. } = match emergency {
            true => Scope::of_emergency(object, &credentials, record, &subject.states().await?)
                .map_err(|why| Failure::problem(why).next(AT_THE_SOURCE))?,
            false => Scope::of_rotation(&credentials, record),
        };
        Ok(Self {
            target: object.target().name,
            adds_annotation: !is_annotated(object),
            generators: spec.generators().map(|(_, it)| format!("{}/{}", it.kind, it.name)).collect(),
            reads_stores: spec.reads_stores(),
            revokes,
            unrevocable,
            not_revoked: unrevocable_sources(spec, &credentials),
            untested: (!untested::has_check(object, spec, &target)).then(Untested::default),
            values: target.data,
            unrecorded: credentials
                .entries
                .into_values()
                .filter(|it| it.lease.is_some())
                .map(|it| it.state)
                .collect(),
            emergency,
            ..Self::default()
        })
    }

    /// Fails if no earlier generation can be restored, or a person has to choose one.
    pub(super) fn for_undo(
        subject: &Subject,
        record: &Rotation,
        wanted: Option<u64>,
    ) -> Result<Self, Failure> {
        if !is_annotated(&subject.object) && !record.leaving {
            return Err(Failure::problem(
                "without its annotation, the operator restarts nothing for this ExternalSecret",
            )
            .next(format!("annotate it with {RETIRE}={WHEN_UNUSED} first")));
        }
        let (restored, Scope { revokes, .. }) =
            Scope::of_undo(record, wanted, subject.clock.now()).map_err(|why| match why {
                NotRestorable::NoneLeft if record.synced != subject.object.status.synced => {
                    Failure::problem("the operator has not recorded the last refresh yet")
                        .next("repeat the command")
                }
                NotRestorable::Ambiguous { .. } => Failure::problem(why).next(format!(
                    "choose one with: {}",
                    subject.rotate("--undo --wait --to-generation NUMBER")
                )),
                _ => Failure::problem(why).next(format!("see: {}", subject.rotate("--status"))),
            })?;
        Ok(Self {
            target: record.target.clone(),
            reads_stores: subject.object.spec.as_deref().is_ok_and(|spec| spec.reads_stores()),
            restores: Some(restored.number),
            has_other_spec: has_other_spec(&subject.object, restored),
            revokes,
            ..Self::default()
        })
    }

    pub(super) async fn find_holders(&mut self, global: &Global, subject: &Subject) -> Result<(), Failure> {
        if let Some(untested) = self.untested.as_mut().filter(|_| subject.is_dry_run) {
            *untested = Untested::find(global, subject).await;
        }
        let rereads_files = rotation::rereads_files(&subject.object.annotations);
        let options = coffer_holders::searching(trace::defaults(global), &self.target, rereads_files);
        let names = std::slice::from_ref(&self.target);
        let traces =
            gather::report(&subject.server.client, &subject.object.key.namespace, names, &options).await;
        for trace in traces.map_err(|error| trace::failed(&subject.server, &error))?.items {
            self.holders.extend(coffer_holders::holders(&trace, |_| true));
            if !self.unrecorded.is_empty() {
                let unchecked = coffer_holders::holders(&trace, |_| false);
                let behind = coffer_holders::holders(&trace, |verdict| verdict != Verdict::Current);
                self.unrevocable.extend(behind.into_iter().filter(|it| !unchecked.contains(it)));
            }
            // A user who may list little says nothing about the operator's search.
            let unsearched =
                coffer_holders::failed_lists(&trace).filter(|(it, _)| it.subject != Waived::ForbiddenLists);
            self.unsearched.extend(unsearched.map(|(waiver, cause)| (waiver.name.clone(), cause.to_owned())));
            let incomplete = trace.life.searched.iter().filter(|it| it.is_incomplete());
            self.not_checked.extend(BTreeSet::from_iter(incomplete.map(|it| it.resource.to_owned())));
        }
        if subject.is_dry_run {
            self.find_hidden_holders(global, subject, rereads_files).await?;
        }
        Ok(())
    }

    /// Repeats the search as the operator would make it, if that isolates the namespace.
    async fn find_hidden_holders(
        &mut self,
        global: &Global,
        subject: &Subject,
        rereads_files: bool,
    ) -> Result<(), Failure> {
        let namespace = &subject.object.key.namespace;
        match presence::is_isolated(&subject.api, namespace, &subject.clock).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(_) => {
                self.not_checked.push("whether the namespace is isolated".to_owned());
                return Ok(());
            }
        }
        let mut options = coffer_holders::searching(trace::defaults(global), &self.target, rereads_files);
        options.isolation = Some(coffer_trace::Isolation::new(namespace));
        let names = std::slice::from_ref(&self.target);
        let traces = gather::report(&subject.server.client, namespace, names, &options).await;
        let traces = traces.map_err(|error| trace::failed(&subject.server, &error))?.items;
        let seen = BTreeSet::from_iter(traces.iter().flat_map(|it| coffer_holders::holders(it, |_| true)));
        self.not_awaited = self.holders.iter().filter(|it| !seen.contains(*it)).cloned().collect();
        Ok(())
    }
}

fn has_other_spec(object: &ExternalSecret, generation: &Generation) -> bool {
    let text = generation.annotations.get(&annotations::provenance(&object.key.name));
    let record = text.and_then(|text| serde_json::from_str::<Record>(text).ok());
    let digest = object.spec.as_deref().ok().and_then(|spec| spec.digest.as_deref());
    record.zip(digest).is_some_and(|(record, digest)| record.spec != digest)
}

fn is_annotated(object: &ExternalSecret) -> bool {
    object.annotations.get(RETIRE).is_some_and(|value| value == WHEN_UNUSED)
}
