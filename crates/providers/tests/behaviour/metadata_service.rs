//! A cloud's metadata service identifies whoever connects, so a proxy would get its own machine's identity.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, ProviderContext, Services};
use coffer_providers::registry;
use coffer_sim::random::SeededRandom;
use parking_lot::Mutex;
use serde_json::json;

use crate::world::{NAMESPACE, WithSpec as _, World, scope};

/// Responds to every request in this process, and records its host and whether its client bypasses proxies.
#[derive(Clone, Default)]
struct Recorder {
    is_direct: bool,
    requests: Arc<Mutex<Vec<(String, bool)>>>,
}

impl Network for Recorder {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(Self { is_direct: options.direct, ..self.clone() }))
    }
}

#[async_trait]
impl Transport for Recorder {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        self.requests.lock().push((request.uri().host().unwrap().to_owned(), self.is_direct));
        let body = json!({"access_token": "made-up", "expires_in": 3600, "token_type": "Bearer"});
        Ok(Answer { status: 200, headers: http::HeaderMap::new(), body: body.to_string().into() })
    }
}

#[tokio::test]
async fn googles_metadata_server_is_reached_without_a_proxy() {
    let (mut world, recorder) = (World::default(), Recorder::default());
    world.environment.variables.insert("GCE_METADATA_HOST".to_owned(), "metadata.test".to_owned());
    let base = Services {
        access: world.cluster.clone(),
        clock: world.clock.clone(),
        random: SeededRandom::of_test(),
        calls: world.cluster.clone(),
        retry: None,
    };
    let ambient =
        Ambient { network: Arc::new(recorder.clone()), environment: Arc::new(world.environment.clone()) };
    let context = ProviderContext::new(scope(false, NAMESPACE), base, ambient);

    let spec = json!({"projectID": "p", "auth": {}});
    registry::generator("GCRAccessToken").unwrap().issue(&spec, &context).await.unwrap();
    assert_eq!(*recorder.requests.lock(), [("metadata.test".to_owned(), true)]);
}
