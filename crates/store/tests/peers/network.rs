//! Tests the etcd client against servers and connections that fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use coffer_sim::clock::SimClock;
use coffer_sim::mocks::{MockServer, Request, Response};
use coffer_sim::peers::free_port;
use coffer_store::etcd::{ConnectError, EtcdConfig, EtcdKv};
use coffer_store::kv::{Kv, KvError, Txn};
use coffer_types::time::Clock as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::etcd::{Etcd, config};
use crate::kv::helpers::{ends_with, put, put_op, read, show, single, watch};

/// A proxy whose connections can be silenced without being closed, as a cut cable would.
struct Proxy {
    port: u16,
    connections: Arc<AtomicUsize>,
    silent: Arc<AtomicBool>,
    /// The number of connections that were closed instead of forwarding a response.
    lost_answers: Arc<AtomicUsize>,
    /// Makes the proxy close a connection as soon as the server sends anything.
    drop_answers: Arc<AtomicBool>,
}

impl Proxy {
    async fn start(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = Self {
            port: listener.local_addr().expect("bound").port(),
            connections: Arc::default(),
            silent: Arc::default(),
            lost_answers: Arc::default(),
            drop_answers: Arc::default(),
        };
        let silent = proxy.silent.clone();
        let lost = proxy.lost_answers.clone();
        let dropping = proxy.drop_answers.clone();
        let connections = proxy.connections.clone();

        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::SeqCst);
                let silent = silent.clone();
                let lost = lost.clone();
                let dropping = dropping.clone();
                tokio::spawn(async move {
                    let server = TcpStream::connect(("127.0.0.1", target)).await.expect("the server");
                    let (from_client, to_client) = client.into_split();
                    let (from_server, to_server) = server.into_split();
                    let never = Arc::new(AtomicBool::new(false));
                    let forward = pump(from_client, to_server, silent.clone(), never, lost.clone());
                    let back = pump(from_server, to_client, silent, dropping, lost);
                    tokio::select! { () = forward => {} () = back => {} }
                });
            }
        });
        proxy
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}

async fn pump(
    mut from: impl AsyncReadExt + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    silent: Arc<AtomicBool>,
    close: Arc<AtomicBool>,
    closed: Arc<AtomicUsize>,
) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if close.load(Ordering::SeqCst) {
            closed.fetch_add(1, Ordering::SeqCst);
            return;
        }
        if !silent.load(Ordering::SeqCst) && to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

#[tokio::test]
async fn a_watch_over_a_dead_connection_ends() {
    let server = Etcd::start().await;
    let proxy = Proxy::start(server.port).await;
    let mut config = config(vec![proxy.url()]);
    // The defaults would take 40 seconds, with the same mechanism.
    config.keepalive_time = Duration::from_secs(1);
    config.keepalive_timeout = Duration::from_secs(5);
    let kv = EtcdKv::connect(config).await.expect("connects");

    let mut watch = watch(&kv, "/", 0).await;
    proxy.silent.store(true, Ordering::SeqCst);
    // `ends_with` gives up before the default keepalive would end the watch.
    let error = ends_with(&mut watch).await;
    assert!(matches!(&error, KvError::Unavailable(text) if text.contains(&proxy.url())), "{error:?}");
}

#[tokio::test]
async fn idle_connections_are_not_closed_for_too_many_pings() {
    let server = Etcd::start().await;
    let proxy = Proxy::start(server.port).await;
    let mut config = config(vec![proxy.url()]);
    config.keepalive_time = Duration::from_secs(1);
    let kv = EtcdKv::connect(config).await.expect("connects");
    drop(watch(&kv, "/", 0).await);
    // etcd closes a connection at the fourth ping without a stream.
    tokio::time::sleep(Duration::from_secs(7)).await;
    put(&kv, "/a", "1").await;
    drop(watch(&kv, "/", 0).await);
    assert_eq!(proxy.connections.load(Ordering::SeqCst), 2, "one for calls and one for streams");
}

