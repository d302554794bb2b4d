//! An account with one password, which a rotation changes in place.

use async_trait::async_trait;
use coffer_model::annotations::rotation::{PAUSED, Stage};
use coffer_providers::contract::{
    Cause, CheckLogin, Claim, Generated, Generator, GeneratorCapabilities, GeneratorKind, Inspect,
    OpenSessions, Prepare, Prepared, Properties, ProviderContext, ProviderError, Relation, Revoke, SecretMap,
    Survey,
};
use coffer_providers::login::Outcome;
use serde_json::{Value as Json, json};

use super::outside::{LOGIN, Outside, SERVER, Services};
use super::site::{NAME, Site, leased, rotated};
use super::{LONG, READY};
use crate::copies::start_pod_with;
use crate::processes::PODS;
use crate::world::{ES, SECRETS, encode, seconds, with};

/// The password that the account and the target have before the first rotation.
pub(crate) const HAND_MADE: &str = "made-by-hand";
/// The Secret with a change that is under way.
pub(crate) const RECORD: &str = "db.changing";

/// The generator of the account in [`Outside::only_password`].
pub(crate) struct Account(pub(crate) Services);

fn password(values: &SecretMap) -> String {
    String::from_utf8(values["password"].expose().to_vec()).unwrap()
}

impl Account {
    pub(crate) fn kind(self) -> GeneratorKind {
        let account = std::sync::Arc::new(self);
        GeneratorKind::new(account.0.kind().name, move |_| Ok(account.clone()))
            .with_relation(|_, _| Relation::SameServer)
    }
}

#[async_trait]
impl Generator for Account {
    async fn issue(&self, _: &ProviderContext) -> Result<Generated, ProviderError> {
        Err(ProviderError::config("a password has to be prepared"))
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            prepare: Some(self),
            check_login: Some(self),
            revoke: Some(self),
            inspect: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        Properties { changes_in_place: true, account: Some("app".to_owned()), ..Properties::default() }
    }
}

#[async_trait]
impl Prepare for Account {
    async fn prepare(&self, _: &Claim, _: &ProviderContext) -> Result<Prepared, ProviderError> {
        let choose = |outside: &mut Outside, _| {
            outside.prepared += 1;
            let values =
                [("username", "app".to_owned()), ("password", format!("in-place-{:04}", outside.prepared))];
            let values = values.map(|(key, value)| (key.to_owned(), value.into()));
            Prepared::Ready(Generated::with_state(values.into(), json!(outside.prepared)))
        };
        self.0.call(SERVER, choose).await
    }

    async fn activate(&self, prepared: &Generated, _: &ProviderContext) -> Result<(), ProviderError> {
        self.0.call(SERVER, |outside, _| outside.only_password = Some(password(&prepared.data))).await?;
        let calls = self.0.outside.lock().calls_after_change.take();
        if calls.is_some() {
            self.0.link.faults.lock().calls_until_kill = calls;
        }
        Ok(())
    }
}

#[async_trait]
impl CheckLogin for Account {
    async fn check_login(&self, values: &SecretMap, _: &ProviderContext) -> Result<Outcome, ProviderError> {
        let log_in = |outside: &mut Outside, now| match outside.works(&password(values), now) {
            true => Outcome::Accepted,
            false => Outcome::Rejected("wrong password".to_owned()),
        };
        self.0.call(LOGIN, log_in).await
    }
}

#[async_trait]
impl Revoke for Account {
    async fn revoke(&self, _: &Json, _: OpenSessions, _: &ProviderContext) -> Result<(), ProviderError> {
        self.0.call(SERVER, |_, _| ()).await?;
        Err(ProviderError::config("the only password stays").caused_by(Cause::StaysValid))
    }
}

#[async_trait]
impl Inspect for Account {
    async fn survey(&self, _: &Json, _: bool, _: &ProviderContext) -> Result<Option<Survey>, ProviderError> {
        Ok(None)
    }

    async fn check_issue(&self, _: &ProviderContext) -> Result<(), ProviderError> {
        self.0.call(SERVER, |_, _| ()).await
    }
}

