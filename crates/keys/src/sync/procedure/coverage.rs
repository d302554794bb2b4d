//! What the replicator copies. Its rules can differ from those of the command.

use super::Stopped;
use super::site::Site;
use crate::sync::check::{jobs_left_out, left_out};
use crate::sync::footing::Footing;
use crate::sync::rule_maps::add_maps;
use crate::sync::{Link, Rules, load_rules};

/// The rules with which the procedures compare the sites.
pub(super) struct Coverage {
    pub(super) rules: Rules,
    /// Whether the Standby's checkpoint applies to this Active.
    pub(super) established: bool,
    /// Whether the rules are the command's, because the first release wrote that checkpoint.
    assumed: bool,
}

impl Coverage {
    /// The command's rules, `own`, apply only if no replicator has recorded its flags.
    pub(super) async fn read(link: &Link, own: &Rules, standby: &Site) -> Result<Self, Stopped> {
        let footing = Footing::read(link, own, false).await?;
        let established = footing.established.is_some();
        if let Some(scope) = footing.established.and_then(|pair| pair.scope) {
            // The replicator may have rejected the ConfigMaps as they are now, or may not have read them.
            let own = add_maps(&standby.api, scope.flags()).await?;
            return Ok(Self {
                rules: Footing::read(link, &own, false).await?.rules,
                established,
                assumed: false,
            });
        }
        if established && let Some(status) = standby.marker_status().await? {
            require_namespaces(own, &status.local_namespaces)?;
        }
        let own = load_rules(&standby.api, own.clone()).await?;
        Ok(Self { rules: Footing::read(link, &own, false).await?.rules, established, assumed: established })
    }

    pub(super) async fn lacks_jobs(&self, link: &Link) -> Result<bool, Stopped> {
        Ok(0 < jobs_left_out(link, &self.rules).await?)
    }

    /// What the Standby does not receive.
    pub(super) async fn omissions(&self, link: &Link) -> Result<Vec<String>, Stopped> {
        let local = self.rules.local_namespaces().join(", ");
        let mut notes = vec![format!("Namespaces that are not replicated: {local}")];
        notes.extend(left_out(link, &self.rules).await?);
        notes.extend(self.assumed.then(|| {
            "The replicator is of an earlier release and records no rules; give this command its --rules-dir."
                .to_owned()
        }));
        Ok(notes)
    }
}

/// Refuses rules that skip a namespace which is not among the replicator's `local` ones.
pub(super) fn require_namespaces(own: &Rules, local: &[String]) -> Result<(), Stopped> {
    own.local_namespaces().iter().find(|name| !local.contains(name)).map_or(Ok(()), |name| {
        Err(Stopped::refused(
            format!("the replicator copies the namespace {name:?}, which this command would not compare"),
            "repeat the command with the replicator's --local-namespaces and --rules-dir",
        ))
    })
}
