//! Renders and sends the requests of a webhook store or generator.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Answer, Options, Tls, redact_url};
use coffer_template::{Data, Engine, Limit, Meter, MissingKey, limits};
use coffer_types::SecretBytes;
use coffer_types::go::duration::parse_non_negative;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::ntlm::Ntlm;
use super::spec::{RequestSpec, TemplateSecret};
use crate::budget::{self, Budget};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, SecretMap, config};
use crate::references::SecretKeySelector;
use crate::stores::location::{fingerprint, server};
use crate::stores::support::is_html;

/// Labels of the call metric.
pub(super) const PROVIDER: &str = "Webhook";
pub(super) const CALL: &str = "HTTPRequest";
/// Parts of the names of headers that carry credentials.
const CREDENTIAL_HEADERS: [&str; 6] = ["auth", "cookie", "key", "password", "secret", "token"];
/// The endings, such as `tenant`, of the Secret keys whose values may select where a webhook pushes. Those values are
/// part of a push's recorded address. Any other key may be a credential, whose rotation must not change it.
const LOCATION_KEYS: [&str; 14] = [
    "account",
    "cluster",
    "env",
    "environment",
    "folder",
    "org",
    "organization",
    "project",
    "region",
    "space",
    "stage",
    "team",
    "tenant",
    "vault",
];
/// The most entries in a webhook's `secrets`. Each is read whenever a client is created, and copied for every template.
const MAX_SECRETS: usize = 100;
/// The most requests in a chain of redirects, as in Go.
const REDIRECT_LIMIT: usize = 10;
/// Characters that Go accepts in a URL and `http::Uri` does not.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'\\');

#[derive(Clone, Copy)]
pub(crate) enum Operation<'a> {
    Read,
    /// A generator's request, which may create something and so is not repeated once the server may have executed it.
    Generate,
    /// A check for the secret. It is always a GET, because the configured method and body could overwrite the
    /// secret.
    Exists,
    /// A write, with the value that is the body unless the spec has a template for it.
    Push(&'a SecretBytes),
    Delete,
}

/// Which rules a webhook request follows for its templates and redirects. They depend on the store or generator that
/// sends it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// ESO's rules, for the webhook store and generator: a missing template member prints `<no value>`, and redirects
    /// are followed.
    Upstream,
    /// The rules of HttpCredential. Templates have `.credential` instead of `.remoteRef`, a missing member is an error,
    /// and the URL has every value escaped. No redirect is followed, because a login page would look like success.
    Credential,
    /// The rules of a Webhook generator that sends a ServiceAccount's token. They are ESO's, except that a missing
    /// member is an error and no redirect is followed.
    Exchange,
}

pub(crate) struct Endpoint {
    pub(super) templates: Arc<Templates>,
    http: HttpClient,
    ntlm: Option<Ntlm>,
}

/// A webhook's request templates with the Secrets that they can use. It is shared, because rendering may happen on
/// another thread.
pub(super) struct Templates {
    spec: RequestSpec,
    secrets: BTreeMap<String, SecretMap>,
    engine: Engine,
    dialect: Dialect,
}

impl Endpoint {
    pub(crate) async fn new(
        spec: RequestSpec,
        references: Vec<TemplateSecret<SecretKeySelector>>,
        dialect: Dialect,
        context: &ProviderContext,
    ) -> Result<Self> {
        Self::with_values(spec, references, BTreeMap::new(), dialect, context).await
    }

