//! Maps requests to files and reports.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_runtime::serve::{Handler, Reply, reply, status_reply};
use coffer_trace::Standing;
use http::{Request, StatusCode};
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::cache::{Cache, Document, Subject};
use crate::guard::{Guard, confine};
use crate::page::{Order, Selection};
use crate::{Settings, Site, assets};

/// The longest parameter, in bytes. Kubernetes names have at most 253.
const PARAMETER_LIMIT: usize = 1024;

pub(crate) struct Routes {
    guard: Guard,
    cache: Arc<Cache>,
    settings: Settings,
}

#[async_trait]
impl Handler for Routes {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        confine(self.route(&request).await.unwrap_or_else(status_reply))
    }
}

impl Routes {
    pub(crate) fn new(guard: Guard, settings: Settings, stop: CancellationToken) -> Self {
        Self { guard, cache: Cache::new(&settings, stop), settings }
    }

    async fn route(&self, request: &Request<Bytes>) -> Result<Reply, StatusCode> {
        self.guard.admit(request)?;
        let Some(path) = request.uri().path().strip_prefix("/api/") else {
            return assets::find(request.uri().path()).ok_or(StatusCode::NOT_FOUND);
        };
        self.guard.authenticate(request.headers())?;
        let query = Query::parse(request.uri().query().unwrap_or_default())?;
        let body = match path {
            "session" => self.session(),
            path => self.report(subject(path, &query)?, &query).await?,
        };
        Ok(reply(StatusCode::OK, "application/json", body.to_string()))
    }

    fn session(&self) -> Json {
        let mut session = json!(self.settings.session);
        session["context"] = json!(self.settings.reports.context());
        session
    }

    /// The JSON response for a report. Its `data` is null if there is no report, or if the browser already has this
    /// version, which it states in the parameter `have`.
    async fn report(&self, subject: Subject, query: &Query<'_>) -> Result<Json, StatusCode> {
        let selection = query.selection()?;
        let snapshot = self.cache.get(subject).await.ok_or(StatusCode::TOO_MANY_REQUESTS)?;
        let now = self.settings.clock.monotonic();

        let document = snapshot.document.as_deref();
        let wanted = document.filter(|_| query.get("have") != snapshot.version.to_string());
        let data = wanted.map(|document| match document {
            Document::Overview(table) => table.page(&selection),
            Document::Whole(json) => json.clone(),
        });
        Ok(json!({
            "data": data,
            "version": document.map(|_| snapshot.version),
            "age": document.map(|_| snapshot.age(now).as_secs()),
            "outdated": snapshot.is_outdated(now),
            "failure": snapshot.failure,
        }))
    }
}

fn subject(path: &str, query: &Query<'_>) -> Result<Subject, StatusCode> {
    Ok(match path {
        "overview" => Subject::Overview { namespace: query.optional_name("namespace")? },
        "credentials" => Subject::Credentials { namespace: query.optional_name("namespace")? },
        "rotations" => Subject::Rotations { namespace: query.optional_name("namespace")? },
        "installation" => Subject::Installation { namespace: query.optional_name("namespace")? },
        "operator" => Subject::Operator { namespace: query.optional_name("namespace")? },
        "secret" => Subject::Secret { namespace: query.name("namespace")?, name: query.name("name")? },
        "keys" => Subject::Keys(Site::Local),
        "peer" => Subject::Keys(Site::Peer),
        "audit" => Subject::Audit,
        _ => return Err(StatusCode::NOT_FOUND),
    })
}

struct Query<'a>(HashMap<Cow<'a, str>, Cow<'a, str>>);

impl<'a> Query<'a> {
    fn parse(text: &'a str) -> Result<Self, StatusCode> {
        let query = Self(form_urlencoded::parse(text.as_bytes()).collect());
        let fits = query.0.values().all(|value| value.len() <= PARAMETER_LIMIT);
        fits.then_some(query).ok_or(StatusCode::BAD_REQUEST)
    }

    fn get(&self, parameter: &str) -> &str {
        self.0.get(parameter).map_or("", |value| value)
    }

    /// The value of `parameter`, which must be a name that `coffer trace` would accept.
    fn name(&self, parameter: &str) -> Result<String, StatusCode> {
        let name = self.get(parameter);
        let parsed = coffer_inventory::target::parse(&[format!("secret/{name}")]);
        parsed.map(|_| name.to_owned()).map_err(|_| StatusCode::BAD_REQUEST)
    }

    /// The value of `parameter`, which must be a valid object name, or "" if the parameter is absent.
    fn optional_name(&self, parameter: &str) -> Result<String, StatusCode> {
        if self.get(parameter).is_empty() { Ok(String::new()) } else { self.name(parameter) }
    }

    fn selection(&self) -> Result<Selection<'_>, StatusCode> {
        let verdict = match self.get("verdict") {
            "" => None,
            name if let Some(found) = Standing::ALL.iter().find(|it| it.name() == name) => Some(*found),
            _ => return Err(StatusCode::BAD_REQUEST),
        };
        let page = match self.get("page") {
            "" => 1,
            number => number.parse().map_err(|_| StatusCode::BAD_REQUEST)?,
        };
        let order = match self.get("sort") {
            "" => None,
            text => Some(Order::parse(text).ok_or(StatusCode::BAD_REQUEST)?),
        };
        Ok(Selection { search: self.get("search"), verdict, order, page })
    }
}
