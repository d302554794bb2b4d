//! Performs the steps of `coffer sync pair`.

use std::path::PathBuf;

use coffer_runtime::api::CONFIG_MAPS;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::terminal::quote;
use serde_json::{Value as Json, json};

use super::coverage::Coverage;
use super::decide::{self, PairState};
use super::secrets::SecretComparison;
use super::site::{HANDOVER, MANAGER, PAIRING, RESTART_MANAGER, Site, marker, standby_report};
use super::step::Step;
use super::{Entry, Procedure, Run, Stopped, fence, kms, pause, stores};
use crate::pair::{DATA_KEY, NO_REPORT};
use crate::rotation::ActivationPolicy;
use crate::rotation::agent::create_private;
use crate::rotation::doctor::{self, Outcome, Subject};
use crate::rotation::role::Role;
use crate::rotation::{self, ROOT_SECRET, control, generate};
use crate::sync::promotion::Promotion;
use crate::sync::{Link, Options, Plan, Rules, load_rules, plan, readability};

/// The checks of `coffer keys doctor` that must pass before a pairing is complete.
const REQUIRED: [Subject; 8] = [
    Subject::Agents,
    Subject::Manager,
    Subject::Roles,
    Subject::Roots,
    Subject::Group,
    Subject::Resources,
    Subject::Replicator,
    Subject::StandbyReport,
];

/// The approval delay of the Active until the pairing is complete.
const FIRST_KEY_DELAY: &str = "0s";

/// The user's choices for a pair.
#[derive(Default)]
pub struct PairSettings {
    /// The file that has or receives the root secret, from which both sites derive their keys. If it is empty or the
    /// Active uses a KMS, no keys are set up.
    pub root_file: PathBuf,
    /// The root secret in `root_file`, if that file exists.
    pub root: Option<SecretBytes>,
    /// The replication group of a new pair, which is an input of its key derivation; defaults to the UID of the
    /// Active's `kube-system`.
    pub group: Option<String>,
    /// The name of a cluster that may become a Standby although it is in use.
    pub demote: Option<String>,
    /// The command that starts the replicator.
    pub replicator_command: String,
}

/// Makes one site the Standby of another.
pub struct Pairing<'a> {
    active: Site,
    standby: Site,
    link: Link,
    rules: Rules,
    settings: PairSettings,
    random: &'a dyn Random,
    /// Whether the replicator needs `--prune`, because the Standby may have keys from its time as an Active.
    prunes: bool,
    /// The root secret for key derivation, if the user's file or one of the sites has it.
    root: Option<SecretBytes>,
    /// The name of the Secret in which a site stores the root secret for key derivation.
    root_secret: String,
    /// Whether the Active uses a KMS, once that is known.
    kms: Option<bool>,
    /// Whether this run has compared the sites and found that the pair works.
    verified: bool,
}

impl<'a> Pairing<'a> {
    /// Prepares the pairing. The rules in the Standby's ConfigMaps are added to `rules`.
    pub fn new(
        [active, standby]: [Site; 2],
        (link, rules): (Link, Rules),
        settings: PairSettings,
        random: &'a dyn Random,
    ) -> Self {
        Self {
            active,
            standby,
            link,
            rules,
            settings,
            random,
            prunes: false,
            root: None,
            root_secret: String::new(),
            kms: None,
            verified: false,
        }
    }

    /// Succeeds once the sites are consistent and all services work.
    ///
    /// # Errors
    /// The sites must not be paired in this direction, a request failed, or the time ran out.
    pub async fn run(mut self, run: Run<'_>) -> Result<(), Stopped> {
        run.drive(&mut self).await
    }

    fn site(&self, role: Role) -> &Site {
        if role == Role::Active { &self.active } else { &self.standby }
    }

    /// Whether the sites share keys that Coffer does not manage, so that the pairing sets up none.
    fn is_unmanaged(&self) -> bool {
        self.kms == Some(true) || self.settings.root_file.as_os_str().is_empty()
    }

    /// Reads the root secret for key derivation from the user's file and from both sites, which must agree, and returns
    /// the sites that lack it.
    async fn find_root(&mut self) -> Result<Vec<Role>, Stopped> {
        let mut root = self.settings.root.clone();
        let mut name = ROOT_SECRET.to_owned();
        let mut in_use = false;
        let mut lacking = Vec::new();
        for role in [Role::Active, Role::Standby] {
            let site = self.site(role);
            if let Some(report) = site.report().await?
                && let Some(settings) = report.deterministic
            {
                name = settings.root_secret;
                in_use |= 0 < report.revision;
            }
            match control::read_root(&site.api, &name).await? {
                None => lacking.push((role, name.clone())),
                Some(own) if *root.get_or_insert_with(|| own.clone()) == own => {}
                Some(_) => {
                    return Err(Stopped::refused(
                        format!("the {role:?}'s Secret kube-system/{name} has another root"),
                        "no root is replaced; compare the file and the sites with: coffer keys root check",
                    ));
                }
            }
        }

        if root.is_none() && in_use {
            let advice = "name its file with --root-file, or see \"Lost root\" in docs/encryption/disaster-recovery.md";
            return Err(Stopped::refused("keys are derived from a root that neither site has", advice));
        }

        self.root = root;
        self.root_secret = lacking.first().map_or(name, |(_, name)| name.clone());
        Ok(lacking.into_iter().map(|(role, _)| role).collect())
    }

