//! `coffer ui`: serves the console, and runs the commands whose reports it displays.

pub(crate) mod flags;
mod rotations;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_control_plane::encryption;
use coffer_inventory::recent::RecentReads;
use coffer_runtime::random::SystemRandom;
use coffer_store::key::DEFAULT_PREFIX;
use coffer_trace::{Credentials, Listing, Options, Trace, gather};
use coffer_types::random::Random;
use coffer_types::terminal::quote;
use coffer_ui::{Assessment, Cause, Console, Reports, Session, Settings, Site, Tone, Unavailable, Warning};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use self::flags::Ui;
use crate::client::{self, Server};
use crate::cmd::audit::flags::Audit;
use crate::cmd::keys::cluster::Cluster;
use crate::cmd::{audit, check, trace};
use crate::environment;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::flags::storage::{EtcdFlags, StoreFlags};
use crate::listen::bind;
use crate::notices::Doubt;
use crate::print::{put, say};
use crate::signals::{self, Signals};

pub(crate) async fn run(global: &Global, flags: &Ui) -> Result<Exit, Failure> {
    let console = open(global, flags).await?;
    let mut signals = Signals::listen()?;
    let page = match global.namespace.as_deref() {
        None | Some("") => "/".to_owned(),
        Some(namespace) => {
            let mut page = "/?namespace=".to_owned();
            coffer_runtime::api::percent_encode(namespace, &mut page);
            page
        }
    };
    put(&format!("{}\n", console.link(&page)))?;
    say("coffer: open this link in a browser; the console runs until Ctrl-C");
    serve(console, &mut signals).await;
    signals::ended();
    Ok(Exit::Done)
}

/// Opens a console for the cluster of a demo, on a free port.
pub(super) async fn of_demo(global: &Global, kubeconfig: &Path) -> Result<Console, Failure> {
    let global = Global { kubeconfig: Some(kubeconfig.to_owned()), ..global.clone() };
    let commands = Commands {
        server: client::connect(&global).await?,
        context: context_name(&global)?,
        peer: None,
        options: global.trace_options().with_source(environment::proxies()),
        audit: audit_flags(
            EtcdFlags { etcd_prefix: DEFAULT_PREFIX.to_owned(), ..EtcdFlags::default() },
            None,
        ),
        global,
    };
    commands.console((Ipv4Addr::LOCALHOST, 0).into(), Duration::from_secs(1), Duration::from_secs(10)).await
}

/// Serves the console until Ctrl-C.
pub(super) async fn serve(console: Console, signals: &mut Signals) {
    let stop = CancellationToken::new();
    tokio::select! {
        () = console.serve(stop.clone()) => {}
        () = signals.shutdown_requested() => stop.cancel(),
    }
}

/// Opens the console. This sends no request to the API server, so it also works while the cluster is down.
async fn open(global: &Global, flags: &Ui) -> Result<Console, Failure> {
    let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
    // Each report loads the file again, but a wrong path should fail now.
    encryption::readers(flags.config.as_deref(), &random).await?;

    let server = client::connect(global).await?;
    let mut peer = None;
    if flags.peer_kubeconfig.is_some() || flags.peer_context.is_some() {
        let kubeconfig = flags.peer_kubeconfig.clone().or_else(|| global.kubeconfig.clone());
        let site = Global { kubeconfig, context: flags.peer_context.clone(), ..global.clone() };
        peer = Some(client::connect(&site).await?);
    }

    let options = trace::with_source(trace::inferring(global, &flags.inference), &flags.source);
    let audit = audit_flags(flags.etcd.clone(), flags.config.clone());
    let commands =
        Commands { global: global.clone(), server, context: context_name(global)?, peer, options, audit };
    commands.console(flags.listen, flags.refresh, flags.source_refresh).await
}

fn context_name(global: &Global) -> Result<Option<String>, Failure> {
    Ok(client::configuration(global)?.context().map(str::to_owned))
}

/// Builds the flags for an audit of etcd if `etcd` names its servers, and otherwise for one through the API server.
fn audit_flags(etcd: EtcdFlags, config: Option<PathBuf>) -> Audit {
    let api_server = etcd.etcd_servers.is_empty();
    let store = StoreFlags { etcd, snapshot: None, data_dir: None, api_server };
    Audit { store, config: Vec::from_iter(config), identity: Vec::new(), skip_hash_check: false }
}

