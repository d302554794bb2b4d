//! `GET /coffer/v1/encryption`: the encryption configuration that is in use beside the one on disk,
//! without any key: check values are equal where keys are.
//!
//! It is no resource: the right to get the path is granted as for other paths, and
//! `system:masters` has it.

use std::sync::Arc;

use coffer_config::encryption::reload::content_hash;
use coffer_config::encryption::{Reload, parse};
use coffer_keys::audit::drift::{Configuration, Drift};
use coffer_server::api::Route;
use coffer_server::encryption::{ConfigFile, Encryption};
use coffer_types::Status;
use futures::future::BoxFuture;

use crate::encryption::Watched;

/// Where it is served.
pub const PATH: &str = "/coffer/v1/encryption";

/// The route of a server with a configuration.
pub(crate) fn route(encryption: Arc<Encryption>, watched: &Watched) -> Route {
    let file = OnDisk::of(watched);
    let answer = move |_| -> BoxFuture<'static, _> {
        let (encryption, file) = (encryption.clone(), file.clone());
        Box::pin(async move {
            let mut text =
                serde_json::to_vec_pretty(&file.compare(&encryption).await).map_err(Status::internal)?;
            text.push(b'\n');
            Ok(text)
        })
    };
    Route::new(PATH, "application/json", Box::new(answer))
}

/// The configuration file that a restart would load.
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