    /// Saves the root secret for key derivation in the user's `--root-file`. If neither site has one, it is generated.
    fn save_root(&mut self) -> Result<(), Stopped> {
        let root = self.root.clone().map_or_else(|| generate(self.random), Ok)?;
        let file = &self.settings.root_file;
        create_private(file, &root).map_err(|error| {
            Stopped::refused(format!("cannot create {}: {error}", file.display()), "check --root-file")
        })?;
        self.settings.root = Some(root);
        Ok(())
    }

    /// Stores the root secret for key derivation on one site, unless that would store it in plaintext.
    async fn install_root(&self, role: Role) -> Result<(), Stopped> {
        let Some(root) = &self.root else { return Ok(()) };
        match control::create_root(&self.site(role).api, &self.root_secret, root).await {
            Err(error @ rotation::Error::Unencrypted) => {
                Err(Stopped::refused(format!("on the {role:?}, {error}"), rotation::Error::ENCRYPT_FIRST))
            }
            result => Ok(result?),
        }
    }

    /// Sets up derived keys on one site, with the group, dimension and root Secret of the other site if that has them.
    async fn configure(&self, role: Role) -> Result<(), Stopped> {
        let site = self.site(role);
        let other_site = if role == Role::Active { &self.standby } else { &self.active };
        let other = other_site.report().await?;
        let other_settings = other.as_ref().and_then(|report| report.deterministic.as_ref());

        let mut spec = json!({"keyStrategy": "deterministic"});
        spec["deterministic"] = match (other_settings, &self.settings.group) {
            (Some(settings), _) => json!({
                "replicationGroupID": settings.group,
                "dimension": settings.dimension,
                "rootSecretRef": {"name": settings.root_secret},
            }),
            (None, Some(group)) => json!({"replicationGroupID": group}),
            (None, None) => json!({"replicationGroupID": self.active.uid().await?}),
        };
        if role == Role::Active {
            // No Standby can report before the first derived key. `finish` takes both settings back.
            spec["deterministic"]["activationPolicy"] = json!("timed-approval");
            spec["deterministic"]["approvalDelay"] = json!(FIRST_KEY_DELAY);
        }
        if let Some(other) = other.filter(|_| role == Role::Standby)
            && site.report().await?.is_none()
        {
            spec["resources"] = json!(other.resources);
        }
        if !site.nodes.is_empty() {
            spec["nodes"] = json!(site.nodes);
        }

        Ok(control::configure(&site.api, &*self.link.clock, &spec).await.map(drop)?)
    }

    /// Adds to `entry` the commands that start what key rotation still lacks on the site: an agent next to each API
    /// server, and the key manager.
    ///
    /// `entry` is the step of the pairing as it is shown to the user.
    async fn describe_services(&self, site: &Site, entry: &mut Entry) -> Result<(), Stopped> {
        // Take the nodes' names from the status of key rotation (`report`), or else from what is known of the site.
        let report = site.report().await?;
        let known = report.iter().flat_map(|report| &report.nodes);
        // A node has the hash of its encryption file only once its agent has reported.
        let has_reported =
            |name: &str| known.clone().any(|node| node.name == name && !node.config_hash.is_empty());
        let mut names = Vec::from_iter(known.clone().map(|node| node.name.as_str()));
        if names.is_empty() {
            names.extend(site.nodes.iter().map(String::as_str));
        }

        // The kubeconfig leads to one server, and each agent must read its own.
        let (server_flag, server_note) = match names.len() {
            1 => ("", ""),
            _ => (" --apiserver-url URL", " URL is the address of its own API server."),
        };
        if names.is_empty() {
            names.push("NODE");
        }

        for name in names.into_iter().filter(|name| !has_reported(name)) {
            // A server without an agent is listed as `HOST (DETAIL)`.
            let name = quote(name.split_once(" (").map_or(name, |(host, _)| host));
            let flags = &site.flags;
            entry
                .commands
                .push(format!("coffer keys agent {flags} --node-name {name} --config FILE{server_flag}"));
            entry.notes = vec![format!(
                "Run an agent on each node. FILE is its --encryption-provider-config.{server_note}"
            )];
        }

        // A missing or outdated status means that no key manager is running.
        if report.is_none_or(|report| !report.is_current(self.link.clock.now())) {
            entry.commands.push(site.manager_command());
            // The marker ConfigMap makes the site a Standby, and a manager exits when its site's role changes.
            if site.get(&marker()).await?.is_some() {
                let note =
                    "A manager that started before the marker exits within a minute, and must be restarted.";
                entry.notes.push(note.to_owned());
            }
        }
        Ok(())
    }

