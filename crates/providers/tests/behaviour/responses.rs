//! A response needs room in the budget of its namespace before it is buffered.

use std::sync::Arc;

use coffer_http::Options;
use coffer_providers::budget::{Budget, Pool};
use coffer_providers::client::{HttpClient, Request};
use coffer_providers::contract::{FailureKind, ProviderError};
use coffer_sim::mocks::{self, Mock, MockServer, Response};

use crate::world::World;

/// More than a namespace can hold without being one of the few large reconciles.
const LARGE: usize = 3_000_000;

/// Responds with as many bytes as the path says.
fn server() -> MockServer<impl Mock> {
    MockServer::http(|request: &mocks::Request| {
        Some(Response::new(200, vec![b'x'; request.path[1..].parse().ok()?]))
    })
}

fn client() -> HttpClient {
    World::default().context().http("Test", Options::default()).unwrap()
}

/// A pool, and the reconcile that has the only large allowance of the namespace `busy`.
fn busy_pool() -> (Arc<Pool>, Budget) {
    let pool = Arc::<Pool>::default();
    let holder = pool.budget("busy");
    assert!(holder.try_hold(LARGE));
    (pool, holder)
}

/// The size of the response, or `None` if the request has to wait for room.
async fn receive(budget: Budget, request: Request) -> Option<Result<usize, ProviderError>> {
    let send = async { client().send("Get", request).await.map(|response| response.body.len()) };
    budget.interruptible(async {}, budget.clone().scope(send)).await
}

#[tokio::test]
async fn a_large_response_waits_only_for_its_own_namespace() {
    let server = server();
    let (pool, _holder) = busy_pool();
    for (namespace, size, is_received) in
        [("busy", LARGE, false), ("busy", 1_500_000, true), ("other", LARGE, true)]
    {
        let received =
            receive(pool.budget(namespace), Request::get(format!("{}/{size}", server.url()))).await;
        assert_eq!(received, is_received.then_some(Ok(size)), "{namespace} {size}");
    }
}

#[tokio::test]
async fn a_response_without_room_is_requested_again_and_no_lock_is_held_meanwhile() {
    for is_read in [false, true] {
        let server = server();
        let client = client();
        let (pool, holder) = busy_pool();
        let budget = pool.budget("busy");
        let lock = tokio::sync::Mutex::new(());
        let send = || async {
            let _guard = lock.lock().await;
            client.send("Get", Request::get(format!("{}/{LARGE}", server.url()))).await
        };
        let mut sending = Box::pin(async {
            if is_read { budget.read(send).await } else { budget.clone().scope(send()).await }
        });

        assert!(budget.interruptible(async {}, &mut sending).await.is_none());
        assert_eq!(lock.try_lock().is_ok(), is_read);
        drop(holder);
        assert_eq!(sending.await.unwrap().body.len(), LARGE);
        assert_eq!(server.requests().len(), 2);
    }
}

#[tokio::test]
async fn a_write_waits_before_it_is_sent_and_is_never_repeated() {
    let server = server();
    let (pool, _holder) = busy_pool();
    let post = || Request::post(format!("{}/{LARGE}", server.url()));

    assert_eq!(receive(pool.budget("busy"), post().body(vec![0; LARGE])).await, None);
    assert_eq!(server.requests().len(), 0);

    let error = receive(pool.budget("busy"), post()).await.unwrap().unwrap_err();
    assert!(
        matches!(&error, ProviderError { kind: FailureKind::Retryable, message: why, .. } if why.contains("the response was dropped")),
        "{error}"
    );
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_reconcile_stays_large_after_its_reads_only_for_data_that_it_keeps() {
    for (kept, stays_large) in [(1000, false), (LARGE, true)] {
        let (pool, holder) = busy_pool();
        holder.keep(kept).await.unwrap();
        holder.for_rehearsal().end_reads();
        assert!(!pool.budget("busy").try_hold(LARGE));

        holder.end_reads();
        assert_eq!(pool.budget("busy").try_hold(LARGE), !stays_large);
    }
}
