//! Sends the same requests to kube-apiserver and to Coffer, which share their certificates, and compares the status,
//! headers and body of each response.
//!
//! The requests are in [`themes`]. The intended differences are in [`known`], and each has a row in
//! docs/reference/api-server.md. The test fails if one of them no longer occurs. It also fails if a differing request
//! is not listed with the same codes and fields in `differences/differential.txt`, which `COFFER_UPDATE=1` rewrites.
//! Both transcripts are left in `tmp/differential` below the target directory.

mod answer;
mod eviction;
mod known;
mod protobuf;
mod request;
mod themes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use coffer_sim::golden::updating;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Pki, block_on};
use futures::future::join_all;
use kube::Client;
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::answer::{Clients, Masker, Raw, common, differing};
use self::known::{AT_MOST, KNOWN, Known, NOT_IN_EVERY_RUN};
use self::request::{Compared, Request, Theme};
use crate::quiet;
use crate::upstream::{STALE, recorded};

/// The minimum number of requests in all themes together.
const AT_LEAST: usize = 5600;

/// How long controllers may take to fill a namespace, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The masked responses to each theme's requests, by the theme's name.
type Responses = BTreeMap<String, Vec<Result<Value, String>>>;

/// What controllers create in every namespace.
const NAMESPACE_CONTENT: [(&str, &str); 2] =
    [("serviceaccounts", "default"), ("configmaps", "kube-root-ca.crt")];

/// The throwaway certificates and keys. Responses contain their fingerprints, so a recording includes them.
const PKI_FILES: [&str; 7] =
    ["ca.crt", "apiserver.crt", "apiserver.key", "admin.crt", "admin.key", "sa.key", "sa.pub"];

/// The recording of kube-apiserver: its certificates and keys, and its responses.
#[derive(Serialize, Deserialize)]
struct Upstream {
    pki: [String; PKI_FILES.len()],
    responses: Responses,
}

#[test]
fn thousands_of_requests_get_the_answers_of_kube_apiserver() {
    let themes = themes::all();
    let count: usize = themes.iter().map(|theme| theme.requests.len()).sum();
    assert!(count >= AT_LEAST, "only {count} requests");

    let mut upstream = recorded("differential", || block_on(run_on_upstream(&themes)));
    let mut ours = block_on(run_on_coffer(&themes, &upstream.pki));

    let mut report = Report::new();
    for theme in &themes {
        let [theirs, ours] =
            [&mut upstream.responses, &mut ours].map(|all| all.remove(&theme.name).expect(STALE));
        assert_eq!(theirs.len(), ours.len(), "{}: {STALE}", theme.name);
        for (request, (theirs, ours)) in theme.requests.iter().zip(theirs.into_iter().zip(ours)) {
            report.compare(&theme.name, request, theirs, ours);
        }
    }

    let failures = report.conclude();
    assert!(failures.is_empty(), "\n{}\n{} differences", failures.join("\n"), failures.len());
}

async fn run_on_upstream(themes: &[Theme]) -> Upstream {
    let etcd = Etcd::start();
    let upstream = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let theirs = clients(upstream.kubeconfig()).await;
    let (coffer, ours) = start_coffer(&etcd, upstream.pki(), themes).await;
    join_all(themes.iter().map(|theme| mirror_namespace(&theirs, &ours, theme))).await;
    drop((ours, coffer));
    let pki = PKI_FILES.map(|name| std::fs::read_to_string(upstream.pki().path(name)).expect("PEM"));
    Upstream { pki, responses: run_themes(&theirs, themes).await }
}

async fn run_on_coffer(themes: &[Theme], pki_files: &[String]) -> Responses {
    let etcd = Etcd::start();
    let pki = Pki::create(&etcd.directory().join("pki"));
    for (name, content) in PKI_FILES.iter().zip(pki_files) {
        std::fs::write(pki.path(name), content).expect("written");
    }
    let (_coffer, ours) = start_coffer(&etcd, &pki, themes).await;
    run_themes(&ours, themes).await
}