#[tokio::test]
async fn a_silent_server_meets_the_deadline() {
    let server = Etcd::start().await;
    let proxy = Proxy::start(server.port).await;
    let mut config = config(vec![proxy.url()]);
    config.request_timeout = Duration::from_secs(5);
    let kv = EtcdKv::connect(config).await.expect("connects");
    proxy.silent.store(true, Ordering::SeqCst);
    assert_eq!(kv.range(single("/a")).await.map(|_| ()).expect_err("silence"), KvError::Timeout);
    let txn = Txn { success: vec![put_op("/a", "1")], ..Default::default() };
    assert_eq!(kv.txn(txn).await.map(|_| ()).expect_err("silence"), KvError::Timeout);
}

#[tokio::test]
async fn calls_move_on_to_an_endpoint_that_answers() {
    let server = Etcd::start().await;
    let dead = format!("http://127.0.0.1:{}", free_port());
    let kv = EtcdKv::connect(config(vec![dead, server.url()])).await.expect("one answers");
    assert_eq!(put(&kv, "/a", "1").await, 2);
    assert_eq!(show(&read(&kv, single("/a")).await), ["/a=1@2.2.1"]);
}

#[tokio::test]
async fn a_write_that_was_certainly_not_sent_moves_on() {
    let mut first = Etcd::start().await;
    let second = Etcd::start().await;
    // The servers are independent, so the revision shows which one received a write.
    let kv = EtcdKv::connect(config(vec![first.url(), second.url()])).await.expect("connects");
    put(&kv, "/a", "first").await;
    first.stop();
    // Until the client notices that the connection is closed, a write fails with an unknown outcome.
    let done = loop {
        let txn = Txn { success: vec![put_op("/a", "second")], ..Default::default() };
        match kv.txn(txn).await {
            Ok(done) => break done,
            Err(error) => assert!(matches!(error, KvError::Unavailable(_)), "{error}"),
        }
    };
    assert_eq!(done.revision, 2, "the second server's first write");
}

#[tokio::test]
async fn a_write_whose_answer_was_lost_is_not_sent_again() {
    let server = Etcd::start().await;
    let first = Proxy::start(server.port).await;
    let second = Proxy::start(server.port).await;
    let kv = EtcdKv::connect(config(vec![first.url(), second.url()])).await.expect("connects");
    put(&kv, "/a", "1").await;

    first.drop_answers.store(true, Ordering::SeqCst);
    let txn = Txn { success: vec![put_op("/a", "2")], ..Default::default() };
    let error = kv.txn(txn).await.map(|_| ()).expect_err("no answer");
    assert!(matches!(&error, KvError::Unavailable(text) if text.contains(&first.url())), "{error:?}");
    assert_eq!(first.lost_answers.load(Ordering::SeqCst), 1);
    // The read moves on to the second endpoint. The write happened at most once: the proxy may have closed
    // the connection on an earlier frame, before the write arrived.
    let found = show(&read(&kv, single("/a")).await);
    assert!(found == ["/a=2@2.3.2"] || found == ["/a=1@2.2.1"], "{found:?}");
}

#[tokio::test]
async fn a_restarted_server_is_found_again() {
    let mut server = Etcd::start().await;
    let kv = server.client().await;
    put(&kv, "/a", "1").await;
    let mut watch = watch(&kv, "/", 0).await;

    server.stop();
    assert!(matches!(ends_with(&mut watch).await, KvError::Unavailable(_)));
    let error = kv.range(single("/a")).await.map(|_| ()).expect_err("down");
    let KvError::Unavailable(text) = &error else { panic!("{error:?}") };
    assert!(text.contains(&server.url()) && text.to_lowercase().contains("connection refused"), "{text}");

    server.restart().await;
    assert_eq!(show(&read(&kv, single("/a")).await), ["/a=1@2.2.1"]);
}

