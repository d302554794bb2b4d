//! Mocks reject requests that they do not model.

use coffer_sim::mocks::beyondtrust::BeyondTrust;
use coffer_sim::mocks::beyondtrust_workload::BeyondTrustWorkload;
use coffer_sim::mocks::{Mock, Request, delinea, dvls, fortanix, secret_server, senhasegura};

#[test]
fn an_unexpected_parameter_makes_a_request_unknown() {
    let session = format!("/site/{}/wlc/session", BeyondTrustWorkload::SITE);
    let cases: [(&mut dyn Mock, &str, &str); 7] = [
        (&mut BeyondTrust::default(), "POST", "/BeyondTrust/api/public/v3/Auth/SignAppIn"),
        (&mut BeyondTrustWorkload::default(), "GET", &session),
        (&mut delinea::Delinea::default(), "GET", "/v1/secrets/db"),
        (&mut dvls::Dvls::default(), "GET", "/api/is-logged"),
        (&mut fortanix::Fortanix::default(), "POST", "/crypto/v1/keys/info"),
        (&mut secret_server::SecretServer::default(), "GET", "/api/v1/healthcheck"),
        (&mut senhasegura::Senhasegura::default(), "GET", "/iso/dapp/application"),
    ];
    for (mock, method, path) in cases {
        let mut request = Request {
            method: method.to_owned(),
            path: path.to_owned(),
            body: b"{}".to_vec(),
            ..Request::default()
        };
        request.headers.insert("bt-wlc-api-version", "2026-04-28".parse().unwrap());
        assert!(mock.respond(&request).is_some(), "{path}");
        request.query = "x=1".to_owned();
        assert!(mock.respond(&request).is_none(), "{path}");
    }
}
