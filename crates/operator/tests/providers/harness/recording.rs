//! The requests that External Secrets sent to a mock, and the mock's responses.
//!
//! Replaying them shows that a mock still responds to External Secrets as it did in the live comparison.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_sim::mocks::{Exchange, Request};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Scenario;

/// All that External Secrets has sent to the mock of one scenario, and what came of it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Recording {
    calls: Vec<Call>,
    /// The number of calls before the rotation.
    rotation: Option<usize>,
    /// The mock's secrets after the last call.
    state: Json,
}

/// One request, with the status of the mock's response.
#[derive(Serialize, Deserialize)]
struct Call {
    method: String,
    host: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    /// In base64.
    body: String,
    connection: u64,
    status: u16,
}

impl Recording {
    pub(super) fn new(exchanges: Vec<Exchange>, rotation: Option<usize>, state: Json) -> Self {
        Self { calls: exchanges.into_iter().map(Call::new).collect(), rotation, state }
    }

    pub(crate) fn load(scenario: &Scenario) -> Result<Self, String> {
        let file = std::fs::File::open(path(scenario)).map_err(|error| format!("no recording: {error}"))?;
        let mut json = Vec::new();
        GzDecoder::new(file).read_to_end(&mut json).unwrap();
        Ok(serde_json::from_slice(&json).unwrap())
    }

    pub(super) fn save(&self, scenario: &Scenario) {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&serde_json::to_vec(self).unwrap()).unwrap();
        std::fs::write(path(scenario), encoder.finish().unwrap()).unwrap();
    }

    /// Sends the calls to a new mock, and returns the first difference.
    pub(crate) fn replay(&self, scenario: &Scenario) -> Result<(), String> {
        if self.calls.is_empty() {
            return Err("there are no requests".to_owned());
        }

        let mut service = (scenario.service)();
        for position in 0..=self.calls.len() {
            if self.rotation == Some(position) {
                service.rotate();
            }
            let Some(call) = self.calls.get(position) else { break };
            let request = call.request();
            let status = service.mock_mut().respond(&request).map(|response| response.status);
            if status != Some(call.status) {
                return Err(format!("{}: {status:?} instead of {}", request.line(), call.status));
            }
        }

        match service.mock().state() {
            state if state == self.state => Ok(()),
            state => Err(format!("the mock holds {state} instead of {}", self.state)),
        }
    }
}

impl Call {
    fn new(Exchange { request, status, .. }: Exchange) -> Self {
        let Request { method, host, path, query, headers, body, connection, .. } = request;
        let headers =
            headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        let headers = headers.collect();
        let body = BASE64_STANDARD.encode(body);
        Self { method, host, path, query, headers, body, connection, status }
    }

    fn request(&self) -> Request {
        let mut request = Request { connection: self.connection, ..Request::default() };
        (request.method, request.host) = (self.method.clone(), self.host.clone());
        (request.path, request.query) = (self.path.clone(), self.query.clone());
        request.body = BASE64_STANDARD.decode(&self.body).unwrap();
        for (name, value) in &self.headers {
            request.headers.append(name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap());
        }
        request
    }
}

fn path(scenario: &Scenario) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/providers/recordings/{}.json.gz", scenario.name))
}
