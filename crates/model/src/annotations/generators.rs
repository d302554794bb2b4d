//! The settings that Coffer adds to the generators of the External Secrets Operator.

use coffer_types::names::is_dns1123_subdomain;

/// On a ClusterGenerator: the namespace from which it reads all of its references.
pub const LOGIN_NAMESPACE: &str = "coffer.dev/login-namespace";
/// On a Webhook generator: the ServiceAccount whose token its templates get, as `NAME audience=AUDIENCE`.
pub const IDENTITY: &str = "coffer.dev/identity";
/// On a Webhook generator: the JSONPath of the lifetime or the expiry in its response.
pub const EXPIRES: &str = "coffer.dev/expires";

/// The generator kinds whose ClusterGenerator may read its login from one central namespace, with [`LOGIN_NAMESPACE`].
///
/// None of them revokes anything. A tenant can write the GeneratorStates from which a revocation starts, so with a
/// central login it could end the token of another team.
pub const CENTRAL_LOGIN_KINDS: &[&str] = &[
    "ACRAccessToken",
    "CloudsmithAccessToken",
    "ECRAuthorizationToken",
    "GCRAccessToken",
    "GithubAccessToken",
    "QuayAccessToken",
    "STSSessionToken",
];

/// Parses the value of [`IDENTITY`] into the ServiceAccount's name and the audience.
pub fn identity(text: &str) -> Option<(&str, &str)> {
    let [account, option] = Vec::from_iter(text.split_whitespace())[..] else { return None };
    let audience = option.strip_prefix("audience=").filter(|audience| !audience.is_empty())?;
    is_dns1123_subdomain(account).is_empty().then_some((account, audience))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_has_one_account_and_one_audience() {
        assert_eq!(identity(" shop  audience=https://a/?b=c\n"), Some(("shop", "https://a/?b=c")));
        for text in
            ["", "shop", "shop audience=", "shop bao", "other/shop audience=a", "a audience=b audience=c"]
        {
            assert_eq!(identity(text), None, "{text}");
        }
    }
}
