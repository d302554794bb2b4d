//! `coffer trace`.

pub(crate) mod flags;
pub(crate) mod output;
mod overview;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::target;
use coffer_keys::inspect::{Explained, Opened};
use coffer_providers::contract::Ambient;
use coffer_trace::wait::{self, Progress};
use coffer_trace::{AtRest, Course, Options, Value, ValueSearch, csi, gather};
use coffer_types::SecretBytes;
use coffer_types::terminal::printable;

use self::flags::{ConsumerFlags, InferenceFlags, SourceFlags, Trace};
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::storage::StoreFlags;
use crate::flags::{Global, Output};
use crate::print::{self, document, put, say};
use crate::{config_files, environment, notices};

/// Runs the mode of `coffer trace` that the flags select: a search for a value, a wait, an
/// overview, or the reports on the targets.
pub(crate) async fn run(global: &Global, flags: &Trace) -> Result<Exit, Failure> {
    let targets = target::parse(&flags.targets)
        .map_err(|why| Failure::usage(why).next("write it as: coffer trace secret/NAME [-n NAMESPACE]"))?;
    check_flags(flags, &targets)?;

    // `--value-file` searches the cluster for a value, and needs no targets.
    let mut options = with_source(options(global, &flags.consumers), &flags.source);
    if let Some(file) = &flags.value_file {
        return locate(global, &value("--value-file", file)?, &options).await;
    }
    add_search_flags(&mut options, flags)?;

    let server = client::connect(global).await?;
    let client = &server.client;
    let namespace = client.default_namespace();
    // `course` tracks the Secrets and ConfigMaps that the targets use, which can change during a wait.
    let course = match Course::start(client, namespace, &targets).await {
        Ok(course) => course,
        Err(error) => return Err(unreadable_target(&server, &targets, &error).await),
    };
    if !flags.old_value_file.is_empty() && !course.inputs().iter().any(|it| it.kind == InputKind::Secret) {
        return Err(Failure::usage("--old-value-file needs a Secret to trace, and no target is or uses one")
            .next(
                "name the Secret that had the value, or search for it with: coffer trace --value-file FILE",
            ));
    }
    // A wait precedes a revocation, so the pods of copies count too, and the named Secrets (`awaited`) have to exist.
    if flags.wait {
        options.follow_copies = true;
        if options.file_reads == FileReads::Unknown {
            options.file_reads = if flags.files_reread { FileReads::Repeated } else { FileReads::Once };
        }
        options.probation = coffer_inventory::pod::health::PROBATION;
        let named = Vec::from_iter(targets.iter().filter(|target| target.is_one_secret()).cloned());
        options.awaited =
            target::secrets(client, namespace, &named).await.map_err(|error| failed(&server, &error))?;
    }

    // With a `single` Secret or ConfigMap, JSON and YAML have one report instead of a list. `classes` are the
    // SecretProviderClasses that the targets mount through the CSI driver.
    let single = matches!(targets.as_slice(), [target] if target.is_one_secret() || is_config_map(target));
    let classes = csi::classes(client, namespace, &targets).await;
    let classes = classes.map_err(|error| failed(&server, &error))?;
    let is_brief = global.verbose == 0 && targets.iter().any(|it| !it.is_one_secret() && !is_config_map(it));
    let request = Request { global, flags, server, classes, course, single, is_brief, options };

    // Run the selected mode. The last one traces the targets once.
    if flags.wait {
        if flags.targets.is_empty() {
            say(
                "coffer: warning: this reads no external store; before you revoke a value, wait for its Secret by name",
            );
        }
        return request.wait().await;
    }
    if flags.targets.is_empty() {
        return request.print_overview().await;
    }
    let (text, progress) = request.attempt().await?;
    put(&text)?;
    Ok(progress.verdict.into())
}

fn is_config_map(target: &target::Target) -> bool {
    target.input().is_some_and(|input| input.kind == InputKind::ConfigMap)
}

/// Rejects the flags that would have no effect on `targets`, or that would be unsafe together.
fn check_flags(flags: &Trace, targets: &[target::Target]) -> Result<(), Failure> {
    if !targets.is_empty() && targets.iter().all(is_config_map) {
        reject_flags_for_secrets(flags)?;
    }

    let names_source = flags.source.skip_source || flags.source.ambient_credentials;
    let is_plain_list = targets.is_empty() && flags.value_file.is_none();
    if names_source && is_plain_list {
        return Err(Failure::usage("a list of Secrets reads no store, except with --older-than"));
    }
    Ok(())
}

