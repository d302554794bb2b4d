//! pods/exec, attach and portforward: admission of the CONNECT, then a tunnel to the pod's kubelet.
//!
//! The protocol inside, SPDY or WebSocket, is between client and kubelet. Nothing of it is read or logged.

use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};
use http::header::SEC_WEBSOCKET_PROTOCOL;
use http::{HeaderMap, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use super::call::Call;
use super::options::WriteOptions;
use super::pod_target::{container_of, kubelet_of, pod_of};
use super::write::Scope;
use crate::body::{self, Body, BoxError};
use crate::ports::{Attributes, Decision, Operation};
use crate::query::{Query, escape};
use crate::resources::Resource;
use crate::{quote, respond, websocket};

/// The options that ask for a stream, and what a kubelet calls them.
const STREAMS: [(&str, &str); 4] =
    [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

pub(super) async fn handle(call: &mut Call, pods: &Resource) -> Result<Response<Body>, Status> {
    let options = admitted(call, pods).await?;
    // A WebSocket begins with a GET, and who may only read must not get a shell.
    let creating = Attributes { verb: "create".to_owned(), ..call.attributes.clone() };
    if let (Decision::Deny(reason) | Decision::NoOpinion(reason), _) =
        call.server.authorizer.authorize(&creating).await
    {
        return Err(Status::forbidden("", "pods", &creating.name, reason));
    }
    let kubelets = call.server.kubelets.as_ref().ok_or_else(respond::no_such_resource)?;
    let pod = pod_of(call, pods).await?;
    let path = path_of(&call.info.subresource, &pod, &options)?;
    let unbound = || Status::bad_request(format!("pod {} does not have a host assigned", pod.name()));
    let address = kubelet_of(call, kubelets, &pod).await?.ok_or_else(unbound)?;
    let client = call.upgrade.clone().ok_or_else(|| Status::bad_request("Upgrade request required"))?;
    let answer = kubelets.ask(call.method.clone(), &address, &path, handshake(&call.headers)).await;
    let mut answer = answer.map_err(|why| Status::plain(format!("error dialing backend: {why}")))?;
    *answer.headers_mut() = handshake(answer.headers());
    match answer.status() {
        // Only now: before it the kubelet would take the client's bytes for our requests (CVE-2018-1002105).
        StatusCode::SWITCHING_PROTOCOLS => {
            let tunnel = tunnel(client, hyper::upgrade::on(&mut answer));
            tokio::spawn(call.server.stop.clone().run_until_cancelled_owned(tunnel));
            Ok(answer.map(|_| body::full("")))
        }
        code if code.as_u16() < 400 => {
            Err(Status::plain(format!("invalid upgrade response: status code {}", code.as_u16())))
        }
        _ => Ok(answer.map(body::incoming)),
    }
}

/// The options of the request, as admission lets them pass.
async fn admitted(call: &mut Call, pods: &Resource) -> Result<Value, Status> {
    let described = pods.info.subresource(&call.info.subresource).ok_or_else(respond::no_such_resource)?;
    let mut options = options_of(&described.name, &call.query)?;
    options.set_type("v1", &described.kind);
    let mut scope = Scope::of_call(call, pods, WriteOptions::default());
    let outcome = match scope.mutate(Operation::Connect, None, Some(&mut options)).await {
        Ok(()) => scope.validate(Operation::Connect, None, Some(&options)).await,
        refused => refused,
    };
    let warnings = scope.warnings;
    call.warnings.extend(warnings);
    outcome.map(|()| options)
}

fn options_of(subresource: &str, query: &Query) -> Result<Value, Status> {
    let mut options = Value::object();
    if subresource == "portforward" {
        let ports = query.all("ports").flat_map(|ports| ports.split(',')).map(|port| {
            let wrong = |_| Status::bad_request(format!("ports: {} is not a port number", quote(port)));
            port.parse::<u16>().map(|port| Value::Int(port.into())).map_err(wrong)
        });
        if query.has("ports") {
            options.set(&["ports"], ports.collect::<Result<Vec<_>, _>>()?);
        }
        return Ok(options);
    }
    for (stream, _) in STREAMS.into_iter().filter(|(stream, _)| query.flag(stream) == Some(true)) {
        options.set(&[stream], true);
    }
    options.set_str(&["container"], query.text("container"));
    if subresource == "exec" && query.has("command") {
        options.set(&["command"], Value::Array(query.all("command").map(Value::from).collect()));
    }
    Ok(options)
}

/// What the kubelet is asked for: made of the admitted options, never of the client's query.
fn path_of(subresource: &str, pod: &Value, options: &Value) -> Result<String, Status> {
    let place = format!("{}/{}", pod.namespace(), pod.name());
    if subresource == "portforward" {
        let ports = options.items_at(&["ports"]).iter().filter_map(Value::as_i64);
        let ports: Vec<String> = ports.map(|port| format!("port={port}")).collect();
        return Ok(format!("/portForward/{place}?{}", ports.join("&")));
    }
    let container = container_of(pod, options.str_at(&["container"]))?;
    let words = options.items_at(&["command"]).iter().filter_map(Value::as_str);
    let mut parameters: Vec<String> = words.map(|word| format!("command={}", escape(word))).collect();
    let wanted = STREAMS.iter().filter(|(stream, _)| options.get(stream) == Some(&Value::Bool(true)));
    parameters.extend(wanted.map(|(_, name)| format!("{name}=1")));
    Ok(format!("/{subresource}/{place}/{}?{}", escape(&container), parameters.join("&")))
}

/// The headers by which both ends agree on a protocol. Credentials go no further, and no redirect comes back.
fn handshake(headers: &HeaderMap) -> HeaderMap {
    let passes = |name: &str| {
        matches!(
            name,
            "connection" | "upgrade" | "x-stream-protocol-version" | "x-accepted-stream-protocol-versions"
        ) || name.starts_with("sec-websocket-")
    };
    let passed = headers.iter().filter(|(name, _)| passes(name.as_str()));
    let mut passed: HeaderMap = passed.map(|(name, value)| (name.clone(), value.clone())).collect();

    passed.remove(SEC_WEBSOCKET_PROTOCOL);
    if let Some(protocols) = websocket::header_value(&websocket::protocols(headers)) {
        passed.insert(SEC_WEBSOCKET_PROTOCOL, protocols);
    }
    passed
}

async fn tunnel(client: OnUpgrade, kubelet: OnUpgrade) {
    let copied = async {
        let (client, kubelet) = tokio::try_join!(client, kubelet)?;
        tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(kubelet)).await?;
        Ok::<(), BoxError>(())
    };
    if let Err(error) = copied.await {
        tracing::debug!(%error, "a pod stream failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_a_subprotocol_does_not_reach_the_kubelet() {
        let offered = "v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.bWFkZS11cA,v4.channel.k8s.io";
        let headers = HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, offered.parse().expect("a header"))]);

        assert_eq!(handshake(&headers)[SEC_WEBSOCKET_PROTOCOL], "v5.channel.k8s.io, v4.channel.k8s.io");
        assert!(handshake(&HeaderMap::new()).is_empty());
    }
}
