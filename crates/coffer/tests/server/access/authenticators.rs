//! JWT issuers, the token webhook, bootstrap tokens, an authenticating proxy and anonymous paths.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_sim::mocks::Response;
use coffer_sim::peers::{Pki, until};
use serde_json::{Value, json};

use super::authorizers::{Hook, observed};
use super::issuers::{MockIssuer, OpenBaoIssuer};
use super::server::{Files, Server, kubeconfig, read};
use super::{Results, Side, compare, document, merged};

#[test]
fn credentials_map_to_the_same_users_as_upstream() {
    let results = compare("access-authenticators", scenario);
    let ida = json!({"username": "bao:ida", "groups": ["bao:dev", "system:authenticated"]});
    assert_eq!(results["OpenBao: ES512 for cluster"], ida);
    assert_eq!(results["hidden: {}"]["authenticated"], true);
    assert_eq!(results["OpenBao: RS256 for other"], 401);
}

#[test]
fn a_new_key_of_an_issuer_is_fetched_and_no_token_is_logged() {
    let files = Files::new();
    let hook = token_webhook();
    let bao = OpenBaoIssuer::start(&files);
    let config = document("AuthenticationConfiguration", &json!({"jwt": [openbao_entry(&bao)]}));
    let flags = [
        files.flag("authentication-config", config),
        files.flag("authentication-token-webhook-config-file", kubeconfig(&hook, "")),
    ];
    let mut server = Server::start(Side::Coffer, &files, &flags);

    let mut tokens = vec![bao.token("ES256", "other"), "echoed-canary".to_owned()];
    assert!(tokens.iter().all(|token| server.user(token).whoami() == 401));
    for algorithm in ["ES256", "ES384"] {
        let token = bao.token(algorithm, "cluster");
        assert_eq!(server.user(&token).whoami()["username"], "bao:ida");
        tokens.push(token);
    }

    let log = server.coffer().expect("Coffer").log();
    assert!(
        log.contains("expected audience")
            && log.contains("REDACTED")
            && log.contains(r#"authenticator="jwt""#)
    );
    assert!(!tokens.iter().flat_map(|token| token.split('.')).any(|part| log.contains(part)));
}

/// A webhook that decides by the token.
pub(super) fn token_webhook() -> Hook {
    Hook::https(|request| {
        let mut review = request.json();
        let user = json!({"username": "walt", "uid": "7", "groups": ["g"], "extra": {"k": ["v"]}});
        review["status"] = match review["spec"]["token"].as_str()? {
            "known" => json!({"authenticated": true, "user": user}),
            "scoped" => json!({"authenticated": true, "user": user, "audiences": ["vault"]}),
            "locked" => json!({"user": user, "error": "the account is disabled"}),
            "mistyped" => json!({"authenticated": "true", "user": user}),
            token @ "echoed-canary" => json!({"error": format!("{token} is unknown")}),
            _ => json!({}),
        };
        Some(Response::json(200, &review))
    })
}

fn scenario(side: Side) -> Results {
    let files = Files::new();
    let issuer = MockIssuer::start();
    let hook = token_webhook();
    let bao = OpenBaoIssuer::start(&files);
    let proxies = Pki::create(&files.0.path().join("proxies"));
    let algorithms = ["RS256", "RS512", "ES256", "ES384", "ES512", "EdDSA"].map(|name| (name, "cluster"));
    let issued = algorithms.into_iter().chain([("RS256", "other")]);
    let issued: Vec<_> = issued
        .map(|(name, audience)| (format!("OpenBao: {name} for {audience}"), bao.token(name, audience)))
        .collect();

    let mut flags = vec![
        files.flag("authentication-config", config(&issuer, &bao)),
        files.flag("authentication-token-webhook-config-file", kubeconfig(&hook, "tokens/")),
        files.flag("requestheader-client-ca-file", read(&proxies, "ca.crt")),
    ];
    let more =
        "--authentication-token-webhook-version=v1 --api-audiences=api,second --enable-bootstrap-token-auth
        --requestheader-allowed-names=proxy --requestheader-username-headers=X-First,X-Remote-User
        --requestheader-uid-headers=X-Remote-Uid --requestheader-group-headers=X-Remote-Group
        --requestheader-extra-headers-prefix=X-Remote-Extra-";
    flags.extend(more.split_whitespace().map(str::to_owned));
    let server = Server::start(side, &files, &flags);

    let mut results: Results =
        issued.into_iter().map(|(case, token)| (case, server.user(&token).whoami())).collect();
    claims(&server, &issuer, &mut results);
    signatures(&server, &issuer, &mut results);
    proxy(&server, &proxies, &mut results);
    bootstrap_tokens(&server, &mut results);

    for token in ["known", "scoped", "locked", "mistyped", "unknown"] {
        let user = server.user(token);
        let action =
            || json!([user.whoami(), user.whoami(), server.token_review(token, &["vault"])["audiences"]]);
        results.insert(format!("webhook: {token}"), observed(&hook, action));
    }

    for path in ["/livez", "/livez?verbose", "/livez/", "/livez/ping", "/%6civez", "/version", "/api"] {
        let codes = [&server.anonymous, &server.user("unknown")].map(|client| client.get(path).0);
        results.insert(format!("anonymous: {path}"), codes.into());
    }
    results
}

fn openbao_entry(bao: &OpenBaoIssuer) -> Value {
    let mappings = json!({"username": {"expression": "'bao:' + claims.name"}, "groups": {"claim": "groups", "prefix": "bao:"}});
    json!({"issuer": bao.config, "claimMappings": mappings})
}

fn config(issuer: &MockIssuer, bao: &OpenBaoIssuer) -> Value {
    let plain = json!({
        "issuer": issuer.config("plain"),
        "claimMappings": {"username": {"claim": "email", "prefix": ""}, "groups": {"claim": "groups", "prefix": "p:"}, "uid": {"claim": "sub"}},
        "claimValidationRules": [{"claim": "hd", "requiredValue": "example.com"}],
    });
    let hidden = json!({"discoveryURL": issuer.url("hidden/moved"), "audiences": ["cluster", "more"], "audienceMatchPolicy": "MatchAny"});
    let expressions = json!({
        "issuer": merged(issuer.config("hidden"), &hidden),
        "claimMappings": {
            "username": {"expression": "claims.email"}, "uid": {"expression": "claims.sub"},
            "groups": {"expression": "claims.?groups.orValue([])"},
            "extra": [{"key": "example.com/team", "valueExpression": "has(claims.org) ? claims.org.team__dot__name : ''"}],
        },
        "claimValidationRules": [
            {"expression": "claims.?email_verified.orValue(true) == true", "message": "unverified"},
            {"expression": "type(claims.exp) == double && claims.hd == 'example.com'"},
        ],
        "userValidationRules": [
            {"expression": "user.groups.all(group, !group.startsWith('system:'))", "message": "reserved"},
            {"expression": "!('JTI=revoked' in user.extra[?'authentication.kubernetes.io/credential-id'].orValue([]))"},
        ],
    });
    let anonymous = json!({"enabled": true, "conditions": [{"path": "/livez"}, {"path": "/api"}]});
    document(
        "AuthenticationConfiguration",
        &json!({"jwt": [plain, expressions, openbao_entry(bao)], "anonymous": anonymous}),
    )
}

fn claims(server: &Server, issuer: &MockIssuer, results: &mut Results) {
    let distributed = |token: &str| json!({"_claim_names": {"groups": "a"}, "_claim_sources": {"a": {"endpoint": issuer.url("plain/groups"), "access_token": token}}});
    // kube-apiserver rejects distributed claims until it has discovered their issuer.
    until("the claim source", || {
        (server.user(&issuer.token("plain", &distributed("access"))).whoami() != 401).then_some(())
    });

    let with_messages = json!([
        {}, {"aud": ["x", "cluster"]}, {"aud": "more"}, {"aud": "x"}, {"aud": null}, {"iss": "https://other.invalid"},
        {"exp": 9e10}, {"exp": "90000000000"}, {"nbf": 1}, {"email": null}, {"sub": null},
        {"email_verified": true}, {"email_verified": false}, {"hd": null}, {"hd": "example.org"},
        {"groups": "one"}, {"groups": ["a", "", "b"]}, {"groups": ["system:masters"]}, {"jti": "1"}, {"jti": "revoked"},
        {"org": {"team.name": ["a", "b"]}}, {"org": {"team.name": 1}}, {"org": {}}, distributed("access"),
    ]);
    // These messages contain local times or the wording of Go's libraries.
    let without_messages = json!([
        {"exp": 1}, {"exp": null}, {"exp": true}, {"nbf": 9e10}, {"aud": 1}, {"email": 1}, {"email": ""}, {"hd": 1}, {"sub": 1},
        {"email_verified": "true"}, {"groups": 1}, {"groups": ["a", 1]}, distributed("wrong"),
    ]);

    for (cases, messages) in [(with_messages, true), (without_messages, false)] {
        for changes in cases.as_array().expect("cases") {
            for name in ["plain", "hidden"] {
                let status = server.token_review(&issuer.token(name, changes), &[]);
                let result = issuer.masked(if messages { &status } else { &status["user"] });
                results.insert(format!("{name}: {}", issuer.masked(changes)), result);
            }
        }
    }

    for audience in ["second", "cluster"] {
        results.insert(
            format!("review for {audience}"),
            server.token_review(&issuer.token("plain", &json!({})), &[audience]),
        );
    }
}

fn signatures(server: &Server, issuer: &MockIssuer, results: &mut Results) {
    let [valid, other] = [json!({}), json!({"sub": "other"})].map(|changes| issuer.token("plain", &changes));
    let [valid, other] = [&valid, &other].map(|token| Vec::from_iter(token.split('.')));
    let header = |algorithm| BASE64_URL_SAFE_NO_PAD.encode(json!({"alg": algorithm}).to_string());
    for (case, parts) in [
        ("changed claims", [valid[0], other[1], valid[2]]),
        ("none", [&header("none"), valid[1], ""]),
        ("symmetric", [&header("HS256"), valid[1], valid[2]]),
        ("removed", [valid[0], valid[1], ""]),
    ] {
        results.insert(format!("signature: {case}"), server.token_review(&parts.join("."), &[]));
    }
}

fn proxy(server: &Server, proxies: &Pki, results: &mut Results) {
    for (case, client) in [
        ("allowed name", server.holder(proxies, "proxy")),
        ("other name", server.holder(proxies, "other")),
        ("client CA", server.holder(server.pki(), "proxy")),
        ("token", server.user("ann")),
        ("no credentials", server.anonymous.clone()),
    ] {
        let headers = [
            ("x-first", ""),
            ("x-remote-user", "zoë"),
            ("x-remote-uid", "9"),
            ("x-remote-group", "a,b"),
            ("x-remote-group", "c"),
            ("x-remote-extra-acme.io%2fteam", "x"),
            ("x-remote-extra-acme.io%2fteam", "y"),
        ];
        let naming = headers.iter().fold(client.clone(), |client, (name, value)| client.header(name, value));
        // A certificate's credential ID differs between runs.
        let seen = [naming, client].map(|client| match client.whoami() {
            user if case == "client CA" => user["username"].clone(),
            user => user,
        });
        results.insert(format!("proxy: {case}"), seen.into());
    }

    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let mut data = server.user("admin").wait_for(path, 200)["data"].take();
    assert_eq!(data["client-ca-file"].take(), read(server.pki(), "ca.crt"));
    assert_eq!(data["requestheader-client-ca-file"].take(), read(proxies, "ca.crt"));
    results.insert("proxy: published".to_owned(), data);
}

fn bootstrap_tokens(server: &Server, results: &mut Results) {
    for (id, year) in [("passed", 2020), ("usable", 2999)] {
        let data = json!({
            "token-id": id, "token-secret": "0123456789abcdef", "expiration": format!("{year}-01-01T00:00:00Z"),
            "usage-bootstrap-authentication": "true", "auth-extra-groups": "system:bootstrappers:workers",
        });
        let secret = json!({"metadata": {"name": format!("bootstrap-token-{id}")}, "type": "bootstrap.kubernetes.io/token", "stringData": data});
        server.user("admin").create("/api/v1/namespaces/kube-system/secrets", &secret);
    }
    server.user("usable.0123456789abcdef").wait_for("/version", 200);
    for token in ["usable.0123456789abcdef", "usable.fedcba9876543210", "passed.0123456789abcdef"] {
        results.insert(format!("bootstrap: {token}"), server.user(token).whoami());
    }
}
