//! The agent's decisions: what it reports, what it writes and what it advises. They perform no I/O.

use super::proof::Metrics;
use crate::rotation::Error;
use crate::rotation::layout::{KeyId, Plan, Rule, distinct};
use crate::rotation::status::{Escrow, Evidence, NodeStatus};

/// The most keys of a node's encryption file and key history that its agent reports. Keys from before rotation was set
/// up have priority, then the newest.
const MOST_KNOWN_KEYS: usize = 200;

/// A description of a node's EncryptionConfiguration file, without its secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The hash of the file's content.
    pub hash: String,
    /// The time of the file's last change, in Unix seconds.
    pub changed_at: i64,
    /// The file's rules.
    pub rules: Vec<Rule>,
    /// The keys in the file, and in the history file that keeps the node's former keys.
    pub known: Vec<KeyId>,
}

/// The result of a request for the server's metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scrape {
    /// The server is down or overloaded.
    Unreachable,
    /// The server rejected the request, for example because the agent may not read its metrics.
    Denied,
    /// The server returned its metrics.
    Read(Metrics),
}

/// What the key manager tells a node's agent, and what the agent has reported, as read from the EtcdEncryptionConfig.
#[derive(Debug, Clone, Default)]
pub struct Orders {
    /// The changes that the manager wants in the file.
    pub plan: Plan,
    /// The names of the keys that have become the write key, according to the history in the status.
    pub promoted: Vec<String>,
    /// This node's stored report.
    pub stored: NodeStatus,
    /// The write keys of the other nodes.
    pub other_writers: Vec<KeyId>,
}

impl NodeStatus {
    /// Records the node's encryption file as it was found, and what the API server's metrics show. `challenge` is the
    /// manager's token that was read before the metrics, and repeating it proves that they are fresh.
    pub fn observe(&mut self, file: &Layout, scrape: Option<&Scrape>, challenge: &str) {
        let evidence = self.evidence.get_or_insert_default();
        if (&self.config_hash, evidence.changed_at) != (&file.hash, file.changed_at) {
            evidence.disturbances += 1;
        }

        match scrape {
            None => {}
            Some(Scrape::Unreachable) => evidence.responds = false,
            Some(Scrape::Denied) => {
                evidence.responds = false;
                evidence.served = None;
                evidence.loaded_at = None;
                self.loaded_hash.clear();
            }
            Some(Scrape::Read(metrics)) => {
                challenge.clone_into(&mut evidence.challenge);
                self.read_metrics(file, metrics);
            }
        }

        self.describe(file);
    }

    /// Works out from the server's metrics which file it runs with, and records its process.
    fn read_metrics(&mut self, file: &Layout, metrics: &Metrics) {
        let evidence = self.evidence.get_or_insert_default();
        let has_restarted = evidence.started_micros != metrics.started_micros;
        let is_same_load = match &metrics.hash {
            Some(hash) => *hash == self.loaded_hash,
            None => !has_restarted && evidence.loaded_at == metrics.loaded_at,
        };
        // A load that was seen before cannot prove another file, even if the clock has been set back since.
        let is_load_of_other_file = metrics.hash.is_none()
            && evidence.loaded_at == metrics.loaded_at
            && self.loaded_hash != file.hash;

        if !is_load_of_other_file && metrics.proves(&file.hash, file.changed_at) {
            self.loaded_hash = file.hash.clone();
            evidence.served = Some(file.rules.clone());
        } else if !metrics.has_configuration() {
            self.loaded_hash = String::new();
            evidence.served = Some(Vec::new());
        } else if metrics.hash.as_ref() == Some(&self.config_hash) {
            // The server runs with the file as the previous report described it.
            self.loaded_hash = self.config_hash.clone();
            evidence.served = Some(self.rules.clone());
        } else if !is_same_load {
            self.loaded_hash = metrics.hash.clone().unwrap_or_default();
            evidence.served = None;
        }

        evidence.disturbances += u64::from(has_restarted);
        evidence.responds = true;
        evidence.publishes_hash = metrics.hash.is_some();
        evidence.started_micros = metrics.started_micros;
        evidence.loaded_at = metrics.loaded_at;
        evidence.plugin_keys.clone_from(&metrics.plugin_keys);
        self.server.clone_from(&metrics.server);
    }

    /// Records the file after the agent has written it.
    pub fn describe(&mut self, file: &Layout) {
        self.config_hash = file.hash.clone();
        self.rules = file.rules.clone();
        self.revision = self.writers().filter_map(KeyId::revision).max().unwrap_or(0);
        self.highest_revision = file.known.iter().filter_map(KeyId::revision).max().unwrap_or(0);

        let evidence = self.evidence.get_or_insert_default();
        evidence.changed_at = file.changed_at;
        evidence.known = distinct(file.known.iter().filter(|key| key.is_local()));
        evidence.known.sort_by_key(|key| std::cmp::Reverse(key.revision().unwrap_or(u64::MAX)));
        evidence.known.truncate(MOST_KNOWN_KEYS);
    }

    /// Updates the encrypted copy of the node's keys (the escrow) in this report. `encrypt` is called only after a
    /// change.
    pub fn update_escrow(
        &mut self,
        recipients: &[String],
        encrypt: impl FnOnce(&[KeyId]) -> Result<String, Error>,
    ) -> Result<(), Error> {
        if recipients.is_empty() {
            self.escrow = None;
            return Ok(());
        }

        let keys = distinct(self.local_keys());
        let wanted = Escrow {
            recipients: recipients.to_vec(),
            config_hash: self.config_hash.clone(),
            check_values: keys.iter().map(|key| key.check_value.clone()).collect(),
            ..self.escrow.clone().unwrap_or_default()
        };
        if self.escrow.as_ref() != Some(&wanted) {
            self.escrow = Some(Escrow { data: encrypt(&keys)?, ..wanted });
        }
        Ok(())
    }

