//! Finds one value, such as a leaked credential, in all Secrets, ConfigMaps, pod specs and custom resources that the
//! caller may list.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::references::Usage;
use coffer_inventory::secret::Secret;
use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use coffer_model::json::{members, string};
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::terminal::count;
use futures::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde::Serialize;
use serde_json::Value as Json;

use super::manifests::{self, LAST_APPLIED};
use super::scan::{self, HELM_RELEASE, Objects, Rest};
use super::values::{HIDDEN, Value};
use super::views::{self, Views};
use crate::output::summary::{self, Summary};
use crate::search::holders;
use crate::search::holders::literals::{self, Parts};
use crate::search::options::Options;
use crate::search::replacement::ReplacementAdvice;

/// The result of a search for one value, with every location that has it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Locations {
    /// Stale if the value was found, unknown if the search was incomplete, and otherwise current.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
    /// The start of `summary`, without the parts that were not checked.
    #[serde(skip)]
    pub result: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The list requests of the search, with their results.
    pub searched: Vec<Search>,
    /// The objects that contain the value.
    pub locations: Vec<Location>,
}

/// An object that contains a value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Location {
    /// The object's namespace.
    pub namespace: String,
    /// The object, as `KIND/NAME`.
    pub object: String,
    /// The keys or top-level fields that contain the value, and the name of kubectl's annotation if that does.
    pub keys: Vec<String>,
    /// For a Secret, the workloads whose pods or pod templates use it.
    pub workloads: Vec<String>,
    /// Whether it is one of Coffer's own records.
    pub internal: bool,
    /// What to do so that the object no longer has the value. It is empty for one of Coffer's own records.
    pub next: String,
}

/// Searches all namespaces for one value, or only `namespace` if that is forbidden. `values` has the forms that the
/// value may take, such as with and without quotes. Failures are part of the report.
pub fn locate<'a>(
    client: &'a Client,
    namespace: &'a str,
    values: &'a [Value],
    options: &'a Options,
) -> BoxFuture<'a, Locations> {
    Box::pin(async move {
        // `visit` searches one object of any kind, which it gets in the form of a Secret. It adds the keys that have
        // the value to `found`, and what it cannot search to `unread`.
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        let mut advice = BTreeMap::new();
        let mut unread = Vec::new();
        let mut visit = |kind: &str, object: &Secret, rest: Rest<'_>| {
            let key = object.key();
            let Some((mut keys, is_cut)) = keys_with(values, object) else {
                return unread.push(format!("the Helm revision {key}"));
            };
            if is_cut {
                unread.push(format!("the gzipped values of {kind} {key} beyond {}", views::limits()));
            }

            // The rest of the object, such as its labels (`settings`) and status (`records`), is searched only if its
            // data does not have the value. `Views` are the decoded forms of a text.
            if keys.is_empty() {
                let Parts { settings, records } = rest();
                let parts = [&settings, &records].into_iter().flat_map(Views::of);
                let found = parts.filter(|(_, views)| values.iter().any(|it| it.is_in(views)));
                keys.extend(found.map(|(part, _)| part.to_owned()));
            }
            if !keys.is_empty() && kind == SECRETS.kind {
                advice.insert(key.clone(), ReplacementAdvice::new(object));
            }
            if !keys.is_empty() {
                found.entry((kind.to_owned(), key)).or_default().extend(keys);
            }
        };

        // Visit the built-in objects, and then the custom resources. `searched` collects the list requests.
        let scope = Scope::new([namespace], &options.searched_namespaces);
        let mut searched = scan::each(client, &scope, Objects::All, &mut visit, &mut |_, _, _| ()).await;
        let mut custom = |reference: ObjectRef, object: &Json| {
            visit(&reference.kind, &as_secret(&reference, object), &|| {
                Parts::new(&object["metadata"]["labels"], &Json::Null, [])
            })
        };
        let custom = holders::each_custom(client, &scope, &options.reference_table, &mut custom).await;
        unread.extend(list::unsearched(&searched));
        if custom.iter().any(Search::is_incomplete) {
            unread.push("some custom resources".to_owned());
        }
        searched.extend(custom);

        // Describe each object that has the value, and for a Secret its users. The pods of a namespace are listed once,
        // for all its Secrets that have the value.
        let found =
            Vec::from_iter(found.into_iter().map(|((kind, key), keys)| (kind, key, Vec::from_iter(keys))));
        let mut locations = Vec::new();
        let mut not_checked = BTreeSet::new();
        for group in found.chunk_by(|one, other| one.0 == other.0 && one.1.namespace == other.1.namespace) {
            let others = [kinds::REPLICA_SETS, kinds::ROLLOUTS, kinds::EXTERNAL_SECRETS];
            let mut resources = [&kinds::PROGRAMS[..], &others].concat();
            resources.retain(|_| group[0].0 == SECRETS.kind);
            let inventory = Inventory::read(client, &*options.clock, &group[0].1.namespace, &resources).await;
            if kinds::PROGRAMS.iter().any(|it| inventory.failure(it).is_some()) {
                not_checked.insert("the users of some Secrets".to_owned());
            }
            locations.extend(group.iter().map(|(kind, key, keys)| {
                let advice = advice.get(key).filter(|_| kind == SECRETS.kind);
                let next = next_step(advice, (kind, key, keys), &inventory, options);
                let internal = advice.is_some_and(ReplacementAdvice::is_internal);
                Location { internal, next, ..location(&inventory, kind, key, keys) }
            }));
        }

        // Decide the verdict. Finding nothing proves little if something was unread, or if the given file has several
        // fields of which any may be the credential (`is_unclear`).
        locations.sort();
        let is_unclear = values.iter().any(Value::has_unnamed_fields);
        let (verdict, result) = match locations.len() {
            0 if unread.is_empty() && is_unclear => (
                Verdict::Unknown,
                "Unknown: the text is nowhere, but the value may be a part of it".to_owned(),
            ),
            0 if unread.is_empty() => (
                Verdict::Current,
                format!(
                    "No Secret, ConfigMap, pod spec or custom resource contains the value. {}",
                    summary::CHECK_FILE
                ),
            ),
            0 => (Verdict::Unknown, "Unknown: the value is not in what could be read".to_owned()),
            number => (Verdict::Stale, format!("Found the value in {}", count(number, "object"))),
        };

        if is_unclear {
            not_checked.insert("single fields of the file".to_owned());
        }
        let always = ["other built-in kinds", "running processes", "external stores", summary::UNRECOGNIZED]
            .map(str::to_owned);
        let not_checked: Vec<String> = unread.into_iter().chain(not_checked).chain(always).collect();
        Locations {
            verdict,
            summary: Summary::new(&result, &not_checked).to_string(),
            result,
            not_checked,
            searched,
            locations,
        }
    })
}

