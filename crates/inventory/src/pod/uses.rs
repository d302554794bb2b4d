//! The uses of Secrets and ConfigMaps in a pod spec, key by key. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coffer_model::ObjectRef;
use coffer_resolver::pod_spec::{Container, PodSpec, Source, Volume, VolumeMount};
use coffer_runtime::api::Resource;
use serde::{Serialize, Serializer};
use serde_json::Value as Json;

use super::Run;
use crate::input::{Input, InputKind};

/// How a pod uses a Secret.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UseKind {
    /// A container's variables.
    #[default]
    Environment,
    /// The files of a volume.
    File,
    /// A part of a volume that is mounted through `subPath`.
    SubPath,
    /// An image pull credential.
    PullCredential,
    /// A storage driver's credential.
    VolumeCredential,
}

impl Serialize for UseKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl UseKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Environment => "environment",
            Self::File => "file",
            Self::SubPath => "subPath",
            Self::PullCredential => "pull credential",
            Self::VolumeCredential => "volume credential",
        }
    }

    /// The name of this kind of use followed by `place`, such as `environment app`. See [`Use::place`].
    pub fn at(self, place: &str) -> String {
        format!("{} {place}", self.name()).trim_end().to_owned()
    }
}

/// What one environment, volume or subPath mount takes from one Secret or ConfigMap.
#[derive(Clone, Default)]
pub struct Use {
    /// The name of the Secret or ConfigMap.
    pub secret: String,
    pub from: InputKind,
    pub kind: UseKind,
    /// The container that reads it, or "" if none does. For a volume, it is the longest-running container that
    /// mounts all of it, or the first such init container.
    pub container: String,
    pub volume: String,
    pub mount_path: String,
    /// Every container that has these files, and where.
    pub mounts: Box<[Mount]>,
    /// The `subPath`, or the `subPathExpr` if `is_expression`.
    pub(crate) sub_path: String,
    /// Whether `sub_path` is a `subPathExpr`, so that it is unknown which keys it selects. That is also unknown for
    /// a CSI mount, which therefore sets it too.
    pub(crate) is_expression: bool,
    /// The paths inside the volume at which its only reader has other mounts, which hide the volume's files.
    pub(crate) covered: Box<[String]>,
    /// The definitions of variables or files that can affect this use, also those from other objects. Later ones
    /// override earlier ones.
    parts: Vec<Part>,
}

/// A container that mounts a volume, and the path at which it does.
#[derive(Clone, PartialEq, Eq)]
pub struct Mount {
    pub container: Box<str>,
    path: Box<str>,
}

