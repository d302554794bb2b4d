//! The way to each server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_http::HttpsError;
use coffer_http::tls::{Trust, client_config};
use http::Uri;
use http::uri::PathAndQuery;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use prost::Message;
use rustls::ClientConfig;
use tokio_rustls::TlsConnector;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::ServiceExt as _;

use super::line::{CONNECTION_WINDOW, Line, STREAM_WINDOW};
use super::{ConnectError, EtcdConfig};

/// A server's address and the connections to it, which are made when they are needed and again when they
/// broke: one for calls with one answer, one for streams.
pub(super) struct Endpoint {
    pub(super) url: String,
    line: Line,
    channel: Channel,
    /// Its version has been asked for.
    pub(super) known: AtomicBool,
}

impl Endpoint {
    pub(super) fn new(url: &str, config: &EtcdConfig) -> Result<Self, ConnectError> {
        let secured = config.ca.is_some() || config.identity.is_some();
        let url = match (url.contains("://"), secured) {
            (true, _) => url.to_owned(),
            (false, false) => format!("http://{url}"),
            (false, true) => format!("https://{url}"),
        };
        let invalid = |reason: String| ConnectError::InvalidEndpoint { endpoint: url.clone(), reason };
        let scheme = url.split("://").next().unwrap_or_default();
        if scheme != "http" && scheme != "https" {
            return Err(invalid("the scheme is neither http nor https".into()));
        }
        let uri = url.parse::<Uri>().map_err(|error| invalid(error.to_string()))?;
        // tonic would add its own TLS to an https address, and that rejects certificates which etcd accepts.
        let endpoint = Channel::from_shared(url.replacen("https://", "http://", 1))
            .map_err(|error| invalid(error.to_string()))?
            .origin(uri.clone())
            .connect_timeout(config.dial_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(config.keepalive_time)
            .keep_alive_timeout(config.keepalive_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let tls = (scheme == "https")
            .then(|| tls_config(config))
            .transpose()
            .map_err(|error| invalid(error.to_string()))?;
        let line = Line::new(uri.clone(), tls.clone().map(TlsConnector::from), config).map_err(invalid)?;
        let channel = match tls {
            None => endpoint.connect_lazy(),
            Some(tls) => {
                let mut tcp = HttpConnector::new();
                tcp.enforce_http(false);
                tcp.set_nodelay(true);
                endpoint.connect_with_connector_lazy(
                    HttpsConnector::from((tcp, tls)).map_request(move |_: Uri| uri.clone()),
                )
            }
        };
        Ok(Self { line, channel, known: AtomicBool::new(false), url })
    }

    fn client(&self) -> Grpc<Channel> {
        // A page of a list, or a batch of a watch, may be far larger than a request.
        Grpc::new(self.channel.clone())
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }

    /// Calls a method with one request and one answer.
    pub(super) async fn unary<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message,
        A: Message + Default,
    {
        let answer = self.line.call(path, &request).await?;
        let answer = A::decode(answer).map_err(|error| Status::internal(error.to_string()))?;
        self.known.store(true, Ordering::Relaxed);
        Ok(answer)
    }

    /// Calls a method with a stream each way.
    pub(super) async fn streaming<Q, A>(
        &self,
        path: &'static str,
        requests: Request<impl futures::Stream<Item = Q> + Send + 'static>,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut client = self.client();
        client.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let codec = ProstCodec::<Q, A>::default();
        Ok(client.streaming(requests, PathAndQuery::from_static(path), codec).await?.into_inner())
    }
}

fn tls_config(config: &EtcdConfig) -> Result<Arc<ClientConfig>, HttpsError> {
    let identity = config.identity.as_ref().map(|(chain, key)| (&chain[..], key.expose()));
    let mut tls = client_config(Trust::new(config.ca.as_deref())?, identity)?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(tls))
}

/// Defaults as kube-apiserver has them.
pub(super) const KEEPALIVE_TIME: Duration = Duration::from_secs(30);
/// How long the answer to a keepalive may take.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
