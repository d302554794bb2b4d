//! Compares the validator of manifests with the operator, on the ExternalSecrets that each test leaves behind.

use std::sync::Arc;

use coffer_model::eso::validate_external_secret;
use coffer_operator::validation::{Severity, check_names, check_spec};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;
use coffer_template::Engine;
use serde_json::Value as Json;

use crate::world::ES;
use coffer_sim::api::Server;

/// The prefixes of the Ready message when the operator rejects a manifest for a mistake that needs no cluster
/// to find.
const REJECTIONS: [&str; 3] =
    ["the annotation coffer.dev/", "invalid refreshInterval", "invalid syncWindows"];

/// When dropped at the end of a test, compares the validator with the operator on this server's
/// ExternalSecrets.
pub(crate) struct Agreement(pub(crate) Arc<Server>);

impl Drop for Agreement {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let engine = Engine::new(Arc::new(SystemClock::new()), SeededRandom::of_test());
        // The tests of scale repeat a few manifests thousands of times.
        for mut manifest in self.0.all(ES).into_iter().take(100) {
            manifest["kind"] = "ExternalSecret".into();
            assert_agreement(&manifest, &engine);
        }
    }
}

/// Asserts that the validator accepts what the operator has synced, and reports what the operator has rejected.
fn assert_agreement(manifest: &Json, engine: &Engine) {
    let Some(object) = ExternalSecret::parse(manifest) else { return };
    let problems = [check_names(manifest), check_spec(manifest, engine)].concat();
    let errors = Vec::from_iter(problems.iter().filter(|problem| problem.severity == Severity::Error));

    // The tests run without the webhook, which rejects some objects that the operator can sync.
    let has_synced = object.status.ready() == "True" && object.status.synced == object.current();
    if has_synced && validate_external_secret(manifest).is_ok() {
        assert!(
            errors.is_empty(),
            "the operator has synced {}, but the validator says {errors:?}",
            object.key
        );
    }
    let message = manifest["status"]["conditions"][0]["message"].as_str().unwrap_or_default();
    if REJECTIONS.iter().any(|start| message.starts_with(start)) {
        assert!(errors.iter().any(|error| error.message == message), "only the operator says: {message}");
    }
}
