//! `--older-than` and `--expires-within`, which turn the list into a check. Pure.

use std::time::Duration;

use coffer_inventory::list;
use coffer_trace::{Credential, Credentials, Summary};
use coffer_types::terminal::count;

use crate::exit::Exit;

/// The limits that every credential has to meet.
pub(super) struct Gate {
    pub(super) older_than: Option<Duration>,
    /// Whether a credential fails if it expires within the warning period of the report's options.
    pub(super) checks_expiry: bool,
}

impl Gate {
    /// Removes the credentials that pass from `report`, and sums up the others. Without a limit, it changes nothing.
    pub(super) fn apply(&self, report: &mut Credentials) -> Exit {
        let now = report.now;
        let mut counts = Vec::new();
        let mut tally = |test: &dyn Fn(&Credential) -> Option<bool>, failed: &str, unknown: &str| {
            let number = |result| report.credentials.iter().filter(|it| test(it) == result).count();
            counts.push(format!("{} {failed}, {} {unknown}", number(Some(true)), number(None)));
        };
        if let Some(limit) = self.older_than {
            tally(&|it| it.is_older_than(limit, now), "older", "possibly older");
        }
        if self.checks_expiry {
            tally(&Credential::is_due, "expired or expiring", "of unknown expiry");
        }
        if counts.is_empty() {
            return Exit::Done;
        }

        report.result = format!("{}: {}", count(report.credentials.len(), "credential"), counts.join(", "));
        report.summary = Summary::new(&report.result, &report.not_checked).to_string();
        report.credentials.retain(|it| self.results(it, now).any(|it| it != Some(false)));

        if report.credentials.iter().any(|it| self.results(it, now).any(|it| it == Some(true))) {
            Exit::Problem
        } else if !report.credentials.is_empty() || list::failed(&report.searched).next().is_some() {
            Exit::Undetermined
        } else {
            Exit::Done
        }
    }

    /// For each limit, whether `credential` exceeds it, or `None` if that is unknown.
    fn results(&self, credential: &Credential, now: i64) -> impl Iterator<Item = Option<bool>> {
        let age = self.older_than.map(|limit| credential.is_older_than(limit, now));
        age.into_iter().chain(self.checks_expiry.then(|| credential.is_due()))
    }
}