    /// Creates an endpoint whose templates see the Secrets in `references`, and also the given `secrets`, by their
    /// names.
    ///
    /// `dialect` chooses the rules for templates and redirects. `Upstream` stands for those of ESO.
    pub(crate) async fn with_values(
        spec: RequestSpec,
        references: Vec<TemplateSecret<SecretKeySelector>>,
        mut secrets: BTreeMap<String, SecretMap>,
        dialect: Dialect,
        context: &ProviderContext,
    ) -> Result<Self> {
        if MAX_SECRETS < references.len() {
            return Err(config(format!(
                "secrets has more than {MAX_SECRETS} entries; combine their Secrets"
            )));
        }

        // Read the Secrets, within the limit on their total size. Each must have the label that lets a webhook use it.
        let mut size = 0;
        for TemplateSecret { name, secret_ref } in references {
            check_label(&secret_ref, context).await?;
            let data = context.secret_data(secret_ref.namespace.as_deref(), &secret_ref.name).await?;
            size += budget::size(&data);
            if limits::DATA < size {
                return Err(ProviderError::from(Limit::Data).context("secrets"));
            }
            secrets.entry(name).or_default().extend(SecretMap::clone(&data));
        }

        // Set up TLS, the timeout and, if the spec has it, NTLM authentication.
        let mut options =
            Options::from(Tls { authority: spec.trust.authority(context).await?, identity: None });
        options.timeout = timeout(&spec)?.unwrap_or(options.timeout);
        let mut ntlm = None;
        if let Some(auth) = spec.ntlm() {
            check_label(&auth.username_secret, context).await?;
            check_label(&auth.password_secret, context).await?;
            ntlm = Some(Ntlm::new(auth, options.clone(), context).await?);
        }

        // Under ESO's rules, a missing variable prints `<no value>`. Otherwise it is an error.
        let missing = if dialect == Dialect::Upstream { MissingKey::NoValue } else { MissingKey::Error };
        let engine = Engine::new(context.clock().clone(), context.random().clone()).with_missing_key(missing);
        Ok(Self {
            templates: Arc::new(Templates { spec, secrets, engine, dialect }),
            http: context.http(PROVIDER, options)?,
            ntlm,
        })
    }

    /// Sends a request and returns the response body. `remote` is `.remoteRef` in templates.
    pub(crate) async fn call(&self, operation: Operation<'_>, remote: SecretMap) -> Result<SecretBytes> {
        let response = self.respond(operation, remote).await?;
        let can_be_absent = !matches!(operation, Operation::Push(_) | Operation::Generate);
        match response.status {
            200..300 => Ok(response.body),
            404 if can_be_absent && !is_html(&response) => Err(ProviderError::not_found()),
            _ => Err(response.error("").context("endpoint gave error")),
        }
    }

    /// Builds a generator's request without sending it, to find mistakes in its templates before anything is issued.
    pub(crate) async fn rehearse(&self, remote: SecretMap) -> Result<()> {
        self.request(Operation::Generate, remote).await?.build().map(drop)
    }

    /// Parses the templates without rendering them, for a request whose values are not known yet.
    pub(crate) async fn check_syntax(&self) -> Result<()> {
        let templates = self.templates.clone();
        let parse = move |meter: &Meter| {
            let Templates { spec, engine, .. } = &*templates;
            let headers = spec.headers.values().map(|it| ("headers", it));
            [("url", &spec.url), ("body", &spec.body)].into_iter().chain(headers).try_for_each(
                |(part, template)| {
                    let parsed = engine.with_meter(meter).check("webhooktemplate", template.as_bytes());
                    parsed.map_err(|error| config(format!("failed to parse {part}: {error}")))
                },
            )
        };
        Budget::current().run(parse).await?
    }

    /// Returns a hash of the templates and their Secrets, by which a login that was rejected is recognized. It does not
    /// protect them, so it must stay in memory.
    pub(crate) fn digest(&self) -> u64 {
        let Templates { spec, secrets, .. } = &*self.templates;
        let values = Vec::from_iter(secrets.values().flat_map(SecretMap::values).map(SecretBytes::expose));
        let mut hasher = DefaultHasher::new();
        (&spec.method, &spec.url, &spec.headers, &spec.body, values).hash(&mut hasher);
        hasher.finish()
    }

    /// Sends a request and returns the response, whatever its status.
    pub(crate) async fn respond(&self, operation: Operation<'_>, remote: SecretMap) -> Result<Response> {
        let response = self.send(operation, self.request(operation, remote).await?.build()?).await;
        response.map_err(|error| error.context("failed to call endpoint"))
    }

    /// Whether the URL or a header, which are all that a deletion sends, uses this member of `.remoteRef`.
    pub(super) fn is_selected_by(&self, variable: &str) -> bool {
        let Templates { spec, secrets, .. } = &*self.templates;
        spec.headers.values().chain([&spec.url]).any(|template| {
            // A key of one of the store's Secrets can have the same name.
            let names = secrets.keys().filter(|name| name.as_str() != "remoteRef");
            let unrelated: usize =
                names.map(|name| template.matches(&format!(".{name}.{variable}")).count()).sum();
            unrelated < template.matches(variable).count()
        })
    }