/// Applies the flags that steer the search for references and copies, and reads the files that they name.
fn add_search_flags(options: &mut Options, flags: &Trace) -> Result<(), Failure> {
    for file in &flags.reference_table {
        let invalid = |why: &dyn Display| {
            Failure::usage(printable(&format!("--reference-table {}: {why}", file.display())))
        };
        let bytes = config_files::read(file).map_err(|error| invalid(&error))?;
        Arc::make_mut(&mut options.reference_table).extend(&bytes).map_err(|error| invalid(&error))?;
    }

    let old: Result<Vec<_>, _> =
        flags.old_value_file.iter().map(|file| value("--old-value-file", file)).collect();
    options.value_search = (!flags.skip_copies).then_some(Arc::new(ValueSearch::new(old?.concat())));
    options.selector.clone_from(&flags.selector);
    options.acknowledged.clone_from(&flags.acknowledge);
    options.ignored_copies.clone_from(&flags.ignore_copy);
    Ok(())
}

async fn unreadable_target(server: &Server, targets: &[target::Target], error: &kube::Error) -> Failure {
    let failure = failed(server, error);
    if failure.status == 404 && targets.iter().any(|target| target.external_secret().is_some()) {
        return notices::blame_missing_crds(server, failure).await;
    }
    failure
}

fn reject_flags_for_secrets(flags: &Trace) -> Result<(), Failure> {
    let given = [
        ("--old-value-file", !flags.old_value_file.is_empty()),
        ("--ignore-copy", !flags.ignore_copy.is_empty()),
        ("--reference-table", !flags.reference_table.is_empty()),
        ("--ambient-credentials", flags.source.ambient_credentials),
        ("the check of encryption at rest", names_store(&flags.store)),
    ];
    match given.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => {
            Err(Failure::usage(format!("{flag} applies only to Secrets, and every target is a ConfigMap")))
        }
        None => Ok(()),
    }
}

fn names_store(store: &StoreFlags) -> bool {
    let paths = [&store.snapshot, &store.data_dir, &store.etcd.etcd_cafile, &store.etcd.etcd_certfile];
    !store.etcd.etcd_servers.is_empty() || paths.iter().any(|path| path.is_some())
}

/// Reads the values to search for from `file`, or from standard input for `-`. The error does not name the file,
/// because a common mistake is to pass the value itself.
fn value(flag: &str, file: &Path) -> Result<Vec<Value>, Failure> {
    let invalid = |why: &dyn Display| Failure::usage(format!("{flag}: {why}"));
    let read = if file == Path::new("-") {
        config_files::read_from(std::io::stdin(), 0)
    } else {
        config_files::read(file)
    };
    let bytes = SecretBytes::new(read.map_err(|error| invalid(&error))?);
    Value::from_file(bytes.expose()).map_err(|error| invalid(&error))
}

async fn locate(global: &Global, value: &[Value], options: &Options) -> Result<Exit, Failure> {
    let client = client::connect(global).await?.client;
    let found = coffer_trace::locate(&client, client.default_namespace(), value, options).await;
    put(&match global.output {
        Output::Table => output::locations(&found, print::paint(global.color), 0 < global.verbose),
        Output::Name => found
            .locations
            .iter()
            .map(|it| printable(&format!("{}:{}", it.namespace, it.object)) + "\n")
            .collect(),
        format => document(&found, format)?,
    })?;
    Ok(found.verdict.into())
}

pub(super) fn options(global: &Global, flags: &ConsumerFlags) -> Options {
    let mut options = inferring(global, &flags.inference);
    options.verify = flags.verify;
    options
}

pub(super) fn with_source(mut options: Options, flags: &SourceFlags) -> Options {
    options.expiry_warning = flags.expires_within;
    if flags.ambient_credentials {
        options.source = Some(Ambient::system(environment::variables(), options.clock.clone()));
    } else if !flags.skip_source {
        options = options.with_source(environment::proxies());
    }
    options
}

/// The options of a trace that reads no container and no external store.
pub(super) fn inferring(global: &Global, flags: &InferenceFlags) -> Options {
    let mut options = global.trace_options();
    options.file_reads =
        if flags.files_read_once { FileReads::OnceDespiteAnnotations } else { FileReads::Unknown };
    options.kubelet_sync_period = flags.kubelet_sync_period;
    options
}

pub(super) fn failed(server: &Server, error: &kube::Error) -> Failure {
    let failure = client::unreachable(&server.url, error);
    Failure { message: printable(&failure.message), ..failure }
}

/// One invocation of `coffer trace`, with its targets resolved in the cluster.
struct Request<'a> {
    global: &'a Global,
    flags: &'a Trace,
    server: Server,
    /// The SecretProviderClasses that the targets mount.
    classes: BTreeSet<String>,
    course: Course,
    /// Whether the user has named one Secret, ExternalSecret or ConfigMap, so that JSON and YAML have one report rather
    /// than a list.
    single: bool,
    /// Whether a Secret that is current gets only a row, as for a workload without `-v`.
    is_brief: bool,
    options: Options,
}

