//! No text of a remote reference can alter the host, path, query or headers of a request.
//!
//! The fields come from the CRDs. Each operation runs once against the server, and then with URL and header syntax
//! in one field against a replay of those responses. It thus gets as far as a real one, and changes nothing.

use std::sync::LazyLock;

use coffer_providers::contract::{Clients, Find, Push, PushRef, RemoteRef, SecretMap, SourceSecret};
use serde_json::Value as Json;

use crate::network::{Request, Tape};
use crate::subject::{Feature, Subject};
use crate::world::{NAMESPACE, World, push};

const MARK: &str = "injected";
/// Only the one with a fragment can leave [`MARK`] at the end of a URL.
const SYNTAX: [&str; 5] =
    ["?injected=1&injected=2", "injected#x", "\r\ninjected: 1", "@injected.test/", "/../injected-1/x"];

/// The fields of ExternalSecret and PushSecret that take free text and select something in a store.
static FIELDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut fields = Vec::new();
    for (kind, list, name) in [
        ("ExternalSecret", "data", "remoteRef"),
        ("ExternalSecret", "dataFrom", "extract"),
        ("ExternalSecret", "dataFrom", "find"),
        ("PushSecret", "data", "match"),
    ] {
        let mut crds = include_str!("../../../resolver/src/fields/crds.jsonl").lines();
        let crd = crds.find(|crd| crd.contains(&format!(r#""singular":"{}""#, kind.to_lowercase())));
        let crd: Json = serde_json::from_str(crd.unwrap()).unwrap();
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        add_fields(name.to_owned(), &spec["properties"][list]["items"]["properties"][name], &mut fields);
    }
    fields
});

fn add_fields(path: String, schema: &Json, fields: &mut Vec<String>) {
    match schema["properties"].as_object() {
        Some(members) => {
            members.iter().for_each(|(name, member)| add_fields(format!("{path}.{name}"), member, fields));
        }
        None if schema["enum"].is_null() => fields.push(path),
        None => {}
    }
}

/// The arguments of all operations.
#[derive(Clone)]
struct Arguments {
    reference: RemoteRef,
    find: Find,
    tag: String,
    destination: PushRef,
    secret_key: String,
}

impl Arguments {
    fn field(&mut self, path: &str) -> &mut String {
        match path {
            "remoteRef.key" | "extract.key" => &mut self.reference.remote.key,
            "remoteRef.property" | "extract.property" => &mut self.reference.property,
            "remoteRef.version" | "extract.version" => &mut self.reference.remote.version,
            "find.name.regexp" => self.find.name.get_or_insert_default(),
            "find.path" => self.find.path.get_or_insert_default(),
            "find.tags" => &mut self.tag,
            "match.remoteRef.remoteKey" => &mut self.destination.key,
            "match.remoteRef.property" => &mut self.destination.property,
            "match.secretKey" => &mut self.secret_key,
            _ => panic!("the CRDs have the field {path}, which this check does not set"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Read,
    Extract,
    Find,
    Push,
    Exists,
    Delete,
}

impl Operation {
    fn takes(self, field: &str) -> bool {
        field.starts_with(match self {
            Self::Read => "remoteRef.",
            Self::Extract => "extract.",
            Self::Find => "find.",
            Self::Push => "match.",
            Self::Exists | Self::Delete => "match.remoteRef.",
        })
    }

    /// Whether it succeeded.
    async fn run(self, clients: &Clients, arguments: Arguments) -> bool {
        let Arguments { reference, mut find, tag, destination, secret_key } = arguments;
        match (self, &clients.writer) {
            (Self::Read, _) => clients.reader.get_secret(&reference).await.is_ok(),
            (Self::Extract, _) => clients.reader.get_secret_map(&reference).await.is_ok(),
            (Self::Find, _) => {
                if !tag.is_empty() {
                    find = Find { tags: [(tag.clone(), tag)].into(), name: None, ..find };
                }
                clients.reader.get_all_secrets(&find).await.is_ok()
            }
            (Self::Push, Some(writer)) => {
                let data = SecretMap::from([(secret_key.clone(), b"other".to_vec().into())]);
                let secret =
                    SourceSecret { namespace: NAMESPACE.to_owned(), data, ..SourceSecret::default() };
                let push =
                    Push { secret: &secret, secret_key: &secret_key, remote: &destination, metadata: None };
                writer.push(&push).await.is_ok()
            }
            (Self::Exists, Some(writer)) => writer.exists(&destination).await.is_ok(),
            (Self::Delete, Some(writer)) => writer.delete(&destination).await.is_ok(),
            (_, None) => false,
        }
    }
}

/// Runs every operation with every field. The subject must hold the secret `existing`, and `match11` if it finds.
pub(crate) async fn check(world: &World, subject: &dyn Subject) {
    world.network.reset();
    let clients = world.open(subject.key(), &subject.spec()).await.unwrap();
    let valid = Arguments {
        reference: subject.reference("existing"),
        find: subject.find("match11"),
        tag: String::new(),
        destination: subject.destination("recorded"),
        secret_key: "value".to_owned(),
    };
    let mut hosts = Vec::from_iter(world.network.reset().iter().map(origin));
    let mut tapes: Vec<(Operation, Tape)> = Vec::new();
    let mut creates = true;
    for (operation, feature) in [
        (Operation::Read, Feature::Read),
        (Operation::Find, Feature::Find),
        (Operation::Push, Feature::Push),
        (Operation::Push, Feature::Push),
        (Operation::Exists, Feature::Exists),
        (Operation::Delete, Feature::Delete),
    ] {
        if !subject.features().contains(&feature) {
            // The provider may still have the operation, which then likely starts with a read.
            tapes.push((operation, tapes.first().map(|(_, tape)| tape.clone()).unwrap_or_default()));
            continue;
        }
        if feature == Feature::Push && std::mem::take(&mut creates) {
            push(&clients, &valid.destination, b"first").await.unwrap();
        } else {
            assert!(operation.run(&clients, valid.clone()).await, "{operation:?}");
        }
        tapes.push((operation, world.network.tape()));
        hosts.extend(world.network.reset().iter().map(origin));
    }
    tapes.push((Operation::Extract, tapes[0].1.clone()));

    let (mut problems, mut checked) = (Vec::new(), 0);
    for (operation, tape) in tapes {
        for field in FIELDS.iter().filter(|field| operation.takes(field)) {
            for text in variants(valid.clone().field(field)) {
                let mut arguments = valid.clone();
                *arguments.field(field) = text.clone();
                world.network.replay(tape.clone());
                operation.run(&clients, arguments).await;
                for request in world.network.reset() {
                    checked += 1;
                    problems.extend(alteration(&request, &hosts).map(|part| {
                        format!("{operation:?} with {field} = {text:?} alters the {part}: {}", request.uri())
                    }));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}: {problems:#?}", subject.key());
    assert!(checked > 0 || subject.features().contains(&Feature::InMemory), "no request was checked");
}

/// `valid` with syntax at the end of each of its parts, and a whole URL.
fn variants(valid: &str) -> Vec<String> {
    let valid = if valid.is_empty() { "1" } else { valid };
    let ends = valid.match_indices(['/', ':']).map(|(index, _)| index).chain([valid.len()]);
    let inserted =
        ends.flat_map(|end| SYNTAX.map(|syntax| format!("{}{syntax}{}", &valid[..end], &valid[end..])));
    inserted.chain([format!("https://{MARK}.test/{valid}")]).collect()
}

fn origin(request: &Request) -> String {
    format!("{:?} {:?}", request.uri().scheme(), request.uri().authority())
}

/// The part of the request that injected text has changed.
fn alteration(request: &Request, hosts: &[String]) -> Option<&'static str> {
    let (uri, is_marked) =
        (request.uri(), |text: &[u8]| text.to_ascii_lowercase().escape_ascii().to_string().contains(MARK));
    let mut parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let mut headers = request.headers().iter();
    [
        ("host", !hosts.contains(&origin(request))),
        ("path", uri.path().split('/').any(|segment| segment == "..")),
        ("query", parameters.any(|(name, _)| is_marked(name.as_bytes()))),
        ("end of the URL", uri.to_string().to_lowercase().ends_with(MARK)),
        ("headers", headers.any(|(name, value)| is_marked(name.as_ref()) || is_marked(value.as_ref()))),
    ]
    .into_iter()
    .find_map(|(part, altered)| altered.then_some(part))
}

#[test]
fn unescaped_text_is_noticed_in_each_part_of_a_request() {
    let request = |url: &str| http::Request::get(url).body(Vec::new()).ok();
    let hosts = [origin(&request("https://store.test").unwrap())];
    let noticed = |start: &str| {
        let requests = variants("a").into_iter().filter_map(|text| request(&format!("{start}{text}")));
        Vec::from_iter(requests.filter_map(|request| alteration(&request, &hosts)))
    };
    assert_eq!(noticed("https://store.test/"), ["query", "end of the URL", "path"]);
    assert_eq!(noticed("https://store.test/?name="), ["query", "end of the URL"]);
    assert_eq!(noticed("https://store.test"), ["host"; 5]);
    let with_header = http::Request::get("https://store.test").header("x-name", MARK).body(Vec::new());
    assert_eq!(alteration(&with_header.unwrap(), &hosts), Some("headers"));
}
