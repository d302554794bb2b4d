//! The login check of Redis, against a server that responds to one command.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use coffer_providers::contract::{Ambient, ProviderContext, Services};
use coffer_providers::login::{self, Outcome};
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;

use crate::world::{NAMESPACE, World, scope};

/// Checks the login in `url` at a local server, whose address replaces `HOST`. Also returns what `serve` has.
async fn check<T: Send + 'static>(
    url: &str,
    serve: impl FnOnce(TcpStream) -> T + Send + 'static,
) -> (Outcome, T) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = url.replace("HOST", &listener.local_addr().unwrap().to_string());
    let server = tokio::task::spawn_blocking(move || serve(listener.accept().unwrap().0));

    // The clock of `World` would skip to the deadline.
    let (world, clock) = (World::default(), Arc::new(SystemClock::new()));
    let (access, calls) = (world.cluster.clone(), world.cluster.clone());
    let base = Services { access, clock: clock.clone(), random: SeededRandom::of_test(), calls, retry: None };
    let context = ProviderContext::new(scope(false, NAMESPACE), base, Ambient::direct(clock));
    let (target, credential) = login::parse(&url).unwrap();
    (target.try_login(&credential.unwrap(), &context).await, server.await.unwrap())
}

/// Reads one command, sends `response`, and returns the command's words.
fn respond(mut stream: impl Read + Write, response: &str) -> Vec<String> {
    let mut lines = BufReader::new(&mut stream).lines().map(Result::unwrap);
    let count = lines.next().unwrap().trim_start_matches('*').parse().unwrap();
    let words = lines.skip(1).step_by(2).take(count).collect();
    stream.write_all(response.as_bytes()).unwrap();
    words
}

#[tokio::test]
async fn a_url_without_a_colon_has_only_a_password() {
    for (url, expected) in [
        ("redis://made-up@HOST", &["AUTH", "made-up"][..]),
        ("redis://:made-up@HOST/0", &["AUTH", "made-up"]),
        ("redis://ann:made-up@HOST", &["AUTH", "ann", "made-up"]),
    ] {
        let (outcome, words) = check(url, |stream| respond(stream, "+OK\r\n")).await;
        assert!(outcome == Outcome::Accepted && words == expected, "{url}: {outcome:?}");
    }
}

#[tokio::test]
async fn only_a_wrong_password_is_a_rejection_and_no_error_quotes_the_server() {
    for (response, is_rejection, expected) in [
        ("-WRONGPASS invalid username-password pair\r\n", true, "password is wrong"),
        ("-ERR unknown command 'AUTH', with args beginning with: 'made-up'\r\n", false, "did not accept"),
        ("", false, "whether the server needs TLS"),
    ] {
        let (outcome, _) = check("redis://made-up@HOST", |stream| respond(stream, response)).await;
        let text = format!("{outcome:?}");
        assert_eq!(matches!(outcome, Outcome::Rejected(_)), is_rejection, "{text}");
        assert!(text.contains(expected) && !text.contains("made-up"), "{text}");
    }
}

#[test]
fn a_sentinels_url_is_rejected_with_a_remedy() {
    let error = login::parse("redis+sentinel://:made-up@one:26379/main").err().unwrap().to_string();
    assert!(error.contains("use a redis:// URL"), "{error}");
}

#[cfg(all(feature = "peers", feature = "conjur"))]
mod peers {
    use coffer_sim::peers::Pki;

    use super::*;

    #[tokio::test]
    async fn a_server_that_wants_a_client_certificate_is_not_said_to_need_tls() {
        let directory = tempfile::tempdir().unwrap();
        let pki = Pki::create(directory.path());
        pki.certificate("both", "server", &[], &["localhost"]);
        let mut connection = rustls::ServerConnection::new(crate::conjur::mutual_tls(&pki)).unwrap();
        let serve = move |mut stream| connection.complete_io(&mut stream).is_err();
        let (outcome, has_failed) = check("rediss://made-up@HOST?ssl_cert_reqs=none", serve).await;
        assert!(
            has_failed && matches!(&outcome, Outcome::Unreachable(why) if why.contains("client certificate")),
            "{outcome:?}"
        );
    }
}
