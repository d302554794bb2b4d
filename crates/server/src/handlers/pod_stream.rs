//! pods/exec, attach and portforward: admission of the CONNECT, then a tunnel to the pod's kubelet.
//!
//! The tunnelled protocol, SPDY or WebSocket, is between the client and the kubelet. None of its bytes are parsed or
//! logged.

use coffer_auth::ports::{Attributes, Decision, Operation};
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::go_quote;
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
use crate::query::{Query, escape};
use crate::resources::Resource;
use crate::{respond, websocket};

/// The options of `exec` and `attach` that request a stream, each with the kubelet's name for it.
const STREAMS: [(&str, &str); 4] =
    [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

pub(super) async fn handle(call: &mut Call, pods: &Resource) -> Result<Response<Body>, Status> {
    let options = admitted(call, pods).await?;

    // A WebSocket starts with a GET, and a user who may only read must not get a shell.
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

    let response =
        kubelets.send(call.method.clone(), &address, &path, handshake_headers(&call.headers)).await;
    let mut response = response.map_err(|why| Status::plain(format!("error dialing backend: {why}")))?;
    *response.headers_mut() = handshake_headers(response.headers());
    match response.status() {
        // The tunnel starts only after a 101. Otherwise the kubelet would take the client's bytes for requests of
        // this server (CVE-2018-1002105).
        StatusCode::SWITCHING_PROTOCOLS => {
            let tunnel = tunnel(client, hyper::upgrade::on(&mut response));
            tokio::spawn(call.server.stop.clone().run_until_cancelled_owned(tunnel));
            Ok(response.map(|_| body::full("")))
        }
        code if code.as_u16() < 400 => {
            Err(Status::plain(format!("invalid upgrade response: status code {}", code.as_u16())))
        }
        _ => Ok(response.map(body::incoming)),
    }
}

/// Parses the options of an `exec`, `attach` or `portforward` request, passes them through admission, and returns the
/// result.
async fn admitted(call: &mut Call, pods: &Resource) -> Result<Value, Status> {
    let described = pods.info.subresource(&call.info.subresource).ok_or_else(respond::no_such_resource)?;
    let mut options = options_of(&described.name, &call.query)?;
    options.set_type("v1", &described.kind);
    let mut scope = Scope::of_call(call, pods, WriteOptions::default());
    let outcome = match scope.mutate(Operation::Connect, None, Some(&mut options)).await {
        Ok(()) => scope.validate(Operation::Connect, None, Some(&options)).await,
        rejected => rejected,
    };
    let warnings = scope.warnings;
    call.warnings.extend(warnings);
    outcome.map(|()| options)
}

/// Builds the PodPortForwardOptions, PodExecOptions or PodAttachOptions that the query describes.
fn options_of(subresource: &str, query: &Query) -> Result<Value, Status> {
    let mut options = Value::object();
    if subresource == "portforward" {
        let ports = query.all("ports").flat_map(|ports| ports.split(',')).map(|port| {
            let wrong = |_| Status::bad_request(format!("ports: {} is not a port number", go_quote(port)));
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

/// Builds the path and query of the request to the kubelet, from the admitted options and never from the client's
/// query.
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

/// Keeps only the headers with which both ends negotiate a protocol, so that no credential reaches the kubelet and no
/// redirect reaches the client.
fn handshake_headers(headers: &HeaderMap) -> HeaderMap {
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

        assert_eq!(
            handshake_headers(&headers)[SEC_WEBSOCKET_PROTOCOL],
            "v5.channel.k8s.io, v4.channel.k8s.io"
        );
        assert!(handshake_headers(&HeaderMap::new()).is_empty());
    }
}
