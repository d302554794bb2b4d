//! Mocks of external secret services, and a loopback server that records their traffic.
//!
//! A mock verifies credentials and signatures, and rejects every request that it does not model.

pub mod azure;
pub mod google;
mod jwt;
mod message;
mod server;
mod tls;

use serde_json::Value;

pub use jwt::{SigningKey, verify_rs256};
pub use message::{Request, Response};
pub use server::{Exchange, Fault, MockServer};
pub use tls::Certificate;

/// The behaviour of one service.
pub trait Mock: Send + 'static {
    /// Handles a request. `None` marks it as unknown: see [`MockServer::unknown`].
    fn respond(&mut self, request: &Request) -> Option<Response>;

    /// The stored secrets, without generated identifiers or timestamps, so that two runs can be compared.
    fn state(&self) -> Value {
        Value::Null
    }

    /// One line that is equal for equivalent requests. Override it to mask nonces or to add headers.
    fn describe(&self, request: &Request) -> String {
        request.summary()
    }
}

impl<F: FnMut(&Request) -> Option<Response> + Send + 'static> Mock for F {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        self(request)
    }
}
