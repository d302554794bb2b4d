//! The overview of a large cluster.

use coffer_trace::Verdict;
use serde_json::json;

use super::*;

/// Every tenth Secret is stale, and one is unknown.
fn row(number: usize) -> Row {
    let (verdict, findings) = match number {
        9_999 => (Verdict::Unknown, vec!["1 pod unknown".to_owned()]),
        _ if number % 10 == 5 => (Verdict::Stale, vec!["1 pod stale".to_owned()]),
        _ => (Verdict::Current, Vec::new()),
    };
    let (namespace, name) = (format!("team-{:02}", number / 100), format!("app-{number:04}"));
    Row { namespace, name, verdict, findings, exists: true, pods: 1, ..Row::default() }
}

#[tokio::test]
async fn ten_thousand_secrets_are_read_once_and_sent_one_page_at_a_time() {
    let console = Running::start((0..10_000).map(row).collect()).await;
    for (query, matching, rows, first) in [
        ("", 10_000, 50, "app-0005"),
        ("page=2", 10_000, 50, "app-0505"),
        ("page=21", 10_000, 50, "app-9999"),
        ("page=0", 10_000, 50, "app-0005"),
        ("page=99999", 10_000, 50, "app-9943"),
        ("verdict=current", 8_999, 50, "app-0000"),
        ("search=APP-7777", 1, 1, "app-7777"),
        ("search=stale+team-42%2F", 10, 10, "app-4205"),
        ("search=nothing", 0, 0, ""),
    ] {
        let body = console.get(&format!("/api/overview?{query}")).await.body;
        assert!(body.len() < 20_000, "{query}: {} bytes", body.len());
        let page = &serde_json::from_str::<Value>(&body).expect("JSON")["data"];
        let secrets = page["secrets"].as_array().expect("rows");
        let name = page["secrets"][0]["name"].as_str().unwrap_or_default();
        assert_eq!((&page["matching"], secrets.len(), name), (&json!(matching), rows, first), "{query}");
    }
    let counts = &console.json("/api/overview?verdict=stale").await["data"]["counts"];
    assert_eq!(counts, &json!({"stale": 1000, "unknown": 1, "current": 8999}));
    assert_eq!(console.reads(), 1);
}
