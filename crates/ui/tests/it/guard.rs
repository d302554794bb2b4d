//! The requests that are rejected, and the headers that confine the pages.

use super::*;

const HOST: &str = "host: ADDRESS";
const TOKEN: &str = "authorization: Bearer TOKEN";

#[tokio::test]
async fn a_report_needs_the_token_the_own_host_and_get() {
    let console = Running::start(Vec::new()).await;
    let large = format!("cookie: {}", "x".repeat(70_000));
    let long = format!("GET /api/overview?search={}", "x".repeat(2000));
    let cases: &[(&str, &[&str], u16)] = &[
        ("GET /", &[HOST], 200),
        ("GET /", &["host: LocalHost:PORT"], 200),
        ("GET /api/session", &[HOST, TOKEN, "origin: http://ADDRESS"], 200),
        ("GET /api/session", &[HOST], 401),
        ("GET /api/unknown", &[HOST], 401),
        ("GET /api/overview?token=TOKEN", &[HOST, "cookie: token=TOKEN"], 401),
        ("GET /api/overview", &[HOST, "authorization: Bearer "], 401),
        ("GET /api/overview", &[HOST, "authorization: Bearer TOKEN0"], 401),
        ("GET /api/overview", &[HOST, "authorization: Bearer 00000000000000000000000000000000"], 401),
        ("GET /", &["host: rebound.example:PORT"], 421),
        ("GET /api/overview", &["host: localhost.example:PORT", TOKEN], 421),
        ("GET /api/overview", &["host: 127.0.0.1:1", TOKEN], 421),
        ("GET /api/overview", &[HOST, "host: rebound.example", TOKEN], 421),
        ("GET /api/overview", &[TOKEN], 421),
        ("GET http://rebound.example/api/overview", &[HOST, TOKEN], 421),
        ("GET /api/overview", &[HOST, TOKEN, "origin: http://127.0.0.1:1"], 403),
        ("GET /api/overview", &[HOST, TOKEN, "origin: null"], 403),
        ("POST /api/overview", &[HOST, TOKEN], 405),
        ("OPTIONS /api/overview", &[HOST], 405),
        ("GET /api/overview", &[HOST, TOKEN, &large], 431),
        ("GET /assets/../Cargo.toml", &[HOST], 404),
        ("GET /api/secret?namespace=a", &[HOST, TOKEN], 400),
        ("GET /api/secret?namespace=a&name=..%2Fpods", &[HOST, TOKEN], 400),
        ("GET /api/overview?namespace=a%3Fwatch", &[HOST, TOKEN], 400),
        ("GET /api/overview?page=-1", &[HOST, TOKEN], 400),
        ("GET /api/overview?verdict=good", &[HOST, TOKEN], 400),
        (&long, &[HOST, TOKEN], 400),
    ];
    for (index, (line, headers, expected)) in cases.iter().enumerate() {
        let Response { status, head, body } = console.send(line, headers).await;
        assert_eq!(status, *expected, "case {index}: {line:.60}");
        for required in
            ["default-src 'none'; script-src 'self';", "frame-ancestors 'none'", "no-store", "nosniff"]
        {
            assert!(head.contains(required), "case {index}: {head}");
        }
        for unwanted in ["unsafe-", "set-cookie", "access-control", &console.token] {
            assert!(!head.contains(unwanted) && !body.contains(unwanted), "case {index}: {unwanted}");
        }
    }
    assert_eq!(console.reads(), 0);
}

#[tokio::test]
async fn every_console_has_its_own_token() {
    let one = Running::start(Vec::new()).await;
    let other = Running::start(Vec::new()).await;
    assert_eq!(one.token.len(), 32);
    let header = format!("authorization: Bearer {}", other.token);
    assert_eq!(one.send("GET /api/session", &[HOST, &header]).await.status, 401);
}

#[tokio::test]
async fn every_asset_is_embedded_and_none_parses_markup() {
    let console = Running::start(Vec::new()).await;
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/assets")).expect("the assets") {
        let name = entry.expect("an entry").file_name().into_string().expect("UTF-8");
        let response = console.get(&format!("/assets/{name}")).await;
        assert_eq!(response.status, if name.ends_with(".d.ts") { 404 } else { 200 }, "{name}");
        for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
            assert!(!response.body.contains(sink), "{name} uses {sink}");
        }
    }
}