    /// Whether a read uses a method that HTTP defines as changing nothing.
    pub(super) fn has_safe_method(&self) -> bool {
        let method = &self.templates.spec.method;
        method.is_empty() || method.parse().is_ok_and(|it: Method| it.is_safe())
    }

    pub(super) fn has_body(&self) -> bool {
        !self.templates.spec.body.is_empty()
    }

    pub(super) fn origin(&self) -> String {
        origin(&self.templates.spec)
    }

    /// Returns a digest of the settings that may decide where a push goes, so that a deletion can check that they are
    /// unchanged. It covers the rendered host, the URL template, the templates of the headers that carry no credential,
    /// and values such as a tenant that these take from Secrets.
    pub(super) async fn fingerprint(&self, remote: SecretMap) -> Result<String> {
        let templates = self.templates.clone();
        let render = move |meter: &Meter| templates.render(meter, "url", &templates.spec.url, &remote);
        let rendered = Budget::current().run(render).await?.unwrap_or_default();
        let rendered = server(&String::from_utf8_lossy(rendered.expose()));
        let host = rendered.split('/').take(3);
        let mut parts: Vec<_> =
            host.chain(self.templates.spec.url.splitn(4, '/').nth(3)).map(str::to_owned).collect();
        for (name, template) in &self.templates.spec.headers {
            let name = name.to_ascii_lowercase();
            if !is_credential(&name) {
                parts.push(format!("{name}: {template}"));
            }
        }
        let templates = parts.join("\n");
        for (key, value) in self.templates.secrets.values().flatten() {
            if templates.contains(key) && is_location_key(key) {
                parts.push(String::from_utf8_lossy(value.expose()).into());
            }
        }
        Ok(fingerprint(parts.join("\n").as_bytes()))
    }

    async fn request(&self, operation: Operation<'_>, remote: SecretMap) -> Result<Request> {
        let spec = &self.templates.spec;
        let method = match (operation, spec.method.as_str()) {
            (Operation::Delete, _) => Method::DELETE,
            (Operation::Push(_), "") => Method::POST,
            (Operation::Exists, _) | (_, "") => Method::GET,
            (_, method) => method.parse().map_err(|_| config(format!("invalid method {method:?}")))?,
        };
        let body = match operation {
            Operation::Delete | Operation::Exists => Some(SecretBytes::default()),
            Operation::Push(value) if spec.body.is_empty() => Some(value.clone()),
            _ => None,
        };

        // A push may hold a lock on its remote key, so its request does not stay counted as data.
        let counts = matches!(operation, Operation::Read | Operation::Generate);
        let templates = self.templates.clone();
        let is_push = matches!(operation, Operation::Push(_));
        let render = move |meter: &Meter| -> Result<Request> {
            let (request, size) =
                templates.request(meter, method.clone(), (body.clone(), is_push), &remote)?;
            meter.keep(if counts { size } else { 0 })?;
            Ok(request)
        };
        Budget::current().run(render).await?
    }

    /// Sends a request and follows redirects. Headers, body and NTLM credentials never reach another host.
    ///
    /// Only an endpoint with ESO's rules (`Dialect::Upstream`) follows redirects. Any other returns the first response.
    async fn send(&self, operation: Operation<'_>, mut request: http::Request<Vec<u8>>) -> Result<Response> {
        let mut ntlm = self.ntlm.as_ref();
        for _ in 0..REDIRECT_LIMIT {
            let retry =
                request.method().is_safe() && matches!(operation, Operation::Read | Operation::Exists);
            let attempt =
                Request::from(request.clone()).label(origin(&self.templates.spec)).execute_once(!retry);
            let response = match ntlm {
                Some(ntlm) => ntlm.send(attempt).await?,
                None => self.http.send(CALL, attempt).await?,
            };
            if self.templates.dialect != Dialect::Upstream {
                return Ok(response);
            }

            // Return a response that is no redirect. 307 and 308 keep the method and body, and the others continue with
            // GET.
            let head = Answer {
                status: response.status,
                headers: response.headers.clone(),
                body: SecretBytes::default(),
            };
            let target = head.redirect(request.uri()).map_err(|error| response.error(&error.to_string()))?;
            let Some(target) = target else { return Ok(response) };
            match (response.status, operation) {
                (307 | 308, _) => {}
                // Continuing with GET would report a write that never happened.
                (301 | 302, Operation::Push(_) | Operation::Delete) => return Ok(response),
                _ => {
                    *request.method_mut() = Method::GET;
                    *request.body_mut() = Vec::new();
                }
            }

            if (target.host(), target.port_u16()) != (request.uri().host(), request.uri().port_u16()) {
                if !request.body().is_empty() {
                    return Err(response.error("the request body is not sent to another host"));
                }
                request.headers_mut().clear();
                ntlm = None;
            }
            *request.uri_mut() = target;
        }
        Err(ProviderError::retryable(format!("stopped after {REDIRECT_LIMIT} redirects")))
    }
}