/// Runs `call` until it ends, or pauses before another attempt. Every other timer of the client is longer.
async fn until_pause<T>(clock: &SimClock, call: impl Future<Output = T>) -> Option<T> {
    let pause = async {
        while clock.next_wake().is_none_or(|wake| clock.monotonic() + Duration::from_secs(1) < wake) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! { result = call => Some(result), () = pause => None }
}

#[tokio::test]
async fn a_call_waits_for_the_return_of_the_server_but_only_for_its_limit() {
    let mut server = Etcd::start().await;
    let clock = SimClock::default();
    let wait = Duration::from_secs(20);
    let config = EtcdConfig::new(vec![server.url()], Arc::new(clock.clone()));
    let kv = EtcdKv::connect(EtcdConfig { wait, ..config }).await.expect("connects");

    server.stop();
    // The read also shows the client that its connection is closed, so that the write is not lost with that.
    let mut range = kv.range(single("/a"));
    for step in [wait / 2; 2] {
        assert!(until_pause(&clock, &mut range).await.is_none(), "the read has given up early");
        clock.advance(step);
    }
    assert!(matches!(until_pause(&clock, range).await, Some(Err(KvError::Unavailable(_)))));

    let mut write = kv.txn(Txn { success: vec![put_op("/a", "1")], ..Default::default() });
    assert!(until_pause(&clock, &mut write).await.is_none(), "the write has not waited");
    server.restart().await;
    clock.advance(Duration::from_secs(1));
    until_pause(&clock, write).await.expect("the next attempt finds the server").expect("the write");
    assert_eq!(show(&read(&kv, single("/a")).await), ["/a=1@2.2.1"]);
}

#[tokio::test]
async fn endpoints_that_make_no_sense_are_named() {
    let dead = format!("http://127.0.0.1:{}", free_port());
    let cases: Vec<(Vec<String>, &str)> = vec![
        (vec![], "--etcd-servers must be specified"),
        (
            vec!["ftp://one:2379".into()],
            "invalid etcd endpoint ftp://one:2379: the scheme is not http, https, unix or unixs",
        ),
        (vec!["http://".into()], "invalid etcd endpoint http://: "),
        (vec!["http://a b:1".into()], "invalid etcd endpoint http://a b:1: "),
        (vec![dead.clone()], &dead),
    ];

    for (endpoints, expected) in cases {
        let error = EtcdKv::connect(config(endpoints.clone())).await.map(|_| ()).expect_err(expected);
        assert!(error.to_string().contains(expected), "{error} should say {expected:?}");
        assert_eq!(matches!(error, ConnectError::Unreachable(_)), endpoints == [dead.clone()]);
    }
}

/// A mock member that responds to `Status` with `status`, and to every other call with `other`.
fn member(status: Response, other: Response) -> MockServer<impl coffer_sim::mocks::Mock> {
    MockServer::https(move |request: &Request| {
        Some(if request.path.ends_with("/Status") { status.clone() } else { other.clone() })
    })
}

#[tokio::test]
async fn writes_and_reads_pass_over_a_learner() {
    let voter = Etcd::start().await;
    // etcd 3.4 rejects a call as unavailable, and later versions as a failed precondition.
    for code in [14, 9] {
        let rejection = Response::grpc_error(code, "etcdserver: rpc not supported for learner");
        let learner = member(Response::grpc(&()), rejection);
        // Each new client starts with the learner.
        let connect = async || {
            let config = config(vec![learner.url().to_owned(), voter.url()]);
            EtcdKv::connect(EtcdConfig { ca: Some(learner.ca_pem().into()), ..config })
                .await
                .expect("connects")
        };
        put(&connect().await, "/a", "1").await;
        assert_eq!(connect().await.range(single("/a")).await.expect("read").items.len(), 1);
        let rejected = learner.requests().iter().filter(|it| !it.request.path.ends_with("/Status")).count();
        assert_eq!(rejected, 2);
    }
}

#[tokio::test]
async fn a_user_who_may_not_read_the_status_connects() {
    let server = member(Response::grpc_error(7, "etcdserver: permission denied"), Response::grpc(&()));
    let config = EtcdConfig { ca: Some(server.ca_pem().into()), ..config(vec![server.url().to_owned()]) };
    let kv = EtcdKv::connect(config).await.expect("connects");
    kv.range(single("/a")).await.expect("read");
    assert!(kv.supports_progress());
    assert_eq!(server.requests().len(), 2, "the status is requested once");
}
