//! Assembles authentication, authorization, admission, tokens and controllers.
//!
//! Only this module knows how they depend on each other. The binary supplies the files and flags, and the HTTP layer
//! uses the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use coffer_admission as admission;
use coffer_auth::authn::{
    Authn, BootstrapTokens, CertificateError, TokenAuthenticator, TokenCache, TokenUnion, X509,
};
use coffer_auth::authz::{Chain, NodeAuthorizer, Rbac};
use coffer_auth::ports::{AdmissionChain, CreateOnly, Objects};
use coffer_auth::tokens::discovery::{self, Documents};
use coffer_auth::tokens::jws::{KeyError, PublicKey, SigningKey};
use coffer_auth::tokens::request::TokenRequests;
use coffer_auth::tokens::{LegacyVerifier, Verifier};
use coffer_auth::virtual_resources::{
    LocalSubjectAccessReviews, SelfSubjectAccessReviews, SelfSubjectReviews, SelfSubjectRulesReviews,
    SubjectAccessReviews, TokenReviews,
};
use coffer_types::random::Random;
use coffer_types::time::Clock;

use crate::access::SecurityConfig;
use crate::controllers::{self, Controller};

/// Why [`Security`] cannot be built, usually because of a file or flag. No message holds bytes of a key or token.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The client CA cannot be used.
    #[error("unable to load client CA: {0}")]
    ClientCa(#[from] CertificateError),
    /// A service account key cannot be used.
    #[error("unable to load a service account key: {0}")]
    ServiceAccountKey(#[from] KeyError),
    /// There is no issuer.
    #[error("service-account-issuer is a required flag")]
    NoIssuer,
    /// The built-in table of default roles and bindings is malformed, which is a bug in this program.
    #[error("the bootstrap policy is malformed at line: {0}")]
    BootstrapPolicy(String),
    /// The operating system gave no randomness.
    #[error("{0}")]
    Random(#[from] coffer_types::random::RandomError),
}

/// The server's authentication, authorization and admission, with the controllers that run alongside them.
pub struct Security {
    /// Identifies the user of a request.
    pub authn: Arc<Authn>,
    /// Decides whether the user may make the request.
    pub authorizer: Arc<Chain>,
    /// Roles and bindings; [`controllers::feed_policy`] must run to keep them up to date.
    pub rbac: Arc<Rbac>,
    /// What nodes may read; [`controllers::feed_node_graph`] must run to keep it up to date.
    pub node: Arc<NodeAuthorizer>,
    /// Admission plugins in order.
    pub admission: AdmissionChain,
    /// The handlers of resources that store nothing, such as TokenReviews, by `resource.group` or
    /// `resource/subresource`.
    pub create_only: BTreeMap<String, Arc<dyn CreateOnly>>,
    /// The OpenID documents with which other services verify service account tokens, or why the issuer cannot have
    /// them.
    pub discovery: Result<Documents, String>,
    /// The controllers. The caller runs each with [`controllers::run`], in a task of its own.
    pub controllers: Vec<Box<dyn Controller>>,
    /// Set once the default RBAC roles and bindings are stored.
    pub policy_ready: Arc<AtomicBool>,
}

impl Security {
    /// Builds authentication, authorization, admission, the issuing of tokens and the controllers, on top of the stored
    /// objects.
    ///
    /// # Errors
    /// When a file or flag cannot be used.
    pub fn new(
        config: &SecurityConfig,
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Result<Self, SecurityError> {
        // Authentication, including the keys and OpenID documents of service account tokens.
        let issuer = config.issuers.first().cloned().ok_or(SecurityError::NoIssuer)?;
        let api_audiences = config.audiences().to_vec();
        let signing_key = SigningKey::from_pem(&config.signing_key)?;
        let keys = verification_keys(&signing_key, &config.verification_keys)?;
        let jwks_uri =
            config.jwks_uri.clone().unwrap_or_else(|| discovery::jwks_uri(&config.external_address));
        let discovery = discovery::documents(&issuer, &jwks_uri, &keys);

        let verifier = Verifier {
            issuers: config.issuers.clone(),
            keys,
            api_audiences: api_audiences.clone(),
            objects: objects.clone(),
            clock: clock.clone(),
        };
        let authn = Arc::new(authenticator(config, verifier, &*random)?);

        // Authorization and admission.
        let rbac = Arc::new(Rbac::default());
        let node = Arc::new(NodeAuthorizer::new(objects.clone()).map_err(SecurityError::BootstrapPolicy)?);
        let authorizer = Arc::new(Chain::new(config.authorizers.clone(), rbac.clone(), node.clone()));

        let admission = admission::Plugins::default().chain(admission::Dependencies {
            objects: objects.clone(),
            clock: clock.clone(),
            random: random.clone(),
            rbac: rbac.clone(),
            authorizer: authorizer.clone(),
        });

        // The handler of TokenRequests, which shortens lifetimes to the configured maximum.
        let token_requests = TokenRequests {
            issuer,
            key: signing_key.clone(),
            api_audiences,
            extend_expiration: config.extend_expiration,
            max_seconds: config
                .max_token_expiration
                .and_then(|max| max.as_secs().try_into().ok())
                .unwrap_or(i64::MAX),
            objects,
            clock: clock.clone(),
            random,
        };

        // The controllers. One of them sets `policy_ready` once the default RBAC roles are stored.
        let policy_ready = Arc::new(AtomicBool::new(false));
        let settings = controllers::Settings {
            root_ca: coffer_auth::authn::trust::certificates_only(&config.root_ca),
            policy_ready: policy_ready.clone(),
            signing_key: Some(signing_key),
            bind_pods: config.bind_pods,
            service_range: config.service_range,
            verifies_server: config.verifies_server.clone(),
            only_upstream_roles: config.only_upstream_roles,
            namespace_deletion_delay: config.namespace_deletion_delay,
        };
        let controllers = controllers::all(&settings).map_err(SecurityError::BootstrapPolicy)?;

        // The handlers of the resources that take a POST and store nothing, such as TokenReview.
        let create_only = create_only(&authn, &authorizer, token_requests, clock);
        Ok(Self {
            authn,
            authorizer,
            rbac,
            node,
            admission,
            create_only,
            discovery,
            controllers,
            policy_ready,
        })
    }
}

/// Builds the authenticator for client certificates, bearer tokens and anonymous requests.
fn authenticator(
    config: &SecurityConfig,
    verifier: Verifier,
    random: &dyn Random,
) -> Result<Authn, SecurityError> {
    let clock = verifier.clock.clone();
    let mut tokens = token_authenticators(config, Arc::new(verifier));
    tokens.extend(config.token_authenticators());
    let tokens = TokenCache::new(Arc::new(TokenUnion(tokens)), clock.clone(), random)?;

    let x509 = config.client_ca.as_deref().map(|pem| X509::new(pem, clock)).transpose()?;
    Ok(Authn::new(x509, Arc::new(tokens), config.audiences().to_vec(), config.anonymous.enabled)
        .with_certificates(config.reloaded_client_ca.clone(), config.front_proxy.clone())
        .with_anonymous_paths(config.anonymous.paths.clone()))
}

/// Returns the public half of the signing key and every key in `pems`, without duplicates.
fn verification_keys(signing: &SigningKey, pems: &[Vec<u8>]) -> Result<Vec<PublicKey>, KeyError> {
    let mut keys = vec![signing.public().clone()];
    for pem in pems {
        for key in PublicKey::all_from_pem(pem)? {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    Ok(keys)
}

/// Builds the token authenticators in upstream's order: the token file, legacy service account tokens, bound service
/// account tokens, bootstrap tokens.
fn token_authenticators(
    config: &SecurityConfig,
    verifier: Arc<Verifier>,
) -> Vec<Arc<dyn TokenAuthenticator>> {
    let mut authenticators: Vec<Arc<dyn TokenAuthenticator>> = Vec::new();
    if let Some(tokens) = &config.static_tokens {
        authenticators.push(Arc::new(tokens.clone()));
    }
    authenticators.push(Arc::new(LegacyVerifier(verifier.clone())));
    let bootstrap = config.bootstrap_tokens.then(|| BootstrapTokens {
        objects: verifier.objects.clone(),
        clock: verifier.clock.clone(),
        api_audiences: config.audiences().to_vec(),
    });
    authenticators.push(verifier);
    if let Some(bootstrap) = bootstrap {
        authenticators.push(Arc::new(bootstrap));
    }
    authenticators
}

/// Builds the handlers of the resources that take a POST and store nothing: TokenRequest, and the reviews of tokens and
/// access. The keys are `resource.group` or `resource/subresource`.
fn create_only(
    authn: &Arc<Authn>,
    authorizer: &Arc<Chain>,
    token_requests: TokenRequests,
    clock: Arc<dyn Clock>,
) -> BTreeMap<String, Arc<dyn CreateOnly>> {
    let all: [(&str, Arc<dyn CreateOnly>); 7] = [
        ("serviceaccounts/token", Arc::new(token_requests)),
        ("tokenreviews.authentication.k8s.io", Arc::new(TokenReviews::new(authn.clone()))),
        ("selfsubjectreviews.authentication.k8s.io", Arc::new(SelfSubjectReviews::new(clock))),
        ("subjectaccessreviews.authorization.k8s.io", Arc::new(SubjectAccessReviews(authorizer.clone()))),
        (
            "selfsubjectaccessreviews.authorization.k8s.io",
            Arc::new(SelfSubjectAccessReviews(authorizer.clone())),
        ),
        (
            "localsubjectaccessreviews.authorization.k8s.io",
            Arc::new(LocalSubjectAccessReviews(authorizer.clone())),
        ),
        (
            "selfsubjectrulesreviews.authorization.k8s.io",
            Arc::new(SelfSubjectRulesReviews(authorizer.clone())),
        ),
    ];
    all.into_iter().map(|(name, resource)| (name.to_owned(), resource)).collect()
}

#[cfg(test)]
mod tests {
    use coffer_types::Value;
    use coffer_types::meta::Meta as _;
    use http::HeaderMap;
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject as _;

    use super::*;
    use coffer_auth::authz::rbac::PolicyKind;
    use coffer_auth::pki::{self, Client, Files, Wanted};
    use coffer_auth::ports::{
        Attributes, Authenticator as _, Authorizer as _, Change, Credentials, Decision,
    };
    use coffer_auth::testing::{FixedRandom, MemoryObjects, TestClock, block_on};

    const NOW: &str = "2026-01-02T03:04:05Z";

    fn config(files: &Files) -> SecurityConfig {
        let (ca, key) = (files["ca.crt"].expose(), files["service-account.key"].expose());
        let mut config = SecurityConfig::of(ca, key, "https://kubernetes.default.svc", "127.0.0.1:6443");
        config.bootstrap_tokens = true;
        config.set_tokens("tokens.csv", "file-token,ann,7\n").expect("valid");
        config
    }

    fn files() -> Files {
        let mut files = Files::new();
        let wanted = Wanted { clients: vec![Client::admin(), Client::node("n1")], ..Wanted::default() };
        pki::complete(&mut files, &wanted, NOW.parse().expect("a time")).expect("complete");
        files
    }

    fn security(files: &Files) -> Security {
        let mut account = Value::object();
        account.set_meta_str("namespace", "default");
        account.set_meta_str("name", "robot");
        account.set_meta_str("uid", "robot-uid");
        let objects = MemoryObjects::with(&[("", "serviceaccounts", account)]);
        let security = Security::new(&config(files), objects, TestClock::at(NOW), Arc::new(FixedRandom(0)));
        security.expect("put together")
    }

    /// Authenticates a request, and returns `user: groups` or the logged cause of the 401.
    fn authenticate(security: &Security, token: &str, certificate: Option<&[u8]>) -> Result<String, String> {
        let mut headers = HeaderMap::new();
        if !token.is_empty() {
            headers.insert("authorization", format!("Bearer {token}").parse().expect("a header"));
        }
        let chain: Vec<Vec<u8>> = certificate
            .map(|pem| CertificateDer::from_pem_slice(pem).expect("a certificate").to_vec())
            .into_iter()
            .collect();
        let found =
            block_on(security.authn.authenticate(Credentials { headers: &headers, certificates: &chain }));
        found
            .map(|found| format!("{}: {}", found.user.name, found.user.groups.join(" ")))
            .map_err(|status| status.internal.unwrap_or_default())
    }

    #[test]
    fn each_kind_of_credential_authenticates_its_user() {
        let files = files();
        let security = security(&files);
        let attributes =
            Attributes { namespace: "default".into(), name: "robot".into(), ..Attributes::default() };
        let requests = &security.create_only["serviceaccounts/token"];
        let answer = block_on(requests.create(&attributes, Value::object(), false)).expect("a token");
        let token = answer.str_at(&["status", "token"]);
        let robot = "system:serviceaccount:default:robot: system:serviceaccounts system:serviceaccounts:default system:authenticated";
        for (token, certificate, expected) in [
            ("", None, Ok("system:anonymous: system:unauthenticated")),
            ("file-token", None, Ok("ann: system:authenticated")),
            (token, None, Ok(robot)),
            ("", Some("admin.crt"), Ok("coffer-admin: system:masters system:authenticated")),
            ("", Some("node.crt"), Ok("system:node:n1: system:nodes system:authenticated")),
            ("nobody", None, Err("invalid bearer token")),
            ("abcdef.0123456789abcdef", None, Err("invalid bearer token")),
        ] {
            let certificate = certificate.map(|file| files[file].expose());
            let expected = expected.map(str::to_owned).map_err(str::to_owned);
            assert_eq!(authenticate(&security, token, certificate), expected);
        }
        let discovery = security.discovery.expect("documents");
        assert!(discovery.jwks.contains("\"ES256\""));
    }

    #[test]
    fn the_bootstrap_policy_serves_the_generated_identities() {
        let security = security(&files());
        for object in coffer_auth::authz::bootstrap::objects().expect("a table") {
            let kind = PolicyKind::ALL.into_iter().find(|kind| kind.kind() == object.kind());
            security.rbac.apply(kind.expect("a kind"), &Change::Applied(Box::new(object)));
        }
        let user = |name: &str, groups: &[&str]| coffer_auth::testing::user(name, groups);
        let node = user("system:node:n1", &["system:nodes"]);
        let stranger = user("system:node:n2", &["system:nodes"]);
        let operator = user("system:serviceaccount:kube-system:coffer-operator", &["system:serviceaccounts"]);
        let admin = user("coffer-admin", &["system:masters"]);
        for (user, verb, group, resource, expected) in [
            (&node, "get", "", "secrets", false),
            (&node, "create", "events.k8s.io", "events", true),
            (&node, "update", "", "secrets", false),
            (&node, "patch", "", "pods/status", true),
            (&stranger, "get", "", "secrets", false),
            (&operator, "create", "", "secrets", true),
            (&operator, "update", "external-secrets.io", "externalsecrets/status", true),
            (&operator, "list", "", "pods", true),
            (&operator, "list", "batch", "cronjobs", true),
            (&operator, "list", "coordination.k8s.io", "leases", true),
            (&operator, "delete", "", "nodes", false),
            (&admin, "delete", "", "nodes", true),
        ] {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let attributes = Attributes {
                user: user.clone(),
                verb: verb.into(),
                group: group.into(),
                resource: resource.into(),
                subresource: subresource.into(),
                namespace: "default".into(),
                name: "x".into(),
                resource_request: true,
                ..Attributes::default()
            };
            let (decision, _) = block_on(security.authorizer.authorize(&attributes));
            assert_eq!(matches!(decision, Decision::Allow(_)), expected, "{} {verb} {resource}", user.name);
        }
        assert_eq!(security.admission.len(), 17);
        assert_eq!(security.create_only.len(), 7);
        assert_eq!(security.controllers.len(), 15);
    }

    #[test]
    fn bad_files_and_flags_are_named() {
        let files = files();
        type Change = fn(&mut SecurityConfig);
        let cases: [(Change, &str); 4] = [
            (|config| config.issuers.clear(), "service-account-issuer is a required flag"),
            (
                |config| config.signing_key = b"hunter2".to_vec(),
                "unable to load a service account key: data does not contain a valid RSA or ECDSA private key",
            ),
            (
                |config| config.verification_keys = vec![b"hunter2".to_vec()],
                "unable to load a service account key: data does not contain any valid RSA or ECDSA public keys",
            ),
            (
                |config| config.client_ca = Some(b"hunter2".to_vec()),
                "unable to load client CA: malformed certificate: data does not contain any valid certificates",
            ),
        ];
        for (change, expected) in cases {
            let mut config = config(&files);
            change(&mut config);
            let objects = Arc::new(MemoryObjects::default());
            let made = Security::new(&config, objects, TestClock::at(NOW), Arc::new(FixedRandom(0)));
            assert_eq!(made.err().map(|error| error.to_string()), Some(expected.to_owned()));
        }
        assert_eq!(
            config(&files).set_tokens("f", "hunter2").unwrap_err(),
            "token file 'f' must have at least 3 columns (token, user name, user uid), found 1"
        );
    }
}