impl Templates {
    pub(super) fn render(
        &self,
        meter: &Meter,
        part: &str,
        template: &str,
        remote: &SecretMap,
    ) -> Result<SecretBytes> {
        meter.copy(self.secrets.values().chain([remote]).map(budget::size).sum())?;
        let mut data = self.secrets.clone();
        if !remote.is_empty() {
            let name = if self.dialect == Dialect::Upstream { "remoteRef" } else { "credential" };
            data.entry(name.to_owned()).or_default().extend(remote.clone());
        }
        if (self.dialect, part) == (Dialect::Credential, "url") {
            for value in data.values_mut().flat_map(SecretMap::values_mut) {
                *value = percent_encoding::percent_encode(value.expose(), crate::https::RESERVED)
                    .to_string()
                    .into();
            }
        }
        let rendered =
            self.engine.with_meter(meter).render("webhooktemplate", template.as_bytes(), Data::Nested(&data));
        rendered.map_err(|error| config(format!("failed to parse {part}: {error}")))
    }

    /// Renders the templates of the URL, headers and body into a request, and returns it with the number of rendered
    /// bytes. `remote` has the variables under `.remoteRef`, and a given `body` replaces the body's template.
    ///
    /// `meter` limits the work of rendering. `lacks_member` finds `<no value>` in rendered text, and `require_members`
    /// fails on it.
    fn request(
        &self,
        meter: &Meter,
        method: Method,
        (body, is_push): (Option<SecretBytes>, bool),
        remote: &SecretMap,
    ) -> Result<(Request, usize)> {
        let mut size = 0;
        let mut render = |part: &str, template: &str, remote: &SecretMap| -> Result<SecretBytes> {
            let output = self.render(meter, part, template, remote)?;
            size += output.len();
            if limits::TARGET < size { Err(meter.exceed(Limit::Target).into()) } else { Ok(output) }
        };

        let body = match body {
            Some(body) => body,
            None => {
                let body = render("body", &self.spec.body, remote)?;
                // A template prints `<no value>` for a variable that does not exist. Only a push rejects that, because
                // a read may share the body's template and lack its variables.
                if is_push && !remote.values().any(|value| lacks_member(value.expose())) {
                    require_members("body", body.expose())?;
                }
                body
            }
        };

        // Render the URL with escaped variables. HttpCredential's are passed as they are, because its URL escapes every
        // value anyway.
        let escaped: SecretMap = match self.dialect {
            Dialect::Upstream | Dialect::Exchange => {
                remote.iter().map(|(name, value)| (name.clone(), query_escape(value))).collect()
            }
            Dialect::Credential => remote.clone(),
        };
        let url = render("url", &self.spec.url, &escaped)?;
        // `<no value>` in the URL is an error too, except in a deletion, which has to go where an earlier push went.
        if method != Method::DELETE && lacks_member(url.expose()) {
            // The query may use the variables of both a read and a push, so it is checked with all of them defined.
            let is_shared = self.spec.url.contains("remoteKey") && self.spec.url.contains("remoteRef.key");
            let mut all = escaped.clone();
            for name in MEMBERS.into_iter().filter(|_| is_shared) {
                all.entry(name.to_owned()).or_default();
            }
            require_members("url", url.expose().split(|byte| *byte == b'?').next().unwrap_or_default())?;
            require_members("url", render("url", &self.spec.url, &all)?.expose())?;
        }

        let mut request = Request::new(method, percent_encode(url.expose(), UNSAFE).to_string()).body(body);
        for (name, template) in &self.spec.headers {
            // Go's client derives these itself and ignores configured ones.
            if !["host", "content-length", "transfer-encoding"].contains(&name.to_ascii_lowercase().as_str())
            {
                let value = render(&format!("header {name}"), template, remote)?;
                request = request.secret_header(name, value.expose().trim_ascii());
            }
        }
        Ok((request, size))
    }
}

