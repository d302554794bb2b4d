//! Logs in with a Secret's present password, at a server that the caller has named.
//!
//! A tenant writes the Secret from which the host and the user are read. Only this login shows that it has that user's
//! rights already, so that a generator with an administrator's authority gives it nothing new.

use std::collections::BTreeSet;

use coffer_providers::contract::{Cause, FailureKind, ProviderContext};
use coffer_providers::login::{self, Credential, Outcome};
use futures::StreamExt as _;

use crate::administrator::Administrator;
use crate::choices::TlsMode;
use crate::engine::Engine;
use crate::generator::login_url;
use crate::login::Login;
use crate::places::{Place, Places, Proof};
use crate::scope::{NamedServer, Scope};
use crate::snapshot::Snapshot;

/// The most logins at a time.
const CONCURRENT: usize = 4;

/// Tries the first Secret of each namespace of each credential, if its server is named. `progress` gets the number of
/// finished logins, and their total.
pub async fn prove(
    credentials: &mut [Places],
    (snapshot, scope): (&Snapshot, &Scope),
    context: &ProviderContext,
    progress: &mut dyn FnMut(u64, u64),
) {
    let mut attempts = Vec::new();
    for Places { main, copies, .. } in credentials {
        let mut namespaces = BTreeSet::new();
        for Place { application, login, choices, proof } in std::iter::once(main).chain(copies) {
            let Some(login) = login.as_ref().filter(|it| it.engine != Engine::Redis) else { continue };
            let is_first = namespaces.insert(application.namespace().to_owned());
            if let Some(server) = scope.server_of(login).filter(|_| is_first) {
                let mode = choices.tls_mode;
                attempts.push(async move {
                    *proof = Some(
                        attempt(login, server, mode, authority(snapshot, scope, login, server), context)
                            .await,
                    );
                });
            }
        }
    }

    let total = attempts.len() as u64;
    let mut finished =
        futures::stream::iter(attempts).buffer_unordered(CONCURRENT).zip(futures::stream::iter(1..));
    while let Some(((), done)) = finished.next().await {
        progress(done, total);
    }
}

/// The ConfigMap in the operator's namespace that may have the CA of `server`, with that certificate if it has.
fn authority<'a>(
    snapshot: &'a Snapshot,
    scope: &Scope,
    login: &Login,
    server: &NamedServer,
) -> (String, Option<&'a String>) {
    let name = format!("{}-ca", Administrator::server_name(login.engine, &server.host, login.port));
    let home = scope.operator_namespace.as_ref().and_then(|it| snapshot.namespaces.get(it));
    let certificate = home.and_then(|it| it.config_maps.get(&name)?.get("ca.crt"));
    (name, certificate)
}

async fn attempt(
    login: &Login,
    server: &NamedServer,
    mode: Option<TlsMode>,
    (config_map, certificate): (String, Option<&String>),
    context: &ProviderContext,
) -> Result<Proof, String> {
    let target = |tls| {
        let (target, _) = login::parse(&login_url(login, &server.host, tls)).map_err(|it| it.to_string())?;
        Ok::<_, String>(
            certificate.map_or(target.clone(), |it| target.with_authority(it.clone().into_bytes())),
        )
    };
    let credential = Credential::new(&login.user, login.password.clone().into());
    let mut tls = mode.unwrap_or(TlsMode::VerifyFull);
    let mut result = target(tls)?.account(&credential, context).await;
    // A password that its application sends only with TLS is not sent without.
    let may_lack_tls = mode.is_none() && login.tls.is_none_or(|it| it == TlsMode::Disable);
    if may_lack_tls && result.as_ref().is_err_and(|it| it.is(Cause::NoTls)) {
        tls = TlsMode::Disable;
        result = target(tls)?.account(&credential, context).await;
    }

    let account = result.map_err(|error| match error.kind {
        FailureKind::Auth => format!("its password does not log in: {error}"),
        _ if error.is(Cause::NoTls) => "its server has no TLS; add --tls-mode disable".to_owned(),
        _ => format!(
            "its password could not be tried: {error}. For a private CA, store ca.crt in the ConfigMap {config_map} of \
             the operator's namespace. For a tunnel, write --server HOST=127.0.0.1:PORT"
        ),
    })?;
    if account.name != login.user {
        return Err("the server takes its login for another account".to_owned());
    }

    // A server that trusts the caller's address accepts any password.
    let wrong = Credential::new(&login.user, "wrong-on-purpose-by-coffer-setup".to_owned().into());
    if !matches!(target(tls)?.try_login(&wrong, context).await, Outcome::Rejected(_)) {
        return Err("the server has not rejected a wrong password, so a login proves nothing".to_owned());
    }
    let authority = certificate.filter(|_| tls <= TlsMode::VerifyCa).map(|_| config_map);
    Ok(Proof { host: server.host.clone(), tls, authority, account })
}