impl Site {
    /// Creates a site without an operator, whose two workloads log in with the hand-made password in the target.
    pub(crate) fn with_account(seed: u64) -> Self {
        let target = json!({"creationPolicy": "Merge", "template": {"data": {"token": "{{ .password }}"}}});
        let site = Self::new(with(rotated(leased("24h")), "target", target), LONG, seed, None);
        site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode(HAND_MADE)}}));
        site.outside().only_password = Some(HAND_MADE.to_owned());
        site.deploy(2);
        site
    }

    pub(crate) fn password(&self) -> String {
        self.outside().only_password.clone().unwrap()
    }

    /// Whether the target or the record of a change has the server's password.
    pub(crate) fn has_recorded_password(&self) -> bool {
        let password = self.password();
        [NAME, RECORD]
            .iter()
            .filter_map(|name| self.world.secret(name))
            .any(|data| data.values().any(|it| *it == password))
    }

    /// Whether the target and each workload have the server's password, and the rotation has finished.
    pub(crate) fn has_settled(&self) -> bool {
        let password = Some(self.password());
        let have_restarted =
            self.outside().workloads.iter().all(|it| it.running == password && it.failing.is_none());
        let is_finished = self.record().stage == Stage::Finished && self.ready() == READY;
        have_restarted
            && is_finished
            && self.services.delivered() == password
            && self.world.secret(RECORD).is_none()
    }

    async fn taken_over() -> Self {
        let mut site = Self::with_account(0);
        site.start().await;
        site.pass(60).await;
        assert!(
            site.has_settled() && site.password() != HAND_MADE,
            "{} {}",
            site.message(),
            site.record().obstacle
        );
        site
    }
}

#[tokio::test]
async fn the_password_stays_while_a_holder_could_not_get_the_next() {
    for is_copied in [false, true] {
        let mut site = Site::taken_over().await;
        let earlier = site.password();
        site.pin(!is_copied);
        site.outside().copy = is_copied.then(|| earlier.clone());
        site.rotate_and_pass(600).await;
        assert_eq!(site.password(), earlier);
        assert!(site.condition().starts_with("Stalled"), "{}", site.condition());
        assert!(
            site.message().contains(if is_copied { "ConfigMap/copy has a copy" } else { "cannot restart" }),
            "{}",
            site.message()
        );

        site.pin(false);
        site.outside().copy = None;
        site.pass(300).await;
        assert!(site.has_settled() && site.password() != earlier, "{}", site.message());
    }
}

#[tokio::test]
async fn the_password_stays_until_the_pod_of_a_corrected_copy_is_gone() {
    let mut site = Site::taken_over().await;
    let earlier = site.password();
    site.outside().copy = Some(earlier.clone());
    site.pass(10).await;
    start_pod_with(&site.world, "report", json!({"envFrom": [{"configMapRef": {"name": "copy"}}]}));
    site.rotate_and_pass(30).await;

    site.outside().copy = Some("no password".to_owned());
    site.pass(100).await;
    assert_eq!(site.password(), earlier);
    assert!(site.message().contains("ConfigMap/copy had an earlier value"), "{}", site.message());

    site.world.api.delete_object(PODS, "ns", "report");
    site.pass(100).await;
    assert_ne!(site.password(), earlier, "{}", site.message());
}

#[tokio::test]
async fn an_emergency_waits_for_no_holder() {
    let mut site = Site::taken_over().await;
    let leaked = site.password();
    site.outside().copy = Some(leaked.clone());
    site.emergency();
    site.pass(10).await;
    assert!(
        site.password() != leaked && site.services.delivered() == Some(site.password()),
        "{}",
        site.message()
    );
}

#[tokio::test]
async fn nothing_changes_unless_the_new_password_can_be_recorded_and_the_present_one_works() {
    for is_denied in [true, false] {
        let mut site = Site::taken_over().await;
        let delivered = site.services.delivered();
        site.faults().rejects_secrets = is_denied;
        if !is_denied {
            site.outside().only_password = Some("set-by-another".to_owned());
        }
        let earlier = site.password();
        site.rotate_and_pass(300).await;
        assert_eq!((site.password(), site.services.delivered()), (earlier, delivered));
        assert!(site.ready().starts_with("False"));
    }
}

#[tokio::test]
async fn an_undo_sets_the_earlier_password_again() {
    let mut site = Site::with_account(0);
    site.start().await;
    site.pass(1).await;
    assert_ne!(site.password(), HAND_MADE);
    site.undo(1);
    site.pass(300).await;
    assert!(
        site.has_settled() && site.password() == HAND_MADE,
        "{} {}",
        site.record().obstacle,
        site.world.events(NAME)
    );
    assert_eq!(site.condition(), "Ready Rotated");
}

#[tokio::test]
async fn a_rotation_after_an_undo_sets_a_new_password() {
    for seconds_after_undo in [1, 300] {
        let mut site = Site::taken_over().await;
        let earlier = (site.password(), site.record().current().unwrap().number);
        site.rotate_and_pass(1).await;
        let undone = site.password();
        site.undo(earlier.1);
        site.pass(seconds_after_undo).await;
        assert_eq!(site.password(), earlier.0);

        site.rotate_and_pass(600).await;
        assert!(site.has_settled(), "{}", site.message());
        assert!(![earlier.0, undone].contains(&site.password()), "after {seconds_after_undo} s");
    }
}

