//! The token endpoints of Azure Container Registry, with Azure's login endpoints.

use serde_json::json;

use super::azure::Azure;
use super::{Mock, Request, Response};

/// One registry. Its refresh token is `acr-refresh-N`, and an access token is `acr-access-N-SCOPE`.
pub struct Acr {
    /// Issues the tokens that the registry accepts.
    pub azure: Azure,
    /// The `N` in issued tokens.
    pub generation: u32,
}

impl Acr {
    /// The registry's host.
    pub const HOST: &'static str = "example.azurecr.io";
}

impl Default for Acr {
    fn default() -> Self {
        let audiences = &["https://management.azure.com", "https://management.core.windows.net/"];
        Self { azure: Azure::for_audiences(audiences), generation: 1 }
    }
}

impl Mock for Acr {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.host != Self::HOST {
            let segments = request.segments();
            return self.azure.login(request, &segments.iter().map(String::as_str).collect::<Vec<_>>());
        }
        let refresh_token = format!("acr-refresh-{}", self.generation);
        let (valid, body) = match (
            request.method.as_str(),
            request.path.as_str(),
            request.form("grant_type")?.as_str(),
        ) {
            ("POST", "/oauth2/exchange", "access_token") => (
                request.form("access_token")? == self.azure.token()
                    && matches!(request.form("tenant")?.as_str(), "" | Azure::TENANT),
                json!({"refresh_token": refresh_token}),
            ),
            ("POST", "/oauth2/token", "refresh_token") => (
                request.form("refresh_token")? == refresh_token,
                json!({"access_token": format!("acr-access-{}-{}", self.generation, request.form("scope")?)}),
            ),
            _ => return None,
        };
        Some(if valid && request.form("service")? == Self::HOST {
            Response::json(200, &body)
        } else {
            Response::json(
                401,
                &json!({"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}),
            )
        })
    }

    /// Leaves out assertions, which differ in each run, and the OpenID scopes that Microsoft's library adds.
    fn describe(&self, request: &Request) -> String {
        let names =
            ["grant_type", "client_id", "scope", "service", "tenant", "access_token", "refresh_token"];
        let fields = names.map(|name| Some(format!(" {name}={}", request.form(name)?.split(' ').next()?)));
        format!("{}{}", request.line(), fields.into_iter().flatten().collect::<String>())
    }
}
