//! `coffer restart`.

pub(crate) mod flags;
pub(crate) mod output;

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::input::InputKind;
use coffer_inventory::target::{self, Target};
use coffer_inventory::verdict::Verdict;
use coffer_restart::{Change, Request};
use coffer_runtime::api::Api;
use coffer_runtime::site::Site;
use coffer_trace::Course;
use coffer_types::terminal::printable;

use self::flags::Restart;
use crate::client;
use crate::cmd::trace;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{self, put, say};

/// Restarts the workloads that hold an old value, or with `--status` lists the restarts that are under way.
pub(crate) async fn run(global: &Global, flags: &Restart) -> Result<Exit, Failure> {
    // Check the targets. An *input* is a Secret or ConfigMap that workloads read.
    let usage =
        |why: &str| Failure::usage(why).next("write it as: coffer restart secret/NAME [-n NAMESPACE]");
    let targets = target::parse(&flags.targets).map_err(|why| usage(&why))?;
    if !targets.iter().all(|it| it.is_one_secret() || it.input().is_some()) {
        return Err(usage("restart takes Secrets, ConfigMaps or ExternalSecrets, not workloads"));
    }
    if flags.all_namespaces && targets.iter().any(|it| it.input().is_none()) {
        return Err(usage("with --all-namespaces, name the Secret instead of its ExternalSecret"));
    }

    // Resolve the targets to their inputs. Without targets, `None` stands for every Secret that the workloads use.
    let mut request = Request {
        excluded: flags.exclude.iter().map(|it| parse_exclusion(it)).collect::<Result<_, _>>()?,
        ..Request::default()
    };
    let server = client::connect(global).await?;
    let client = &server.client;
    let mut options = trace::options(global, &flags.consumers);
    // Without a name, every certificate that was ever renewed would restart its pods.
    if options.file_reads == FileReads::Unknown {
        options.file_reads = if targets.is_empty() { FileReads::Repeated } else { FileReads::Once };
    }
    let inputs = Course::start(client, client.default_namespace(), &targets).await.map(|it| it.inputs());
    request.inputs = (!targets.is_empty()).then_some(inputs.map_err(|error| trace::failed(&server, &error))?);
    request.external_secrets =
        targets.iter().filter_map(Target::external_secret).map(str::to_owned).collect();
    request.namespace = if flags.all_namespaces { "" } else { client.default_namespace() }.to_owned();

    if flags.status {
        let changes = coffer_restart::status(client, &request.namespace, &options.for_restarts()).await;
        let mut changes = changes.map_err(|error| trace::failed(&server, &error))?;
        changes.retain(|it| request.inputs.as_ref().is_none_or(|named| named.contains(&it.input)));
        return print_status(global, &changes, flags.all_namespaces);
    }

    request.selector.clone_from(&flags.selector);
    request.timeout = flags.timeout.filter(|limit| !limit.is_zero());
    request.evict = flags.evict;
    request.max_parallel = flags.max_parallel;
    request.probation = flags.probation;
    request.wait = flags.wait;
    request.dry_run = flags.dry_run;
    // Refuse to restart on a Standby site. It gets its workloads from the Active, so they have to be restarted there.
    if !flags.dry_run {
        require_active(
            Site::read(&Api::new(client.clone()), &*options.clock).await,
            "restart the workloads on the Active",
        )?;
    }

    // Restart the workloads, and print the progress.
    let mut progress = |line: &str| say(&format!("coffer: {}", printable(line)));
    let reports = coffer_restart::roll(client, &request, &options.for_restarts(), &mut progress).await;
    let reports = reports.map_err(|error| trace::failed(&server, &error))?;
    reports.warnings.iter().for_each(|it| progress(it));

    // Print the report on each input. Without `--all-namespaces`, a single one in JSON or YAML is not put in a list.
    let kind = request.inputs.iter().flatten().next().map_or(InputKind::Secret, |it| it.kind);
    let kind = if kind == InputKind::ConfigMap { "ConfigMap" } else { "Secret" };
    put(&match (global.output, reports.items.as_slice()) {
        (Output::Table, all) => output::table(all, flags.all_namespaces, kind, print::paint(global.color)),
        (Output::Name, all) => output::names(all, flags.all_namespaces),
        (format, [report]) if !flags.all_namespaces => print::document(report, format)?,
        (format, _) => print::document(&reports, format)?,
    })?;
    Ok(reports.verdict.into())
}

fn print_status(global: &Global, changes: &[Change], with_namespace: bool) -> Result<Exit, Failure> {
    put(&match global.output {
        Output::Table => output::changes(changes, with_namespace, print::paint(global.color)),
        Output::Name => changes.iter().map(|it| output::name(it, with_namespace) + "\n").collect(),
        format => print::document(&serde_json::json!({"items": changes}), format)?,
    })?;
    let needs_person = changes.iter().any(|change| change.phase.needs_person());
    let verdict = match (needs_person, changes.iter().any(|change| change.unattended)) {
        (true, _) => Verdict::Stale,
        (false, true) => Verdict::Unknown,
        (false, false) => Verdict::Current,
    };
    Ok(verdict.into())
}

/// Parses a value of `--exclude`, which is `[NAMESPACE:]KIND/NAME` and must name a workload.
fn parse_exclusion(argument: &str) -> Result<Target, Failure> {
    let (namespace, name) = argument.split_once(':').unzip();
    let parsed = target::parse(&[name.unwrap_or(argument).to_owned()]).ok().and_then(|mut all| all.pop());
    let parsed = parsed.map(|it| namespace.into_iter().fold(it, Target::within));
    parsed.filter(|it| !it.is_one_secret() && it.input().is_none()).ok_or_else(|| {
        Failure::usage(format!("--exclude: {argument:?} does not name a workload"))
            .next("write it as: --exclude deployment/NAME")
    })
}

/// Fails if the cluster is a Standby, or if that is unknown. `instead` says what the user should do on the Active.
pub(super) fn require_active(site: Site, instead: &str) -> Result<(), Failure> {
    match site {
        Site::Standby => {
            Err(Failure::problem("this cluster is a Standby: the ConfigMap kube-public/etcd-sync exists")
                .next(format!("{instead}; the replicator copies the change")))
        }
        Site::Unknown(error) => {
            Err(Failure::unreachable(format!("cannot tell whether this cluster is a Standby: {error}"))
                .next("try again"))
        }
        _ => Ok(()),
    }
}
