//! The rules, against a scripted server on the simulated clock.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use coffer_sim::clock::SimClock;
use futures::FutureExt as _;
use http_body_util::StreamBody;
use hyper::body::Frame;
use kube::api::DynamicObject;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::*;
use crate::api::SECRETS;

/// Runs a watch for 400 seconds. Returns its requests in capitals and its updates, each new second before them.
///
/// A response is `refused`, `gateway`, an HTTP code, `page VERSION OBJECT...`, or the steps of a watch: an object as
/// `NAME@VERSION`, its deletion with a leading `-`, `end=VERSION`, `mark=VERSION`, `error=CODE`, `wait=SECONDS`,
/// `garbage` and `reset`. A watch is closed after its last step, unless that is `open`.
async fn run(
    responses: &[&'static str],
    configure: impl FnOnce(ListWatch, &SimClock) -> ListWatch,
) -> String {
    let clock = SimClock::default();
    let log = Arc::new(Mutex::new(Vec::new()));
    let mut responses = VecDeque::from(responses.to_vec());
    let server = tower::service_fn({
        let (clock, log) = (clock.clone(), log.clone());
        move |request: http::Request<Body>| {
            log.lock().push((clock.monotonic().as_secs(), describe(request.uri().query().unwrap())));
            std::future::ready(respond(responses.pop_front().unwrap_or("open"), clock.clone()))
        }
    });
    let source = ListWatch::new(kube::Client::new(server, ""), &SECRETS, "", Config::default());
    let source = configure(source, &clock);
    let outages = source.outages.clone();
    let mut updates = source.updates::<DynamicObject>(&clock);

    let mut lasted = false;
    for second in 0..400 {
        for _ in 0..8 {
            while let Some(Some(update)) = updates.next().now_or_never() {
                log.lock().extend(name(update).map(|name| (second, name)));
            }
            tokio::task::yield_now().await;
        }
        let lasts = outages.as_ref().is_some_and(|(outages, subject)| outages.lasts(subject));
        if std::mem::replace(&mut lasted, lasts) != lasts {
            log.lock().push((second, if lasts { "unready" } else { "ready" }.to_owned()));
        }
        clock.advance(Duration::from_secs(1));
    }
    let mut last = 0;
    let stamp = |(second, text): (u64, String)| match std::mem::replace(&mut last, second) == second {
        true => text,
        false => format!("{second}s {text}"),
    };
    Vec::from_iter(log.lock().drain(..).map(stamp)).join(" ")
}

fn describe(query: &str) -> String {
    match query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion=")) {
        Some(version) => format!("WATCH={version}"),
        None if query.contains("sendInitialEvents=true") => "STREAM".to_owned(),
        None if query == "limit=500" => "LIST".to_owned(),
        None => "CHECK".to_owned(),
    }
}

fn name(update: Update<DynamicObject>) -> Option<String> {
    Some(match update {
        Update::Event(Event::Init) => return None,
        Update::Event(Event::InitApply(object) | Event::Apply(object)) => object.metadata.name?,
        Update::Event(Event::Delete(object)) => format!("-{}", object.metadata.name?),
        Update::Event(Event::InitDone) => "listed".to_owned(),
        Update::Current => "current".to_owned(),
        Update::Interrupted => "interrupted".to_owned(),
        Update::Failed(error) => format!("failed={}", error.code),
    })
}

type Chunk = std::io::Result<Frame<Bytes>>;

fn respond(
    script: &'static str,
    clock: SimClock,
) -> std::io::Result<http::Response<StreamBody<BoxStream<'static, Chunk>>>> {
    let whole = |text: String| stream::iter([Ok(Frame::data(text.into()))]).boxed();
    let (code, body) = match Vec::from_iter(script.split_whitespace()).as_slice() {
        ["refused"] => return Err(std::io::ErrorKind::ConnectionRefused.into()),
        ["gateway"] => ("502", whole("no backend".to_owned())),
        [code] if code.parse::<u16>().is_ok() => (*code, whole(status(code).to_string())),
        ["page", version, objects @ ..] => {
            let items = Vec::from_iter(objects.iter().map(|text| object(text)));
            ("200", whole(json!({"metadata": {"resourceVersion": version}, "items": items}).to_string()))
        }
        steps => {
            let steps = Vec::from_iter(steps.iter().map(|text| step(text, clock.clone()).boxed()));
            ("200", stream::iter(steps).filter_map(std::convert::identity).boxed())
        }
    };
    Ok(http::Response::builder().status(code).body(StreamBody::new(body)).unwrap())
}

async fn step(text: &'static str, clock: SimClock) -> Option<Chunk> {
    let bookmark = |version: &str, annotations: Json| {
        let metadata = json!({"resourceVersion": version, "annotations": annotations});
        ("BOOKMARK", json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}))
    };
    let (kind, object) = match text.split_once('=').unwrap_or((text, "")) {
        ("open", _) => std::future::pending().await,
        ("wait", seconds) => {
            return clock.sleep(Duration::from_secs(seconds.parse().unwrap())).map(|()| None).await;
        }
        ("reset", _) => return Some(Err(std::io::ErrorKind::ConnectionReset.into())),
        ("garbage", _) => return Some(Ok(Frame::data("garbage\n".into()))),
        ("error", code) => ("ERROR", status(code)),
        ("end", version) => bookmark(version, json!({"k8s.io/initial-events-end": "true"})),
        ("mark", version) => bookmark(version, json!({})),
        _ if text.starts_with('-') => ("DELETED", object(&text[1..])),
        _ => ("ADDED", object(text)),
    };
    Some(Ok(Frame::data(format!("{}\n", json!({"type": kind, "object": object})).into())))
}

