//! Determines what the replicator copies, because its rules can differ from those that a command was given.

use super::Stopped;
use super::site::Site;
use crate::sync::check::{jobs_left_out, left_out};
use crate::sync::evidence::PairEvidence;
use crate::sync::rule_maps::add_maps;
use crate::sync::{Link, Rules, load_rules};

/// The replication rules with which `coffer sync pair` and `failover` compare the sites.
pub(super) struct Coverage {
    pub(super) rules: Rules,
    /// Whether the Standby is a proven replica of this Active.
    pub(super) established: bool,
    /// Whether the command's rules are used in place of the replicator's, because Coffer's first release recorded none.
    assumed: bool,
}

impl Coverage {
    /// Reads the replicator's rules. The command's rules, `own`, apply only if no replicator has recorded its flags.
    pub(super) async fn read(link: &Link, own: &Rules, standby: &Site) -> Result<Self, Stopped> {
        let evidence = PairEvidence::read(link, own, false).await?;
        let established = evidence.established.is_some();

        if let Some(scope) = evidence.established.and_then(|pair| pair.scope) {
            // The replicator may have rejected the ConfigMaps as they are now, or may not have read them.
            let own = add_maps(&standby.api, scope.flags()).await?;
            return Ok(Self {
                rules: PairEvidence::read(link, &own, false).await?.rules,
                established,
                assumed: false,
            });
        }

        if established && let Some(status) = standby.marker_status().await? {
            require_namespaces(own, &status.local_namespaces)?;
        }
        let own = load_rules(&standby.api, own.clone()).await?;
        Ok(Self {
            rules: PairEvidence::read(link, &own, false).await?.rules,
            established,
            assumed: established,
        })
    }

    /// Whether the Active has Jobs or CronJobs that are not replicated, because the Standby lacks the admission policy
    /// that would keep them from running there.
    pub(super) async fn lacks_jobs(&self, link: &Link) -> Result<bool, Stopped> {
        Ok(0 < jobs_left_out(link, &self.rules).await?)
    }

    /// Describes what the Standby does not receive, one sentence for each omission.
    pub(super) async fn omissions(&self, link: &Link) -> Result<Vec<String>, Stopped> {
        let local = self.rules.local_namespaces().join(", ");
        let mut notes = vec![format!("Namespaces that are not replicated: {local}")];
        notes.extend(left_out(link, &self.rules).await?);
        if self.assumed {
            let note = "The replicator is of an earlier release and records no rules; give this command its --rules-dir.";
            notes.push(note.to_owned());
        }
        Ok(notes)
    }
}

/// Rejects the command's rules if they skip a namespace that the replicator copies. `local` lists those it skips.
pub(super) fn require_namespaces(own: &Rules, local: &[String]) -> Result<(), Stopped> {
    let Some(name) = own.local_namespaces().iter().find(|name| !local.contains(name)) else { return Ok(()) };
    Err(Stopped::refused(
        format!("the replicator copies the namespace {name:?}, which this command would not compare"),
        "repeat the command with the replicator's --local-namespaces and --rules-dir",
    ))
}
