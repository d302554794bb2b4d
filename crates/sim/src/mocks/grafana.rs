//! Grafana's API for service accounts.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::quay::basic;
use super::{Mock, Request, Response, strict};

const PAGE_SIZE: usize = 2;

/// One organization, served below `/grafana`.
#[derive(Default)]
pub struct Grafana {
    /// Names and roles. An account's ID is its position plus one.
    pub accounts: Vec<(String, String)>,
    /// The request that created each valid token, by the IDs of its account and itself.
    pub tokens: BTreeMap<(usize, usize), Value>,
    /// Changes the tokens that it issues.
    pub generation: u64,
    created: usize,
}

impl Grafana {
    /// An administrator's token.
    pub const TOKEN: &str = "glsa_administrator";
    /// The password of the user `admin`.
    pub const PASSWORD: &str = "grafana: password";

    /// An organization with viewers of these names.
    pub fn with_accounts(names: &[&str]) -> Self {
        let accounts = names.iter().map(|name| ((*name).to_owned(), "Viewer".to_owned())).collect();
        Self { accounts, ..Self::default() }
    }

    fn account(&self, id: usize) -> Value {
        let (name, role) = &self.accounts[id - 1];
        json!({"id": id, "name": name, "login": format!("sa-1-{name}"), "role": role})
    }

    fn search(&self, request: &Request) -> Option<Response> {
        let query = request.parameter("query")?;
        let page: usize = request.parameter("page").map_or(Some(1), |page| page.parse().ok())?;
        let matches = (1..=self.accounts.len()).filter(|id| self.accounts[id - 1].0.contains(&query));
        let shown = matches.clone().skip(page.checked_sub(1)? * PAGE_SIZE).take(PAGE_SIZE);
        let shown: Vec<_> = shown.map(|id| self.account(id)).collect();
        let body = json!({"serviceAccounts": shown, "totalCount": matches.count(), "page": page, "perPage": PAGE_SIZE});
        Some(Response::json(200, &body))
    }

    fn create_account(&mut self, body: &Value) -> Option<Response> {
        let (name, role) = (body["name"].as_str()?, body["role"].as_str()?);
        if !["None", "Viewer", "Editor", "Admin"].contains(&role) {
            return Some(message(400, "invalid role specified"));
        }
        if self.accounts.iter().any(|(existing, _)| existing == name) {
            return Some(message(400, "service account already exists"));
        }
        self.accounts.push((name.to_owned(), role.to_owned()));
        Some(Response::json(201, &self.account(self.accounts.len())))
    }

    fn handle_tokens(&mut self, request: &Request, account: usize, rest: &[&str]) -> Option<Response> {
        let Some((name, _)) = self.accounts.get(account.checked_sub(1)?) else {
            return Some(message(404, "service account not found"));
        };
        Some(match (request.method.as_str(), rest) {
            ("GET", []) => {
                let tokens = self.tokens.iter().filter(|((owner, _), _)| *owner == account);
                Response::json(
                    200,
                    &tokens.map(|((_, id), body)| json!({"id": id, "name": body["name"]})).collect(),
                )
            }
            ("POST", []) => {
                strict::fields(request, &["name", "secondsToLive"])?;
                self.created += 1;
                let (body, key) = (request.json(), format!("glsa_{name}_{}", self.generation));
                let created = json!({"id": self.created, "name": body["name"].as_str()?, "key": key});
                self.tokens.insert((account, self.created), body);
                Response::json(200, &created)
            }
            ("DELETE", [id]) => match self.tokens.remove(&(account, id.parse().ok()?)) {
                Some(_) => message(200, "Service account token deleted"),
                None => message(404, "service account token not found"),
            },
            _ => return None,
        })
    }
}

impl Mock for Grafana {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["query", "page"])?;
        let path: Vec<_> = request.path.strip_prefix("/grafana/api/")?.split('/').collect();
        let is_user =
            basic(request).is_some_and(|(user, password)| user == "admin" && password == Self::PASSWORD);
        match (request.method.as_str(), &path[..]) {
            _ if !is_user && request.bearer() != Self::TOKEN => Some(message(401, "Unauthorized")),
            ("GET", ["serviceaccounts", "search"]) => self.search(request),
            ("POST", ["serviceaccounts"]) => {
                strict::fields(request, &["name", "role"])?;
                self.create_account(&request.json())
            }
            (_, ["serviceaccounts", id, "tokens", rest @ ..]) => {
                self.handle_tokens(request, id.parse().ok()?, rest)
            }
            _ => None,
        }
    }

    fn state(&self) -> Value {
        self.accounts.iter().cloned().collect()
    }

    /// Masks the random names of tokens, and their IDs, which depend on the order of requests.
    fn describe(&self, request: &Request) -> String {
        match request.path.split_once("/tokens") {
            Some((account, _)) => {
                format!("{} {account}/tokens for {} s", request.method, request.json()["secondsToLive"])
            }
            None => request.summary(),
        }
    }
}

fn message(status: u16, text: &str) -> Response {
    Response::json(status, &json!({"message": text}))
}
