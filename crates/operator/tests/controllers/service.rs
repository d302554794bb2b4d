//! A simulated HTTP service for the real providers. It opens no socket, and responds for every host.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use parking_lot::Mutex;

use crate::world::World;

pub(crate) type Request = http::Request<Vec<u8>>;
pub(crate) type Response = Result<Answer, TransportError>;
type Handler = Box<dyn Fn(&Request) -> Response + Send>;

/// Records each request, and responds with the result of a handler.
#[derive(Clone)]
pub(crate) struct Service {
    handler: Arc<Mutex<Handler>>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Service {
    /// Routes all HTTP requests of the operators of `world` to `handler`, and gives them no environment
    /// variables.
    pub(crate) fn install(
        world: &mut World,
        handler: impl Fn(&Request) -> Response + Send + 'static,
    ) -> Self {
        let service = Self { handler: Arc::new(Mutex::new(Box::new(handler))), requests: Arc::default() };
        let environment = Arc::new(StaticEnvironment::default());
        world.options.ambient = Some(Ambient { network: Arc::new(service.clone()), environment });
        service
    }

    /// Replaces the handler for all further requests.
    pub(crate) fn respond_with(&self, handler: impl Fn(&Request) -> Response + Send + 'static) {
        *self.handler.lock() = Box::new(handler);
    }

    /// Returns the recorded requests, and clears the record.
    pub(crate) fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.requests.lock())
    }
}

/// Builds a response without headers.
pub(crate) fn answer(status: u16, body: impl ToString) -> Answer {
    Answer { status, headers: http::HeaderMap::new(), body: body.to_string().into() }
}

impl Network for Service {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Service {
    async fn exchange(&self, request: Request) -> Response {
        let response = self.handler.lock()(&request);
        self.requests.lock().push(request);
        response
    }
}
