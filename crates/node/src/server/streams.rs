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
use crate::cri::messages::{AttachRequest, CONTAINER_RUNNING, ExecRequest, Id, SANDBOX_READY};

/// Requests a one-time URL from the runtime.
pub(super) async fn url(
    agent: &Agent,
    handle: &PodHandle,
    kind: &str,
    container: &str,
    query: &Query,
) -> Result<String, String> {
    let cri = &agent.settings.runtime.as_ref().ok_or("this node has no container runtime")?.cri;
    let (sandboxes, containers) = cri.list(selector(agent, &handle.uid)).await?;
    let running = containers.into_iter().find(|one| {
        one.state == CONTAINER_RUNNING
            && one.metadata.as_ref().is_some_and(|metadata| metadata.name == container)
    });
    let id = running.map(|one| one.id).ok_or_else(|| format!("container not found ({container:?})"));
    let [stdin, stdout, stderr, tty] = ["input", "output", "error", "tty"].map(|name| query.flag(name));
    let stderr = stderr && !tty;
    let url: Id = match kind {
        "exec" => {
            cri.runtime(
                "Exec",
                ExecRequest { id: id?, cmd: query.all("command"), tty, stdin, stdout, stderr },
            )
            .await?
        }
        "attach" => cri.runtime("Attach", AttachRequest { id: id?, stdin, tty, stdout, stderr }).await?,
        _ => {
            let sandbox = sandboxes
                .into_iter()
                .find(|one| one.state == SANDBOX_READY)
                .ok_or("the pod is not running")?;
            cri.runtime("PortForward", Id { id: sandbox.id }).await?
        }
    };
    Ok(url.id)
}

/// Forwards the handshake, and connects both sides only if the runtime accepts it.
pub(super) async fn proxy(agent: &Agent, url: &str, mut request: Request<Incoming>) -> Result<Reply, String> {
    fn failed(error: impl std::fmt::Display) -> String {
        format!("cannot use the runtime's streaming server: {error}")
    }
    let url: Uri = url.parse().map_err(failed)?;
    let address = url
        .authority()
        .filter(|_| url.scheme_str() == Some("http"))
        .ok_or_else(|| failed("it is not plain HTTP"))?;
    let mut forwarded =
        Request::builder().method(request.method()).uri(url.path()).header(HOST, address.as_str());
    for (name, value) in request.headers() {
        if ["connection", "upgrade", "x-stream-protocol", "sec-websocket-"]
            .iter()
            .any(|prefix| name.as_str().starts_with(prefix))
        {
            forwarded = forwarded.header(name, value);
        }
    }
    let forwarded = forwarded.body(Empty::<Bytes>::new()).map_err(failed)?;
    let stream = tokio::net::TcpStream::connect(address.as_str()).await.map_err(failed)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    tokio::spawn(connection.with_upgrades());
    let mut response = sender.send_request(forwarded).await.map_err(failed)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let ends =
            futures::future::try_join(hyper::upgrade::on(&mut request), hyper::upgrade::on(&mut response));
        tokio::spawn(agent.stop.clone().run_until_cancelled_owned(async move {
            if let Ok((client, runtime)) = ends.await {
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(runtime))
                    .await;
            }
        }));
    }
    Ok(response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()))
}