/// Formats the etcd flags for the commands that the console suggests, each preceded by a space.
fn store_flags(Audit { store: StoreFlags { etcd, .. }, config, .. }: &Audit) -> String {
    if etcd.etcd_servers.is_empty() {
        return String::new();
    }
    let path = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
    let flags = [
        (
            "etcd-servers",
            Some(Vec::from_iter(etcd.etcd_servers.iter().map(|url| without_user(url))).join(",")),
        ),
        ("etcd-prefix", Some(etcd.etcd_prefix.clone()).filter(|prefix| prefix != DEFAULT_PREFIX)),
        ("etcd-cafile", path(&etcd.etcd_cafile)),
        ("etcd-certfile", path(&etcd.etcd_certfile)),
        ("etcd-keyfile", path(&etcd.etcd_keyfile)),
        ("config", path(&config.first().cloned())),
    ];
    flags.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quote(&value?)))).collect()
}

/// Removes any user name and password from `url`, because it is sent to the browser.
fn without_user(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    format!("{scheme}{}", rest.rsplit('@').next().unwrap_or_default())
}

/// Produces the console's reports by running the code of the corresponding commands.
struct Commands {
    global: Global,
    server: Server,
    /// The name of the server's context in the kubeconfig.
    context: Option<String>,
    peer: Option<Server>,
    options: Options,
    audit: Audit,
}

impl Commands {
    /// Binds the console to `listen`. `refresh` and `source_refresh` are the values of the flags of the same names.
    async fn console(
        mut self,
        listen: SocketAddr,
        refresh: Duration,
        source_refresh: Duration,
    ) -> Result<Console, Failure> {
        self.options.recent_reads = Some(Arc::new(RecentReads::new(source_refresh)));
        let session = Session {
            server: self.server.url.clone(),
            peer: self.peer.as_ref().map(|peer| peer.url.clone()),
            namespace: self.server.client.default_namespace().to_owned(),
            connection_flags: self.options.quoted_connection_flags(),
            store_flags: store_flags(&self.audit),
            source_seconds: self.options.source.as_ref().map(|_| source_refresh.as_secs()),
        };
        let clock = self.options.clock.clone();
        let settings = Settings { reports: Arc::new(self), session, refresh, clock };
        Console::new(bind(listen, "--listen").await?, settings, &SystemRandom::new())
            .map_err(Failure::problem)
    }

    fn server_of(&self, site: Site) -> Result<&Server, Unavailable> {
        match site {
            Site::Local => Ok(&self.server),
            Site::Peer => self.peer.as_ref().ok_or_else(|| absent("no other site was specified")),
        }
    }

    /// Whether a healthy key rotation is about to rewrite everything that an audit has found.
    async fn is_rotating(&self, audit: &coffer_keys::audit::Report) -> bool {
        let keys = Cluster::new(&self.global, self.server.clone()).confirmed_if_set_up().await;
        keys.ok().flatten().is_some_and(|it| it.verdict(self.options.clock.now()).explains(audit))
    }
}

#[async_trait]
impl Reports for Commands {
    async fn probe(&self, site: Site) -> Result<(), Unavailable> {
        let server = self.server_of(site)?;
        let request = http::Request::get("/version").body(Vec::new()).map_err(Failure::problem)?;
        server.client.request_text(request).await.map_err(|error| trace::failed(server, &error))?;
        Ok(())
    }

    async fn listing(&self, namespace: &str) -> Result<Listing, Unavailable> {
        let listing = coffer_trace::listing(&self.server.client, namespace, &self.options).await;
        Ok(listing.map_err(|error| trace::failed(&self.server, &error))?)
    }

    async fn trace(&self, namespace: &str, name: &str) -> Result<Trace, Unavailable> {
        let mut options = self.options.clone();
        if !self.audit.store.api_server {
            let global = self.global.clone();
            let Audit { store, mut config, .. } = self.audit.clone();
            let config = config.pop();
            let namespace = namespace.to_owned();
            let secret = name.to_owned();
            let copy = on_own_thread(move || async move {
                trace::stored_copy(&global, &store, config.as_deref(), &namespace, &secret).await
            });
            options.at_rest.insert(name.to_owned(), copy.await?);
        }
        let traces = gather::report(&self.server.client, namespace, &[name.to_owned()], &options).await;
        Ok(traces.map_err(|error| trace::failed(&self.server, &error))?.items.remove(0))
    }

    async fn credentials(&self, namespace: &str) -> Result<Credentials, Unavailable> {
        let report = coffer_trace::credentials(&self.server.client, namespace, false, &self.options).await;
        Ok(report.map_err(|error| trace::failed(&self.server, &error))?)
    }