/// Starts Coffer and waits until its controllers have filled each theme's namespace.
async fn start_coffer(etcd: &Etcd, pki: &Pki, themes: &[Theme]) -> (Coffer, Clients) {
    let options = ApiserverOptions { prefix: Some("/coffer"), ..ApiserverOptions::default() };
    let coffer = Coffer::apiserver(quiet, etcd, pki, &options);
    let ours = clients(coffer.kubeconfig()).await;
    join_all(themes.iter().map(|theme| create_namespace(&ours, theme))).await;
    for theme in themes {
        for (plural, name) in NAMESPACE_CONTENT {
            let path = format!("/api/v1/namespaces/{}/{plural}/{name}", theme.namespace);
            let mut request = Request { method: "GET", path, ..Request::default() };
            send(&ours, request.until("/metadata/name", name), &HashMap::new()).await.expect(name);
        }
    }
    (coffer, ours)
}

async fn run_themes(clients: &Clients, themes: &[Theme]) -> Responses {
    // Themes with nodes run first, before a controller of Coffer misses their heartbeats. Themes that list all API
    // groups run before others add CRDs.
    let (early, late): (Vec<&Theme>, Vec<&Theme>) = themes.iter().partition(|theme| {
        matches!(theme.name.as_str(), "nodes" | "subresources" | "transport" | "discovery")
    });

    let mut responses = Responses::new();
    for group in [early, late] {
        responses.extend(
            join_all(group.iter().map(async |theme| (theme.name.clone(), run_theme(clients, theme).await)))
                .await,
        );
    }
    responses
}

async fn create_namespace(clients: &Clients, theme: &Theme) {
    let namespace = json!({ "metadata": { "name": theme.namespace } });
    let created = send_json(clients, "POST", "/api/v1/namespaces", Some(&namespace)).await;
    assert_eq!(created.0, 201, "{}: {}", theme.namespace, created.1);
}

/// Creates a theme's namespace on kube-apiserver, which runs without controllers. Copies into it what Coffer's
/// controllers have created in theirs.
async fn mirror_namespace(theirs: &Clients, ours: &Clients, theme: &Theme) {
    create_namespace(theirs, theme).await;
    for (plural, name) in NAMESPACE_CONTENT {
        let collection = format!("/api/v1/namespaces/{}/{plural}", theme.namespace);
        let (_, mut object) = send_json(ours, "GET", &format!("{collection}/{name}"), None).await;
        let manager = object.pointer("/metadata/managedFields/0/manager").and_then(Value::as_str);
        let manager = manager.unwrap_or("nobody").to_owned();
        for field in ["uid", "resourceVersion", "creationTimestamp", "managedFields", "namespace"] {
            object["metadata"].as_object_mut().expect("an object").remove(field);
        }
        let path = format!("{collection}?fieldManager={manager}");
        let created = send_json(theirs, "POST", &path, Some(&object)).await;
        assert_eq!(created.0, 201, "{path}: {}", created.1);
    }
}

async fn send_json(
    clients: &Clients,
    method: &'static str,
    path: &str,
    body: Option<&Value>,
) -> (u16, Value) {
    let request = Request { method, ..Request::default() };
    let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
    let headers = [("content-type", request::JSON.to_owned())];
    let raw = clients.send(&request, path, body, &headers).await.expect("an answer");
    (raw.code, serde_json::from_slice(&raw.body).unwrap_or_default())
}

/// Sends a theme's requests in order, and returns the masked responses. Consecutive timed watches run concurrently.
async fn run_theme(clients: &Clients, theme: &Theme) -> Vec<Result<Value, String>> {
    let mut masker = Masker::new(theme.steady);
    let mut kept = HashMap::new();
    let mut responses = Vec::new();
    let mut rest = theme.requests.as_slice();
    while !rest.is_empty() {
        let timed_reads = rest.iter().take_while(|request| request.is_timed_read()).count();
        let (together, more) = rest.split_at(timed_reads.max(1));
        let raws = join_all(together.iter().map(|request| send(clients, request, &kept))).await;
        for (request, raw) in together.iter().zip(raws) {
            responses.push(raw.map(|raw| {
                let masked = masker.masked(&raw, request.compared);
                if let Some(name) = request.keep {
                    kept.insert(name, raw);
                }
                masked
            }));
        }
        rest = more;
    }
    responses
}

