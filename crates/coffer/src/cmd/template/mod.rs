//! `coffer template`: renders with the operator's code, without a cluster or a provider.

mod check;
pub(crate) mod flags;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_check::manifests::fields;
use coffer_check::manifests::input::Input;
use coffer_model::eso;
use coffer_operator::push_secret;
use coffer_providers::contract::SecretMap;
use coffer_resolver::render::{TemplateSources, check_syntax, render_offline};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_template::{Data, Engine};
use serde_json::{Value as Json, json};

use self::check::check_manifests;
use self::flags::Template;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{self, put_secret};

const GIVE_VALUES: &str = "give the fetched values with --data or --source-secret";

/// Renders the manifests or the bare template in `--filename`. It prints nothing unless everything renders.
pub(crate) fn run(global: &Global, flags: &Template) -> Result<Exit, Failure> {
    let files = [&flags.filename]
        .into_iter()
        .chain(&flags.data)
        .chain(&flags.source_secret)
        .chain(&flags.template_from);
    if 1 < files.filter(|path| *path == "-").count() {
        return Err(Failure::usage("only one file can be read from standard input"));
    }
    if global.output == Output::Name {
        return Err(Failure::usage("coffer template does not support -o name").next("use -o yaml or -o json"));
    }

    let engine = Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()))
        .with_delimiters(&flags.template_left_delimiter, &flags.template_right_delimiter);
    let input = Input::read(&flags.filename)?;
    let data = data(flags)?;

    let rendered = if input.is_manifest() && !flags.raw {
        let objects = manifests(&input, flags, &data, &engine, global.output == Output::Table)?;
        encode(&objects, global.output)?.into()
    } else if input.content.expose().trim_ascii().is_empty() && !flags.raw {
        return Err(input
            .invalid("the file is empty")
            .next("use --raw to render it as a bare template")
            .into());
    } else if global.output != Output::Table || !flags.template_from.is_empty() {
        return Err(Failure::usage(format!(
            "{} is a bare template; -o and --template-from apply only to manifests",
            input.name
        )));
    } else {
        engine.render(&input.name, input.content.expose(), Data::Flat(&data)).map_err(|error| {
            let lacks_values = data.is_empty() && !error.is_parse();
            Failure::problem(error).next(if lacks_values { GIVE_VALUES } else { "" })
        })?
    };

    put_secret(&rendered)?;
    Ok(Exit::Done)
}

fn data(flags: &Template) -> Result<SecretMap, Failure> {
    let mut data = SecretMap::new();
    if let Some(path) = &flags.source_secret {
        data = Input::read(path)?.secret()?;
    }
    if let Some(path) = &flags.data {
        data.extend(Input::read(path)?.values()?);
    }
    Ok(data)
}

/// Renders each ExternalSecret and PushSecret in `input` without a cluster, with `data` in place of the values that it
/// would read. If `readable`, UTF-8 values are not encoded in base64.
fn manifests(
    input: &Input,
    flags: &Template,
    data: &SecretMap,
    engine: &Engine,
    readable: bool,
) -> Result<Vec<Json>, Failure> {
    check_manifests(input)?;
    // These are the ConfigMaps and Secrets from which `templateFrom` reads templates.
    let mut sources = TemplateSources::default();
    add_sources(&mut sources, input)?;
    for path in &flags.template_from {
        add_sources(&mut sources, &Input::read(path)?)?;
    }

    let mut objects = Vec::new();
    for manifest in input.documents()? {
        let [kind, name] = [&manifest["kind"], &manifest["metadata"]["name"]]
            .map(|field| field.as_str().unwrap_or_default());
        let object = match kind {
            "ExternalSecret" => {
                let rendered = render_offline(&manifest, data, &sources, engine).map_err(String::from);
                rendered.and_then(with_valid_keys).map(|object| {
                    if readable && object["kind"] == "Secret" { with_string_data(object) } else { object }
                })
            }
            "PushSecret" => push_secret::render(&manifest, data, &sources, engine).map(|entries| {
                let entries: Json = entries.iter().map(|entry| pushed(entry, readable)).collect();
                json!({"pushSecret": name, "entries": entries})
            }),
            "ClusterExternalSecret" | "ClusterPushSecret" => {
                Err("only ExternalSecrets and PushSecrets can be rendered".to_owned())
            }
            _ => continue,
        };
        objects.push(object.map_err(|error| {
            let lacks_values = data.is_empty() && has_valid_template(&manifest, &sources, engine);
            let advice = if lacks_values { GIVE_VALUES } else { "" };
            input.invalid(format!("{kind} {name:?}: {error}")).next(advice)
        })?);
    }

    if objects.is_empty() {
        return Err(input
            .invalid("found no ExternalSecret or PushSecret")
            .next("use --raw to render the file as a bare template")
            .into());
    }
    Ok(objects)
}

/// Whether `manifest` has a template that could render if it had values.
fn has_valid_template(manifest: &Json, sources: &TemplateSources, engine: &Engine) -> bool {
    let spec = &manifest["spec"];
    let template =
        if manifest["kind"] == "PushSecret" { &spec["template"] } else { &spec["target"]["template"] };
    template.is_object()
        && eso::decode(template).is_ok_and(|template| check_syntax(&template, engine, sources).is_ok())
}

fn add_sources(sources: &mut TemplateSources, input: &Input) -> Result<(), Failure> {
    let documents = input.documents()?;
    let mut usable =
        documents.iter().filter(|document| document["kind"] == "ConfigMap" || document["kind"] == "Secret");
    usable.try_for_each(|document| sources.add(document)).map_err(|error| input.invalid(error).into())
}

/// Rejects a rendered Secret with an invalid key. The error does not name it, as it may have been rendered from
/// a value.
fn with_valid_keys(object: Json) -> Result<Json, String> {
    let data = object["data"].as_object().filter(|_| object["kind"] == "Secret");
    if data.into_iter().flatten().all(|(key, _)| fields::is_secret_key(key)) {
        return Ok(object);
    }
    Err(format!("the result has an invalid key: {}", fields::KEY_RULE))
}

/// Moves the values that are valid UTF-8 from `data` to `stringData`.
fn with_string_data(mut secret: Json) -> Json {
    let Some(Json::Object(data)) = secret.as_object_mut().and_then(|secret| secret.remove("data")) else {
        return secret;
    };
    for (key, value) in data {
        match value.as_str().and_then(|text| String::from_utf8(STANDARD.decode(text).ok()?).ok()) {
            Some(text) => secret["stringData"][key] = text.into(),
            None => secret["data"][key] = value,
        }
    }
    secret
}

fn pushed(entry: &push_secret::Rendered, readable: bool) -> Json {
    let mut shown = json!({"store": entry.store, "remoteKey": entry.remote_key, "property": entry.property});
    match str::from_utf8(entry.value.expose()) {
        Ok(text) if readable => shown["stringValue"] = text.into(),
        _ => shown["value"] = STANDARD.encode(entry.value.expose()).into(),
    }
    shown
}

fn encode(objects: &[Json], output: Output) -> Result<String, Failure> {
    match (output, objects) {
        (Output::Json, [one]) => print::document(one, output),
        (Output::Json, _) => {
            print::document(&json!({"apiVersion": "v1", "kind": "List", "items": objects}), output)
        }
        _ => Ok(objects
            .iter()
            .map(|object| print::document(object, Output::Yaml))
            .collect::<Result<Vec<_>, _>>()?
            .join("---\n")),
    }
}
