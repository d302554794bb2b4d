//! Signed calls in AWS's JSON 1.1 protocol.

use std::sync::Arc;

use coffer_http::{Answer, Tls};
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::{Service, Session};
use crate::client::{HttpClient, PAGE_LIMIT, Request, Response};
use crate::contract::{Cause, ProviderContext, ProviderError, Result, Validation};

/// The error codes with which AWS throttles a request. They come with status 400 instead of 429.
const THROTTLED: [&str; 4] =
    ["Throttling", "ThrottlingException", "ThrottledException", "TooManyRequestsException"];
/// Other error codes that AWS sends with status 400 for a request that it did not execute, and that may succeed
/// later.
const TRANSIENT: [&str; 2] = ["TooManyUpdates", "IDPCommunicationError"];
/// AWS's error codes for an expired or unknown access key, after which the cached key is dropped.
const STALE_KEY: [&str; 4] =
    ["ExpiredToken", "ExpiredTokenException", "UnrecognizedClientException", "InvalidClientTokenId"];
/// Other authentication failures that have status 400.
const DENIED: [&str; 3] = ["AccessDeniedException", "InvalidSignatureException", "InvalidIdentityToken"];

/// A client that signs and sends calls to one AWS service as one identity.
pub(crate) struct Api {
    session: Arc<Session>,
    service: Service,
    url: String,
    http: HttpClient,
}

/// A failed call.
pub(crate) struct Failure {
    /// AWS's error code, or "" if the request was not clearly rejected.
    pub code: String,
    pub error: ProviderError,
}

impl Api {
    pub(crate) fn new(session: Arc<Session>, service: Service) -> Result<Self> {
        let url = service.endpoint(&session.context, session.region());
        Ok(Self { http: http_client(&session, service)?, session, service, url })
    }

    /// Checks that there are credentials. Like ESO, it needs no permission in the service.
    pub(crate) async fn validate(&self) -> Result<Validation> {
        self.session.key().await.map(|_| Validation::Ready)
    }

    /// Calls `action` and returns its output.
    pub(crate) async fn call(&self, action: &'static str, input: &Json) -> Result<Json, Failure> {
        let response = self.send(action, input).await?;
        Ok(if response.body.is_empty() && !is_read(action) {
            Json::Null
        } else {
            Json::Object(response.json()?)
        })
    }

    async fn send(&self, action: &'static str, input: &Json) -> Result<Response, Failure> {
        let request = Request::post(&self.url)
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("{}.{action}", self.service.target))
            .body(input.to_string());

        let key = self.session.key().await?;
        let request = Request::from(key.sign(request, self.service, self.session.region()).await?)
            .label(format!("{}:{action}", self.service.name))
            .execute_once(!is_read(action) && !input["ClientRequestToken"].is_string());
        let response = self.http.send(action, request).await?;
        if response.is_success() {
            return Ok(response);
        }

        let mut failure = Failure::of(&response);
        // AWS authorizes only requests whose signature is valid.
        if failure.code.starts_with("AccessDenied") {
            failure.error = failure.error.caused_by(Cause::Forbidden);
        }
        if STALE_KEY.contains(&failure.code.as_str()) {
            self.session.keys.invalidate(&key).await;
        }
        Err(failure)
    }

    /// Calls an AWS `action` and returns its output, or `None` if the service says that the resource does not exist.
    pub(crate) async fn look_up(&self, action: &'static str, input: &Json) -> Result<Option<Json>, Failure> {
        match self.call(action, input).await {
            Err(failure)
                if matches!(failure.code.as_str(), "ResourceNotFoundException" | "ParameterNotFound") =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// The pages of an action. Each has the member `list`, which is empty if AWS left it out.
    pub(crate) fn pages(&self, action: &'static str, input: Json, list: &'static str) -> Pages<'_> {
        Pages { api: self, action, input, list, requested: 0, is_complete: false }
    }
}

/// The pages of one action, which are requested one at a time.
pub(crate) struct Pages<'a> {
    api: &'a Api,
    action: &'static str,
    input: Json,
    list: &'static str,
    requested: usize,
    is_complete: bool,
}

