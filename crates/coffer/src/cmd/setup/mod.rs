//! `coffer setup`: prints or writes the manifests that rotate the credentials in existing Secrets. It changes nothing in
//! the cluster.

mod files;
pub(crate) mod flags;
mod network;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use coffer_inventory::target::{self, Target};
use coffer_model::secret::Secret;
use coffer_operator::presence::{self, OperatorLease};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_setup::{Advice, Folder, Part, Places, Plan, Planner, Scope, Snapshot, Surroundings};
use coffer_trace::holders::forecast::Forecast;
use coffer_trace::holders::searching;
use coffer_types::terminal;

use self::flags::Setup;
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::progress::Progress;
use crate::print::{put, say};

/// What a run has read.
struct Cluster {
    server: Server,
    snapshot: Snapshot,
    scope: Scope,
    /// The Lease of the operator, if exactly one runs or the caller has named its namespace.
    operator: Option<OperatorLease>,
}

pub(crate) async fn run(global: &Global, flags: &Setup) -> Result<Exit, Failure> {
    let result = match &flags.output_dir {
        Some(directory) => write_all(Cluster::read(global, flags).await?, flags, directory).await,
        None => {
            let target = parse_target(&flags.target)?;
            print_one(global, Cluster::read(global, flags).await?, flags, &target).await
        }
    };
    result.map_err(escaped)
}

impl Cluster {
    async fn read(global: &Global, flags: &Setup) -> Result<Self, Failure> {
        let server = client::connect(global).await?;
        let own = std::iter::once(server.client.default_namespace().to_owned())
            .chain(flags.copies_in.iter().cloned());
        let namespaces = (!flags.all_namespaces).then(|| BTreeSet::from_iter(own));
        let readable = Vec::from_iter(namespaces.iter().flatten().cloned());

        let api = Api::new(server.client.clone());
        let clock = SystemClock::new();
        let (snapshot, leases) =
            tokio::join!(Snapshot::read(&server.client, &readable), presence::leases(&api, &clock));
        let snapshot = snapshot.map_err(|error| client::unreachable(&server.url, &error))?;
        let mut leases = leases.unwrap_or_default();
        let named = flags.operator_namespace.as_ref();
        leases.retain(|it| it.scope.is_some() && named.is_none_or(|name| *name == it.key.namespace));
        let is_unambiguous = leases.iter().all(|it| it.key.namespace == leases[0].key.namespace);
        let operator = leases.pop().filter(|_| is_unambiguous);

        let scope = Scope {
            namespaces,
            servers: flags.servers.clone(),
            operator_namespace: named.or(operator.as_ref().map(|it| &it.key.namespace)).cloned(),
            is_operator_scoped: operator
                .iter()
                .flat_map(|it| &it.scope)
                .any(|it| it.only_namespace.is_some()),
            connection_flags: global.trace_options().quoted_connection_flags(),
        };
        Ok(Self { server, snapshot, scope, operator })
    }

    /// Tries the passwords of `credentials` at the named servers.
    async fn prove(&self, credentials: &mut [Places], flags: &Setup) -> Result<(), Failure> {
        // A tenant can write a Lease too, and would then get the administrator of every other tenant.
        let is_tenant =
            |name: &String| flags.operator_namespace.is_none() && credentials.iter().any(|it| it.is_in(name));
        let is_unknown = self.scope.operator_namespace.as_ref().is_none_or(is_tenant);
        if is_unknown
            && !flags.servers.is_empty()
            && !self.scope.is_operator_scoped
            && flags.needs_operator_namespace()
        {
            return Err(Failure::usage(
                "found no single running operator in a namespace without applications",
            )
            .next("name the namespace for the administrators' Secrets with --operator-namespace"));
        }

        let mut bar = Progress::items("logging in");
        let context = network::context(&flags.servers);
        coffer_setup::prove(credentials, (&self.snapshot, &self.scope), &context, &mut |done, total| {
            bar.show(done, total)
        })
        .await;
        Ok(())
    }
}

async fn print_one(
    global: &Global,
    mut cluster: Cluster,
    flags: &Setup,
    target: &Target,
) -> Result<Exit, Failure> {
    let Server { client, url, .. } = &cluster.server;
    let completed = cluster.snapshot.complete_for(client, target).await;
    completed.map_err(|error| Failure::unreachable(format!("{url}: {}", error.message)))?;

    let Cluster { server, snapshot, scope, .. } = &cluster;
    let mut places =
        Places::of(snapshot, (server.client.default_namespace(), target), &flags.choices(), scope)?;
    cluster.prove(std::slice::from_mut(&mut places), flags).await?;
    let mut plan = Planner::new(snapshot, scope, &template_engine(), false).plan(places)?;
    let surroundings = read_surroundings(global, server, &plan).await;
    if surroundings.has_no_hidden_copy {
        let Part { application, proposal, .. } = &mut plan.parts[0];
        proposal.acknowledge_short_password(application);
    }

    put(&files::yaml(&[plan.manifests(), plan.administrator_manifests()].concat())?)?;
    let advice = Advice::new(&plan, &surroundings);
    say(&advice.text());

    Ok(if plan.has_problem() || advice.has_loss() {
        Exit::Problem
    } else if snapshot.unlisted.is_some() {
        Exit::Undetermined
    } else {
        Exit::Done
    })
}

