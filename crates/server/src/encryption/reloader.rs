//! Watches the configuration file, and performs the actions of the state machine in
//! [`coffer_config::encryption::reload`].

use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::reload::{
    Action, Event, HEALTH_POLL, Phase, content_hash, health_limit, next_look, step,
};
use coffer_config::encryption::{Reload, Transformers};
use coffer_types::SecretBytes;
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use super::{ConfigFile, Encryption, InUse, Loader, OnDisk};
use crate::kms::Plugins;

/// The delay between the notification that a watched file has changed and reading it, so that a writer that takes
/// several steps can finish.
pub const SETTLE: Duration = Duration::from_millis(100);

/// A last check of a reloaded encryption configuration, such as that it still decrypts the stored data. It runs once
/// the KMS plugins are healthy, and an error rejects the reload.
pub type Vet = Box<dyn Fn(Arc<Transformers>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Reloads the encryption configuration when its file changes, or reports that the file differs.
pub struct Reloader {
    /// Builds a configuration from new content of the file.
    pub loader: Loader,
    /// The configuration file that is watched.
    pub file: Arc<dyn ConfigFile>,
    /// The current configuration, which a reload replaces.
    pub encryption: Arc<Encryption>,
    /// Installs new transformers for all resources.
    pub swap: Box<dyn Fn(Arc<Transformers>) + Send + Sync>,
    /// An optional last check of a reloaded configuration, which can reject it.
    pub vet: Option<Vet>,
}

/// The data that the steps of one reload attempt pass to each other.
#[derive(Default)]
struct Attempt {
    bytes: Option<SecretBytes>,
    new: Option<InUse>,
    /// The error of the step that failed, or "".
    why: String,
}

impl Reloader {
    /// Checks the file after each change and periodically, until the future is dropped. That also closes the replaced
    /// configurations that were kept open for calls in flight.
    pub async fn run(self) {
        let mut failures = 0_u32;
        let mut closing = JoinSet::new();
        loop {
            let succeeded = self.attempt_reload(&mut closing).await;
            failures = if succeeded { 0 } else { failures.saturating_add(1) };
            while closing.try_join_next().is_some() {}
            let clock = self.loader.clock();
            tokio::select! {
                () = clock.sleep(next_look(failures)) => {}
                () = self.file.changed() => clock.sleep(SETTLE).await,
            }
        }
    }

    /// Reads the file and, if it has changed, reloads it or reports the difference. Returns false if a reload was
    /// attempted and failed. `closing` receives the task that later closes the replaced configuration.
    async fn attempt_reload(&self, closing: &mut JoinSet<()>) -> bool {
        let mut phase = Phase::Waiting;
        let mut attempt = Attempt::default();
        let mut failed = false;

        let mut event = self.read(&mut attempt).await;
        loop {
            let (next, actions) = step(self.loader.reload(), phase, event);
            phase = next;
            let mut next_event = None;
            for action in actions {
                failed |= *action == Action::CountFailure;
                next_event = self.act(*action, &mut attempt, closing).await.or(next_event);
            }
            match next_event {
                Some(next) => event = next,
                None => return !failed,
            }
        }
    }

    async fn read(&self, attempt: &mut Attempt) -> Event {
        match self.file.read().await {
            Ok(bytes) => {
                let same = content_hash(bytes.expose()) == self.encryption.current().hash();
                attempt.bytes = Some(bytes);
                if same { Event::SameFile } else { Event::OtherFile }
            }
            Err(error) => {
                let file = self.loader.file();
                attempt.why =
                    format!("error reading encryption provider configuration file {file:?}: {error}");
                Event::Unread
            }
        }
    }

    /// Performs one step of a reload, such as building, checking or installing the new configuration. Returns the event
    /// that decides the next step, if any.
    async fn act(&self, action: Action, attempt: &mut Attempt, closing: &mut JoinSet<()>) -> Option<Event> {
        match action {
            Action::Build => return Some(self.build(attempt).await),
            Action::Check => return Some(self.check(attempt).await),
            Action::Swap => self.replace(attempt.new.take()?, closing),
            Action::Close => drop(attempt.new.take()),
            Action::CountSuccess => self.encryption.count(true),
            Action::CountFailure => self.encryption.count(false),
            Action::Agrees => {
                self.encryption.note_on_disk(OnDisk::InUse);
            }
            Action::Differs => self.report_difference(std::mem::take(&mut attempt.why)),
        }
        None
    }

    async fn build(&self, attempt: &mut Attempt) -> Event {
        let bytes = attempt.bytes.take().unwrap_or_default();
        match self.loader.load(bytes.expose()).await {
            Ok(new) => {
                attempt.new = Some(new);
                Event::Built
            }
            Err(error) => {
                attempt.why = error.to_string();
                Event::Refused
            }
        }
    }

    /// Checks the health of the new configuration's KMS plugins, and then runs the caller's own check, [`Self::vet`].
    async fn check(&self, attempt: &mut Attempt) -> Event {
        let Some(new) = &attempt.new else { return Event::Unwell };
        let result = match self.await_healthy_plugins(new).await {
            Ok(()) => match &self.vet {
                Some(vet) => vet(new.transformers()).await,
                None => Ok(()),
            },
            unhealthy => unhealthy,
        };
        match result {
            Ok(()) => Event::Well,
            Err(error) => {
                attempt.why = error;
                Event::Unwell
            }
        }
    }

    /// Probes the new configuration's plugins until they are healthy or the time limit passes.
    async fn await_healthy_plugins(&self, new: &InUse) -> Result<(), String> {
        let (Some(check), Some(plugins)) = (new.plugins_check(), &new.plugins) else { return Ok(()) };
        let clock = self.loader.clock();
        let limit = health_limit(plugins.close_grace_period());

        let mut last = String::new();
        let probing = async {
            while let Err(error) = check.check().await {
                last = error;
                clock.sleep(HEALTH_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = probing => return Ok(()),
            () = clock.sleep(limit) => {}
        }
        Err(format!(
            "health check for new transformers failed, polling error context deadline exceeded: {last}"
        ))
    }

    /// Puts `new` into use, and keeps the old configuration's KMS plugins connected until calls in flight can have
    /// finished.
    fn replace(&self, new: InUse, closing: &mut JoinSet<()>) {
        let new = Arc::new(new);
        (self.swap)(new.transformers());
        tracing::info!(
            file = self.loader.file(),
            hash = new.hash(),
            "a new encryption configuration is in use"
        );

        let old = self.encryption.replace(new);
        let grace = old.plugins.as_ref().map(Plugins::close_grace_period).unwrap_or_default();
        let grace = self.loader.clock().sleep(grace);
        // Reads and writes that began before may still need its plugins.
        closing.spawn(async move {
            grace.await;
            drop(old);
        });
    }

    fn report_difference(&self, why: String) {
        let file = self.loader.file();
        let reloaded = self.loader.reload() == Reload::Automatic;
        let why = if why.is_empty() { "the file was changed".to_owned() } else { why };
        let is_new = self.encryption.note_on_disk(OnDisk::Other { why: why.clone() });
        match (is_new, reloaded) {
            // A failure that recurs at every attempt is logged prominently only the first time.
            (false, _) => tracing::debug!(file, error = why, "error processing encryption config file"),
            (true, true) => tracing::error!(file, error = why, "error processing encryption config file"),
            (true, false) => tracing::warn!(
                file,
                error = why,
                "the encryption configuration on disk is not the one that is in use, and automatic reload is off: a server that starts with this file may be unable to decrypt new writes"
            ),
        }
    }
}