#[tokio::test]
async fn a_target_that_is_lost_after_an_undo_needs_no_further_credential() {
    let mut site = Site::taken_over().await;
    let earlier = site.record().current().unwrap().number;
    site.rotate_and_pass(1).await;
    site.undo(earlier);
    site.pass(1).await;
    let prepared = site.outside().prepared;

    site.world.api.delete_object(SECRETS, "ns", NAME);
    site.world.api.put(SECRETS, "ns", NAME, json!({}));
    site.pass(600).await;
    assert!(site.has_settled(), "{}", site.message());
    assert_eq!(site.outside().prepared, prepared);
}

#[tokio::test]
async fn a_password_that_has_ended_does_not_count_as_valid() {
    let mut site = Site::with_account(0);
    site.start().await;
    site.pass(1).await;
    let status = site.world.api.get("rotations", "ns", NAME).unwrap()["status"].take();
    assert_eq!((&status["credentials"][0]["state"], &status["valid"]), (&json!("kept"), &json!(1)));
}

#[tokio::test]
async fn a_deleted_target_stalls_the_rotation_until_it_is_created_again() {
    let site = Site::taken_over().await;
    site.world.api.delete_object(SECRETS, "ns", NAME);
    site.pass(300).await;
    assert_eq!(site.condition(), "Stalled Blocked");
    assert!(site.record().obstacle.contains("does not exist"), "{}", site.record().obstacle);

    site.world.api.put(SECRETS, "ns", NAME, json!({}));
    site.pass(300).await;
    assert!(site.has_settled(), "{} {}", site.message(), site.record().obstacle);
}

#[tokio::test]
async fn a_changed_password_is_delivered_whatever_happens_to_the_external_secret() {
    for event in ["pause", "edit", "deletion"] {
        let mut site = Site::taken_over().await;
        site.outside().calls_after_change = Some(0);
        site.rotate_and_pass(1).await;
        assert_ne!(site.services.delivered(), Some(site.password()));

        match event {
            "pause" => site.annotate(PAUSED, "true".into()),
            "edit" => {
                site.world.api.edit(ES, "ns", NAME, |it| it["spec"]["refreshInterval"] = "never".into())
            }
            _ => site.world.api.delete_object(ES, "ns", NAME),
        }
        let changed = site.password();
        site.start().await;
        site.pass(60).await;
        assert_eq!((site.password(), site.services.delivered()), (changed.clone(), Some(changed)), "{event}");
    }
}

#[tokio::test]
async fn a_stored_record_of_a_change_is_finished() {
    let progress = r#"{"generator": {"apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "Token",
        "metadata": {"name": "t", "namespace": "ns"}, "spec": {}}, "present": {}, "keys": ["token"], "annotations": [],
        "target": {"metadata": {"name": "db", "namespace": "ns"}, "data": {"token": "cmVjb3JkZWQ="}}, "isConfirmed": false}"#;
    let data =
        json!({"username": encode("app"), "password": encode("recorded"), "v1.json": encode(progress)});
    let mut site = Site::taken_over().await;
    site.outside().calls_after_change = Some(0);
    site.rotate_and_pass(1).await;
    site.world.api.edit(SECRETS, "ns", RECORD, |it| it["data"] = data);
    site.outside().only_password = Some("recorded".to_owned());

    site.start().await;
    assert!(
        site.world.events(NAME).contains("an interrupted change of the password was finished"),
        "{}",
        site.message()
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_kill_at_any_call_leaves_a_recorded_password_and_the_rotation_finishes() {
        let mut interrupted_changes = 0;
        for calls in 0.. {
            let mut site = Site::taken_over().await;
            let earlier = site.password();
            site.faults().calls_until_kill = Some(calls);
            site.rotate();
            site.world.pass(seconds(1)).await;
            if !site.faults().killed {
                break;
            }
            assert!(site.has_recorded_password(), "{calls}");
            interrupted_changes += usize::from(site.services.delivered() != Some(site.password()));

            site.start().await;
            site.pass(100).await;
            assert!(
                site.has_settled() && site.password() != earlier,
                "{calls}: {} {}",
                site.message(),
                site.record().obstacle
            );
        }
        assert!(0 < interrupted_changes);
    }
}

#[tokio::test]
async fn the_template_can_acknowledge_that_a_hand_made_password_has_no_hidden_copy() {
    let mut site = Site::with_account(0);
    site.is_isolated = true;
    site.start().await;
    site.pass(300).await;
    assert_eq!(site.password(), HAND_MADE);

    site.world.api.edit(ES, "ns", NAME, |object| {
        let annotations = &mut object["spec"]["target"]["template"]["metadata"]["annotations"];
        annotations["coffer.dev/acknowledged-holders"] = "Cluster/db, Key/token".into();
    });
    site.pass(300).await;
    assert_ne!(site.password(), HAND_MADE, "{}", site.message());
}