/// A definition of one variable or file, or of one for each key of an object.
#[derive(Clone, PartialEq, Eq)]
pub struct Part {
    /// The Secret or ConfigMap, if it comes from one.
    from: Option<(&'static Resource, String)>,
    /// The key that it takes, or `None` if it takes every key.
    key: Option<String>,
    /// The variable's name or the file's relative path. If it takes every key, this is their prefix.
    target: String,
    optional: bool,
}

/// The key names of other objects, by plural resource and name.
pub type OtherKeys = BTreeMap<(&'static str, String), Vec<String>>;

impl Part {
    fn new(source: Source<'_>, key: Option<&str>, target: &str) -> Self {
        Self {
            from: source.name.map(|name| (source.resource, name.to_owned())),
            key: key.map(str::to_owned),
            target: target.to_owned(),
            optional: source.is_optional,
        }
    }

    /// A required definition that takes every key of an object, without a prefix.
    fn whole(kind: InputKind, name: &str) -> Self {
        Self {
            from: Some((kind.resource(), name.to_owned())),
            key: None,
            target: String::new(),
            optional: false,
        }
    }

    /// Whether it may define this variable or path. An object that is not among `others` may have any key.
    fn may_define(&self, target: &str, others: &OtherKeys) -> bool {
        let may_have = |key: &str| {
            self.from.as_ref().is_some_and(|(resource, name)| {
                others.get(&(resource.plural, name.clone())).is_none_or(|all| all.iter().any(|it| it == key))
            })
        };
        match &self.key {
            Some(key) => self.target == target && (!self.optional || may_have(key)),
            None => target.strip_prefix(&self.target).is_some_and(may_have),
        }
    }

    /// Whether the key that it takes is known to exist.
    fn is_among(&self, others: &OtherKeys) -> bool {
        let keys =
            self.from.as_ref().and_then(|(resource, name)| others.get(&(resource.plural, name.clone())));
        keys.zip(self.key.as_ref()).is_some_and(|(keys, key)| keys.contains(key))
    }

    /// The name of the object that it comes from, if that is of this `kind`.
    fn name_of(&self, kind: InputKind) -> Option<&str> {
        self.from.as_ref().filter(|(resource, _)| *resource == kind.resource()).map(|(_, name)| name.as_str())
    }
}

impl Use {
    pub fn is_read_by_container(&self) -> bool {
        !self.container.is_empty()
    }

    /// The use by a container that is presumed to read a whole Secret or ConfigMap when it starts, by means that the
    /// pod spec does not show, such as the API.
    pub fn implicit(Input { kind, name }: &Input, container: &str) -> Self {
        Self {
            secret: name.clone(),
            from: *kind,
            container: container.to_owned(),
            parts: vec![Part::whole(*kind, name)],
            ..Self::default()
        }
    }

    pub fn input(&self) -> Input {
        Input::new(self.from, &self.secret)
    }

    /// Its Secret or ConfigMap, for a pod of `namespace`.
    pub fn object(&self, namespace: &str) -> ObjectRef {
        ObjectRef::new(self.from.resource().kind, namespace, &self.secret)
    }

    pub fn is_of(&self, kind: InputKind, name: &str) -> bool {
        self.from == kind && self.secret == name
    }

    /// Where the use is in the pod, for reports: the container, the volume, or both for a subPath.
    pub fn place(&self) -> String {
        match self.kind {
            UseKind::Environment => self.container.clone(),
            UseKind::SubPath => format!("{} {}/{}", self.container, self.volume, self.sub_path),
            UseKind::File | UseKind::PullCredential | UseKind::VolumeCredential => self.volume.clone(),
        }
    }

    /// Whether it is a volume that containers mount only through the subPaths among `all`.
    pub(crate) fn is_only_in_sub_paths(&self, all: &[Self]) -> bool {
        self.kind == UseKind::File
            && self.container.is_empty()
            && all.iter().any(|other| other.kind == UseKind::SubPath && other.volume == self.volume)
    }

    /// Whether `part` comes from this use's own Secret or ConfigMap.
    fn owns(&self, part: &Part) -> bool {
        part.name_of(self.from) == Some(&self.secret)
    }

    /// The keys without which the pod cannot start. `None` if the Secret itself is optional.
    pub fn required(&self) -> Option<Vec<String>> {
        let mut parts = self.parts.iter().filter(|part| self.owns(part) && !part.optional).peekable();
        parts.peek()?;
        let keys = parts.filter_map(|part| part.key.clone().or_else(|| self.mounted_key()));
        Some(keys.collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// The keys that the pod spec names, each with its variable or file.
    pub fn named_keys(&self) -> impl Iterator<Item = (String, String)> {
        let parts = self.parts.iter().filter(|part| self.owns(part));
        parts.filter_map(|part| Some((part.key.clone().or_else(|| self.mounted_key())?, part.target.clone())))
    }

    /// The key that a subPath selects from a volume with only this Secret. Without the key, the kubelet mounts
    /// an empty directory.
    fn mounted_key(&self) -> Option<String> {
        let selects = self.kind == UseKind::SubPath && !self.is_expression && self.parts.len() == 1;
        selects.then(|| clean(&self.sub_path)).filter(|key| !key.is_empty())
    }

    /// Whether it is an environment with `envFrom`.
    pub fn imports_all_keys(&self) -> bool {
        self.kind == UseKind::Environment && self.takes_any_key()
    }

    /// Whether it can have received a key that the pod spec does not name.
    pub fn takes_any_key(&self) -> bool {
        self.mounted_key().is_none() && self.parts.iter().any(|part| self.owns(part) && part.key.is_none())
    }

    /// The definitions from other sources that follow the first one from this use's object, and so can override it.
    pub(crate) fn later_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().skip_while(|part| !self.owns(part)).filter(|part| !self.owns(part))
    }

    /// Whether one of the object's `keys` may be overridden by a later definition that is not among the `stated`
    /// ones, which are those of the workload's present template.
    pub fn is_overridden_beyond(&self, stated: &[Part], keys: &BTreeSet<String>) -> bool {
        let has_target = |own: &Part, target: &str| match own.key {
            Some(_) => own.target == target,
            None => target.strip_prefix(&own.target).is_some_and(|key| keys.contains(key)),
        };
        self.later_parts().filter(|part| !stated.contains(part)).any(|part| {
            part.key.is_none() || self.parts.iter().any(|own| self.owns(own) && has_target(own, &part.target))
        })
    }

    /// The other objects that are imported as a whole after this one, so that their keys can override its keys.
    pub(crate) fn overriders(&self) -> Vec<(&'static Resource, String)> {
        self.later_parts().filter(|part| part.key.is_none()).filter_map(|part| part.from.clone()).collect()
    }

    /// The other Secrets and ConfigMaps whose keys can override this use's variables or files, each with whether it is
    /// optional. [`Self::delivers`] needs their key names.
    pub fn layers(&self) -> impl Iterator<Item = (Input, bool)> {
        let overlaps = |part: &Part| {
            let mut own = self.parts.iter().filter(|it| self.owns(it));
            own.any(|it| it.target.starts_with(&part.target) || part.target.starts_with(&it.target))
        };
        let input_of = |part: &Part| {
            let input = |kind| Some((Input::new(kind, part.name_of(kind)?), part.optional));
            InputKind::ALL.into_iter().find_map(input)
        };
        self.later_parts()
            .filter(move |part| (part.key.is_none() || part.optional) && overlaps(part))
            .filter_map(input_of)
    }

    /// Whether `key` is certain to end up in a variable or file that no later definition overrides.
    pub fn delivers(&self, key: &str, others: &OtherKeys) -> bool {
        let mut targets = BTreeSet::new();
        for part in &self.parts {
            match &part.key {
                _ if !self.owns(part) => targets.retain(|it: &String| !part.may_define(it, others)),
                Some(other) if other != key => drop(targets.remove(&part.target)),
                Some(_) => targets.extend([part.target.clone()]),
                None => targets.extend([format!("{}{key}", part.target)]),
            }
        }
        targets.into_iter().any(|target| self.locate(target).is_some())
    }

    /// Maps each variable or absolute file path that this use provides to the key whose value it gets.
    ///
    /// `keys` are those that the Secret has or had. `others` has the key names of the objects that can override
    /// them.
    pub fn bindings(&self, keys: &[&str], others: &OtherKeys) -> BTreeMap<String, String> {
        let mut bound = BTreeMap::new();
        for part in &self.parts {
            let prefixed = |key: &str| format!("{}{key}", part.target);
            match (&part.key, &part.from) {
                (Some(key), _) if self.owns(part) => bound.extend([(part.target.clone(), key.clone())]),
                (None, _) if self.owns(part) => {
                    let keys = keys.iter().map(|key| (*key).to_owned()).chain(self.mounted_key());
                    bound.extend(keys.map(|key| (prefixed(&key), key)));
                }
                (Some(_), _) if !part.optional => drop(bound.remove(&part.target)),
                (Some(_), _) if part.is_among(others) => drop(bound.remove(&part.target)),
                (None, Some((resource, name))) => {
                    for key in others.get(&(resource.plural, name.clone())).into_iter().flatten() {
                        bound.remove(&prefixed(key));
                    }
                }
                _ => {}
            }
        }
        bound.into_iter().filter_map(|(target, key)| Some((self.locate(target)?, key))).collect()
    }

    /// Where the container finds `target`: a variable's name unchanged, or a file's absolute path. Returns `None`
    /// for a file that is outside the subPath or hidden by another mount.
    fn locate(&self, target: String) -> Option<String> {
        if !matches!(self.kind, UseKind::File | UseKind::SubPath) {
            return Some(target);
        }
        let path = clean(&target);
        let root = if self.is_expression { String::new() } else { clean(&self.sub_path) };
        let below = Path::new(&path).strip_prefix(root).ok()?;
        if self.covered.iter().any(|mount_point| below.starts_with(mount_point)) {
            return None;
        }
        Some(format!("/{}", clean(&format!("{}/{}", self.mount_path, below.display()))))
    }
}

/// Whether a `subPath` names the volume itself, as "" and "." do. Such a mount follows changes.
fn is_whole(sub_path: &str) -> bool {
    sub_path.split('/').all(|part| matches!(part, "" | "."))
}

/// Normalizes `path` to a relative one without empty components, dots and the volume's `..data` link.
fn clean(path: &str) -> String {
    path.split('/').filter(|part| !matches!(*part, "" | "." | "..data")).collect::<Vec<_>>().join("/")
}

/// Every use of a Secret in a pod spec.
pub fn of(spec: &Json) -> Vec<Use> {
    of_template(spec, &[InputKind::Secret])
}

/// Every use of an object of these `kinds`, such as Secret and ConfigMap, in a pod template.
pub(crate) fn of_template(spec: &Json, kinds: &[InputKind]) -> Vec<Use> {
    of_kinds(&PodSpec::of(spec), kinds, &|_| None)
}

/// Every use of an object of these `kinds`, such as Secret and ConfigMap, in a pod. `run` returns the state of the
/// container with a name.
pub(super) fn of_kinds(
    spec: &PodSpec<'_>,
    kinds: &[InputKind],
    run: &dyn Fn(&str) -> Option<Run>,
) -> Vec<Use> {
    let mut uses = Vec::new();
    for from in kinds {
        add(spec, &Use { from: *from, ..Use::default() }, run, &mut uses);
    }
    uses.shrink_to_fit();
    uses
}

/// Adds to `uses` those of the kind `base.from` by the pod's variables, volumes and pull credentials.
fn add(spec: &PodSpec<'_>, base: &Use, run: &dyn Fn(&str) -> Option<Run>, uses: &mut Vec<Use>) {
    let containers = spec.containers.iter().chain(&spec.init_containers).chain(&spec.ephemeral_containers);
    for container in containers.clone() {
        split(&Use { container: container.name.to_owned(), ..base.clone() }, &variables(container), uses);
    }

    // Of the programs that read a file only once, the oldest has the oldest value.
    let mut containers = Vec::from_iter(containers.map(|it| (it, run(it.name))));
    containers
        .sort_by_key(|(_, run)| if let Some(Run::Running(started)) = run { *started } else { i64::MAX });
    for volume in &spec.volumes {
        volume_uses(base, volume, &containers, uses);
    }

    for secret in &spec.image_pull_secrets {
        split(&Use { kind: UseKind::PullCredential, ..base.clone() }, &[Part::new(*secret, None, "")], uses);
    }
}

/// Adds one copy of `base` to `uses` for each object of the kind `base.from` that `parts` name. The use of an
/// environment leaves out the variables that cannot override its own.
fn split(base: &Use, parts: &[Part], uses: &mut Vec<Use>) {
    for secret in parts.iter().filter_map(|part| part.name_of(base.from)).collect::<BTreeSet<_>>() {
        let mut kept: Vec<Part> = Vec::new();
        for part in parts {
            let overrides = |earlier: &Part| earlier.key.is_none() || earlier.target == part.target;
            if base.kind != UseKind::Environment
                || part.name_of(base.from) == Some(secret)
                || kept.iter().any(overrides)
            {
                kept.push(part.clone());
            }
        }
        kept.shrink_to_fit();
        uses.push(Use { secret: secret.to_owned(), parts: kept, ..base.clone() });
    }
}

fn variables(container: &Container<'_>) -> Vec<Part> {
    let mut parts = Vec::from_iter(container.env_from.iter().map(|it| Part::new(it.source, None, it.prefix)));
    for variable in &container.env {
        let mut part = Part::new(variable.source, Some(variable.key), variable.name);
        // A variable that expands its earlier definition still has that value.
        part.optional |= variable.value.contains(&format!("$({})", variable.name));
        parts.push(part);
    }
    parts
}

fn files(volume: &Volume<'_>) -> Vec<Part> {
    let class = volume.csi_class.map(|name| Part::whole(InputKind::ProviderClass, name));
    class
        .into_iter()
        .chain(volume.projections.iter().map(|it| Part::new(it.source, it.key, it.path)))
        .collect()
}

/// Adds the uses of one volume: its driver's credentials, each subPath mount, and the mounts of the whole volume.
/// `base` says which kind of object is looked for. `containers` must be sorted with the longest-running first.
fn volume_uses(
    base: &Use,
    volume: &Volume<'_>,
    containers: &[(&Container<'_>, Option<Run>)],
    uses: &mut Vec<Use>,
) {
    // `split` adds a copy of a use for each Secret or ConfigMap that its parts name. The first parts are the Secrets
    // with which the volume's driver logs in.
    let base = Use { kind: UseKind::File, volume: volume.name.to_owned(), ..base.clone() };
    for secret in &volume.credentials {
        split(
            &Use { kind: UseKind::VolumeCredential, ..base.clone() },
            &[Part::new(*secret, None, "")],
            uses,
        );
    }

    // `parts` says where the volume's files come from. Each subPath mount is a use of its own. The mounts of the whole
    // volume are collected in `mounts`, and the first of them becomes the use `whole`.
    let parts = files(volume);
    let mut mounts = Vec::new();
    let mut whole = None;
    // A whole mount in a finished init container goes here instead, because that container may have passed on old files
    // while the others see them updated.
    let mut initialized = None;
    for (container, run) in containers {
        for mount in container.volume_mounts.iter().filter(|mount| mount.name == volume.name) {
            let expression = mount.sub_path_expression;
            let mounted = Use {
                container: container.name.to_owned(),
                mount_path: mount.mount_path.to_owned(),
                sub_path: expression.unwrap_or(mount.sub_path).to_owned(),
                is_expression: expression.is_some() || base.from == InputKind::ProviderClass,
                ..base.clone()
            };
            let mount =
                Mount { container: (*mounted.container).into(), path: clean(&mounted.mount_path).into() };
            if expression.is_none() && is_whole(&mounted.sub_path) {
                mounts.push(mount);
                let first =
                    if matches!(run, Some(Run::Initialized(_))) { &mut initialized } else { &mut whole };
                // The container's other mounts below this one cover some of the volume's files.
                let covered = mount_points_below(container, &mounted.mount_path);
                first.get_or_insert(Use { covered, ..mounted });
            } else {
                split(&Use { kind: UseKind::SubPath, mounts: [mount].into(), ..mounted }, &parts, uses);
            }
        }
    }

    // A volume that no container mounts as a whole still gets a use, without a container.
    let whole = whole.or(initialized.is_none().then_some(base));
    for mut usage in [whole, initialized].into_iter().flatten() {
        // One use stands for all whole mounts of the volume, and another of them may show the covered files.
        if 1 < mounts.len() {
            usage.covered = Box::default();
        }
        split(&Use { mounts: mounts.as_slice().into(), ..usage }, &parts, uses);
    }
}

/// The paths of a container's mounts that are inside `directory`, relative to it.
fn mount_points_below(container: &Container<'_>, directory: &str) -> Box<[String]> {
    let directory = clean(directory);
    let inside = |mount: &VolumeMount<'_>| {
        let path = clean(mount.mount_path);
        let relative = Path::new(&path).strip_prefix(&directory).ok()?.to_str()?;
        (!relative.is_empty()).then(|| relative.to_owned())
    };
    container.volume_mounts.iter().filter_map(inside).collect()
}
