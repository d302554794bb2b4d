//! What administrators and installers do to a modelled site, and what its status must then admit.

use coffer_keys::rotation::machine::{Concern, Wait};

use super::server::{File, Server};
use super::site::{LONGEST_WRITE, Site};

/// A report of this age no longer counts.
const SILENCE: u64 = 300;

impl Site {
    pub(super) fn disturb(&mut self) {
        (self.damaged, self.disturbed_since_challenge) = (true, true);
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

    pub(super) fn restart(&mut self, index: usize, flag: bool) {
        self.disturb();
        self.servers[index].restart(self.seconds, flag);
    }

    /// etcd goes back to `backup` and the servers restart. The nodes keep their files.
    pub(super) fn restore(&mut self, backup: &Self) {
        let Self { state, reports, secrets, bundles, store, promoted, challenge, request, .. } =
            backup.clone();
        (self.state, self.reports, self.secrets, self.bundles) = (state, reports, secrets, bundles);
        (self.store, self.promoted, self.challenge, self.request) = (store, promoted, challenge, request);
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
            other => panic!("{other:?}"),
        };
        concerns.into_iter().flatten().map(reason).collect()
    }

    /// Lets the running agents and the manager look once. A healthy status must then be true.
    pub(super) fn check_status(&self) -> Result<(), String> {
        let mut site = self.clone();
        site.pass(if site.servers.iter().any(|server| server.frozen) { SILENCE } else { 0 });
        let mut wait = None;
        // The second look follows the writes that were in flight.
        for pause in [0, LONGEST_WRITE] {
            site.pass(pause);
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
        let asked = !self.lists_secrets()
            || self.concerns().iter().any(|reason| matches!(*reason, "KeyNotShared" | "KeyMissing"));
        for server in self.servers.iter_mut().filter(|server| asked || server.failing) {
            server.record(self.exported.iter());
        }
    }
}
