//! `coffer refresh`.

use coffer_model::annotations::rotation::FORCE_SYNC;
use coffer_model::eso::Condition;
use coffer_operator::rotation_requests::request::{self, Pending};
use coffer_types::terminal::printable;
use coffer_types::time::Clock as _;

use super::advice;
use super::flags::Refresh;
use super::subject::{POLL_INTERVAL, Subject};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::{put, say};

/// Requests a refresh of an ExternalSecret, and waits until the operator has synced it.
pub(crate) async fn run(global: &Global, flags: &Refresh) -> Result<Exit, Failure> {
    let subject = Subject::find(global, &flags.target, "refresh").await?;
    request::refreshable(&subject.object).map_err(|refusal| advice::refusal(&subject, &refusal))?;
    subject.require_active().await?;
    subject.request_refresh().await?;

    let key = &subject.object.key;
    // Poll until the ExternalSecret has synced. `obstacle` is the last reason for waiting. Each new one is printed,
    // unless it is routine, which means that every refresh has it.
    let mut obstacle = Pending::Sync;
    let wait = async {
        loop {
            subject.clock.sleep(POLL_INTERVAL).await;
            let current = subject.current().await?;
            // The request is the annotation `FORCE_SYNC`, so fail if that is gone. Removing it requests nothing, so a
            // sync after that may have kept the generated values.
            if !current.annotations.contains_key(FORCE_SYNC) {
                return Err(Failure::problem(format!(
                    "somebody has removed the annotation {FORCE_SYNC} of ExternalSecret {key}, so it may not have been refreshed"
                )));
            }
            // Also keep waiting while the status names the same sync as before the request. A tool that puts the
            // annotation's earlier value back would make that old status look current.
            let is_undone = current.status.synced == subject.object.status.synced;
            let why = Pending::of_sync(&current).or(is_undone.then_some(Pending::Sync));
            let Some(why) = why else { return Ok::<_, Failure>(current) };
            if std::mem::replace(&mut obstacle, why) != obstacle && !obstacle.is_routine() {
                say(&printable(&format!("coffer: waiting: {obstacle}")));
            }
        }
    };
    let synced = tokio::select! {
        result = wait => result?,
        () = subject.clock.sleep(flags.timeout) => {
            return Err(Failure::timed_out(format!("ExternalSecret {key} has not synced after {:?}", flags.timeout))
                .next(format!(
                    "the request stays, and the operator keeps trying; for the cause of a failure, see the events in `kubectl describe -n {} externalsecret {}`",
                    key.namespace, key.name
                )));
        }
    };

    // Fail if the sync wrote nothing. ESO also reports Ready if it has deleted the target, or has none to merge into.
    if let Some(ready) =
        Condition::ready(&synced.status.conditions).filter(|it| !it.reason.ends_with("Synced"))
    {
        return Err(Failure::problem(printable(&format!(
            "ExternalSecret {key} has written nothing: {}",
            ready.message
        ))));
    }
    put(&format!("ExternalSecret {key} has synced.\n"))?;
    Ok(Exit::Done)
}