    /// Adds to `entry` the plan of the copy and the command that starts the replicator. Running it approves the plan.
    async fn describe_replicator(&self, entry: &mut Entry) -> Result<(), Stopped> {
        // This call rejects flags that would copy fewer namespaces than a replicator of the first release did.
        self.coverage().await?;

        let mut options = Options::new(String::new());
        options.prune = self.prunes;
        let rules = load_rules(&self.standby.api, self.rules.clone()).await?;
        let plan = plan(&self.link, &rules, &options).await?;
        let flags = plan_flags(&plan, options.prune);

        if self.standby.facts(&*self.link.clock).await?.replicating {
            entry.notes.push("First stop the running replicator, whose copy does not apply.".to_owned());
        }
        if !flags.is_empty() || plan.needs_approval() {
            entry.notes.extend(plan.to_string().lines().map(str::to_owned));
        }
        entry.commands.push(format!("{}{flags}", self.settings.replicator_command));
        Ok(())
    }

    async fn coverage(&self) -> Result<Coverage, Stopped> {
        Coverage::read(&self.link, &self.rules, &self.standby).await
    }

    /// Compares the sites, and describes why they are not consistent.
    async fn difference(&self) -> Result<Option<String>, Stopped> {
        let coverage = self.coverage().await?;
        let found =
            SecretComparison::new(&self.link, &coverage.rules, [&self.active, &self.standby]).check().await?;
        let unstarted = (!coverage.established).then(|| "The replicator has not begun to copy.".to_owned());
        Ok(found.obstacle().or(unstarted))
    }

    /// Returns the reason why the pair does not work yet: a difference, a failed check of `coffer keys doctor`, or that
    /// the Active has no report from the Standby.
    async fn obstacle(&self) -> Result<Option<String>, Stopped> {
        if let Some(difference) = self.difference().await? {
            return Ok(Some(difference));
        }
        if self.is_unmanaged() {
            return self.missing_report().await;
        }

        let clock = &*self.link.clock;
        let (active, standby) = tokio::join!(
            doctor::Site::read(&self.active.api, clock),
            doctor::Site::read(&self.standby.api, clock)
        );
        let mut checks = doctor::evaluate_pair(&active, &standby).checks.into_iter();
        if let Some(failed) =
            checks.find(|check| REQUIRED.contains(&check.subject) && Outcome::Unknown <= check.outcome)
        {
            return Ok(Some(format!("{}; {}", failed.message, failed.fix.unwrap_or_default())));
        }

        self.missing_report().await
    }

    async fn missing_report(&self) -> Result<Option<String>, Stopped> {
        let report = self.active.get(&standby_report()).await?;
        let silent = report.is_none_or(|report| report["data"][DATA_KEY] == NO_REPORT);
        Ok(silent.then(|| "The Active has no report; add --source-kubeconfig to coffer sync run.".to_owned()))
    }

    /// Makes the Active wait for the Standby before it uses a new key, and records that the pairing is complete.
    async fn finish(&self) -> Result<(), Stopped> {
        let settings = self.active.report().await?.and_then(|report| report.deterministic);
        let mut changes = serde_json::Map::new();
        if settings.is_some_and(|settings| settings.activation_policy == ActivationPolicy::Timed) {
            changes.insert("activationPolicy".to_owned(), json!(ActivationPolicy::Ready));
        }
        if pause::config(&self.active.api).await?["spec"]["deterministic"]["approvalDelay"] == FIRST_KEY_DELAY
        {
            changes.insert("approvalDelay".to_owned(), Json::Null);
        }
        if !changes.is_empty() {
            control::configure(&self.active.api, &*self.link.clock, &json!({"deterministic": changes}))
                .await?;
        }

        // Once this record is gone, a failover to this Active is rejected instead of passing as a repeated command.
        self.active.delete(&Promotion::key(), "").await?;

        let patch = json!({"metadata": {"annotations": {PAIRING: null}}});
        self.standby.api.merge_patch::<Json>(&CONFIG_MAPS, &marker(), "", &patch, MANAGER).await?;
        Ok(())
    }
}

/// Returns the flags with which the replicator carries out `plan`, each with a leading space.
pub(super) fn plan_flags(plan: &Plan, prune: bool) -> String {
    // Users run the printed command as it is, so it must not approve a plan that results from omitted flags.
    let approves = !plan.lacks_flags() && (plan.stops || (prune && plan.needs_approval()));

    let mut flags = String::new();
    if plan.new_source.is_some() {
        flags.push_str(" --accept-new-source");
    }
    if prune {
        flags.push_str(" --prune");
    }
    if approves {
        flags.push_str(&format!(" --approve {}", plan.id));
    }
    flags
}

