//! Injects faults between an operator process and the services that it calls.

use std::sync::Arc;

use coffer_sim::random::SeededRandom;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::generators::STATES;
use crate::world::SECRETS;
use coffer_sim::api::{Fault, Location};

/// More requests than this in one step count as a loop. Further ones hang, so that the run can report it.
pub(super) const CALL_LIMIT: u64 = 3000;

/// A bug that a test plants to show that the simulation would catch it. Each is planted in the operator's
/// requests or in the responses, so that the real controllers act as if they had it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Mistake {
    /// A push over a value that the operator has written has no effect.
    DropsUpdates,
    /// The copies of replaced values are not stored.
    DropsCopies,
    /// The records of generated values are not stored.
    DropsRecords,
    /// The `requests` field is lost from every record that is written.
    ForgetsRequests,
    /// A GeneratorState names the wrong Secret as the holder of its credential.
    ForgetsHolder,
    /// A credential seems to have been replaced before any process started.
    BackdatesReplacement,
    /// Every destination seems to be empty before a push.
    SkipsInspection,
    /// The status of a PushSecret loses its receipts.
    LosesReceipts,
    /// Two stores that lead to the same backend seem to have different addresses.
    ComparesStoreNames,
}

/// The faults that are active at present, and what they have caused.
#[derive(Default)]
pub(crate) struct Faults {
    /// The number of calls that still pass before the next one kills the process.
    pub(crate) calls_until_kill: Option<u64>,
    /// The number of the current operator process. The calls of earlier ones hang without effect.
    pub(crate) process: u64,
    /// Whether the current process was killed, and needs a successor.
    pub(crate) killed: bool,
    /// The number of API requests since the scenario has last reset it.
    pub(crate) calls: u64,
    /// Whether the API server rejects every creation and update of a Secret.
    pub(crate) rejects_secrets: bool,
    /// Whether one in six calls fails or loses its response.
    pub(crate) flaky: bool,
    /// The backend that is down.
    pub(crate) outage: Option<&'static str>,
    /// Whether the operator was hindered since the scenario has last reset this, as by a lost response or a
    /// kill.
    pub(crate) disturbed: bool,
}

/// Applies the active [`Faults`] to the calls of one operator process.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) process: u64,
    pub(crate) faults: Arc<Mutex<Faults>>,
    pub(crate) random: Arc<SeededRandom>,
    pub(crate) mistake: Option<Mistake>,
}

impl Link {
    /// Chooses the fault of one call to `backend`, which is "api" for the API server.
    pub(crate) fn call(&self, backend: &str) -> Fault {
        let faults = &mut *self.faults.lock();
        if faults.killed || faults.process != self.process {
            return Fault::Hang { applied: false };
        }

        if faults.calls_until_kill == Some(0) {
            faults.killed = true;
            faults.disturbed = true;
            faults.calls_until_kill = None;
            return Fault::Hang { applied: self.random.one_in(2) };
        }
        faults.calls_until_kill = faults.calls_until_kill.map(|calls| calls - 1);

        // The known seeds depend on this draw happening during an outage too.
        let draw = self.random.below(12);
        if faults.outage == Some(backend) {
            return Fault::Reject(503);
        }
        let fault = match draw {
            0 if faults.flaky => Fault::Reject(500),
            1 if faults.flaky => Fault::LoseResponse,
            _ => return Fault::None,
        };
        faults.disturbed = true;
        fault
    }

    /// Applies the planted mistake to one API request, and chooses its fault.
    pub(crate) fn request(&self, method: &Method, location: &Location, body: &mut Json) -> Fault {
        let purpose = super::outside::purpose(body);
        match self.mistake {
            Some(Mistake::DropsCopies) if purpose == Some("replaced") => return Fault::Swallow,
            Some(Mistake::DropsRecords) if purpose == Some("generated") => return Fault::Swallow,
            Some(Mistake::ForgetsRequests) => {
                *body = body.to_string().replace("\"requests\"", "\"forgotten\"").parse().unwrap()
            }
            Some(Mistake::ForgetsHolder)
                if location.plural == STATES && body["metadata"]["annotations"].is_object() =>
            {
                body["metadata"]["annotations"]["coffer.dev/credential"] =
                    json!({"holder": {"secret": "none"}}).to_string().into();
            }
            Some(Mistake::BackdatesReplacement) => {
                if let Some(replacement) = body.pointer_mut("/metadata/annotations/coffer.dev~1replacement") {
                    *replacement = json!({"since": 0, "awaitsProcesses": false}).to_string().into();
                }
            }
            Some(Mistake::LosesReceipts) if body["status"]["syncedPushSecrets"].is_object() => {
                body["status"]["syncedPushSecrets"] = Json::Null
            }
            _ => {}
        }

        let writes_secret = location.plural == SECRETS && matches!(*method, Method::PUT | Method::POST);
        match self.call("api") {
            Fault::None if writes_secret && self.faults.lock().rejects_secrets => Fault::Reject(422),
            fault => fault,
        }
    }
}
