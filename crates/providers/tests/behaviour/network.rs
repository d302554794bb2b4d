//! A network that reaches only loopback, records requests and injects faults in front of any server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, ErrorKind, Network, Options, Proxies, SystemNetwork, Transport, TransportError};
use coffer_runtime::clock::SystemClock;
use coffer_sim::mocks::Response;
use parking_lot::Mutex;

pub(crate) type Request = http::Request<Vec<u8>>;
type Handler = Arc<dyn Fn(Request) -> Response + Send + Sync>;

/// What a request gets instead of reaching its server.
pub(crate) type Fault = Result<Response, TransportError>;

/// Requests and what they got.
pub(crate) type Tape = Vec<(Request, Fault)>;

#[derive(Clone)]
pub(crate) struct TestNetwork {
    system: Arc<SystemNetwork>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    routes: BTreeMap<String, Handler>,
    requests: Vec<Request>,
    fault: Option<(Range<usize>, Fault)>,
    recorded: Tape,
    replayed: Option<Tape>,
}

impl Default for TestNetwork {
    fn default() -> Self {
        let system = Arc::new(SystemNetwork::new(Proxies::default(), Arc::new(SystemClock::new())));
        Self { system, state: Arc::default() }
    }
}

impl TestNetwork {
    /// Serves `host` in process, without a socket.
    pub(crate) fn route(&self, host: &str, handler: impl Fn(Request) -> Response + Send + Sync + 'static) {
        self.state.lock().routes.insert(host.to_owned(), Arc::new(handler));
    }

    /// Applies `fault` to the requests at `positions`, counted from now.
    pub(crate) fn inject(&self, positions: Range<usize>, fault: Fault) {
        self.reset();
        self.state.lock().fault = Some((positions, fault));
    }

    /// The exchanges since the last reset or injection.
    pub(crate) fn tape(&self) -> Tape {
        self.state.lock().recorded.clone()
    }

    /// Gives each request the unused response of the most similar one on `tape`, or else a 400. None is sent.
    pub(crate) fn replay(&self, tape: Tape) {
        self.reset();
        self.state.lock().replayed = Some(tape);
    }

    /// Ends the fault or replay and returns the requests since the last reset or injection.
    pub(crate) fn reset(&self) -> Vec<Request> {
        let mut state = self.state.lock();
        (state.fault, state.replayed, state.recorded) = (None, None, Tape::new());
        std::mem::take(&mut state.requests)
    }

    fn intercept(&self, request: &Request) -> Option<Fault> {
        let mut state = self.state.lock();
        let position = state.requests.len();
        state.requests.push(request.clone());
        if let Some(tape) = &mut state.replayed {
            let candidates =
                (0..tape.len()).rev().filter(|index| tape[*index].0.method() == request.method());
            let best = candidates.max_by_key(|index| similarity(&tape[*index].0, request));
            return Some(best.map_or(Ok(Response::new(400, "")), |index| tape.remove(index).1));
        }
        match &state.fault {
            Some((positions, fault)) if positions.contains(&position) => Some(fault.clone()),
            _ => state.routes.get(request.uri().host()?).map(|handler| Ok(handler(request.clone()))),
        }
    }
}

/// The length of the common start of the URLs, then the number of equal headers.
fn similarity(one: &Request, other: &Request) -> (usize, usize) {
    let (url, other_url) = (one.uri().to_string(), other.uri().to_string());
    let start = url.bytes().zip(other_url.bytes()).take_while(|(one, other)| one == other);
    let headers = one.headers().iter().filter(|(name, value)| other.headers().get(*name) == Some(*value));
    (start.count(), headers.count())
}

impl Network for TestNetwork {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(TestTransport { network: self.clone(), system: self.system.transport(options)? }))
    }
}

struct TestTransport {
    network: TestNetwork,
    system: Arc<dyn Transport>,
}

#[async_trait]
impl Transport for TestTransport {
    async fn exchange(&self, request: Request) -> Result<Answer, TransportError> {
        let result = match self.network.intercept(&request) {
            Some(result) => result,
            None if matches!(request.uri().host(), Some("127.0.0.1" | "localhost")) => {
                let answer = self.system.exchange(request.clone()).await;
                answer.map(|Answer { status, headers, body }| Response {
                    status,
                    headers,
                    body: body.expose().to_vec(),
                })
            }
            None => Err(TransportError::new(ErrorKind::Connection, "tests reach only loopback")),
        };
        self.network.state.lock().recorded.push((request, result.clone()));
        result.map(|Response { status, headers, body }| Answer { status, headers, body: body.into() })
    }
}