impl Procedure for Pairing<'_> {
    async fn steps(&mut self) -> Result<Vec<Step>, Stopped> {
        let clock = &*self.link.clock;
        let active = self.active.facts(clock).await?;
        let standby = self.standby.facts(clock).await?;
        decide::distinct(&active, &standby)?;

        let past = stores::past(&self.link, &self.rules, [&self.active, &self.standby]).await?;
        self.prunes = past.promoted || past.pruning || past.is_failback(&active, &standby);
        let mut state = PairState {
            past,
            empty: standby.marker.is_none() && self.standby.is_empty().await?,
            group: self.settings.group.clone(),
            confirmation: self.settings.demote.clone(),
            unmanaged: false,
            lacks_root_file: self.settings.root.is_none(),
            lacks_root: Vec::new(),
            abandoned_pause: pause::is_set(&self.active.api).await?,
            verified: self.verified,
        };
        // A wrong direction explains different roots, so it is reported first.
        decide::pair(&active, &standby, &state)?;

        if self.kms.is_none() {
            self.kms = kms::is_in_use(&self.link, &self.active).await?;
        }
        state.unmanaged = self.is_unmanaged();
        if !state.unmanaged {
            state.lacks_root = self.find_root().await?;
        } else if self.kms != Some(true) && (active.rotation.is_some() || standby.rotation.is_some()) {
            return Err(Stopped::refused("a site rotates its keys, so both need a root", "add --root-file"));
        }
        decide::pair(&active, &standby, &state)
    }

    async fn describe(&self, step: &Step) -> Result<Entry, Stopped> {
        let mut entry = step.entry();
        match step {
            Step::AwaitServices(role) => self.describe_services(self.site(*role), &mut entry).await?,
            Step::AwaitRole(role)
                if self.site(*role).report().await?.is_some_and(|report| report.role.is_some()) =>
            {
                entry.notes.push(RESTART_MANAGER.to_owned());
            }
            Step::AwaitReplicator => self.describe_replicator(&mut entry).await?,
            Step::Review => {
                let coverage = self.coverage().await?;
                entry.notes = coverage.omissions(&self.link).await?;
                let readability = readability::prove(&self.link, &coverage.rules, &self.standby.api).await?;
                entry.notes.extend(readability.caveat());
                if self.standby.get(&marker()).await?.is_none() {
                    entry.notes.push("The fence can take effect only once the Standby is marked.".to_owned());
                }
            }
            _ => {}
        }
        Ok(entry)
    }

    async fn predict_obstacle(&self, steps: &[Step]) -> Result<Option<String>, Stopped> {
        match steps.first() {
            Some(Step::Verify | Step::Compare) => Box::pin(self.obstacle()).await,
            Some(Step::AwaitDerivedKey) => self.active.activity().await,
            _ if steps.iter().any(|step| matches!(step, Step::Configure(_) | Step::AwaitReplicator)) => {
                Ok(None)
            }
            _ => Box::pin(self.difference()).await,
        }
    }

    async fn perform(&mut self, step: &Step) -> Result<Option<String>, Stopped> {
        match step {
            Step::Fence(role) => fence::apply(&self.site(*role).api).await?,
            Step::Mark(_) => {
                // A report from before this pairing must not approve a key.
                if self.is_unmanaged() {
                    self.active.empty_standby_report().await?;
                } else {
                    self.active.delete(&standby_report(), "").await?;
                }
                let active = self.active.uid().await?;
                let content = json!({"metadata": {"annotations": {PAIRING: active, HANDOVER: null}}});
                self.standby.put(&marker(), content).await?;
                self.standby.delete(&Promotion::key(), "").await?;
            }
            Step::Withdraw => self.standby.delete(&Promotion::key(), "").await?,
            Step::EndPause => pause::end(&self.active.api).await?,
            Step::SaveRoot => self.save_root()?,
            Step::InstallRoot(role) => self.install_root(*role).await?,
            Step::Configure(role) => self.configure(*role).await?,
            Step::AwaitServices(role) | Step::AwaitRole(role) => return self.site(*role).activity().await,
            Step::AwaitDerivedKey => return self.active.activity().await,
            Step::Resume => control::set_paused(&self.standby.api, false).await?,
            Step::Verify | Step::Compare => {
                let obstacle = Box::pin(self.obstacle()).await?;
                self.verified = obstacle.is_none();
                return Ok(obstacle);
            }
            Step::FinishPairing | Step::RecordPairing => self.finish().await?,
            _ => {}
        }
        Ok(None)
    }
}
