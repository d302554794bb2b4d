//! exec, attach and port-forward: tunnels to the runtime's streaming server, which speaks the protocol.

use bytes::Bytes;
use http::header::HOST;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use super::{Query, Reply};
use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::containers::selector;
use crate::cri::messages::{
    AttachRequest, CONTAINER_RUNNING, ExecRequest, Id, ListedContainer, SANDBOX_READY,
};

/// The prefixes of the request headers that negotiate a stream. No other header reaches the runtime.
const HANDSHAKE_HEADERS: [&str; 4] = ["connection", "upgrade", "x-stream-protocol", "sec-websocket-"];

/// Why a stream cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("this node has no container runtime")]
    NoRuntime,
    #[error("container not found ({0:?})")]
    ContainerNotRunning(String),
    #[error("the pod is not running")]
    PodNotRunning,
    /// A CRI request failed with this message.
    #[error("{0}")]
    Runtime(String),
    #[error("cannot use the runtime's streaming server: {0}")]
    StreamingServer(String),
}

/// Requests the one-time URL at which the container runtime serves a stream. `kind` is `exec`, `attach` or
/// `portForward`.
pub(super) async fn url(
    agent: &Agent,
    handle: &PodHandle,
    kind: &str,
    container: &str,
    query: &Query,
) -> Result<String, StreamError> {
    let cri = &agent.config.runtime.as_ref().ok_or(StreamError::NoRuntime)?.cri;
    let (sandboxes, containers) =
        cri.list(selector(agent, &handle.uid)).await.map_err(StreamError::Runtime)?;

    let stdin = query.flag("input");
    let stdout = query.flag("output");
    let tty = query.flag("tty");
    let stderr = query.flag("error") && !tty;

    let response: Result<Id, String> = match kind {
        "exec" => {
            let id = running_id(containers, container)?;
            cri.runtime("Exec", ExecRequest { id, cmd: query.all("command"), tty, stdin, stdout, stderr })
                .await
        }
        "attach" => {
            let id = running_id(containers, container)?;
            cri.runtime("Attach", AttachRequest { id, stdin, tty, stdout, stderr }).await
        }
        _ => {
            let ready = sandboxes.into_iter().find(|sandbox| sandbox.state == SANDBOX_READY);
            let id = ready.ok_or(StreamError::PodNotRunning)?.id;
            cri.runtime("PortForward", Id { id }).await
        }
    };
    Ok(response.map_err(StreamError::Runtime)?.id)
}

/// The ID of the running container with this name.
fn running_id(containers: Vec<ListedContainer>, name: &str) -> Result<String, StreamError> {
    let running = containers.into_iter().find(|container| {
        let has_name = container.metadata.as_ref().is_some_and(|metadata| metadata.name == name);
        container.state == CONTAINER_RUNNING && has_name
    });
    running.map(|container| container.id).ok_or_else(|| StreamError::ContainerNotRunning(name.to_owned()))
}

/// Forwards a client's upgrade request for exec, attach or port-forward to the runtime's streaming server at `url`. If
/// that accepts it, bytes are copied in both directions.
pub(super) async fn proxy(
    agent: &Agent,
    url: &str,
    mut request: Request<Incoming>,
) -> Result<Reply, StreamError> {
    fn failed(error: impl std::fmt::Display) -> StreamError {
        StreamError::StreamingServer(error.to_string())
    }

    let url: Uri = url.parse().map_err(failed)?;
    let address = url
        .authority()
        .filter(|_| url.scheme_str() == Some("http"))
        .ok_or_else(|| failed("it is not plain HTTP"))?;

    // Copy the request with only the headers that the upgrade needs.
    let mut forwarded =
        Request::builder().method(request.method()).uri(url.path()).header(HOST, address.as_str());
    for (name, value) in request.headers() {
        if HANDSHAKE_HEADERS.iter().any(|prefix| name.as_str().starts_with(prefix)) {
            forwarded = forwarded.header(name, value);
        }
    }
    let forwarded = forwarded.body(Empty::<Bytes>::new()).map_err(failed)?;

    let stream = tokio::net::TcpStream::connect(address.as_str()).await.map_err(failed)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    tokio::spawn(connection.with_upgrades());
    let mut response = sender.send_request(forwarded).await.map_err(failed)?;

    // Once both connections are upgraded, a task relays bytes until they close or the node stops.
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgrades =
            futures::future::try_join(hyper::upgrade::on(&mut request), hyper::upgrade::on(&mut response));
        tokio::spawn(agent.stop.clone().run_until_cancelled_owned(async move {
            if let Ok((client, runtime)) = upgrades.await {
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(runtime))
                    .await;
            }
        }));
    }
    Ok(response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()))
}
