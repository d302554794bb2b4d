//! The login check of PostgreSQL and MySQL.

use std::sync::Arc;

use async_trait::async_trait;

use super::connection_string::Protocol;
use super::sql::{Database, Engine, Role, TlsMode};
use super::url::{Parts, decode};
use super::{Authentication, Check, Credential, Outcome, OwnAccount, Parsed, SessionWatch, Sessions, Target};
use crate::contract::{ProviderContext, Result, config};

pub(super) const CHECK: Check = Check {
    schemes: &["postgresql", "mysql"],
    parse: |scheme, url| {
        let engine = match Protocol::of_scheme(scheme)? {
            Protocol::Postgresql => Engine::Postgresql,
            Protocol::Mysql => Engine::Mysql,
            Protocol::Redis => return None,
        };
        Some(parse(engine, url).map(|(database, credential)| -> Parsed { (Arc::new(database), credential) }))
    },
};

fn parse(engine: Engine, url: &str) -> Result<(Database, Option<Credential>)> {
    let parts = Parts::of(url)?;
    let credential = parts.credential(|user| (user, ""))?;
    let mut database = Database::new(engine, parts.host, parts.port, decode(parts.path)?)?;
    // Only the TLS mode is read from the query. The other parameters are for the application's driver.
    for (key, value) in form_urlencoded::parse(parts.query.as_bytes()) {
        if matches!(&*key, "sslmode" | "ssl-mode" | "sslMode") {
            database.tls = match &*value.to_ascii_lowercase() {
                "verify-full" | "verify_identity" => TlsMode::VerifyFull,
                "verify-ca" | "verify_ca" => TlsMode::VerifyCa,
                "require" | "required" | "prefer" | "preferred" => TlsMode::Require,
                "disable" | "disabled" => TlsMode::Disable,
                _ => {
                    return Err(config(
                        "the URL's sslmode must be verify-full, verify-ca, require or disable",
                    ));
                }
            };
        }
    }

    Ok((database, credential))
}

#[async_trait]
impl Target for Database {
    fn host(&self) -> String {
        self.host.to_ascii_lowercase()
    }

    fn authentication(&self) -> Authentication {
        Authentication::User
    }

    fn with_authority(&self, pem: Vec<u8>) -> Arc<dyn Target> {
        Arc::new(Self { authority: Some(pem), ..self.clone() })
    }

    async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome {
        Self::try_login(self, credential, context).await
    }

    async fn account(&self, credential: &Credential, context: &ProviderContext) -> Result<OwnAccount> {
        let query = async { self.connect(credential, Role::Application, context).await?.own_account().await };
        self.with_deadline(context, query).await
    }

    async fn sessions(&self, credential: &Credential, context: &ProviderContext) -> Option<Sessions> {
        let count =
            async { self.connect(credential, Role::Application, context).await?.sessions(None).await };
        Some(Sessions::of(self.with_deadline(context, count).await))
    }

    async fn watch_sessions(
        &self,
        credential: &Credential,
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        Self::watch_sessions(self, credential, None, Vec::new(), context).await.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_gives_back_what_it_was_made_of() {
        let text = "a b'\"@:/?#%+店";
        for engine in [Engine::Postgresql, Engine::Mysql] {
            for tls in [TlsMode::VerifyFull, TlsMode::VerifyCa, TlsMode::Require, TlsMode::Disable] {
                let made = Database { tls, ..Database::new(engine, "::1", None, text.to_owned()).unwrap() };
                let (read, credential) = parse(engine, &made.uri(text, text)).unwrap();
                assert_eq!(read.to_string(), made.to_string());
                assert!(read.tls == tls && credential == Some(Credential::new(text, text.to_owned().into())));
            }
        }
    }
}
