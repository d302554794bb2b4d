//! A server that takes its password from the target when its workload starts.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_model::annotations::login::CHECK;
use coffer_model::rotation_status::Shortfall;
use coffer_operator::rotation_requests::request::Outcome;
use coffer_providers::contract::{Ambient, StaticEnvironment};
use serde_json::json;

use super::LONG;
use super::outside::Services;
use super::site::{Site, rotated};
use crate::world::{encode, generated, with};

/// An HTTP server with basic authentication, which the first workload runs.
#[derive(Clone)]
struct Server {
    services: Services,
    /// Whether it goes on accepting the passwords that it has had.
    keeps_passwords: bool,
}

impl Network for Server {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Server {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let password = self.services.outside.lock().workloads.first().map(|it| it.running.clone());
        let expected = password.flatten().map(|it| format!("Basic {}", encode(&format!("app:{it}"))));
        let is_accepted =
            self.keeps_passwords || expected.is_none_or(|it| request.headers()["authorization"] == it);
        let status = if is_accepted { 200 } else { 401 };
        Ok(Answer { status, headers: http::HeaderMap::new(), body: Vec::new().into() })
    }
}

impl Site {
    /// Creates a site whose server and client run with the first password. `other` is the template of a further key.
    async fn with_server(other: &str, keeps_passwords: bool) -> Self {
        let data = json!({"username": "app", "token": "{{ .password }}", "other": other});
        let mut object =
            with(rotated(generated("Password", "p", "24h")), "target", json!({"template": {"data": data}}));
        object["metadata"]["annotations"][CHECK] =
            "https://server.ns.svc/ after-delivery username-key=username password-key=token".into();

        let mut site = Self::new(object, LONG, 0, None);
        let network = Arc::new(Server { services: site.services.clone(), keeps_passwords });
        let environment = Arc::new(StaticEnvironment::default());
        site.world.options.ambient = Some(Ambient { network, environment });
        site.world.api.put("services", "ns", "server", json!({"spec": {"selector": {"app": "app-0"}}}));
        site.start().await;
        site.deploy(2);
        site.pass(60).await;
        assert_eq!(site.condition(), "Ready Rotated", "{}", site.message());
        site
    }
}

#[tokio::test]
async fn an_emergency_is_incomplete_while_a_leaked_value_may_work() {
    for (other, keeps_passwords) in [("", true), ("{{ .password | sha256sum }}", false)] {
        let site = Site::with_server(other, keeps_passwords).await;
        let outcome = site.outcome(&mut site.send(&site.coverage(true), true)).await;
        assert_eq!(outcome, Outcome::Shortfall(Shortfall::Unrevocable(vec!["Password/p".to_owned()])));
    }
}

#[tokio::test]
async fn the_password_stays_while_a_holder_would_not_get_the_next() {
    for (is_copied, expected) in
        [(true, "ConfigMap/copy has a copy"), (false, "Deployment/app-1 cannot restart")]
    {
        let mut site = Site::with_server("", false).await;
        let earlier = site.services.delivered();
        site.outside().copy = earlier.clone().filter(|_| is_copied);
        site.pause_workload(!is_copied);
        site.rotate_and_pass(100).await;
        assert_eq!(site.services.delivered(), earlier);
        assert!(site.message().contains(expected), "{}", site.message());

        site.outside().copy = None;
        site.pause_workload(false);
        site.pass(200).await;
        assert_ne!(site.services.delivered(), earlier);
        assert_eq!(site.condition(), "Ready Rotated");
    }
}

#[tokio::test]
async fn an_emergency_waits_for_no_holder() {
    let site = Site::with_server("", false).await;
    let leaked = site.services.delivered();
    site.outside().copy = leaked.clone();
    site.pause_workload(true);
    site.send(&site.coverage(true), false);
    site.pass(10).await;
    assert_ne!(site.services.delivered(), leaked, "{}", site.message());
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_emergency_is_complete_once_the_server_rejects_all_that_has_leaked() {
        for (waits, expected) in [(true, Outcome::Finished), (false, Outcome::Delivered)] {
            let site = Site::with_server("https://app:{{ .password }}@server.test", false).await;
            assert_eq!(site.outcome(&mut site.send(&site.coverage(true), waits)).await, expected);
            site.pass(100).await;
            assert_eq!(site.condition(), "Ready Rotated");

            // The record drops the leaked generation at the next scheduled rotation.
            let number = site.record().current().unwrap().number;
            site.pass(25 * 3600).await;
            assert_eq!(
                (site.record().current().unwrap().number, &*site.condition()),
                (number + 1, "Ready Rotated")
            );
        }
    }
}
