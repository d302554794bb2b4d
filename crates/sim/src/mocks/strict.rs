//! Checks that make a request with unexpected parts unknown.

use super::Request;

/// `None` if the query has a parameter that is not one of `names`.
pub(super) fn parameters(request: &Request, names: &[&str]) -> Option<()> {
    form_urlencoded::parse(request.query.as_bytes()).all(|(name, _)| names.contains(&&*name)).then_some(())
}

/// `None` unless the body is a JSON object whose fields are among `names`.
pub(super) fn fields(request: &Request, names: &[&str]) -> Option<()> {
    request.json().as_object()?.keys().all(|name| names.contains(&name.as_str())).then_some(())
}

#[cfg(test)]
mod tests {
    use super::super::{
        Mock, barbican, chef, cloudsmith, grafana, ngrok, onboardbase, password_depot, previder, quay,
    };
    use super::*;

    fn request(method: &str, path: &str, body: &str) -> Request {
        let request = http::Request::builder().method(method).uri(path);
        let request = request.header("ngrok-version", "2").header("content-type", "application/json");
        Request::new(request.body(body.into()).unwrap(), 0)
    }

    #[test]
    fn an_unexpected_parameter_makes_a_request_unknown() {
        let cases: [(&mut dyn Mock, &str, &str); 9] = [
            (&mut barbican::Barbican::default(), "POST", "/v3/auth/tokens"),
            (&mut chef::Chef::default(), "GET", "/organizations/shop/data/app"),
            (&mut cloudsmith::Cloudsmith, "POST", "/openid/acme/"),
            (&mut grafana::Grafana::default(), "GET", "/grafana/api/serviceaccounts/search"),
            (&mut ngrok::Ngrok::default(), "GET", "/vaults"),
            (&mut onboardbase::Onboardbase::default(), "GET", "/api/v1/secrets"),
            (&mut password_depot::PasswordDepot::default(), "GET", "/v1.0/list"),
            (&mut previder::Previder::default(), "GET", "/token/info"),
            (&mut quay::Quay::default(), "GET", "/oauth2/federation/robot/token"),
        ];
        for (mock, method, path) in cases {
            assert!(mock.respond(&request(method, path, "{}")).is_some(), "{path}");
            assert!(mock.respond(&request(method, &format!("{path}?x=1"), "{}")).is_none(), "{path}");
        }
    }

    #[test]
    fn an_unexpected_field_makes_a_request_unknown() {
        for (body, known) in [(r#"{"name": "a"}"#, true), (r#"{"name": "a", "x": 1}"#, false), ("[]", false)]
        {
            assert_eq!(fields(&request("POST", "/", body), &["name"]).is_some(), known, "{body}");
        }
    }
}
