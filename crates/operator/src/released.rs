//! Released paths of what is now in `coffer_model` and `coffer_resolver`. The functions take JSON and return
//! strings, and the resolver has their typed forms.

use coffer_providers::contract::SecretMap;
use coffer_resolver::render::{TemplateSources, render_offline};
use coffer_template::Engine;
use serde_json::Value as Json;

/// The Secret or generic target that the ExternalSecret `manifest` makes of the fetched values `data`.
///
/// # Errors
/// If the manifest is invalid or its template fails. The text contains no value.
#[deprecated(note = "use `coffer_resolver::render::render_offline`")]
pub fn render_external_secret(
    manifest: &Json,
    data: &SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Json, String> {
    Ok(render_offline(manifest, data, sources, engine)?)
}

/// Compares a Secret with what its ExternalSecret would produce now.
pub mod compare {
    use std::sync::Arc;

    use coffer_providers::contract::{Ambient, SecretMap};
    pub use coffer_resolver::compare::{Comparison, is_edited};
    use coffer_resolver::spec::ExternalSecret;
    use coffer_resolver::{Config, compare};
    use coffer_runtime::api::Api;
    use coffer_types::time::Timestamp;
    use futures::FutureExt as _;
    use futures::future::BoxFuture;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use serde_json::Value as Json;

    use crate::OperatorConfig;
    use crate::context::metrics::Metrics;

    /// Reads the stores of the ExternalSecret `external` and compares the result with a Secret.
    ///
    /// # Errors
    /// The reason why a store or template could not be read.
    #[deprecated(note = "use `coffer_resolver::compare::run`")]
    pub fn run<'a>(
        config: OperatorConfig,
        ambient: Ambient,
        external: &'a Json,
        (metadata, data): (&ObjectMeta, &SecretMap),
    ) -> BoxFuture<'a, Result<Comparison, String>> {
        let mut settings = Config::new(Api::new(config.client), config.clock, config.random);
        settings.providers = config.providers;
        settings.ambient = ambient;
        settings.calls = Arc::new(Metrics::new(&config.metrics));
        let metadata = metadata.clone();
        let data = data.clone();
        async move {
            let owner = ExternalSecret::parse(external).ok_or("the ExternalSecret cannot be decoded")?;
            Ok(compare::run(settings, &owner, (&metadata, &data)).await?)
        }
        .boxed()
    }

    /// Whether the periodic refresh of the ExternalSecret `external` should have happened well before `now`.
    #[deprecated(note = "use `coffer_resolver::compare::is_overdue`")]
    pub fn is_overdue(external: &Json, now: Timestamp) -> bool {
        ExternalSecret::parse(external).is_some_and(|owner| compare::is_overdue(&owner, now))
    }
}

/// When each key of a Secret last changed.
pub mod key_changes {
    pub use coffer_model::annotations::key_changes::{ANNOTATION, Change, read};
}