    /// Prepares the stored report for a new agent process.
    /// That process cannot decrypt the escrow to verify it, so the escrow is marked as outdated and will be replaced.
    pub(super) fn resumed(mut self) -> Self {
        if let Some(escrow) = &mut self.escrow {
            escrow.config_hash.clear();
        }
        self
    }

    /// Records that the API server runs with version `generation` of the manager's plan, if it has loaded the current
    /// file. The caller passes `None` if the file could not be written.
    pub fn conclude(&mut self, generation: Option<u64>) {
        self.loaded_generation = generation.filter(|_| self.loaded_hash == self.config_hash);
    }

    /// Applies the manager's plan to the rules of the node's encryption file, and returns the rules to write.
    pub fn next_rules(&self, orders: &Orders) -> Vec<Rule> {
        let mut plan = orders.plan.clone();
        let audited = AuditedFile::check(self, orders);
        plan.remove = audited.map(|file| file.removable(orders)).unwrap_or_default();

        // A write key that is later than the plan's is replaced only in a rollback, in which case the history
        // records its promotion. If it does not, etcd was restored, and the file keeps its write key.
        let planned = plan.write.as_ref().and_then(KeyId::revision).unwrap_or(u64::MAX);
        let is_ahead =
            |key: &KeyId| Some(planned) < key.revision() && !orders.promoted.contains(&key.to_string());
        if self.writers().any(is_ahead) {
            plan.write = None;
        }
        plan.apply(&self.rules)
    }

    /// Whether the server is known to run without an encryption configuration.
    pub(super) fn is_unconfigured(&self) -> bool {
        self.served().is_some_and(<[Rule]>::is_empty)
    }

    /// Tells the user what to do about a server that does not load `file`.
    pub fn advice(&self, file: &str) -> String {
        let is_saved = |key: &KeyId| !key.is_local() || self.knows(key);
        match self.served() {
            Some([]) => format!(
                "the API server shows no encryption configuration, so it stores plaintext; start it with \
                 --encryption-provider-config for {file}. Before 1.34, it shows one only after it has stored a Secret"
            ),
            Some(rules) if rules.iter().flat_map(|rule| &rule.keys).all(is_saved) => format!(
                "the API server has not loaded {file}; restart it, or run it with \
                 --encryption-provider-config-automatic-reload and the file's directory mounted"
            ),
            _ => format!(
                "the API server runs with another configuration than {file}, and may hold the only copy of a key. \
                 Keep it running until coffer audit, with --etcd-servers and this file as --config, decrypts every \
                 value. Otherwise put the earlier file back, or save the objects through this server"
            ),
        }
    }

    /// Like [`Self::advice`], for a file that the agent only reads. A server without a hash may already run with that
    /// file, and only the user can cause the reload that proves it.
    pub(super) fn advice_for_read_only(&self, file: &str) -> String {
        let advice = self.advice(file);
        let publishes_hash = self.evidence.as_ref().is_some_and(|evidence| evidence.publishes_hash);
        if publishes_hash || self.is_unconfigured() {
            return advice;
        }
        format!(
            "the API server publishes no hash of {file}, so only a load after the file's last change proves that it \
             runs with it. If the file's keys and providers are unchanged since the server loaded it, append an empty \
             line to it, or restart a server without automatic reload. Otherwise assume that {advice}"
        )
    }
}

/// Proof that a node's encryption file and API server have not changed since the manager decided to remove keys.
struct AuditedFile(());

impl AuditedFile {
    /// Returns the proof if neither the file nor the server has changed since the stored report.
    ///
    /// Reports and plans are written by compare-and-swap, so a stored report of the previous generation is the
    /// one on which the plan was decided.
    fn check(current: &NodeStatus, Orders { plan, stored, .. }: &Orders) -> Option<Self> {
        current.process()?;

        let source = |evidence: &Evidence| (evidence.disturbances, evidence.started_micros);
        let precedes_plan = stored.loaded_generation? + 1 == plan.generation;
        let is_same_file =
            current.config_hash == stored.config_hash && current.loaded_hash == stored.config_hash;
        let is_undisturbed = source(stored.evidence.as_ref()?) == source(current.evidence.as_ref()?);
        (precedes_plan && is_same_file && is_undisturbed).then_some(Self(()))
    }

    /// The keys that the plan removes, except those with which another node still writes.
    fn removable(self, orders: &Orders) -> Vec<KeyId> {
        orders.plan.remove.iter().filter(|key| !orders.other_writers.contains(key)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_is_asked_for_an_empty_line_only_if_the_server_needs_a_reload_as_proof() {
        let file = Layout { hash: "new".to_owned(), changed_at: 100, ..Layout::default() };
        for (metrics, needs_reload) in [
            (Metrics { loaded_at: Some(101), ..Metrics::default() }, true),
            (Metrics { hash: Some("old".to_owned()), ..Metrics::default() }, false),
            (Metrics::default(), false),
        ] {
            let mut report = NodeStatus::default();
            report.observe(&file, Some(&Scrape::Read(metrics)), "");

            let advice = report.advice_for_read_only("f");
            assert_eq!(advice.contains("append an empty line"), needs_reload, "{advice}");
            assert!(advice.ends_with(&report.advice("f")), "{advice}");
        }
    }
}