/// Converts a custom resource into a Secret with a key for each top-level field and each annotation, to search it
/// alike.
fn as_secret(ObjectRef { namespace, name, .. }: &ObjectRef, object: &Json) -> Secret {
    let metadata =
        ObjectMeta { namespace: namespace.clone(), name: Some(name.clone()), ..ObjectMeta::default() };
    let fields = members(object).filter(|(field, _)| *field != "metadata");
    let entries = fields.chain(members(&object["metadata"]["annotations"])).map(|(key, content)| {
        let applied = serde_json::from_str(string(content)).ok().filter(|_: &Json| key == LAST_APPLIED);
        (key.clone(), literals::text(applied.as_ref().unwrap_or(content)))
    });
    Secret::of(metadata, entries.collect())
}

/// Returns the keys of `object` that have one of the `values`, and whether a gzipped value was too large to search.
/// `None` for a Helm revision that cannot be unpacked.
fn keys_with(values: &[Value], object: &Secret) -> Option<(Vec<String>, bool)> {
    let release = match object.data.get("release").filter(|_| object.secret_type == HELM_RELEASE) {
        Some(packed) => Some(manifests::unpack_release(packed)?),
        None => None,
    };
    let mut entries = match &release {
        Some(release) => vec![("release", Views::new(release.expose()))],
        None => Views::of(&object.data),
    };
    entries.extend(object.annotation(LAST_APPLIED).map(|text| (LAST_APPLIED, Views::new(text.as_bytes()))));

    let has = |views: &Views<'_>| values.iter().any(|it| it.is_in(views));
    let found = entries.iter().filter_map(|(key, views)| {
        let name_has_value = has(&Views::new(key.as_bytes()));
        if name_has_value { Some(HIDDEN) } else { has(views).then_some(*key) }
    });
    Some((found.map(str::to_owned).collect(), entries.iter().any(|(_, views)| views.is_cut)))
}

/// What to do about the value in the `keys` of an object. `advice` is that for a Secret.
fn next_step(
    advice: Option<&ReplacementAdvice>,
    (kind, object, keys): (&str, &ObjectKey, &[String]),
    inventory: &Inventory,
    options: &Options,
) -> String {
    let name = format!("{}/{}", kind.to_lowercase(), object.name);
    match (advice, keys.iter().find(|it| *it != LAST_APPLIED)) {
        (Some(advice), _) if advice.is_internal() => String::new(),
        (_, None) => {
            let removal = format!("{LAST_APPLIED}-");
            format!("run: {}", options.command("kubectl", &object.namespace, &["annotate", &name, &removal]))
        }
        (Some(advice), _) if advice.secret_type() == HELM_RELEASE => {
            "change the release's values; a rollback to this revision would bring the value back".to_owned()
        }
        (Some(advice), Some(key)) => advice.to_replace(key, inventory, options),
        (None, _) if kind == "ConfigMap" => {
            let restart = ["restart", &name, "--files-read-once", "--wait"];
            format!(
                "replace it in the manifest, then run: {}",
                options.command("coffer", &object.namespace, &restart)
            )
        }
        (None, _) => {
            "replace it in the manifest that creates this object, preferably with a reference to a Secret"
                .to_owned()
        }
    }
}

fn location(inventory: &Inventory, kind: &str, key: &ObjectKey, keys: &[String]) -> Location {
    let pods = inventory.users(key).into_iter().filter(|pod| !pod.finished);
    let running = pods.map(|pod| pod.cron_job().unwrap_or_else(|| pod.workload.clone()));
    let referrers = inventory.references(key, None);
    let templates = referrers.iter().filter(|it| matches!(it.usage, Usage::PodTemplate(_)));
    let workloads =
        BTreeSet::from_iter(running.chain(templates.map(|it| inventory.workload(it.object).clone())));
    Location {
        namespace: key.namespace.clone(),
        object: format!("{kind}/{}", key.name),
        keys: keys.to_vec(),
        workloads: workloads.iter().map(ToString::to_string).collect(),
        internal: false,
        next: String::new(),
    }
}