/// Sends a request with its references resolved from `kept`, and repeats it until its `until` condition holds.
async fn send(
    clients: &Clients,
    request: &Request,
    kept: &HashMap<&'static str, Raw>,
) -> Result<Raw, String> {
    let path = resolved(&request.path, kept)?;
    let mut headers = Vec::new();
    for (name, value) in &request.headers {
        headers.push((*name, resolved(value, kept)?));
    }
    let body = match std::str::from_utf8(&request.body) {
        Ok(text) => resolved(text, kept)?.into_bytes(),
        Err(_) => request.body.clone(),
    };

    let started = Instant::now();
    loop {
        let raw = match clients.send(request, &path, body.clone(), &headers).await {
            // The server closed the connection, because it was idle or an earlier request's body was not read.
            Err(_) if request.method == "GET" => clients.send(request, &path, body.clone(), &headers).await?,
            other => other?,
        };

        let Some((pointer, expected)) = request.until else { return Ok(raw) };
        let found: Value = serde_json::from_slice(&raw.body).unwrap_or_default();
        if found.pointer(pointer).and_then(Value::as_str) == Some(expected) {
            return Ok(raw);
        }
        if started.elapsed() > TIMEOUT {
            return Err(format!("{pointer} is not {expected} in time"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Replaces each `<<NAME/json/pointer>>` and `<<NAME@header>>` in `text` with that part of the kept response NAME.
fn resolved(text: &str, kept: &HashMap<&'static str, Raw>) -> Result<String, String> {
    let mut resolved = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("<<") {
        let (reference, after) = after.split_once(">>").ok_or("a reference without an end")?;
        resolved += before;
        let split = reference.find(['/', '@']).ok_or_else(|| format!("{reference} names nothing"))?;
        let raw = kept.get(&reference[..split]).ok_or_else(|| format!("{reference} was not kept"))?;
        resolved += &match reference[split..].strip_prefix('@') {
            Some(header) => raw.header(header),
            None => {
                let body: Value = serde_json::from_slice(&raw.body).unwrap_or_default();
                let value = body.pointer(&reference[split..]);
                let value = value.ok_or_else(|| format!("{reference} is not in the answer"))?;
                value.as_str().map_or_else(|| value.to_string(), str::to_owned)
            }
        };
        rest = after;
    }
    Ok(resolved + rest)
}

/// The compiled patterns of a [`Known`] difference: requests, fields, theirs and ours.
struct Matcher([Regex; 4]);

impl Matcher {
    fn new(known: &Known) -> Self {
        let patterns = [known.requests, known.fields, known.theirs, known.ours];
        Self(patterns.map(|pattern| Regex::new(&format!("^(?s:{pattern})$")).expect("a pattern")))
    }

    /// Whether this known difference accounts for the differing `field` of the request `title`.
    fn explains(&self, title: &str, field: &str, theirs: &Value, ours: &Value) -> bool {
        let text = |response: &Value| match response.pointer(field) {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        let texts = [title.to_owned(), field.to_owned(), text(theirs), text(ours)];
        self.0.iter().zip(&texts).all(|(pattern, text)| pattern.is_match(text))
    }
}

/// The results of comparing the responses so far.
struct Report {
    /// How often each title has occurred, so that repeated requests can be numbered.
    titles: HashMap<String, usize>,
    /// The masked responses of kube-apiserver and of Coffer.
    transcripts: [String; 2],
    known: Vec<Matcher>,
    /// How often each known difference has occurred.
    met: Vec<usize>,
    /// The requests that differ, a line each.
    differing: Vec<String>,
    /// The discovery entries that only upstream has.
    omitted: BTreeSet<String>,
    failures: Vec<String>,
}

impl Report {
    fn new() -> Self {
        Self {
            titles: HashMap::new(),
            transcripts: Default::default(),
            known: KNOWN.iter().map(Matcher::new).collect(),
            met: vec![0; KNOWN.len()],
            differing: Vec::new(),
            omitted: BTreeSet::new(),
            failures: Vec::new(),
        }
    }

    /// Compares both responses to one request, and records a failure for any difference that is not known.
    fn compare(
        &mut self,
        theme: &str,
        request: &Request,
        theirs: Result<Value, String>,
        ours: Result<Value, String>,
    ) {
        let mut title = request.title(theme);
        let times = self.titles.entry(title.clone()).or_default();
        *times += 1;
        if *times > 1 {
            title += &format!(" (time {times})");
        }

        let (mut theirs, ours) = match (theirs, ours) {
            (Ok(theirs), Ok(ours)) => (theirs, ours),
            (theirs, ours) => {
                let error =
                    |response: Result<Value, String>| response.err().unwrap_or_else(|| "answered".to_owned());
                self.failures.push(format!("{title}\n    is no test: {} | {}", error(theirs), error(ours)));
                return;
            }
        };
        if request.compared == Compared::Common {
            let path = request.path.split('?').next().unwrap_or_default();
            common(&mut theirs, &ours, path, &mut self.omitted);
        }

        for (transcript, response) in self.transcripts.iter_mut().zip([&theirs, &ours]) {
            writeln!(transcript, "{title}\n    {response}").expect("written");
        }

        let mut fields = differing(&theirs, &ours);
        if !fields.is_empty() {
            self.differing.push(format!(
                "{title} => {} {} {}",
                theirs["code"],
                ours["code"],
                fields.join(" ")
            ));
        }

        for (known, met) in self.known.iter().zip(&mut self.met) {
            let before = fields.len();
            fields.retain(|field| !known.explains(&title, field, &theirs, &ours));
            *met += before - fields.len();
        }
        if !fields.is_empty() {
            self.failures
                .push(format!("{title}\n{}", describe_differences(request, &fields, &theirs, &ours)));
        }
    }

    /// Writes the transcripts, checks the differences against the files that list them, and returns all failures.
    fn conclude(mut self) -> Vec<String> {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("differential");
        std::fs::create_dir_all(&directory).expect("a directory");
        for (name, transcript) in ["kube-apiserver.txt", "coffer.txt"].iter().zip(&self.transcripts) {
            std::fs::write(directory.join(name), transcript).expect("written");
        }

        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/differences/differential.txt");
        if updating() {
            std::fs::write(&file, self.differing.join("\n") + "\n").expect("written");
        }
        self.check_omissions(&file.with_file_name("omitted.txt"));
        let named = std::fs::read_to_string(file).expect("the requests that differ");
        for line in self.differing.iter().filter(|line| named.lines().all(|named| named != *line)) {
            self.failures.push(format!("{line}\n    is not in differential.txt"));
        }

        for (known, met) in KNOWN.iter().zip(&self.met) {
            if *met == 0 && known.row != NOT_IN_EVERY_RUN {
                self.failures.push(format!("{}\n    no longer differs", known.row));
            }
        }

        let rows = std::fs::read_to_string(
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/api-server.md"),
        );
        let rows = rows.expect("docs/reference/api-server.md");
        for known in KNOWN.iter().filter(|known| !rows.contains(&format!("| {} |", known.row))) {
            self.failures.push(format!("{}\n    is no row of docs/reference/api-server.md", known.row));
        }
        assert!(KNOWN.len() <= AT_MOST, "{} known differences", KNOWN.len());
        self.failures
    }

    /// Discovery may lack exactly the entries that `file` lists.
    fn check_omissions(&mut self, file: &Path) {
        if updating() {
            std::fs::write(file, Vec::from_iter(self.omitted.clone()).join("\n") + "\n").expect("written");
        }
        let expected = std::fs::read_to_string(file).expect("the expected omissions");
        for entry in self.omitted.symmetric_difference(&expected.lines().map(str::to_owned).collect()) {
            self.failures.push(format!("{entry}\n    must be either in discovery or in omitted.txt"));
        }
    }
}

/// Lists the differing fields with both values. The values are omitted if they may belong to a Secret.
fn describe_differences(request: &Request, fields: &[String], theirs: &Value, ours: &Value) -> String {
    let secret = request.path.contains("secret");
    let lines = fields.iter().map(|field| {
        if secret && field.starts_with("/body") {
            return format!("    {field}");
        }
        let short = |response: &Value| -> String {
            let text = response.pointer(field).map_or("nothing".to_owned(), Value::to_string);
            text.chars().take(1500).collect()
        };
        format!(
            "    {field}\n        kube-apiserver {}\n        coffer         {}",
            short(theirs),
            short(ours)
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Clients of one server that try each request once.
async fn clients(kubeconfig: &Path) -> Clients {
    let kubeconfig = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    let mut config = config.expect("a configuration");
    // A retry would hide the response that is to be compared.
    config.default_retry = false;
    let mut nobody = config.clone();
    nobody.auth_info = AuthInfo::default();
    let client = |config| Client::try_from(config).expect("a client");
    Clients { admin: client(config), nobody: client(nobody) }
}
