//! The operations of administrators and installers on a modelled site, and the check that its status stays truthful.

use coffer_keys::rotation::machine::{Concern, Wait};

use super::server::{File, Server};
use super::site::{LONGEST_WRITE, Site};

/// The age in seconds at which a report no longer counts.
const STALE_SECONDS: u64 = 300;

impl Site {
    /// Records an operation that may make values unreadable, which suspends the checks that it would violate.
    pub(super) fn disturb(&mut self) {
        self.damaged = true;
        self.disturbed_since_challenge = true;
    }

    /// A new node starts its server with an old file and no history.
    pub(super) fn join(&mut self, file: File) {
        self.disturb();
        self.servers.push(Server::boot(self.servers.len(), file, self.seconds));
    }

    /// A node gets the file and the history of an old disk.
    pub(super) fn reimage(&mut self, index: usize, image: &Server) {
        self.disturb();
        let server = &mut self.servers[index];
        server.edit(self.seconds, image.file.clone());
        server.history.clone_from(&image.history);
        server.crash_agent();
        server.restart(self.seconds, true);
    }

    /// Restarts a server. Without `with_config`, it starts without `--encryption-provider-config`.
    pub(super) fn restart(&mut self, index: usize, with_config: bool) {
        self.disturb();
        self.servers[index].restart(self.seconds, with_config);
    }

    /// etcd goes back to `backup` and the servers restart. The nodes keep their files.
    pub(super) fn restore(&mut self, backup: &Self) {
        self.state = backup.state.clone();
        self.reports = backup.reports.clone();
        self.secrets = backup.secrets.clone();
        self.bundles = backup.bundles.clone();
        self.store = backup.store.clone();
        self.promoted = backup.promoted.clone();
        self.challenge = backup.challenge.clone();
        self.request = backup.request.clone();
        self.peer = backup.peer.clone().filter(|_| backup.role == self.role);
        self.escrow_copy.clone_from(&backup.escrow_copy);
        self.in_flight.clear();
        self.version += 1;

        for index in 0..self.servers.len() {
            self.restart(index, true);
            self.servers[index].fetched = None;
        }
    }

    /// The reasons of the conditions `Deployed` and `Audited`.
    pub(super) fn concerns(&self) -> Vec<&'static str> {
        let (members, nodes) = self.members();
        let view = self.view(&nodes, &[]);
        let concerns = [self.guard.servers(&view, &members), self.guard.values(&view, &members)];
        let reason = |concern| match concern {
            Concern::Failed(problem) | Concern::Unknown(problem) => problem.reason,
        };
        concerns.into_iter().flatten().map(reason).collect()
    }

    /// On a copy of the site, lets the running agents report and the manager act.
    /// Fails if the status is then healthy although a value is unreadable.
    pub(super) fn check_status(&self) -> Result<(), String> {
        let mut site = self.clone();
        site.advance_clock(if site.servers.iter().any(|server| server.frozen) { STALE_SECONDS } else { 0 });
        let mut wait = None;
        // The second pass comes after the writes that were in flight have arrived.
        for pause in [0, LONGEST_WRITE] {
            site.advance_clock(pause);
            (0..site.servers.len()).for_each(|index| site.report(index));
            wait = site.step();
        }

        match site.unreadable() {
            Some(value) if site.concerns().is_empty() && !matches!(wait, Some(Wait::Blocked(_))) => {
                Err(format!("healthy but unreadable: {value}"))
            }
            _ => Ok(()),
        }
    }

    /// Follows the advice to supply keys, if the status gives it.
    pub(super) fn follow_advice(&mut self) {
        // `SecretsUnreadable` gives the same advice.
        let is_advised = !self.lists_secrets()
            || self.concerns().iter().any(|reason| matches!(*reason, "KeyNotShared" | "KeyMissing"));
        for server in self.servers.iter_mut().filter(|server| is_advised || server.failing) {
            server.record(self.exported.iter());
        }
    }
}