async fn write_all(cluster: Cluster, flags: &Setup, directory: &Path) -> Result<Exit, Failure> {
    let Cluster { snapshot, scope, operator, .. } = &cluster;
    if let Some(name) = scope.namespaces.iter().flatten().find(|it| !snapshot.has_namespace(it)) {
        return Err(Failure::unreachable(format!("found nothing in namespace {name}"))
            .next("check the name, and your permission to list its Secrets"));
    }
    if flags.all_namespaces && scope.is_operator_scoped {
        return Err(Failure::usage("the operator serves only one namespace")
            .next("select that with -n instead of -A"));
    }
    if flags.admin_secret.as_deref().is_some_and(|it| !coffer_inventory::input::is_name(it)) {
        return Err(Failure::usage("--admin-secret takes the name of a Secret"));
    }

    let mut bar = Progress::items("finding copies");
    let mut all = Places::all(snapshot, &flags.choices(), scope, &mut |done, total| bar.show(done, total));
    drop(bar);
    cluster.prove(&mut all.credentials, flags).await?;

    let mut bar = Progress::items("planning");
    let templates = template_engine();
    let planner = Planner::new(snapshot, scope, &templates, true);
    let folder = Folder::new(all, planner, scope, &mut |done, total| bar.show(done, total));
    drop(bar);

    let announced = operator.as_ref().and_then(|it| it.scope.as_ref());
    files::write(directory, &folder.files(announced.map_or(&[], |it| &it.namespaces)))?;
    put(&folder.summary(&directory.to_string_lossy()))?;
    Ok(if snapshot.unlisted.is_some() {
        Exit::Undetermined
    } else if folder.has_problem() {
        Exit::Problem
    } else {
        Exit::Done
    })
}

fn parse_target(arguments: &[String]) -> Result<Target, Failure> {
    let usage = |why: &str| Failure::usage(why).next("write it as: coffer setup secret/NAME [-n NAMESPACE]");
    match target::parse(arguments).map_err(|why| usage(&why))?.as_slice() {
        [target] if target.external_secret().is_some() || target.to_string().starts_with("secret/") => {
            Ok(target.clone())
        }
        _ => Err(usage("setup takes one Secret or ExternalSecret")),
    }
}

/// Escapes a failure for the terminal, because it can quote names of variables and parameters from the cluster.
fn escaped(failure: Failure) -> Failure {
    Failure {
        message: terminal::escaped(&failure.message),
        next: terminal::escaped(&failure.next),
        ..failure
    }
}

pub(super) fn template_engine() -> coffer_template::Engine {
    coffer_template::Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()))
}

/// Reads what the advice needs. A request that fails only makes the advice less complete, which it then says.
async fn read_surroundings(global: &Global, server: &Server, plan: &Plan) -> Surroundings {
    let api = Api::new(server.client.clone());
    let application = &plan.parts[0].application;
    let namespace = application.namespace();
    let connection_flags = global.trace_options().quoted_connection_flags();
    let mut found = Surroundings { connection_flags, ..Surroundings::default() };
    found.not_checked.extend(application.unlisted.iter().map(|why| format!("the workloads: {why}")));

    if let Some(key) = plan.administrator_secret() {
        match api.get::<Secret>(&SECRETS, &key).await {
            Ok(secret) => found.has_admin_secret = secret.is_some(),
            Err(error) => found.not_checked.push(format!("the administrator's Secret: {}", error.message)),
        }
    }
    match presence::is_served(&api, namespace, &SystemClock::new()).await {
        Ok(is_served) => found.lacks_operator = !is_served,
        Err(error) => found.not_checked.push(format!("whether an operator rotates here: {}", error.message)),
    }

    // An operator isolates namespaces by default.
    found.is_isolated = found.lacks_operator
        || presence::is_isolated(&api, namespace, &SystemClock::new()).await.unwrap_or(true);
    let secret = ObjectKey::new(namespace, application.name());
    if let Some(key) = plan.parts[0].proposal.cut_over_key() {
        let options = coffer_restart::Options::new(Arc::new(SystemClock::new()));
        match coffer_restart::obstacle_to_cut_over(
            &server.client,
            &options,
            (&secret, &[key.to_owned()]),
            false,
        )
        .await
        {
            Ok(obstacle) => found.unrestartable = obstacle,
            Err(why) => found.not_checked.push(format!("whether its pods can restart: {why}")),
        }
    }

    let options = searching(global.trace_options(), &secret.name, false);
    match Forecast::find(&server.client, &secret, options, found.is_isolated).await {
        Ok(forecast) => {
            found.has_no_hidden_copy =
                found.is_isolated && forecast.is_complete() && forecast.not_awaited.is_empty();
            let is_other = |it: &&String| !plan.covers(it) && !forecast.not_awaited.contains(it);
            found.other_holders = forecast.holders.iter().filter(is_other).cloned().collect();
            found.not_awaited = forecast.not_awaited.into_iter().filter(|it| !plan.covers(it)).collect();
        }
        Err(error) => {
            found.not_checked.push(format!("copies of the Secret: {}", ApiError::from(error).message))
        }
    }
    found
}
