//! Sends raw requests, valid and malformed, to kube-apiserver and to Coffer.
//!
//! Both get the same requests in the same order, and must return the same status code, content type, warnings and
//! body, after masking what differs from run to run. The exceptions are in [`DIFFERENCES`] with their reasons. The test
//! also fails if one of them no longer differs, or if Coffer's response to it is not the one in
//! `differences/requests.json`, which `COFFER_UPDATE=1` rewrites.

mod apply;
mod table;

use std::path::Path;
use std::time::Duration;

use coffer_sim::golden::updating;
use coffer_sim::peers::{block_on, client};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use self::table::DIFFERENCES;
pub(crate) use self::table::Request;
use crate::masks::Masks;
use crate::upstream::{STALE, both};

/// The limit on one request.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The tables of the built-in kinds have the same columns on both servers, but Coffer has its own descriptions.
#[test]
fn tables_differ_in_the_words_about_their_columns_alone() {
    let paths = [
        "/api/v1/secrets",
        "/api/v1/configmaps",
        "/api/v1/serviceaccounts",
        "/api/v1/namespaces",
        "/api/v1/pods",
        "/api/v1/nodes",
        "/api/v1/events",
        "/apis/events.k8s.io/v1/events",
        "/apis/coordination.k8s.io/v1/leases",
        "/apis/rbac.authorization.k8s.io/v1/roles",
        "/apis/rbac.authorization.k8s.io/v1/rolebindings",
        "/apis/rbac.authorization.k8s.io/v1/clusterroles",
        "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    ];
    let send_all = async |kubeconfig: &Path| {
        let client = client(kubeconfig).await;
        let masks = Masks::new(&[]);
        let mut tables = Vec::new();
        for path in paths {
            let response = ask(&client, &("GET", path, table::TABLE, ""), &masks).await;
            let found = response["body"][0]["columnDefinitions"].as_array().cloned();
            tables.push(found.unwrap_or_else(|| panic!("{path}: {response}")));
        }
        tables
    };

    let (theirs, ours) = both("tables", |kubeconfig| block_on(send_all(kubeconfig)));
    assert_eq!(theirs.len(), ours.len(), "{STALE}");

    let mut failures = String::new();
    for ((path, theirs), ours) in paths.iter().zip(theirs).zip(ours) {
        let columns = [theirs, ours];
        let plain = |columns: &[Value]| -> Vec<Value> {
            let mut columns = columns.to_vec();
            columns.iter_mut().for_each(|column| column["description"] = Value::Null);
            columns
        };
        if plain(&columns[0]) != plain(&columns[1]) {
            failures += &format!("{path}\n    {:?}\n    {:?}\n", plain(&columns[0]), plain(&columns[1]));
        }
        for (theirs, ours) in columns[0].iter().zip(&columns[1]) {
            let text = ours["description"].as_str().unwrap_or_default();
            if text.is_empty() || ours["description"] == theirs["description"] {
                failures += &format!("{path} {}: {text:?}\n", ours["name"]);
            }
        }
    }
    assert!(failures.is_empty(), "\n{failures}");
}

#[test]
fn raw_requests_get_the_answers_of_kube_apiserver() {
    let (from_upstream, from_coffer) = both("requests", |kubeconfig| block_on(send_all(kubeconfig)));
    let requests: Vec<Request> = requests().copied().collect();
    compare("requests.json", &requests, DIFFERENCES, &from_upstream, &from_coffer);
}

/// Asserts that both servers have returned the same responses, except to the requests in `differences`. Coffer's
/// responses to those must equal the ones in `differences/FILE`.
pub(crate) fn compare(
    file: &str,
    requests: &[Request],
    differences: &[(&str, &str)],
    from_upstream: &[Value],
    from_coffer: &[Value],
) {
    assert_eq!(from_upstream.len(), requests.len(), "{STALE}");

    let mut failures = String::new();
    let mut own = serde_json::Map::new();
    let ordered = |responses: &[Value]| responses.iter().cloned().map(managers_in_order).collect::<Vec<_>>();
    let (from_upstream, from_coffer) = (ordered(from_upstream), ordered(from_coffer));
    for (request, (expected, found)) in requests.iter().zip(from_upstream.iter().zip(&from_coffer)) {
        let title = title(request);
        let reason = differences.iter().find(|(named, _)| *named == title).map(|(_, reason)| reason);
        if let Some(error) = expected.get("error").or_else(|| found.get("error")) {
            failures += &format!("{title}\n    is no test: {error}\n");
            continue;
        }
        if reason.is_some() {
            assert_eq!(own.insert(title.clone(), found.clone()), None, "{title} is asked twice");
        }
        match (expected == found, reason) {
            (true, None) | (false, Some(_)) => {}
            (true, Some(reason)) => failures += &format!("{title}\n    no longer differs: {reason}\n"),
            (false, None) => {
                failures += &format!("{title}\n    kube-apiserver {expected}\n    coffer         {found}\n");
            }
        }
    }

    for (named, _) in differences {
        if !requests.iter().any(|request| title(request) == *named) {
            failures += &format!("{named}\n    is no request\n");
        }
    }
    failures += &changed_responses(file, &own);
    assert!(failures.is_empty(), "\n{failures}");
}

/// Sorts all `managedFields` by manager. Servers sort them by whole seconds first, so their order depends on timing.
pub(crate) fn managers_in_order(mut response: Value) -> Value {
    match &mut response {
        Value::Object(members) => {
            for (name, member) in members.iter_mut() {
                *member = managers_in_order(member.take());
                if name == "managedFields"
                    && let Value::Array(entries) = member
                {
                    entries.sort_by_key(|entry| {
                        ["manager", "operation", "apiVersion", "subresource"]
                            .map(|key| entry[key].to_string())
                    });
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = managers_in_order(item.take())),
        _ => {}
    }
    response
}

/// All requests, in the order in which they are sent.
fn requests() -> impl Iterator<Item = &'static Request> {
    table::REQUESTS.iter().chain(apply::REQUESTS)
}

/// Lists Coffer's intentionally different responses, `own`, that are not those recorded in `differences/FILE`.
pub(crate) fn changed_responses(file: &str, own: &serde_json::Map<String, Value>) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/differences").join(file);
    if updating() {
        let text = serde_json::to_string_pretty(own).expect("JSON");
        std::fs::write(&file, text + "\n").expect("written");
    }

    let text = std::fs::read_to_string(file).expect("Coffer's own answers");
    let expected: serde_json::Map<String, Value> = serde_json::from_str(&text).expect("JSON");
    let titles: std::collections::BTreeSet<&String> = own.keys().chain(expected.keys()).collect();
    let differing = titles.into_iter().filter(|title| own.get(*title) != expected.get(*title));
    differing
        .map(|title| {
            let shown = |responses: &serde_json::Map<String, Value>| {
                responses.get(title).map_or("nothing".to_owned(), Value::to_string)
            };
            format!(
                "{title}\n    expected of coffer {}\n    found              {}\n",
                shown(&expected),
                shown(own)
            )
        })
        .collect()
}

/// Describes a request in one line, which identifies it in [`DIFFERENCES`].
pub(crate) fn title((method, path, kind, body): &Request) -> String {
    [*method, *path, *kind, *body].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

async fn send_all(kubeconfig: &Path) -> Vec<Value> {
    let client = client(kubeconfig).await;
    let masks = masks();
    let mut responses = Vec::new();
    for request in requests() {
        responses.push(ask(&client, request, &masks).await);
    }
    responses
}

/// Sends a request, and returns its masked code, content type, warnings and body, or else an `error`.
pub(crate) async fn ask(client: &Client, (method, path, kind, body): &Request, masks: &Masks) -> Value {
    let path = if path.starts_with("/api") || path.starts_with("/version") {
        (*path).to_owned()
    } else {
        format!("{}{path}", table::SECRETS)
    };
    let mut request = http::Request::builder().method(*method).uri(path);
    if !kind.is_empty() {
        // A GET has no body, so its media type is the one that it accepts.
        request = request.header(if *method == "GET" { "accept" } else { "content-type" }, *kind);
    }
    let request = request.body(Body::from(body.as_bytes().to_vec())).expect("a request");

    let response = tokio::time::timeout(TIMEOUT, async {
        let (head, body) = client.send(request).await?.into_parts();
        Ok::<_, kube::Error>((head, body.collect_bytes().await))
    });
    let (head, bytes) = match response.await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return json!({ "error": error.to_string() }),
        Err(_) => return json!({ "error": "no answer in time" }),
    };

    let header = |name: &str| -> Vec<String> {
        let values = head.headers.get_all(name).iter();
        values.map(|value| masks.apply(&String::from_utf8_lossy(value.as_bytes()))).collect()
    };
    let bytes = match bytes {
        Ok(bytes) => bytes,
        Err(error) => return json!({ "error": error.to_string() }),
    };

    let text = masks.apply(&String::from_utf8_lossy(&bytes));
    // A watch responds with one document on each line.
    let mut documents: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| Value::from(line))).collect();
    for causes in documents.iter_mut().filter_map(|document| document.pointer_mut("/details/causes")) {
        // Upstream iterates over a map to find conflicts, so their order varies.
        if let Some(causes) = causes.as_array_mut()
            && causes.iter().all(|cause| cause["reason"] == "FieldManagerConflict")
        {
            causes.sort_by_key(|cause| cause["field"].to_string());
        }
    }

    json!({
        "code": head.status.as_u16(),
        "type": header("content-type"),
        "warning": header("warning"),
        "body": documents,
    })
}

/// Masks for the parts of a response that differ from run to run.
pub(crate) fn masks() -> Masks {
    Masks::new(&[
        (r#"("(resourceVersion|continue|selfLink)":) ?"[^"]+""#, "${1}\"MASKED\""),
        (r"(current: |too old resource version: |in record \()\d+( \(\d+\))?", "${1}VERSION"),
        (r#"(resourceVersion: \\?")\d+"#, "${1}VERSION"),
        (r"(not decodable revision=)\d+", "${1}VERSION"),
        (r#"("gen-)[a-z0-9]{5}""#, "${1}RANDOM\""),
        // Each server has its own descriptions of columns.
        (r#""description": ?"[^"]*","priority""#, "\"description\":\"TEXT\",\"priority\""),
        (r#""\d+s""#, "\"AGE\""),
    ])
}
