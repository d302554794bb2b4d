//! Splits files into documents, and parses each alone, so that a syntax error hides no other manifest. Pure.

use std::cell::OnceCell;
use std::path::Path;
use std::rc::Rc;

use coffer_operator::validation::Problem;
use coffer_template::yaml::{self, Outline};
use serde_json::Value as Json;

use super::report::Findings;
use super::sources::File;

/// Strings that show that a document concerns Coffer. One that cannot be parsed is reported only if it has one of
/// these, or if an argument names its file.
const SIGNS_OF_RELEVANCE: [&str; 2] = ["external-secrets.io/v1", "coffer.dev/"];

/// The most memory that the YAML aliases of all documents may expand to. The parser limits only each document, and
/// all of them are kept.
const MAX_EXPANSION: usize = 64 << 20;

/// The manifests of all files.
pub(super) struct Parsed<'a> {
    pub(super) manifests: Vec<Manifest<'a>>,
    /// How many documents could not be parsed, and were skipped because they do not seem to concern Coffer.
    pub(super) unparsed: usize,
}

/// A part of a file between two `---`.
pub(super) struct Document<'a> {
    pub(super) file: &'a File,
    /// The position of the file among all files.
    pub(super) file_number: usize,
    text: &'a str,
    /// How many lines of the file precede `text`.
    line_offset: usize,
    outline: OnceCell<Outline>,
}

/// An object, which is a document or an item of a list.
pub(super) struct Manifest<'a> {
    pub(super) document: Rc<Document<'a>>,
    /// The path to the object within the document.
    prefix: Vec<String>,
    pub(super) json: Json,
    /// Whether it is only a part of an object, which Kustomize merges into the whole.
    pub(super) is_patch: bool,
}

/// Parses every document in `files`, and adds the encoding and syntax errors to `findings`.
pub(super) fn parse<'a>(files: &'a [File], findings: &mut Findings) -> Parsed<'a> {
    let mut parsed = Parsed { manifests: Vec::new(), unparsed: 0 };
    let mut expansion_left = MAX_EXPANSION;
    for (file_number, file) in files.iter().enumerate() {
        let is_relevant =
            |text: &str| file.is_named || SIGNS_OF_RELEVANCE.iter().any(|sign| text.contains(sign));
        if let Some(line) = file.invalid_line.filter(|_| is_relevant(&file.text)) {
            let problem = Problem::error(&[], "the file is not valid UTF-8").with_remedy("save it as UTF-8");
            findings.add_at(file_number, file, line, &problem);
        }

        for (line_offset, text) in split(&file.text) {
            let document = Document { file, file_number, text, line_offset, outline: OnceCell::new() };
            // JSON comes first, because YAML has no surrogate pairs.
            match serde_json::from_str(text).or_else(|_| yaml::to_json(text.as_bytes())) {
                Ok(json) if !fits(&json, text, &mut expansion_left) => {
                    let problem =
                        Problem::error(&[], "the YAML aliases of all documents expand to more than 64 MiB");
                    findings.add_at(
                        file_number,
                        file,
                        line_offset + 1,
                        &problem.with_remedy("check fewer files at once"),
                    );
                }
                Ok(json) => add_manifests(&Rc::new(document), Vec::new(), json, &mut parsed.manifests),
                Err(_) if is_relevant(text) && !is_unrendered(file, text) => {
                    let (line, problem) = document.syntax_problem();
                    findings.add_at(file_number, file, line, &problem);
                }
                Err(_) => parsed.unparsed += 1,
            }
        }
    }
    parsed
}

/// Deducts from `left` what the aliases in `text` have added to its `json`, unless that is more than is left.
fn fits(json: &Json, text: &str, left: &mut usize) -> bool {
    if !text.contains('*') {
        return true;
    }
    // Without aliases, each value needs at least a byte of text.
    let expansion = size(json).saturating_sub(text.len() * size_of::<Json>());
    left.checked_sub(expansion).map(|rest| *left = rest).is_some()
}

/// The approximate memory of `json`, whose depth the parser has limited.
fn size(json: &Json) -> usize {
    size_of::<Json>()
        + match json {
            Json::String(text) => text.len(),
            Json::Array(items) => items.iter().map(size).sum(),
            Json::Object(members) => members.iter().map(|(name, member)| name.len() + size(member)).sum(),
            _ => 0,
        }
}

/// Whether `text` seems to be an unrendered template of Ansible or a similar tool, found while searching a folder.
fn is_unrendered(file: &File, text: &str) -> bool {
    !file.is_named && text.contains("{{") && Path::new(&file.name).iter().any(|folder| folder == "templates")
}

