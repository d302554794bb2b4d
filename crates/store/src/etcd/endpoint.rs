//! The connections to one etcd server.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::codec::StreamCodec;
use super::dial::Dialer;
use super::unary::{CONNECTION_WINDOW, STREAM_WINDOW, UnaryClient};
use super::{ConnectError, EtcdConfig, ReloadCertificates};

/// One etcd server, with one connection for unary calls and one for streams. Each is opened on demand, and
/// again after it has broken.
pub(super) struct Endpoint {
    pub(super) url: String,
    unary_client: UnaryClient,
    channel: Channel,
    /// Whether the server has ever responded to a unary call. Until it has, its version is checked before each use.
    pub(super) known: AtomicBool,
}

impl Endpoint {
    pub(super) fn new(
        url: &str,
        config: &EtcdConfig,
        reload: Option<ReloadCertificates>,
    ) -> Result<Self, ConnectError> {
        let secured = config.ca.is_some() || config.identity.is_some();
        let has_scheme = url.contains("://") || url.starts_with("unix:") || url.starts_with("unixs:");
        let url = match (has_scheme, secured) {
            (true, _) => url.to_owned(),
            (false, false) => format!("http://{url}"),
            (false, true) => format!("https://{url}"),
        };

        let invalid = |reason: String| ConnectError::InvalidEndpoint { endpoint: url.clone(), reason };
        let dialer = Arc::new(Dialer::new(&url, config, reload).map_err(|error| invalid(error.to_string()))?);
        let unary_client = UnaryClient::new(Arc::clone(&dialer), config).map_err(invalid)?;

        // tonic would add its own TLS to an https address, and that rejects certificates which etcd accepts.
        let channel = Channel::from_static("http://etcd.invalid")
            .origin(dialer.uri.clone())
            .connect_timeout(config.dial_timeout)
            .http2_keep_alive_interval(config.keepalive_time)
            .keep_alive_timeout(config.keepalive_timeout)
            // etcd closes a connection that pings without a stream.
            .keep_alive_while_idle(false)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
                let dialer = Arc::clone(&dialer);
                async move { dialer.dial().await.map(TokioIo::new) }
            }));
        Ok(Self { unary_client, channel, known: AtomicBool::new(false), url })
    }

    fn client(&self) -> Grpc<Channel> {
        // A page of a list, or a batch of a watch, may be far larger than a request.
        Grpc::new(self.channel.clone())
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }

    /// Calls a method with one request and one response.
    pub(super) async fn unary<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message,
        A: Message + Default,
    {
        let response = self.unary_client.call(path, &request).await?;
        let response = A::decode(response).map_err(|error| Status::internal(error.to_string()))?;
        self.known.store(true, Ordering::Relaxed);
        Ok(response)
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
        let codec = StreamCodec::<Q, A>(PhantomData);
        Ok(client.streaming(requests, PathAndQuery::from_static(path), codec).await?.into_inner())
    }
}

/// The default interval between keepalive pings, as in kube-apiserver.
pub(super) const KEEPALIVE_TIME: Duration = Duration::from_secs(30);
/// The default time to wait for the response to a keepalive ping, as in kube-apiserver.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