/// Whether the lower-case name of a header or of a Secret's key suggests a credential.
fn is_credential(name: &str) -> bool {
    CREDENTIAL_HEADERS.iter().any(|word| name.contains(word))
}

/// Whether the name of a Secret's key suggests that its value selects where a push goes, like `tenant`, `PROJECT_ID` or
/// `teamName`.
fn is_location_key(key: &str) -> bool {
    let name = key.to_ascii_lowercase().replace(['-', '_', '.'], "");
    let stem = ["id", "name", "slug"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(&name);
    LOCATION_KEYS.iter().any(|word| stem.ends_with(word)) && !is_credential(&name)
}

/// The members that `.remoteRef` can have in any request.
const MEMBERS: [&str; 6] = ["key", "version", "property", "namespace", "remoteKey", "secretKey"];

/// Whether `rendered` has the text that a template prints for a member that does not exist.
fn lacks_member(rendered: &[u8]) -> bool {
    const MISSING: &[u8] = b"<no value>";
    rendered.windows(MISSING.len()).any(|it| it == MISSING)
}

/// Rejects a rendered `part` with `<no value>`. Such a request would write that text, or take a wrong location's
/// 404 for a deleted secret.
fn require_members(part: &str, rendered: &[u8]) -> Result<()> {
    if !lacks_member(rendered) {
        return Ok(());
    }
    Err(config(format!(
        "the {part} uses a member that this request lacks. Check the keys of the store's Secrets; a read has \
         .remoteRef.key, and a push has .remoteRef.remoteKey and the value under that key's name"
    )))
}

/// The scheme and host of the URL template. The path may contain secrets.
pub(super) fn origin(spec: &RequestSpec) -> String {
    redact_url(&spec.url).split('/').take(3).collect::<Vec<_>>().join("/")
}

pub(super) fn timeout(spec: &RequestSpec) -> Result<Option<Duration>> {
    let timeout = spec.timeout.as_deref().map(parse_non_negative).transpose();
    Ok(timeout
        .map_err(|error| config(format!("invalid timeout: {error}")))?
        .filter(|timeout| !timeout.is_zero()))
}

pub(super) fn check_namespace(selector: &SecretKeySelector, cluster_store: bool) -> Result<()> {
    if cluster_store && selector.namespace.is_none() {
        return Err(config(format!("no namespace on ClusterScoped webhook secret {}", selector.name)));
    }
    Ok(())
}

/// Fails unless a Secret opts in with its label. Only such Secrets may be sent to a URL that the store's author
/// chose.
async fn check_label(selector: &SecretKeySelector, context: &ProviderContext) -> Result<()> {
    check_namespace(selector, context.is_cluster_store())?;
    let SecretKeySelector { name, namespace, .. } = selector;
    let labels = context.secret_labels(namespace.as_deref(), name).await;
    let labels = labels
        .map_err(|error| error.context(&format!("failed to get clustersecretstore webhook secret {name}")))?;
    let message = match labels.get("external-secrets.io/type").map(String::as_str) {
        Some("webhook") => return Ok(()),
        Some(_) => "secret type is not 'webhook'",
        None => {
            "secret does not contain needed label 'external-secrets.io/type: webhook'. Update secret label to use it with webhook"
        }
    };
    Err(ProviderError::auth(message.to_owned()))
}

/// Go's `url.QueryEscape`, which differs from form encoding in two characters.
fn query_escape(value: &SecretBytes) -> SecretBytes {
    let encoded: String = form_urlencoded::byte_serialize(value.expose()).collect();
    encoded.replace('*', "%2A").replace("%7E", "~").into()
}

#[cfg(test)]
mod tests {
    use super::is_location_key;

    #[test]
    fn a_credential_that_is_named_after_a_place_is_in_no_fingerprint() {
        assert_eq!(["tenant", "PROJECT_ID", "teamName", "namespace"].map(is_location_key), [true; 4]);
        assert_eq!(["team_pat", "vaultJwt", "account-pin", "token-env"].map(is_location_key), [false; 4]);
    }
}