/// Splits `text` at `---`, and returns each document with the number of lines before it. Documents with nothing but
/// comments and directives are left out.
fn split(text: &str) -> Vec<(usize, &str)> {
    let mut documents = Vec::new();
    let mut line_offset = 0;
    let mut start = 0;
    let mut end = 0;
    for (index, line) in text.split_inclusive('\n').enumerate() {
        let is_separator =
            line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace));
        if is_separator {
            documents.push((line_offset, &text[start..end]));
            (line_offset, start) =
                if line.trim_end() == "---" { (index + 1, end + line.len()) } else { (index, end) };
        }
        end += line.len();
    }
    documents.push((line_offset, &text[start..]));

    let has_content = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
    documents.retain(|(_, text)| text.lines().any(has_content));
    documents
}

/// Adds the object `json` to `manifests`, or its items if it is a list. `prefix` is its path within the document.
fn add_manifests<'a>(
    document: &Rc<Document<'a>>,
    prefix: Vec<String>,
    mut json: Json,
    manifests: &mut Vec<Manifest<'a>>,
) {
    let Some(members) = json.as_object_mut() else { return };
    let is_list = members.get("kind").and_then(Json::as_str).is_some_and(|kind| kind.ends_with("List"));
    if is_list && let Some(Json::Array(items)) = members.remove("items") {
        for (index, item) in items.into_iter().enumerate() {
            let prefix = [&prefix[..], &["items".to_owned(), index.to_string()]].concat();
            add_manifests(document, prefix, item, manifests);
        }
        return;
    }

    // The API server ignores the status of a manifest, and SOPS removes its own key when it decrypts a file.
    members.remove("status");
    members.remove("sops");
    if members.contains_key("kind") || members.contains_key("apiVersion") {
        manifests.push(Manifest {
            document: document.clone(),
            prefix,
            json,
            is_patch: document.file.is_patch,
        });
    }
}

impl Document<'_> {
    fn outline(&self) -> &Outline {
        self.outline.get_or_init(|| Outline::of(self.text))
    }

    fn syntax_problem(&self) -> (usize, Problem) {
        let (line, problem) = match &self.outline().syntax_error {
            Some(error) => (
                error.line,
                Problem::error(&[], format!("invalid YAML at column {}: {}", error.column, error.cause)),
            ),
            None => (
                1,
                Problem::error(
                    &[],
                    "invalid YAML: a key, tag or alias has no JSON form, or it nests too deeply",
                ),
            ),
        };
        let problem = if self.text.contains('\u{a0}') {
            problem.with_remedy("the document has a no-break space (U+00A0); replace it with a space")
        } else if self.text.contains("{{") {
            problem.with_remedy("if the file is a template, check the output of helm template instead")
        } else {
            problem
        };
        (self.line_offset + line, problem)
    }
}

impl Manifest<'_> {
    pub(super) fn kind(&self) -> &str {
        self.json["kind"].as_str().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.json["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// The API group, which is "" for Secrets and ConfigMaps.
    pub(super) fn group(&self) -> &str {
        self.json["apiVersion"].as_str().and_then(|text| text.split_once('/')).map_or("", |(group, _)| group)
    }

    /// Returns the line number of the field at `path`, or of its nearest parent if the manifest lacks it.
    pub(super) fn line(&self, path: &[String]) -> usize {
        self.document.line_offset + self.document.outline().line(&[&self.prefix[..], path].concat())
    }

    /// The path of a key that the manifest has twice in one map.
    pub(super) fn repeated_key(&self) -> Option<Vec<String>> {
        // An outline is larger than its manifest, so it is kept only for the other items of a list.
        if self.prefix.is_empty() {
            return Outline::of(self.document.text).repeated_key;
        }
        Some(self.document.outline().repeated_key.as_ref()?.strip_prefix(&self.prefix[..])?.to_vec())
    }

    /// Whether the value at `path` has a variable of Flux, such as `${APP}`, or a value that SOPS has encrypted.
    pub(super) fn has_placeholder(&self, path: &[String]) -> bool {
        contains_placeholder(self.value_at(path))
    }

    /// Returns the value at `path`, or null if the manifest has none.
    pub(super) fn value_at(&self, path: &[String]) -> &Json {
        path.iter().fold(&self.json, |value, step| match step.parse::<usize>() {
            Ok(index) if value.is_array() => &value[index],
            _ => &value[step],
        })
    }
}

pub(super) fn is_placeholder(text: &str) -> bool {
    text.contains("${") || text.starts_with("ENC[")
}

fn contains_placeholder(value: &Json) -> bool {
    match value {
        Json::String(text) => is_placeholder(text),
        Json::Array(items) => items.iter().any(contains_placeholder),
        Json::Object(members) => members.values().any(contains_placeholder),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_aliases_of_all_documents_share_one_limit() {
        let aliased = format!("a: &a {}\nb: [{}]", "x".repeat(1000), ["*a"; 300].join(","));
        let plain = format!("glob: '*'\nb: [{}]", ["1"; 10_000].join(","));
        let mut left = 300_000;
        let results = [&plain, &aliased, &aliased, &plain]
            .map(|text| fits(&yaml::to_json(text.as_bytes()).unwrap(), text, &mut left));
        assert_eq!(results, [true, true, false, true]);
    }
}
