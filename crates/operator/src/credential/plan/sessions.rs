//! What sessions mean for a rotation: which logins are watched, and what delays or holds a revocation. Pure.
//!
//! | Found | Effect |
//! |---|---|
//! | A client of a login that Coffer would revoke; `clients` says what counts as one. | It holds that generation, and stalls the rotation. |
//! | A client of a hand-made login, or of one that is kept for a time anyway. | A warning. |
//! | An open session from before, or a server that cannot be queried. | A delay of at most [`MAX_WAIT`]. |

use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Generation, RETIRE_AFTER, Rotation};
use coffer_model::annotations::sessions::Client;
use coffer_types::time::{Timestamp, rfc3339};

use super::deadline;
use super::findings::{Report, shortened};
use crate::credential::ledger::Ledger;
use crate::credential::ledger::owner::Policy;

/// The longest delay that open or unknown sessions cause. There is a limit, because a pooler can keep an idle session
/// for ever.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// The reason and the message of a warning event.
type Warning = (&'static str, String);

/// A replaced login whose sessions are watched once the search finds no holder.
#[derive(Clone, PartialEq)]
pub(crate) struct WatchedLogin {
    pub(crate) generation: u64,
    /// The name of the login's GeneratorState, or "" if Coffer has not issued it.
    pub(crate) state: String,
    /// When the login was replaced in the target.
    pub(crate) replaced: Timestamp,
    /// Whether Coffer would revoke the login now, if nothing held it.
    pub(crate) is_due: bool,
}

/// The clients that the server's sessions show for one replaced login.
#[derive(Clone, PartialEq)]
pub(crate) struct Finding {
    pub(crate) login: WatchedLogin,
    pub(crate) clients: Vec<Client>,
    pub(crate) coverage: Coverage,
}

/// Whether the watch of a server's sessions would have seen a further client of a replaced login.
#[derive(Clone, PartialEq)]
pub(crate) enum Coverage {
    /// The sessions have not been watched for `--rotation-settling-time` yet.
    Partial,
    /// The watch gets no lists of sessions, for this reason.
    Blind(String),
    /// The sessions have been watched for `--rotation-settling-time`, or say nothing about the credential.
    Complete,
}

/// What was observed about the sessions of all earlier generations.
#[derive(Default)]
pub(crate) struct SessionFacts {
    /// What each watch has found. It is empty while no watch runs.
    pub(crate) findings: Vec<Finding>,
    /// Describes the open sessions of a generation without known clients. They are counted once the searches have
    /// proven that no pod or copy holds it.
    pub(crate) open: Option<String>,
}

/// The replaced, still valid logins whose sessions are to be watched. Leaked ones are left out, because their
/// revocation waits for no session.
pub(super) fn watched_logins(record: &Rotation, ledger: &Ledger, policy: &Policy) -> Vec<WatchedLogin> {
    let Some(current) = record.current() else { return Vec::new() };
    let is_revocable = |state: &&String| {
        let has_own_record =
            ledger.records.get(*state).is_some_and(|it| !it.is_copy && it.deadline.is_none());
        has_own_record && !current.states.contains(state)
    };

    let mut logins = Vec::new();
    for earlier in record.previous().iter().filter(|it| it.fate == Fate::Kept && !policy.has_leaked(it)) {
        let replaced = deadline::replaced(record, earlier);
        let login = |state, is_due| WatchedLogin { generation: earlier.number, state, replaced, is_due };
        if earlier.states.is_empty() && !earlier.has_foreign_credential() {
            logins.push(login(String::new(), false));
        }
        let states = earlier.states.iter().filter(is_revocable);
        logins.extend(states.map(|state| login(state.clone(), earlier.kept_until.is_none())));
    }
    logins
}

/// Updates the clients of each generation from the `findings`. The clients of a login whose watch has not begun stay as
/// they are.
pub(super) fn note_clients(record: &mut Rotation, logins: &[WatchedLogin], findings: &[Finding]) {
    let was_held = is_held(record);
    for generation in &mut record.generations {
        let own = || logins.iter().filter(|it| it.generation == generation.number);
        let is_due = |state: &String| own().any(|it| it.state == *state && it.is_due);
        let stays_recorded = |client: &Client| !client.holds_revocation() || is_due(&client.state);

        for finding in findings.iter().filter(|it| own().any(|login| *login == it.login)) {
            generation.clients.retain(|it| it.state != finding.login.state);
            generation.clients.extend(finding.clients.iter().cloned());
        }
        generation.clients.retain(stays_recorded);
    }

    // When the last client has gone, the wait for the sessions that it leaves behind starts again.
    let has_hold_ended = was_held && !is_held(record);
    if let Some(current) = record.generations.last_mut().filter(|_| has_hold_ended) {
        current.sessions_deadline = None;
    }
}

/// Whether a program still logs in with a replaced generation of `record`, and so delays its revocation.
pub(super) fn is_held(record: &Rotation) -> bool {
    record.previous().iter().any(is_in_use)
}

/// Whether a program still logs in with `generation`, and so delays its revocation.
pub(crate) fn is_in_use(generation: &Generation) -> bool {
    generation.holding_clients().next().is_some()
}

/// Delays a revocation by removing the proof that nobody holds an earlier value from `report`, while a generation
/// without known clients is still being watched, or has open or unknown sessions. Returns a warning once the wait for
/// such sessions has run out.
///
/// `logins` are the replaced logins whose sessions the operator watches on their server, and `facts` has what it has
/// seen. A client is a program that still logs in with one, and delays the revocation by itself.
pub(super) fn await_sessions(
    record: &mut Rotation,
    logins: &[WatchedLogin],
    facts: &SessionFacts,
    report: &mut Report,
    now: Timestamp,
) -> Option<Warning> {
    // Without a proof, there is nothing to remove.
    report.proof.as_ref()?;
    let is_cut_over = record.current()?.cut_over;
    let is_due_without_clients = |login: &&WatchedLogin| {
        login.is_due && !record.previous().iter().any(|it| it.number == login.generation && is_in_use(it))
    };

    // Find a cause for a delay: open sessions, or else a server that does not list its sessions (`Blind`). A watch that
    // has not run for long enough (`Partial`) always removes the proof.
    let mut cause = facts.open.clone();
    for login in logins.iter().filter(is_due_without_clients) {
        let number = login.generation;
        let finding = facts.findings.iter().find(|it| it.login == *login);
        match finding.map_or(&Coverage::Partial, |it| &it.coverage) {
            Coverage::Partial if cause.is_none() => {
                report.proof = None;
                report.obstacle =
                    format!("the server is being watched for new sessions of generation {number}");
                return None;
            }
            Coverage::Partial => report.proof = None,
            // After a cut-over, the earlier credential has ended already.
            Coverage::Blind(why) if !is_cut_over => {
                cause
                    .get_or_insert_with(|| format!("the sessions of generation {number} are unknown: {why}"));
            }
            Coverage::Blind(_) | Coverage::Complete => {}
        }
    }

    // The first such cause starts a wait of at most `MAX_WAIT`, whose end is stored in the current generation. After
    // that, a proof stands.
    let cause = cause?;
    let current = record.generations.last_mut()?;
    let latest = now.checked_add(MAX_WAIT).unwrap_or(now);
    let end =
        *current.sessions_deadline.insert(current.sessions_deadline.map_or(latest, |it| it.min(latest)));
    if end <= now && report.proof.is_some() {
        return Some(("SessionsRemain", format!("the rotation continues, although {cause}")));
    }
    report.proof = None;
    report.obstacle = format!("{cause}; sessions count only until {}", rfc3339(end));
    None
}

/// Makes `record` say that the rotation waits for programs that still log in with a replaced generation. It stalls only
/// once the searches for holders have ended (`has_settled`), because a program that rereads its files may switch until
/// then.
pub(super) fn show_hold(record: &mut Rotation, has_settled: bool, findings: &[Finding]) {
    let Some(held) = record.previous().iter().find(|it| is_in_use(it)) else { return };
    let clients = Vec::from_iter(held.holding_clients());
    let blindness = findings.iter().find_map(|finding| match &finding.coverage {
        Coverage::Blind(why) if finding.login.generation == held.number => {
            Some(format!(". The server cannot be watched now: {why}"))
        }
        _ => None,
    });

    let obstacle = format!(
        "{} has logged in with generation {} although no search finds that value, so it may have saved that login. \
         Make it use the Secret's present login, or set {RETIRE_AFTER} to go on without it{}",
        describe(&clients),
        held.number,
        blindness.unwrap_or_default()
    );
    record.obstacle = shortened(&obstacle);
    record.clear = false;
    record.stuck = has_settled;
}

/// The warnings about clients that use an old login without delaying its revocation. They are reported in the step in
/// which the searches prove that no holder is left.
pub(super) fn warnings(findings: &[Finding]) -> Vec<Warning> {
    let warning = |Finding { login, clients, .. }: &Finding| {
        let outlook = match login.state.is_empty() {
            true => "Coffer does not end that login; change the client before you do",
            false => "It will hold the revocation if it still does so when that is due",
        };
        let clients = describe(&Vec::from_iter(clients));
        ("OldLoginInUse", format!("{clients} still logs in with generation {}. {outlook}", login.generation))
    };
    findings.iter().filter(|it| !it.login.is_due && !it.clients.is_empty()).map(warning).collect()
}

/// Names the client that was seen last, and counts the others.
fn describe(clients: &[&Client]) -> String {
    let latest = clients.iter().rev().min_by_key(|it| it.quiet_seconds);
    let latest = latest.map(ToString::to_string).unwrap_or_default();
    match clients.len() {
        0 | 1 => latest,
        count => format!("{latest}, like {} more,", count - 1),
    }
}
