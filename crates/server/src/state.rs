//! The state that all handlers share, and the non-resource routes that a caller can add.

use std::sync::Arc;

use bytes::Bytes;
use coffer_auth::ports::{AdmissionChain, Authenticator, Authorizer};
use coffer_types::Status;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio_util::sync::CancellationToken;

use crate::health::HealthCheck;
use crate::kubelet::Kubelets;
use crate::metrics::Metrics;
use crate::resources::Resources;
use crate::service_addresses::{InUse, Range};

/// Everything that handlers share.
pub(crate) struct Server {
    pub(crate) resources: Arc<Resources>,
    pub(crate) authenticator: Arc<dyn Authenticator>,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) admission: AdmissionChain,
    pub(crate) routes: Vec<Route>,
    pub(crate) health_checks: Vec<Arc<dyn HealthCheck>>,
    /// The client for kubelets, if one is configured.
    pub(crate) kubelets: Option<Kubelets>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) metrics: Metrics,
    /// The range from which Services get their cluster IPs.
    pub(crate) service_range: Range,
    pub(crate) services_in_use: InUse,
    /// Cancelled at shutdown, which ends watches and streams.
    pub(crate) stop: CancellationToken,
}

/// An additional non-resource endpoint, such as the OpenID configuration.
pub struct Route {
    /// The exact URL path that the route serves.
    pub path: &'static str,
    /// The `Content-Type` of the response.
    pub content_type: &'static str,
    /// The `Cache-Control` of the response. It defaults to `no-cache, private`.
    pub cache_control: Option<&'static str>,
    /// Produces the response body.
    pub answer: Answer,
}

/// How a [`Route`] produces its response body.
pub enum Answer {
    /// The whole body at once, within the request's timeout.
    Whole(Make<Vec<u8>>),
    /// A stream of chunks, which only has to start within the request's timeout. The stream ends early at shutdown,
    /// and is dropped when the client disconnects.
    Pieces(Make<BoxStream<'static, Bytes>>),
}

/// An async function from the decoded query parameters of a request to its response body.
pub type Make<T> = Box<dyn Fn(Vec<(String, String)>) -> BoxFuture<'static, Result<T, Status>> + Send + Sync>;

impl Route {
    /// The route's HTTP method. It is POST for administrative actions, so that permission to read never allows them,
    /// and otherwise GET.
    pub fn method(&self) -> http::Method {
        if self.path.starts_with("/coffer/v1/actions/") { http::Method::POST } else { http::Method::GET }
    }

    /// Creates a route whose body is generated for each request.
    pub fn new(path: &'static str, content_type: &'static str, make: Make<Vec<u8>>) -> Self {
        Self { path, content_type, cache_control: None, answer: Answer::Whole(make) }
    }

    /// Creates a route whose body is streamed, and may take longer than the request's timeout.
    pub fn streamed(
        path: &'static str,
        content_type: &'static str,
        make: Make<BoxStream<'static, Bytes>>,
    ) -> Self {
        Self { path, content_type, cache_control: None, answer: Answer::Pieces(make) }
    }

    /// Creates a route that always returns `body`.
    pub fn fixed(
        path: &'static str,
        content_type: &'static str,
        cache_control: &'static str,
        body: Vec<u8>,
    ) -> Self {
        let make: Make<Vec<u8>> = Box::new(move |_| {
            let body = body.clone();
            Box::pin(async move { Ok(body) })
        });
        Self { path, content_type, cache_control: Some(cache_control), answer: Answer::Whole(make) }
    }
}
