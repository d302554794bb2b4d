//! Evaluates the escrow of a cluster without rotation.

use super::{Finding, Site, known, warning};
use crate::escrow::lease::{NodeEscrow, STALE_AFTER};
use crate::rotation::layout::{distinct, names};

/// Checks that backups of etcd contain the encryption keys. Each node's agent keeps them in a Lease, encrypted to age
/// recipients (the escrow), and confirms regularly that this copy is current.
///
/// Returns the evidence that the check has passed, or else the first concern.
pub(super) fn check(site: &Site) -> Finding {
    // `known` ends the check as unknown if the Leases could not be read.
    let escrows = known(&site.escrows)?;
    if escrows.is_empty() {
        return Err(warning(
            "there is no escrow, so a backup is readable only with a copy of the encryption file",
            "give each agent, or coffer up, an --escrow-recipient; if one has it, see its log",
        ));
    }

    let (current, stale): (Vec<_>, Vec<_>) =
        escrows.iter().partition(|escrow| escrow.is_confirmed_within(STALE_AFTER, site.now));
    if current.is_empty() {
        return Err(warning(
            "no agent has confirmed the escrow in the last 5 minutes, so it may lack a newer key",
            "check that the agents run with an --escrow-recipient, and see their logs",
        ));
    }

    // The Lease of a node that has left is kept for its former keys, so a stale escrow is no problem as long as
    // there is a current one for each running server.
    let covers_servers = site.running_servers.as_ref().is_ok_and(|count| (1..=current.len()).contains(count));
    if !stale.is_empty() && !covers_servers {
        let nodes: Vec<&str> = stale.iter().map(|escrow| escrow.node.as_str()).collect();
        let nodes = nodes.join(", ").replace(char::is_control, " ");
        return Err(warning(
            format!(
                "the escrow of {nodes} was not confirmed in the last 5 minutes, so it may lack a newer key"
            ),
            "unless these nodes have left, check that their agents run with an --escrow-recipient",
        ));
    }

    // An older part of the escrow can still hold a current key for a recipient that was removed.
    let exposed = distinct(current.iter().flat_map(|escrow| escrow.record.keys_of_former_recipients()));
    if !exposed.is_empty() {
        return Err(warning(
            format!("a former recipient can still read {} in new backups", names(&exposed))
                .replace(char::is_control, " "),
            "if that identity has leaked, replace these keys and remove them from the file",
        ));
    }
    if current.iter().any(|escrow| escrow.record.is_encrypted()) {
        return Err(warning(
            "the file encrypts the Leases that hold the escrow, so backups need a copy, which the doctor cannot see",
            "coffer up and coffer keys run --etcd-servers write it; test a backup with: coffer keys recover --dry-run",
        ));
    }

    Ok(describe(&current, site))
}

/// Describes a working key escrow: the nodes, the recipients who can decrypt it, and the KMS plugins that backups also
/// need.
fn describe(current: &[&NodeEscrow], site: &Site) -> String {
    let recipients = distinct(current.iter().flat_map(|escrow| &escrow.record.current.recipients)).join(", ");
    let nodes: Vec<&str> = current.iter().map(|escrow| escrow.node.as_str()).collect();
    let mut message = format!("the keys of {} are escrowed to {recipients}", nodes.join(", "));
    if let Some(oldest) = current.iter().filter_map(|escrow| escrow.confirmed_at).min() {
        // The age is shown, because an agent that has stopped since then is noticed only after `STALE_AFTER`.
        message += &format!(", as of {}s ago", site.now.duration_since(oldest).as_secs().max(0));
    }

    let keys = current.iter().flat_map(|escrow| &escrow.record.rules).flat_map(|rule| &rule.keys);
    let plugins = distinct(keys.filter(|key| key.is_kms()));
    if !plugins.is_empty() {
        message += &format!("; backups also need {}", names(&plugins));
    }
    message.replace(char::is_control, " ")
}
