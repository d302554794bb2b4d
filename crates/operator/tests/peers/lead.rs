//! Leader election between two operators on a real Lease.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::lease::{Election, ElectionConfig, Ended};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::plane::TOKEN;
use crate::world::{Requests, World, client};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_leads_and_the_other_follows() {
    let world = World::new("lead").await;
    let (sender, mut leading) = mpsc::unbounded_channel();
    let run = |identity: &'static str, api: Api| {
        let config = ElectionConfig {
            lease: world.key("operator"),
            identity: identity.to_owned(),
            lease_duration: Duration::from_secs(3600),
            renew_deadline: Duration::from_secs(600),
            // The leader has one retry period to release the Lease, so its period is long.
            retry_period: Duration::from_millis(if identity == "one" { 60_000 } else { 50 }),
        };
        let stop = CancellationToken::new();
        let sender = sender.clone();
        let election = Election::new(config, api, Arc::new(SystemClock::new()));
        let work = move |stop: CancellationToken| async move {
            sender.send(identity).unwrap();
            stop.cancelled().await;
        };
        (tokio::spawn(election.run(stop.clone(), work)), stop)
    };

    let (first, stop_first) = run("one", world.api.clone());
    assert_eq!(leading.recv().await, Some("one"));

    let requests = Requests::default();
    let (second, stop_second) =
        run("two", Api::new(client(&world.plane, TOKEN, &world.namespace, &requests)));
    for _ in 0..3 {
        world.until("an attempt of the second", async || requests.take().pop()).await;
    }
    assert!(leading.try_recv().is_err(), "one leader at a time");

    stop_first.cancel();
    assert_eq!(first.await.unwrap(), Ended::Shutdown);
    // The Lease lasts an hour, so it must have been released.
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), leading.recv()).await, Ok(Some("two")));
    stop_second.cancel();
    assert_eq!(second.await.unwrap(), Ended::Shutdown);
}