impl Request<'_> {
    /// Traces repeatedly until everything is current or `--timeout` has passed, and prints the last report. An error
    /// ends the wait only in the first attempt.
    async fn wait(&self) -> Result<Exit, Failure> {
        let clock = &self.options.clock;
        let mut report = String::new();
        let mut is_examined = false;
        let attempt = async || {
            let progress;
            (report, progress) = self.attempt().await?;
            is_examined = true;
            Ok(progress)
        };
        let notify = |obstacle: &str| say(&format!("coffer: waiting: {}", printable(obstacle)));
        let result = tokio::select! {
            result = wait::until_current(&**clock, attempt, |failure: Failure| failure.message, notify) => {
                Some(result)
            }
            () = clock.sleep(self.flags.timeout) => None,
        };

        put(&report)?;
        let state = if is_examined { "not everything is current" } else { "the first trace has not ended" };
        let timeout = || {
            Failure::timed_out(format!("{state} after {:?}", self.flags.timeout))
                .next("do not revoke the old value yet")
        };
        result.ok_or_else(timeout)?.map(|()| Exit::Done)
    }

    /// Traces the targets once, and returns the formatted report and its result.
    async fn attempt(&self) -> Result<(String, Progress), Failure> {
        if self.flags.targets.is_empty() {
            return self.overview().await;
        }
        let client = &self.server.client;
        let mut options = self.options.clone();
        if self.flags.wait && !self.single {
            self.course.follow(client, &mut options).await.map_err(|error| failed(&self.server, &error))?;
        }

        let inputs = self.course.inputs();
        self.add_stored_copies(&inputs, &mut options).await?;
        let traces = gather::report_on(client, client.default_namespace(), &inputs, &options).await;
        let mut traces = traces.map_err(|error| failed(&self.server, &error))?;
        let mounts = csi::mounts(client, client.default_namespace(), &self.classes, &options).await;
        traces.add_csi_mounts(mounts);

        let text = match self.global.output {
            Output::Table if self.flags.wait && traces.items.is_empty() && traces.csi_mounts.is_empty() => {
                "No Secret is used. Not checked: values in ConfigMaps and pod specs, which --value-file finds.\n"
                    .to_owned()
            }
            Output::Table if self.is_brief => {
                output::render_briefly(&traces, options.clock.now(), print::paint(self.global.color))
            }
            Output::Table => output::render_each(
                &traces,
                options.clock.now(),
                print::paint(self.global.color),
                0 < self.global.verbose,
            ),
            Output::Name => traces.items.iter().map(|it| printable(&it.input().to_string()) + "\n").collect(),
            format if self.single => document(&traces.items[0], format)?,
            format => document(&traces, format)?,
        };
        // The state of a rotation is what its operator last recorded.
        if !self.flags.wait && traces.items.iter().any(|it| !it.rotations.is_empty()) {
            let namespace = self.server.client.default_namespace();
            notices::warn_about_installation(self.global, &self.server, namespace).await;
        }
        Ok((text, Progress::from(&traces)))
    }

    /// Adds to `options` how each Secret among `inputs` is stored, if the flags select a store to read.
    async fn add_stored_copies(&self, inputs: &[Input], options: &mut Options) -> Result<(), Failure> {
        let store = &self.flags.store;
        if !names_store(store) {
            return Ok(());
        }
        let namespace = self.server.client.default_namespace();
        let config = self.flags.config.as_deref();
        for Input { name, .. } in inputs.iter().filter(|it| it.kind == InputKind::Secret) {
            let copy = stored_copy(self.global, store, config, namespace, name).await?;
            options.at_rest.insert(name.clone(), copy);
        }
        Ok(())
    }
}

/// Reads the revision and the encryption of a Secret's stored copy, or returns `None` if the store does not have it.
pub(super) async fn stored_copy(
    global: &Global,
    store: &StoreFlags,
    config: Option<&Path>,
    namespace: &str,
    name: &str,
) -> Result<Option<(i64, AtRest)>, Failure> {
    let found = crate::cmd::inspect::secret(global, store, config, namespace, name).await;
    let found = found.map_err(crate::stored::sanitized)?;
    Ok(found.map(|(explained, it)| (it.revision, at_rest(explained, it.only_in_memory))))
}

fn at_rest(explained: Explained, only_in_memory: bool) -> AtRest {
    let readable = explained.readable();
    let Explained { provider, key, opened, .. } = explained;
    match opened {
        _ if provider == "identity" => AtRest::Plaintext,
        None => AtRest::Unverified { provider, key },
        Some(opened) => {
            let stale = !matches!(opened, Opened::Readable { stale: false, .. });
            AtRest::Encrypted { provider, key, stale, readable, only_in_memory }
        }
    }
}