    async fn rotations(&self, namespace: &str) -> Result<serde_json::Value, Unavailable> {
        let (list, _) = crate::cmd::rotate::list::read(&self.server, namespace).await?;
        let flags = self.options.quoted_connection_flags();
        Ok(json!({"items": Vec::from_iter(list.items.iter().map(|it| rotations::Row::new(it, &flags)))}))
    }

    async fn installation(&self, namespace: &str) -> Result<coffer_check::Report, Unavailable> {
        // The console sends no request that writes.
        let connection_flags = self.options.quoted_connection_flags();
        let request = coffer_check::Request {
            namespace,
            connection_flags,
            tests_webhook: false,
            dates_store_checks: true,
        };
        let report = check::installation(&self.server, request).await?;
        if report.needs_namespace {
            let message = "you may not list the ExternalSecrets of all namespaces".to_owned();
            return Err(Unavailable { cause: Cause::Forbidden, message, hint: String::new() });
        }
        Ok(report)
    }

    async fn operator_warning(&self, namespace: &str) -> Option<Warning> {
        let doubt = Doubt::find(&self.server, namespace).await?;
        Some(Warning {
            tone: if doubt.is_certain() { Tone::Warning } else { Tone::Unknown },
            message: doubt.message(),
        })
    }

    fn context(&self) -> Option<String> {
        self.context.clone()
    }

    async fn keys(&self, site: Site) -> Result<Assessment, Unavailable> {
        let report = Cluster::new(&self.global, self.server_of(site)?.clone()).confirmed_if_set_up().await?;
        let report = report.ok_or_else(|| absent("key rotation is not set up on this cluster"))?;
        let verdict = report.verdict(self.options.clock.now());
        Ok(Assessment::of_keys(json!(report), verdict))
    }

    async fn audit(&self) -> Result<Assessment, Unavailable> {
        let direct = self.global.unconnected();
        let flags = self.audit.clone();
        let global = if flags.store.api_server { self.global.clone() } else { direct };
        let mut outcome =
            on_own_thread(move || async move { audit::evaluate(&global, &flags).await }).await?;

        let report = &outcome.report;
        let failure = outcome.failure.as_ref();
        let is_rotating = failure.is_none() && !report.clean && self.is_rotating(report).await;
        let mut notes = match is_rotating {
            true => vec!["A key rotation is under way, and rewrites these objects by itself.".to_owned()],
            false => crate::cmd::audit::output::conclusion(report, outcome.configuration()),
        };
        notes.extend(failure.map(|failure| format!("{}; {}", failure.message, failure.next)));
        notes.extend(outcome.warning.map(str::to_owned));
        let states = crate::cmd::audit::output::states(report);
        let fix = crate::cmd::audit::output::migration(report)
            .filter(|_| !is_rotating)
            .map(|it| it + &self.options.quoted_connection_flags());

        outcome.report.findings.truncate(crate::cmd::audit::output::SHOWN);
        let assessment = Assessment::of_audit(json!(outcome.document()), outcome.health, is_rotating);
        Ok(Assessment { notes, fix: fix.unwrap_or_default(), states, ..assessment })
    }
}

/// Runs code that opens a store, whose futures cannot move between threads. Dropping the result cancels it.
async fn on_own_thread<T, Work>(start: impl FnOnce() -> Work + Send + 'static) -> Result<T, Failure>
where
    T: Send + 'static,
    Work: Future<Output = Result<T, Failure>>,
{
    let (mut sender, receiver) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        tokio::runtime::Handle::current().block_on(async move {
            let result = tokio::select! {
                result = start() => result,
                () = sender.closed() => return,
            };
            drop(sender.send(result));
        });
    });
    receiver.await.map_err(|_| Failure::problem("reading the store was interrupted"))?
}

/// Builds the error for a report whose subject the cluster or the command line does not have.
fn absent(message: &str) -> Unavailable {
    Unavailable { cause: Cause::Absent, message: message.to_owned(), hint: String::new() }
}

impl From<Failure> for Unavailable {
    fn from(failure: Failure) -> Self {
        let cause = match (failure.status, failure.exit) {
            (403, _) => Cause::Forbidden,
            (404, _) => Cause::Absent,
            (0 | 401 | 502.., Exit::Unreachable) => Cause::Disconnected,
            _ => Cause::Failed,
        };
        Self { cause, message: failure.message, hint: failure.next }
    }
}
