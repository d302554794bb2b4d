//! A client of the Container Runtime Interface.

pub(crate) mod messages;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use coffer_types::time::Clock;
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};

use messages::{
    ContainerFilter, Empty, Id, ListContainersRequest, ListContainersResponse, ListSandboxesRequest,
    ListSandboxesResponse, ListedContainer, Sandbox, SandboxFilter,
};

/// The default time limit of a request, which is the kubelet's default `runtimeRequestTimeout`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// The largest response in bytes, as in the kubelet.
const RESPONSE_LIMIT: usize = 16 * 1024 * 1024;

/// A gRPC connection that reconnects on demand.
#[derive(Clone)]
pub(crate) struct Client {
    channel: Channel,
    clock: Arc<dyn Clock>,
}

impl Client {
    /// Creates a client for `url`, which connects at its first request.
    pub(crate) fn new(url: String, clock: Arc<dyn Clock>) -> Result<Self, String> {
        Ok(Self {
            channel: Endpoint::from_shared(url).map_err(|error| error.to_string())?.connect_lazy(),
            clock,
        })
    }

    /// Calls a method of the runtime service.
    pub(crate) async fn runtime<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, String> {
        self.call(&format!("/runtime.v1.RuntimeService/{method}"), request, TIMEOUT).await
    }

    /// Calls a method of the runtime service that takes an ID and returns nothing, such as `StopPodSandbox`.
    pub(crate) async fn act(&self, method: &str, id: &str) -> Result<(), String> {
        self.runtime::<Empty>(method, Id { id: id.to_owned() }).await.map(drop)
    }

    /// Lists the sandboxes and the containers that have all of these labels.
    pub(crate) async fn list(
        &self,
        labels: BTreeMap<String, String>,
    ) -> Result<(Vec<Sandbox>, Vec<ListedContainer>), String> {
        let filter = Some(SandboxFilter { label_selector: labels.clone() });
        let sandboxes: ListSandboxesResponse =
            self.runtime("ListPodSandbox", ListSandboxesRequest { filter }).await?;

        let filter = Some(ContainerFilter { label_selector: labels });
        let listed: ListContainersResponse =
            self.runtime("ListContainers", ListContainersRequest { filter }).await?;
        Ok((sandboxes.items, listed.containers))
    }

    /// Calls the gRPC method at `path`. The error is the server's message, or says that no valid response came in time.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        path: &str,
        request: impl Message,
        timeout: Duration,
    ) -> Result<R, String> {
        let response = self.exchange(path, request.encode_to_vec(), timeout).await?;
        R::decode(response).map_err(|_| format!("{path}: invalid response"))
    }

    /// Sends an encoded request, and returns the encoded response. It is not generic, so that it is compiled only once.
    fn exchange<'a>(
        &'a self,
        path: &'a str,
        request: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        let exchange = async move {
            let mut grpc =
                tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(RESPONSE_LIMIT);
            grpc.ready().await.map_err(|error| error.to_string())?;
            let path = path.parse().map_err(|_| "invalid method".to_owned())?;
            let response = grpc.unary(tonic::Request::new(request), path, RawCodec).await;
            response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
        };

        async move {
            tokio::select! {
                response = exchange => response,
                () = self.clock.sleep(timeout) => Err(format!("{path}: no response within {} s", timeout.as_secs())),
            }
        }
        .boxed()
    }
}

/// A codec that passes encoded messages through, so that tonic's generic code is compiled once and not per method.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}
