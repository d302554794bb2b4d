//! Any HTTP service, described by templates.

mod client;
pub(crate) mod endpoint;
mod jsonpath;
mod ntlm;
pub(crate) mod select;
pub(crate) mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use crate::client::MAX_TIMEOUT;
use crate::contract::{
    Capabilities, Clients, Diagnosis, Evidence, Operation, PropertySupport, ProviderContext, Rejection,
    Result, Scope, Selectors, StoreBackend, Support, Tested, Witness,
};

/// The `webhook` provider.
pub struct Webhook;

#[async_trait]
impl StoreBackend for Webhook {
    const KEY: &'static str = "webhook";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Limited("if a template uses it"),
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Push];
    const ABSENCE: Evidence = Evidence::LIKE_PROXY;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that verifies NTLMv2 in place of a Windows server, shared with ESO 0.16.2.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let ntlm =
            spec.request.ntlm().into_iter().flat_map(|ntlm| [&ntlm.username_secret, &ntlm.password_secret]);
        for selector in spec.secrets.iter().map(|secret| &secret.secret_ref).chain(ntlm) {
            endpoint::check_namespace(selector, scope.cluster)?;
        }
        let excessive = endpoint::timeout(&spec.request)?.filter(|timeout| MAX_TIMEOUT < *timeout);
        let limit = MAX_TIMEOUT.as_secs();
        Ok(Vec::from_iter(excessive.map(|_| format!("timeout is limited to {limit}s; lower it"))))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(endpoint::origin(&spec.request))
    }

    fn selectors(spec: &Spec) -> Selectors {
        let templates = || spec.request.templates().chain([&spec.result.json_path]);
        let uses = |member| templates().any(|template| may_read(template, member));
        let property = if uses("property") { PropertySupport::Applied } else { PropertySupport::Shared };
        let version = if uses("version") { Support::Applied } else { Support::Rejected };
        Selectors { version, property, extract_property: property, ..Selectors::KEY_ONLY }
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client {
            endpoint: endpoint::Endpoint::new(
                spec.request,
                spec.secrets,
                endpoint::Dialect::Upstream,
                context,
            )
            .await?,
            json_path: spec.result.json_path,
            namespace: context.namespace(None)?.to_owned(),
            context: context.clone(),
        }))
    }

    /// Treats every failed response during the check of a store as inconclusive. The service is arbitrary, so even a
    /// 404 does not prove that it checked the credentials.
    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        rejection.is_probe.then_some(Diagnosis::Inconclusive)
    }
}

/// Whether `template` may read this member of `.remoteRef`: by its name, or by passing on all of `.remoteRef` or `.`.
fn may_read(template: &str, member: &str) -> bool {
    // The operator's flags cannot change the delimiters of a store's templates.
    let actions = template.split("{{").skip(1).map(|rest| rest.split("}}").next().unwrap_or(rest));
    let mut words =
        actions.flat_map(|action| action.split(|it: char| it.is_whitespace() || "()|".contains(it)));
    words.any(|word| word.contains(member) || word.ends_with(".remoteRef") || matches!(word, "." | "$"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_member_is_read_by_name_or_with_its_parent() {
        for (template, expected) in [
            ("/{{.remoteRef.version|upper}}", true),
            ("{{ toJson .remoteRef }}", true),
            ("{{ toJson . }}", true),
            ("/version/{{ .remoteRef.key }}?version=2", false),
        ] {
            assert_eq!(super::may_read(template, "version"), expected, "{template}");
        }
    }
}
