//! `GET /coffer/v1/encryption` compares the loaded encryption configuration with the file on disk. The response
//! contains no key, only check values, which are equal for equal keys.
//!
//! The path is authorized as a non-resource URL, which `system:masters` may get.

use std::sync::Arc;

use coffer_config::encryption::reload::content_hash;
use coffer_config::encryption::{Reload, parse};
use coffer_keys::audit::drift::{Configuration, Drift};
use coffer_server::api::Route;
use coffer_server::encryption::{ConfigFile, Encryption};
use coffer_types::Status;
use futures::future::BoxFuture;

use crate::encryption::Watched;

/// The path of the endpoint that compares the loaded encryption configuration with its file.
pub const PATH: &str = "/coffer/v1/encryption";

/// Builds the endpoint that compares the loaded encryption configuration with its file.
pub(crate) fn route(encryption: Arc<Encryption>, watched: &Watched) -> Route {
    let file = OnDisk::of(watched);
    let respond = move |_| -> BoxFuture<'static, _> {
        let encryption = encryption.clone();
        let file = file.clone();
        Box::pin(async move {
            let mut text =
                serde_json::to_vec_pretty(&file.compare(&encryption).await).map_err(Status::internal)?;
            text.push(b'\n');
            Ok(text)
        })
    };
    Route::new(PATH, "application/json", Box::new(respond))
}

/// The encryption configuration file that a restart would load.
#[derive(Clone)]
pub(super) struct OnDisk {
    name: String,
    reload: Reload,
    file: Arc<dyn ConfigFile>,
}

impl OnDisk {
    pub(super) fn of(watched: &Watched) -> Self {
        Self { name: watched.name(), reload: watched.reload, file: watched.file.clone() }
    }

    /// Reads the file and compares it with the loaded configuration.
    pub(super) async fn compare(&self, encryption: &Encryption) -> Drift {
        let file = match self.file.read().await {
            Ok(bytes) => {
                let hash = content_hash(bytes.expose());
                match parse(&self.name, bytes.expose(), self.reload) {
                    Ok(config) => Configuration::new(hash, &config.shown()),
                    Err(error) => Configuration::invalid(hash, error.to_string()),
                }
            }
            Err(error) => Configuration::invalid(String::new(), error),
        };
        let current = encryption.current();
        Drift::new(Configuration::new(current.hash().to_owned(), current.rules()), file)
    }
}
