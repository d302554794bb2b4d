//! Parses the `clientConfig` of a webhook configuration or a CRD: the webhook's address and its trusted CAs.

use std::time::Duration;

use coffer_types::Value;
use coffer_types::validation::webhook::{Parts, bundle_bytes};

/// The address of a webhook, and the CAs against which its certificate is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The scheme of the webhook's URL: `http` or `https`.
    pub scheme: String,
    /// The host and, if the URL has one, the port.
    pub authority: String,
    /// The path, including its leading slash.
    pub path: String,
    /// The namespace, name and port of the Service, if the webhook is configured with one instead of a URL.
    pub service: Option<(String, String, u16)>,
    /// The trusted CA certificates in PEM. If this is empty, the system's CAs are trusted.
    pub bundle: Vec<u8>,
}

impl Target {
    /// Parses a `clientConfig`, which has either a `service` or a `url`.
    pub fn of(config: &Value) -> Result<Self, String> {
        let bundle = config.get("caBundle").and_then(bundle_bytes).unwrap_or_default();
        let bundle = if bundle.iter().all(u8::is_ascii_whitespace) { Vec::new() } else { bundle };

        if let Some(service) = config.present("service") {
            let namespace = service.str_at(&["namespace"]);
            let name = service.str_at(&["name"]);
            let port = service.get("port").and_then(Value::as_i64).unwrap_or(443);
            let port = u16::try_from(port).map_err(|_| format!("invalid port {port}"))?;
            return Ok(Self {
                scheme: "https".to_owned(),
                authority: format!("{name}.{namespace}.svc:{port}"),
                path: normalize_path(service.str_at(&["path"])),
                service: Some((namespace.to_owned(), name.to_owned(), port)),
                bundle,
            });
        }

        let parts = Parts::of(config.str_at(&["url"]))?;
        if parts.scheme.is_empty() && parts.host.is_empty() {
            return Err("webhook configuration must have either service or URL".to_owned());
        }
        Ok(Self {
            scheme: parts.scheme.to_owned(),
            authority: parts.host.to_owned(),
            path: normalize_path(parts.path),
            service: None,
            bundle,
        })
    }

    /// Returns the URL of a call. Its `timeout` parameter passes `limit` to the webhook, rounded up to whole seconds.
    pub fn url(&self, limit: Duration) -> String {
        let seconds = limit.as_secs() + u64::from(limit.subsec_nanos() > 0);
        format!("{}://{}{}?timeout={seconds}s", self.scheme, self.authority, self.path)
    }
}

/// Gives a path exactly one leading slash and no trailing one.
fn normalize_path(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

#[cfg(test)]
mod tests {
    use coffer_types::validation::field::{FieldErrors, Path};
    use coffer_types::validation::webhook::{check_service, check_url};

    use super::*;

    fn yaml(text: &str) -> Value {
        coffer_types::codec::yaml::decode_untyped(text.as_bytes()).expect("YAML").object
    }

    fn texts(errors: &FieldErrors) -> Vec<String> {
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_target_is_an_address_or_a_service() {
        for (config, expected) in [
            ("{url: 'https://127.0.0.1:9443/convert'}", Ok("https://127.0.0.1:9443/convert?timeout=30s")),
            ("{url: 'https://example.com'}", Ok("https://example.com/?timeout=30s")),
            (
                "{service: {namespace: ns, name: hook, path: /a/b/, port: 8443}}",
                Ok("https://hook.ns.svc:8443/a/b?timeout=30s"),
            ),
            ("{service: {namespace: ns, name: hook}}", Ok("https://hook.ns.svc:443/?timeout=30s")),
            ("{}", Err("webhook configuration must have either service or URL")),
        ] {
            let found = Target::of(&yaml(config)).map(|target| target.url(Duration::from_millis(29_500)));
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{config}");
        }
    }

    /// Cases of upstream's TestValidateWebhookURL.
    #[test]
    fn addresses_are_checked() {
        const FORM: &str = "; desired format: https://host[/path]";
        let path = Path::new("url");
        let check = |url: &str, expected: &[&str]| {
            let expected: Vec<_> = expected.iter().map(|text| text.replace("FORM", FORM)).collect();
            assert_eq!(texts(&check_url(&path, url)), expected, "{url}");
        };
        check("https://hook.example.com/path", &[]);
        check(
            "http://example.com",
            &["url: Invalid value: \"http\": 'https' is the only allowed URL schemeFORM"],
        );
        check("https:///fancy/webhook", &["url: Invalid value: \"\": host must be specifiedFORM"]);
        check(
            "https://example.com/fancy/webhook#section",
            &["url: Invalid value: \"section\": fragments are not permitted in the URL"],
        );
        check(
            "https://example.com?arg=value",
            &["url: Invalid value: \"arg=value\": query parameters are not permitted in the URL"],
        );
        check(
            "https://harry.potter@example.com/",
            &["url: Invalid value: \"harry.potter\": user information is not permitted in the URL"],
        );
        check(
            "",
            &[
                "url: Invalid value: \"\": 'https' is the only allowed URL schemeFORM",
                "url: Invalid value: \"\": host must be specifiedFORM",
            ],
        );
        check(
            "arg#backwards=thisis?html.index/port:host//:https",
            &[
                "url: Invalid value: \"\": 'https' is the only allowed URL schemeFORM",
                "url: Invalid value: \"\": host must be specifiedFORM",
                "url: Invalid value: \"backwards=thisis?html.index/port:host//:https\": fragments are not permitted in the URL",
            ],
        );
    }

    /// Cases of upstream's TestValidateWebhookService.
    #[test]
    fn services_are_checked() {
        let path = Path::new("s");
        let check = |service: &str, expected: &[&str]| {
            assert_eq!(texts(&check_service(&path, &yaml(service))), expected, "{service}");
        };
        check(
            "{name: svc, namespace: ns, port: 443, path: foo}",
            &["s.path: Invalid value: \"foo\": must start with a '/'"],
        );
        check(
            "{name: svc, namespace: ns, port: 443, path: //}",
            &["s.path: Invalid value: \"//\": segment[0] may not be empty"],
        );
        check(
            "{name: svc, namespace: ns, port: 443, path: /foo//bar/}",
            &["s.path: Invalid value: \"/foo//bar/\": segment[1] may not be empty"],
        );
        check("{name: svc, namespace: ns, port: 443, path: /foo/bar/}", &[]);
        check("{namespace: ns, port: 443}", &["s.name: Required value"]);
        check("{name: svc, port: 443}", &["s.namespace: Required value"]);
        check(
            "{name: svc, namespace: ns, port: 0}",
            &["s.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive"],
        );
    }
}
