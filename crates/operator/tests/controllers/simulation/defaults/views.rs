//! Compares what the commands say about the token's holders with the truth.

use std::sync::Arc;

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::verdict::Verdict;
use coffer_restart::{Action, Request};
use coffer_runtime::api::ObjectKey;
use coffer_trace::holders::forecast::Forecast;
use coffer_trace::holders::searching;
use coffer_trace::{Options, Value, gather, locate};

use super::holders::{Holder, Way};
use super::{Run, Setting, TOKEN};
use crate::copies::MIRRORS;

impl Run {
    pub(super) async fn check_views(&self) -> Result<(), String> {
        let Some(current) = self.value(TOKEN) else { return Ok(()) };
        self.check_trace(&current).await?;
        self.check_restart(&current).await?;
        self.check_locations(&current).await?;
        self.check_forecast(&current).await
    }

    fn options(&self) -> Options {
        Options::new(Arc::new(self.world.clock.clone()))
    }

    /// The holders of a token, with their names.
    fn token_holders(&self) -> impl Iterator<Item = (&String, &Holder)> {
        self.holders.0.iter().filter(|(_, it)| it.secret == TOKEN && it.way.holds())
    }

    /// Fails if the trace of a rotation calls a process current that has an earlier token, or stale that has the current
    /// one, or if a plain trace says nothing about a pod with an earlier token.
    async fn check_trace(&self, current: &str) -> Result<(), String> {
        let client = self.world.api.client("person");
        let secrets = [TOKEN.to_owned()];
        let plain = gather::report(&client, "ns", &secrets, &self.options()).await.unwrap();
        let thorough = searching(self.options(), TOKEN, false);
        let thorough = gather::report(&client, "ns", &secrets, &thorough).await.unwrap();

        for (name, Holder { way, value, .. }) in self.token_holders() {
            let wrong = if value == current { Verdict::Stale } else { Verdict::Current };
            if thorough.items[0].consumers.iter().any(|it| it.pod == *name && it.verdict == wrong) {
                return Err(format!("the trace calls {name} ({way:?}) {wrong:?}"));
            }
            let is_stale = value != current && matches!(way, Way::Direct(_) | Way::Key(_));
            if is_stale && plain.items[0].findings.is_empty() {
                return Err(format!("a plain trace finds no problem with {name} ({way:?})"));
            }
        }
        Ok(())
    }

    /// Fails if a dry run of `coffer restart` skips a process with an earlier token, or wants one restarted that has the
    /// current one.
    async fn check_restart(&self, current: &str) -> Result<(), String> {
        let inputs = Some(vec![Input::new(InputKind::Secret, TOKEN)]);
        let request = Request { namespace: "ns".to_owned(), inputs, dry_run: true, ..Request::default() };
        let mut options = coffer_restart::Options::new(Arc::new(self.world.clock.clone()));
        options.file_reads = FileReads::Once;
        let client = self.world.api.client("person");
        let reports = coffer_restart::roll(&client, &request, &options, &mut |_| {}).await.unwrap();

        for (name, Holder { way, value, .. }) in self.token_holders() {
            let mut steps = reports.items.iter().flat_map(|it| &it.workloads);
            let action = steps.find(|it| it.name == format!("Pod/{name}")).map(|it| it.action);
            let is_right = match action {
                Some(Action::Unknown) => true,
                Some(Action::NotNeeded) | None => value == current,
                Some(_) => value != current,
            };
            if matches!(way, Way::Direct(_) | Way::Key(_)) && !is_right {
                return Err(format!("a restart of {name} ({way:?}) is {action:?}"));
            }
        }
        Ok(())
    }

    /// Fails if the search for a leaked value omits a copy of the current token, or a workload that will get it.
    async fn check_locations(&self, current: &str) -> Result<(), String> {
        let values = Value::from_file(current.as_bytes()).unwrap();
        let found = locate(&self.world.api.client("person"), "ns", &values, &self.options()).await;

        for (name, Holder { secret, way, value, copy, .. }) in &self.holders.0 {
            let is_expected = match way {
                Way::Copy(..) => copy.as_ref().unwrap_or(value) == current,
                Way::Direct(_) | Way::IdleCronJob => *secret == TOKEN,
                _ => false,
            };
            let mut named = found.locations.iter().flat_map(|it| it.workloads.iter().chain([&it.object]));
            if is_expected && !named.any(|it| it.ends_with(&format!("/{name}"))) {
                return Err(format!("the search for the value omits {name} ({way:?})"));
            }
        }
        Ok(())
    }

    /// Fails if the search of `setup` and of a dry run omits a holder of the current token, or says that the operator
    /// would not wait for it.
    async fn check_forecast(&self, current: &str) -> Result<(), String> {
        let client = self.world.api.client("person");
        let options = searching(self.options(), TOKEN, false);
        let is_isolated = self.setting == Setting::Isolated;
        let forecast =
            Forecast::find(&client, &ObjectKey::new("ns", TOKEN), options, is_isolated).await.unwrap();

        for (name, Holder { way, value, copy, .. }) in self.token_holders() {
            let expected = match way {
                Way::Mirror(_) => format!("{MIRRORS}:Secret/{TOKEN}"),
                _ => format!("/{name}"),
            };
            let is_named = forecast.holders.iter().any(|it| it.ends_with(&expected));
            if copy.as_ref().unwrap_or(value) == current && !is_named {
                return Err(format!("the forecast omits {name} ({way:?}): {:?}", forecast.holders));
            }
        }
        match forecast.not_awaited.first() {
            Some(holder) => Err(format!("the forecast says that the operator does not wait for {holder}")),
            None => Ok(()),
        }
    }
}
