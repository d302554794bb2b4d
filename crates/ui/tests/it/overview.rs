//! The overview of a large cluster.

use coffer_inventory::verdict::Verdict;
use coffer_trace::{Finding, FindingKind, Problem, Standing};
use serde_json::json;

use super::*;

/// Every tenth Secret is stale, and one is unknown. Later ones are younger, and three have an owner.
fn row(number: usize) -> ListedSecret {
    let (verdict, findings) = match number {
        9_999 => (Verdict::Unknown, vec!["1 pod unknown".to_owned()]),
        _ if number % 10 == 5 => (Verdict::Stale, vec!["1 pod stale".to_owned()]),
        _ => (Verdict::Current, Vec::new()),
    };
    let namespace = format!("team-{:02}", number / 100);
    let name = format!("app-{number:04}");
    let pods = number % 12;

    let findings =
        findings.into_iter().map(|it| Finding::new(verdict.into(), FindingKind::Other, it)).collect();
    let standing = Standing::of(verdict, true);
    let mut listed = ListedSecret {
        namespace,
        name,
        verdict,
        standing,
        findings,
        exists: true,
        certain: true,
        pods,
        ..ListedSecret::default()
    };
    listed.age.get_or_insert_default().since =
        format!("2026-01-01T{:02}:{:02}:{:02}Z", number / 3600, number / 60 % 60, number % 60);
    if [7_000, 8_000, 9_000].contains(&number) {
        listed.owner = format!("Certificate/tls-{number}");
    }
    if verdict == Verdict::Unknown {
        let mut problem = Problem::default();
        problem.object = "Deployment/web".to_owned();
        listed.problems.push(problem);
    }
    listed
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
        ("search=certificate", 3, 3, "app-7000"),
        ("search=unverified+deployment%2Fweb", 1, 1, "app-9999"),
        ("sort=name", 10_000, 50, "app-0000"),
        ("sort=-name&page=2", 10_000, 50, "app-9949"),
        ("sort=age", 10_000, 50, "app-9999"),
        ("sort=-age&verdict=stale", 1_000, 50, "app-0005"),
        ("sort=owner", 10_000, 50, "app-7000"),
        ("sort=-owner", 10_000, 50, "app-9000"),
        ("sort=pods", 10_000, 50, "app-0025"),
        ("sort=-pods", 10_000, 50, "app-0035"),
        ("search=nothing", 0, 0, ""),
    ] {
        let body = console.get(&format!("/api/overview?{query}")).await.body;
        assert!(body.len() < 35_000, "{query}: {} bytes", body.len());
        let page = &serde_json::from_str::<Value>(&body).expect("JSON")["data"];
        let secrets = page["secrets"].as_array().expect("rows");
        let name = page["secrets"][0]["name"].as_str().unwrap_or_default();
        assert_eq!((&page["matching"], secrets.len(), name), (&json!(matching), rows, first), "{query}");
    }
    let counts = &console.json("/api/overview?verdict=stale").await["data"]["counts"];
    assert_eq!(
        counts,
        &json!({"stale": 1000, "possiblyStale": 0, "unknown": 1, "inProgress": 0, "current": 8999})
    );
    for sort in ["size", "-", "--age"] {
        assert_eq!(console.get(&format!("/api/overview?sort={sort}")).await.status, 400, "{sort}");
    }
    assert_eq!(console.reads(), 1);
}

#[tokio::test]
async fn a_column_is_offered_if_a_matching_row_on_any_page_fills_it() {
    let console = Running::start((0..10_000).map(row).collect()).await;
    for (query, columns) in [
        ("", json!(["name", "findings", "owner", "pods", "age"])),
        ("verdict=stale", json!(["name", "findings", "pods", "age"])),
        ("search=app-0000", json!(["name", "age"])),
    ] {
        assert_eq!(
            console.json(&format!("/api/overview?{query}")).await["data"]["columns"],
            columns,
            "{query}"
        );
    }
}