impl Pages<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Json>, Failure> {
        if self.is_complete {
            return Ok(None);
        }
        let field = if self.api.service == Service::TAGGING { "PaginationToken" } else { "NextToken" };
        let response = self.api.send(self.action, &self.input).await?;
        self.requested += 1;

        let mut page = Json::Object(response.json()?);
        // Any server can send `{}`, and an empty result can delete a Secret.
        let is_from_aws = response.header("x-amzn-requestid").is_some()
            || page[field].is_string()
            || self.input[field].is_string();
        if page[self.list].is_null() && is_from_aws {
            page[self.list] = json!([]);
        }

        match page[field].as_str() {
            None | Some("") => self.is_complete = true,
            Some(token) if self.input[field] == token || PAGE_LIMIT <= self.requested => {
                return Err(
                    ProviderError::retryable(format!("{}: the listing does not end", self.action)).into()
                );
            }
            Some(token) => self.input[field] = json!(token),
        }
        Ok(Some(page))
    }
}

impl Failure {
    pub(super) fn of(response: &Response) -> Self {
        let Detail { code, message } = Detail::parse(&response.body).unwrap_or_default();
        // The later lines of a signature error quote the whole signed request.
        let message = message.lines().next().unwrap_or_default();
        let error = response.error(format!("{code}: {message}").trim_matches([':', ' ']));
        let error = match code.as_str() {
            code if THROTTLED.contains(&code) || TRANSIENT.contains(&code) => {
                ProviderError::retryable(error.to_string())
            }
            code if STALE_KEY.contains(&code) || DENIED.contains(&code) => {
                ProviderError::auth(error.to_string())
            }
            _ => error,
        };
        Self { code: if (400..500).contains(&response.status) { code } else { String::new() }, error }
    }
}

impl From<ProviderError> for Failure {
    fn from(error: ProviderError) -> Self {
        Self { code: String::new(), error }
    }
}

impl From<Failure> for ProviderError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Detail {
    code: String,
    message: String,
}

/// An error response in XML. Some services wrap `Error` in `Errors`, and in S3 it is the root.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct XmlFailure {
    error: Option<Detail>,
    errors: Option<XmlErrors>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct XmlErrors {
    error: Detail,
}

impl Detail {
    fn parse(body: &SecretBytes) -> Option<Self> {
        let Ok(json) = serde_json::from_slice::<Json>(body.expose()) else {
            let XmlFailure { error, errors } = xml(body)?;
            return error.or(errors.map(|errors| errors.error)).or_else(|| xml(body));
        };
        // The full form is `namespace#Code:URL`.
        let code = json["__type"].as_str()?.split(':').next()?.rsplit('#').next()?;
        let message = json["message"].as_str().or(json["Message"].as_str()).unwrap_or_default();
        Some(Self { code: code.to_owned(), message: message.to_owned() })
    }
}

fn is_read(action: &str) -> bool {
    ["Get", "BatchGet", "List", "Describe"].iter().any(|verb| action.starts_with(verb))
}

pub(super) fn xml<T: DeserializeOwned>(body: &SecretBytes) -> Option<T> {
    quick_xml::de::from_str(std::str::from_utf8(body.expose()).ok()?).ok()
}

pub(super) fn http_client(session: &Session, service: Service) -> Result<HttpClient> {
    client(&session.context, service, session.authority.clone())
}

pub(super) fn client(
    context: &ProviderContext,
    service: Service,
    authority: Option<Vec<u8>>,
) -> Result<HttpClient> {
    let tls = Tls { authority, identity: None };
    let http = context.http(service.label, tls.into())?;
    Ok(http
        .throttled_when(|answer| has_code(answer, &THROTTLED))
        .unexecuted_when(|answer| has_code(answer, &TRANSIENT)))
}

fn has_code(answer: &Answer, codes: &[&str]) -> bool {
    answer.status == 400 && Detail::parse(&answer.body).is_some_and(|detail| codes.contains(&&*detail.code))
}
