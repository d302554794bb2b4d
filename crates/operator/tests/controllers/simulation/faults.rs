//! What goes wrong between one operator process and the rest of the world.

use std::sync::Arc;

use coffer_sim::random::SeededRandom;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::api::{Fault, Place};
use crate::generators::STATES;
use crate::world::SECRETS;

/// More requests in one step are a loop. They get no response, so that the run can report it.
pub(super) const CALL_LIMIT: u64 = 3000;

/// Each is planted at the operator's boundary, so that the real controllers act as if they had it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Mistake {
    DropsUpdates,
    DropsCopies,
    DropsRecords,
    ForgetsRequests,
    ForgetsHolder,
    SkipsInspection,
    LosesReceipts,
    ComparesStoreNames,
}

#[derive(Default)]
pub(crate) struct Weather {
    /// The number of calls after which the process is killed.
    pub(crate) fuse: Option<u64>,
    /// Counts the processes. The calls of earlier ones have no effect.
    pub(crate) process: u64,
    pub(crate) killed: bool,
    /// The requests since this was last cleared.
    pub(crate) calls: u64,
    pub(crate) rejects_secrets: bool,
    pub(crate) flaky: bool,
    /// The backend that is down.
    pub(crate) outage: Option<&'static str>,
    /// Whether a call failed or a process died since this was last cleared.
    pub(crate) disturbed: bool,
}

/// The connections of one process.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) process: u64,
    pub(crate) weather: Arc<Mutex<Weather>>,
    pub(crate) random: Arc<SeededRandom>,
    pub(crate) mistake: Option<Mistake>,
}

impl Link {
    /// The fate of one call to `backend`, or to the API server.
    pub(crate) fn call(&self, backend: &str) -> Fault {
        let weather = &mut *self.weather.lock();
        let fault = match &mut weather.fuse {
            _ if weather.killed || weather.process != self.process => return Fault::Hang { applied: false },
            Some(0) => {
                (weather.killed, weather.fuse) = (true, None);
                Fault::Hang { applied: self.random.one_in(2) }
            }
            fuse => {
                *fuse = fuse.map(|calls| calls - 1);
                match self.random.below(12) {
                    _ if weather.outage == Some(backend) => return Fault::Reject(503),
                    0 if weather.flaky => Fault::Reject(500),
                    1 if weather.flaky => Fault::LoseResponse,
                    _ => return Fault::None,
                }
            }
        };
        weather.disturbed = true;
        fault
    }

    pub(crate) fn request(&self, method: &Method, place: &Place, body: &mut Json) -> Fault {
        let purpose = super::outside::purpose(body);
        match self.mistake {
            Some(Mistake::DropsCopies) if purpose == Some("replaced") => return Fault::Swallow,
            Some(Mistake::DropsRecords) if purpose == Some("generated") => return Fault::Swallow,
            Some(Mistake::ForgetsRequests) => {
                *body = body.to_string().replace("\"requests\"", "\"forgotten\"").parse().unwrap()
            }
            Some(Mistake::ForgetsHolder)
                if place.0 == STATES && body["metadata"]["annotations"].is_object() =>
            {
                body["metadata"]["annotations"]["coffer.dev/credential"] =
                    json!({"holder": {"secret": "none"}}).to_string().into();
            }
            Some(Mistake::LosesReceipts) if body["status"]["syncedPushSecrets"].is_object() => {
                body["status"]["syncedPushSecrets"] = Json::Null
            }
            _ => {}
        }
        let writes_secret = place.0 == SECRETS && matches!(*method, Method::PUT | Method::POST);
        match self.call("api") {
            Fault::None if writes_secret && self.weather.lock().rejects_secrets => Fault::Reject(422),
            fault => fault,
        }
    }
}
