//! A network that reaches only loopback, records requests and injects faults in front of any server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, HttpsError, Network, Options, Proxies, SystemNetwork, Transport};
use coffer_runtime::clock::SystemClock;
use coffer_sim::mocks::Response;
use parking_lot::Mutex;

pub(crate) type Request = http::Request<Vec<u8>>;
type Handler = Arc<dyn Fn(Request) -> Response + Send + Sync>;

/// What a request gets instead of reaching its server.
pub(crate) type Fault = Result<Response, HttpsError>;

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

    /// Ends the fault and returns the requests since the last reset or injection.
    pub(crate) fn reset(&self) -> Vec<Request> {
        let mut state = self.state.lock();
        state.fault = None;
        std::mem::take(&mut state.requests)
    }

    fn intercept(&self, request: &Request) -> Option<Fault> {
        let mut state = self.state.lock();
        let position = state.requests.len();
        state.requests.push(request.clone());
        match &state.fault {
            Some((positions, fault)) if positions.contains(&position) => Some(fault.clone()),
            _ => state.routes.get(request.uri().host()?).map(|handler| Ok(handler(request.clone()))),
        }
    }
}

impl Network for TestNetwork {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, HttpsError> {
        Ok(Arc::new(TestTransport { network: self.clone(), system: self.system.transport(options)? }))
    }
}

struct TestTransport {
    network: TestNetwork,
    system: Arc<dyn Transport>,
}

#[async_trait]
impl Transport for TestTransport {
    async fn round_trip(&self, request: Request) -> Result<Answer, HttpsError> {
        match self.network.intercept(&request) {
            Some(result) => {
                result.map(|Response { status, headers, body }| Answer { status, headers, body: body.into() })
            }
            None if matches!(request.uri().host(), Some("127.0.0.1" | "localhost")) => {
                self.system.round_trip(request).await
            }
            None => Err(HttpsError::Unreachable("tests reach only loopback".to_owned())),
        }
    }
}
