//! GET pods/NAME/log: streams a container's log from its kubelet.

use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, FieldErrors, Path, go_quote, to_status};
use coffer_types::{Status, Value};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Response};
use http_body_util::{BodyExt as _, Limited};

use super::call::Call;
use super::pod_target::{container_of, kubelet_of, pod_of};
use crate::body::{self, Body};
use crate::query::{Query, escape};
use crate::resources::Resource;
use crate::respond;

/// The limit on the bytes of a kubelet's error response that are passed to the client.
const MAX_ERROR_BYTES: usize = 50_000;

pub(super) async fn handle(call: &Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let kubelets = call.server.kubelets.as_ref().ok_or_else(respond::no_such_resource)?;
    let name = &call.info.name;
    let errors = validate_options(&call.query)?;
    if !errors.is_empty() {
        return Err(to_status("", "PodLogOptions", name, &errors));
    }

    let pod = pod_of(call, resource).await?;
    let container = container_of(&pod, call.query.text("container"))?;
    let Some(address) = kubelet_of(call, kubelets, &pod).await? else { return Ok(plain(body::full(""))) };
    let path = path_of(&pod, &container, &call.query);

    let response =
        kubelets.send(Method::GET, &address, &path, HeaderMap::new()).await.map_err(Status::internal)?;
    let code = response.status().as_u16();
    if !(200..=206).contains(&code) {
        let text = Limited::new(response.into_body(), MAX_ERROR_BYTES).collect().await;
        let text =
            text.map(|text| String::from_utf8_lossy(&text.to_bytes()).into_owned()).unwrap_or_default();
        return Err(kubelet_failure(code, name, text));
    }
    Ok(plain(body::incoming(response.into_body())))
}

fn plain(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

/// Translates a kubelet's error response into the Status that upstream returns for it.
fn kubelet_failure(code: u16, name: &str, text: String) -> Status {
    match code {
        400 => Status::bad_request(text),
        500 => Status::internal(text),
        404 => Status::new(
            404,
            "NotFound",
            format!("the server could not find the requested resource ( pods {name})"),
        ),
        code => Status::new(
            code,
            "InternalError",
            format!(
                "an error on the server ({}) has prevented the request from succeeding ( pods {name})",
                go_quote(&text)
            ),
        ),
    }
}

/// Parses an optional integer parameter.
fn number(query: &Query, name: &str) -> Result<Option<i64>, Status> {
    match query.text(name) {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            Status::bad_request(format!("strconv.ParseInt: parsing {}: invalid syntax", go_quote(text)))
        }),
    }
}

/// Validates the options of a request for a pod's log. A malformed number is a 400 instead of a field error.
fn validate_options(query: &Query) -> Result<FieldErrors, Status> {
    let mut errors = FieldErrors::new();
    let mut require_at_least = |name: &str, minimum: i64, detail: &str| -> Result<(), Status> {
        if let Some(number) = number(query, name)?.filter(|number| *number < minimum) {
            errors.push(FieldError::invalid(&Path::new(name), number, detail));
        }
        Ok(())
    };

    require_at_least("tailLines", 0, "must be greater than or equal to 0")?;
    require_at_least("limitBytes", 1, "must be greater than 0")?;
    let has_both_starts = !query.text("sinceSeconds").is_empty() && !query.text("sinceTime").is_empty();
    if has_both_starts {
        let detail = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        errors.push(FieldError::forbidden(&Path::new(""), detail));
    } else {
        require_at_least("sinceSeconds", 1, "must be greater than 0")?;
    }
    Ok(errors)
}

/// Builds the path and query with which a container's log is requested from its kubelet.
fn path_of(pod: &Value, container: &str, query: &Query) -> String {
    let mut parameters = Vec::new();
    for name in ["follow", "previous", "timestamps"] {
        if query.flag(name) == Some(true) {
            parameters.push(format!("{name}=true"));
        }
    }
    for name in ["sinceSeconds", "sinceTime", "tailLines", "limitBytes", "stream"] {
        let value = query.text(name);
        if !value.is_empty() {
            parameters.push(format!("{name}={}", escape(value)));
        }
    }
    let query = if parameters.is_empty() { String::new() } else { format!("?{}", parameters.join("&")) };
    format!("/containerLogs/{}/{}/{container}{query}", pod.namespace(), pod.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_types::codec::json;

    fn pod(text: &str) -> Value {
        json::decode_untyped(text.as_bytes()).expect("JSON").object
    }

    #[test]
    fn parameters_are_checked_and_passed_on() {
        let query = Query::parse(
            "follow=true&previous=false&tailLines=5&sinceTime=2024-01-01T00:00:00%2B01:00&container=c",
        );
        let pod = pod(r#"{"metadata":{"name":"p","namespace":"n"}}"#);
        assert_eq!(
            path_of(&pod, "c", &query),
            "/containerLogs/n/p/c?follow=true&sinceTime=2024-01-01T00%3A00%3A00%2B01%3A00&tailLines=5"
        );
        for (query, expected) in [
            ("tailLines=0&limitBytes=1&sinceSeconds=1", ""),
            ("tailLines=-1", "tailLines: Invalid value: -1: must be greater than or equal to 0"),
            ("limitBytes=0", "limitBytes: Invalid value: 0: must be greater than 0"),
            ("sinceSeconds=0", "sinceSeconds: Invalid value: 0: must be greater than 0"),
            (
                "sinceSeconds=1&sinceTime=x",
                "[]: Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified",
            ),
        ] {
            let errors = validate_options(&Query::parse(query)).expect("numbers");
            let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
            assert_eq!(texts.join(", "), expected, "{query}");
        }
        assert_eq!(validate_options(&Query::parse("tailLines=x")).err().map(|status| status.code), Some(400));
    }
}
