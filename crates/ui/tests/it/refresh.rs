//! How often the cluster is read, and what is shown when that fails.

use coffer_types::time::Clock as _;
use serde_json::json;

use super::*;

const DB: &str = "/api/secret?namespace=a&name=db";

impl Running {
    /// Lets `pause` pass, and returns whether there is a report, whether it is outdated, and the failure's cause.
    async fn after(&self, pause: Duration) -> Value {
        self.clock.advance(pause);
        let response = self.json(DB).await;
        json!([response["data"].is_object(), response["outdated"], response["failure"]["cause"]])
    }

    /// Polls once a second as a page does, and returns after how many seconds it shows `is_live`.
    async fn seconds_until(&self, is_live: bool) -> u64 {
        let start = self.clock.monotonic();
        while self.poll().await != is_live {}
        (self.clock.monotonic() - start).as_secs()
    }

    /// Lets a second pass, and returns whether the overview is live.
    async fn poll(&self) -> bool {
        self.clock.advance(Duration::from_secs(1));
        let response = self.abandon("/api/overview").await;
        response["data"].is_object() && response["outdated"] == false
    }

    /// Requests a report whose read may hang, and lets the request's wait expire.
    async fn abandon(&self, path: &str) -> Value {
        let request = self.get(path);
        tokio::pin!(request);
        loop {
            tokio::select! {
                response = &mut request => return serde_json::from_str(&response.body).expect("JSON"),
                () = tokio::task::yield_now() => self.clock.advance(Duration::from_millis(20)),
            }
        }
    }
}

#[tokio::test]
async fn polling_does_not_read_the_cluster_more_often() {
    let console = Running::start(Vec::new()).await;
    let version = console.json(DB).await["version"].clone();
    for _ in 0..20 {
        console.clock.advance(Duration::from_millis(100));
        let unchanged = console.json(&format!("{DB}&have={version}")).await;
        assert_eq!((&unchanged["version"], &unchanged["data"]), (&version, &Value::Null));
    }
    assert_eq!(console.reads(), 1);
    console.clock.advance(100 * REFRESH);
    assert_eq!(console.json(&format!("{DB}&have={version}")).await["data"]["report"]["name"], "db");
    assert_eq!(console.reads(), 2);
}

#[tokio::test]
async fn a_report_outlives_an_outage_as_outdated_but_not_a_denial() {
    let console = Running::start(Vec::new()).await;
    for (failure, expected) in [
        (Some(Cause::Disconnected), json!([false, false, "disconnected"])),
        (None, json!([true, false, null])),
        (Some(Cause::Disconnected), json!([true, true, "disconnected"])),
        (None, json!([true, false, null])),
        (Some(Cause::Forbidden), json!([false, false, "forbidden"])),
    ] {
        *console.cluster.failure.lock() = failure;
        assert_eq!(console.after(REFRESH).await, expected);
    }
}

#[tokio::test]
async fn a_cluster_that_hangs_outdates_its_report_and_gets_few_requests() {
    let console = Running::start(Vec::new()).await;
    console.json(DB).await;
    let _closed = console.cluster.gate.write().await;
    console.clock.advance(REFRESH);
    console.abandon(DB).await;
    assert_eq!(console.after(10 * REFRESH).await, json!([true, true, null]));
    for number in 1..16 {
        console.abandon(&format!("{DB}{number}")).await;
    }
    assert_eq!(console.get(&format!("{DB}16")).await.status, 429);
    assert_eq!(console.reads(), 1 + 4);
}

#[tokio::test]
async fn live_ends_and_returns_within_15_seconds_of_each_hang_however_long() {
    // If only its storage hangs, the API server still responds to the probes.
    for is_whole_server in [true, false] {
        let console = Running::start(Vec::new()).await;
        console.seconds_until(true).await;
        for seconds in [24, 60, 3600, 20] {
            let reads = console.cluster.gate.write().await;
            let probes = console.cluster.probe_gate.try_write().ok().filter(|_| is_whole_server);
            let noticed = console.seconds_until(false).await;
            assert!(noticed <= 15, "a hang of {seconds} s was noticed after {noticed} s");
            for _ in 0..4 {
                console.clock.advance(Duration::from_secs(seconds / 4));
                assert!(!console.poll().await);
            }

            drop((reads, probes));
            let recovered = console.seconds_until(true).await;
            assert!(recovered <= 15, "a hang of {seconds} s was over after {recovered} s");
            let age = console.abandon("/api/overview").await["age"].as_u64();
            assert!(age <= Some(15), "a report of {age:?} s is live");
        }
    }
}

#[tokio::test]
async fn the_audit_is_repeated_early_when_the_write_key_changes() {
    let console = Running::start(Vec::new()).await;
    let mut last = Value::Null;
    for (revision, repeated) in [(1, true), (1, false), (2, true), (2, false)] {
        console.cluster.revision.store(revision, Ordering::SeqCst);
        console.json("/api/keys").await;
        let version = console.json("/api/audit").await["version"].clone();
        assert_eq!(version != last, repeated, "revision {revision}");
        last = version;
        console.clock.advance(REFRESH);
    }
}