fn object(text: &str) -> Json {
    let (name, version) = text.split_once('@').unwrap();
    json!({"metadata": {"name": name, "resourceVersion": version}})
}

fn status(code: &str) -> Json {
    json!({"kind": "Status", "status": "Failure", "reason": "Planted", "code": code.parse::<u16>().unwrap()})
}

/// Each case has the responses, and what must follow `start`.
async fn check(start: &str, cases: &[(&[&'static str], &str)]) {
    for (responses, expected) in cases {
        assert_eq!(run(responses, |source, _| source).await, format!("{start} {expected}"), "{responses:?}");
    }
}

const START: &str = "STREAM a listed current";
/// A watch that is reset after 100 seconds, and the check that finds its position intact.
const RESET: &str = "a@5 end=7 wait=100 reset";
const INTACT: &str = "page 9 a@5";

#[tokio::test]
async fn only_a_whole_stream_counts_as_a_list() {
    let cases: &[(&[&str], &str)] = &[
        (&["a@5 end=7 open"], "a listed current"),
        (&["a@5", "page 7 b@6"], "a LIST b listed WATCH=7 current"),
        (&["a@5 garbage end=7", "page 7 b@6"], "a LIST b listed WATCH=7 current"),
        (&["422", "page 7 b@6"], "LIST b listed WATCH=7 current"),
        (&["429", "refused"], "failed=429 1s STREAM failed=0 3s STREAM"),
        (&["429", "end=7 a@8 b@9 open"], "failed=429 1s STREAM listed a current b"),
        (&["404"], "failed=404 1s STREAM"),
        (&["403", "page 7", "403"], "LIST listed WATCH=7 failed=403 1s STREAM"),
    ];
    check("STREAM", cases).await;
    assert_eq!(run(&["403"], |source, _| source.needs_watch()).await, "STREAM failed=403 1s STREAM");
}

#[tokio::test]
async fn a_watch_resumes_after_a_transport_error() {
    let cases: &[(&[&str], &str)] = &[
        (&[RESET, INTACT], "100s interrupted CHECK WATCH=7 101s current"),
        (&[RESET, INTACT, "b@8 c@10 d@11 open"], "100s interrupted CHECK WATCH=7 b c current d"),
        (&["a@5 end=7 mark=8 wait=290", INTACT], "290s CHECK WATCH=8 291s current"),
        (&["a@5 end=7 -a@8 wait=9", "page 9"], "-a 9s interrupted CHECK WATCH=8 10s current"),
        (
            &[RESET, "refused", "gateway", INTACT, "429", INTACT],
            "100s interrupted CHECK failed=0 101s CHECK failed=502 103s CHECK WATCH=7 failed=429 \
             107s CHECK WATCH=7 108s current",
        ),
    ];
    check(START, cases).await;
}

#[tokio::test]
async fn any_other_error_leads_to_a_new_list() {
    let cases: &[(&[&str], &str)] = &[
        (&[RESET, INTACT, "410"], "100s interrupted CHECK WATCH=7 interrupted STREAM"),
        (&[RESET, INTACT, "error=504"], "100s interrupted CHECK WATCH=7 failed=504 101s STREAM"),
        (&["a@5 end=7 wait=30 error=410"], "30s interrupted STREAM"),
        (&["a@5 end=7 wait=29 error=410"], "29s failed=410 30s STREAM"),
        (&["a@5 end=7 garbage b@9 open"], "failed=0 1s STREAM"),
    ];
    check(START, cases).await;
}

#[tokio::test]
async fn a_restored_etcd_causes_a_new_list() {
    let listed = "100s interrupted CHECK interrupted STREAM";
    let cases: &[(&[&str], &str)] = &[
        (&[RESET, "page 6 a@5"], listed),
        (&[RESET, "page 99 a@4"], listed),
        (&[RESET, "page 99"], listed),
        (&["a@5 end=7 -a@8 wait=100", "page 99 a@5"], &format!("-a {listed}")),
    ];
    check(START, cases).await;
}

#[tokio::test]
async fn empty_watches_get_growing_pauses_and_are_one_outage() {
    let responses = [["page 7", ""].repeat(7), vec!["page 7"]].concat();
    let reported = |source: ListWatch, clock: &SimClock| {
        source.without_streaming().reported(&Outages::new("watch", Arc::new(clock.clone())), "secrets")
    };
    assert_eq!(
        run(&responses, reported).await.replace("LIST listed WATCH=7 ", "").replace("failed=0", "empty"),
        "current empty 1s empty 3s empty 7s empty 15s empty 31s empty 60s unready 61s empty 91s 92s current ready"
    );
}

#[tokio::test]
async fn a_streamed_list_does_not_end_an_outage_if_its_watch_fails_at_once() {
    let responses = [["end=7 error=500"].repeat(7), vec!["end=7 open"]].concat();
    let reported = |source: ListWatch, clock: &SimClock| {
        source.reported(&Outages::new("watch", Arc::new(clock.clone())), "secrets")
    };
    assert_eq!(
        run(&responses, reported).await.replace("STREAM listed ", "").replace(" failed=500", ""),
        "current 1s 3s 7s 15s 31s 60s unready 61s 91s 92s current ready"
    );
}
