//! Builds nodes from the YAML parser's events. It resolves anchors, merge keys and tags, and enforces the limits.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{Event, Options, Parser, ScalarStyle, StrInput, Tag};

use super::scalar::{Scalar, float_node, number_as_text, resolve};
use crate::codec::DecodeError;
use crate::codec::json::Node;
use crate::codec::limits::{MAX_ALIAS_COST, MAX_DEPTH};
use crate::codec::text;

type Result<T> = std::result::Result<T, DecodeError>;

/// The documents of a stream, each with its duplicate keys.
pub(super) struct Stream<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, CompleteNode<'a>>,
    /// The approximate size of this document's nodes that have a YAML anchor. Each is a copy, so nested anchors count
    /// repeatedly.
    anchor_cost: usize,
    alias_cost: usize,
    failed: bool,
    /// The whole input, from which the message about an unclosed bracket is derived.
    text: &'a str,
}

/// Returns Go's message for input that ends inside brackets. It depends on whether an item or the closing bracket
/// is missing.
fn unclosed(text: &str) -> &'static str {
    let open = text.bytes().rfind(|byte| matches!(byte, b'[' | b'{'));
    match (text.trim_end().bytes().last(), open) {
        (Some(b'[' | b'{' | b','), _) => "did not find expected node content",
        (_, Some(b'{')) => "did not find expected ',' or '}'",
        _ => "did not find expected ',' or ']'",
    }
}

impl<'a> Stream<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self> {
        let text =
            std::str::from_utf8(bytes).map_err(|_| DecodeError::new("yaml: invalid leading UTF-8 octet"))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if text.chars().any(|char| !is_allowed(char)) {
            return Err(DecodeError::new("yaml: control characters are not allowed"));
        }
        if text.starts_with('\t') {
            return Err(DecodeError::new("yaml: found character that cannot start any token"));
        }

        let mut options = Options::default();
        // The parser's limits are one higher than ours, so that our error is the one reported.
        options.flow_nesting_limit = MAX_DEPTH + 1;
        options.block_nesting_limit = MAX_DEPTH + 1;
        // Go's library adds no line feed to a block scalar that ends with the input.
        options.block_scalar_eof_without_line_feed = true;
        let parser = Parser::new_from_str_with_options(text, options);
        Ok(Self { parser, text, anchors: HashMap::new(), anchor_cost: 0, alias_cost: 0, failed: false })
    }

    /// Reads the next document, and returns its root and the messages about its duplicate keys.
    fn document(&mut self) -> Result<Option<(Node<'a>, Vec<String>)>> {
        // `builder` assembles the tree from the parser's events. It has a stack of the open collections, and `attach`
        // adds a finished node to the innermost. A node with an anchor (`&name`) is also stored for later aliases.
        let mut builder = Builder { open: Vec::new(), root: None, duplicates: Vec::new() };
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| {
                let what = match error.kind().to_string() {
                    kind if kind.starts_with("unclosed bracket") => unclosed(self.text).to_owned(),
                    kind => kind,
                };
                DecodeError::new(format!("yaml: line {}: {what}", error.marker().line()))
            })?;

            let line = span.start.line();
            match event {
                Event::DocumentStart { .. } => {
                    self.anchors.clear();
                    self.anchor_cost = 0;
                    builder.root = Some(CompleteNode::leaf(Node::Null));
                }
                Event::DocumentEnd { .. } => {
                    let root = builder.root.map_or(Node::Null, |root| root.node);
                    return Ok(Some((root, builder.duplicates)));
                }
                Event::StreamEnd { .. } => return Ok(None),
                Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                    let scalar = scalar(value, style, tag.as_deref())?;
                    let is_merge_key = scalar.is_merge_key;
                    let finished = CompleteNode::leaf(scalar.node);
                    self.store_anchor(anchor, &finished)?;
                    builder.attach(finished, is_merge_key, line)?;
                }
                Event::SequenceStart { anchor_id: anchor, .. } => {
                    builder.open(Collection::Sequence(Vec::new()), anchor, line)?
                }
                Event::MappingStart { anchor_id: anchor, .. } => {
                    let mapping = Collection::Mapping { entries: BTreeMap::new(), key: None };
                    builder.open(mapping, anchor, line)?;
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                    if let Some((finished, anchor, line)) = builder.close() {
                        self.store_anchor(anchor, &finished)?;
                        builder.attach(finished, false, line)?;
                    }
                }
                // An alias copies its anchored node. The total size is limited, because nested aliases grow
                // exponentially.
                Event::Alias { anchor_id: anchor, .. } => {
                    let anchored = self.anchors.get(&anchor).cloned();
                    let anchored =
                        anchored.ok_or_else(|| DecodeError::new("yaml: anchor value contains itself"))?;
                    self.alias_cost = self.alias_cost.saturating_add(anchored.cost);
                    if self.alias_cost > MAX_ALIAS_COST {
                        return Err(DecodeError::new(EXCESSIVE));
                    }
                    builder.attach(anchored, false, line)?;
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn store_anchor(&mut self, anchor: usize, finished: &CompleteNode<'a>) -> Result<()> {
        if anchor > 0 {
            self.anchor_cost = self.anchor_cost.saturating_add(finished.cost);
            if self.anchor_cost > MAX_ALIAS_COST {
                return Err(DecodeError::new(EXCESSIVE));
            }
            self.anchors.insert(anchor, finished.clone());
        }
        Ok(())
    }
}

impl<'a> Iterator for Stream<'a> {
    type Item = Result<(Node<'a>, Vec<String>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let document = self.document().transpose();
        self.failed = matches!(document, Some(Err(_)));
        document
    }
}

const EXCESSIVE: &str = "yaml: document contains excessive aliasing";

/// Whether Go's library accepts the character in its input.
fn is_allowed(char: char) -> bool {
    matches!(
        char,
        '\t' | '\n' | '\r' | ' '..='~' | '\u{85}' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..
    )
}

/// A fully read node, with the cost of copying it and the height of its tree.
#[derive(Clone)]
struct CompleteNode<'a> {
    node: Node<'a>,
    cost: usize,
    height: usize,
}

/// The cost of a node towards [`MAX_ALIAS_COST`], in addition to the length of its text.
const NODE_COST: usize = 64;

impl<'a> CompleteNode<'a> {
    fn leaf(node: Node<'a>) -> Self {
        let text = match &node {
            Node::Number(text) | Node::String(text) => text.len(),
            _ => 0,
        };
        Self { node, cost: NODE_COST + text, height: 0 }
    }
}

enum Collection<'a> {
    Sequence(Vec<Node<'a>>),
    Mapping { entries: BTreeMap<String, Node<'a>>, key: Option<Key> },
}

enum Key {
    Merge,
    Name {
        name: String,
        /// The key as Go prints it in an error.
        shown: String,
    },
}

struct OpenCollection<'a> {
    collection: Collection<'a>,
    anchor: usize,
    line: usize,
    cost: usize,
    height: usize,
}

struct Builder<'a> {
    open: Vec<OpenCollection<'a>>,
    root: Option<CompleteNode<'a>>,
    duplicates: Vec<String>,
}

impl<'a> Builder<'a> {
    fn open(&mut self, collection: Collection<'a>, anchor: usize, line: usize) -> Result<()> {
        if self.open.len() >= MAX_DEPTH {
            return Err(DecodeError::new("yaml: exceeded max depth"));
        }
        self.open.push(OpenCollection { collection, anchor, line, cost: NODE_COST, height: 1 });
        Ok(())
    }

    /// Ends the innermost collection. Returns it with its anchor and the line on which it starts.
    fn close(&mut self) -> Option<(CompleteNode<'a>, usize, usize)> {
        let open = self.open.pop()?;
        let node = match open.collection {
            Collection::Sequence(items) => Node::Array(items),
            Collection::Mapping { entries, .. } => {
                Node::Object(entries.into_iter().map(|(name, node)| (Cow::Owned(name), node)).collect())
            }
        };
        Some((CompleteNode { node, cost: open.cost, height: open.height }, open.anchor, open.line))
    }

    /// Adds a node to the innermost open collection as its next item, key or value, or makes it the root.
    fn attach(&mut self, finished: CompleteNode<'a>, is_merge_key: bool, line: usize) -> Result<()> {
        let depth = self.open.len() + finished.height;
        let Some(open) = self.open.last_mut() else {
            self.root = Some(finished);
            return Ok(());
        };
        if depth > MAX_DEPTH {
            return Err(DecodeError::new("yaml: exceeded max depth"));
        }
        open.cost = open.cost.saturating_add(finished.cost);
        open.height = open.height.max(finished.height + 1);

        let (entries, key) = match &mut open.collection {
            Collection::Sequence(items) => {
                items.push(finished.node);
                return Ok(());
            }
            Collection::Mapping { entries, key } => (entries, key),
        };
        match key.take() {
            None if is_merge_key => *key = Some(Key::Merge),
            None => *key = Some(key_of(finished.node)?),
            Some(Key::Merge) => merge(entries, finished.node)?,
            Some(Key::Name { name, shown }) => {
                if entries.insert(name, finished.node).is_some() {
                    self.duplicates.push(format!("line {line}: key {shown} already set in map"));
                }
            }
        }
        Ok(())
    }
}

fn key_of(node: Node<'_>) -> Result<Key> {
    let (name, shown) = match node {
        Node::String(text) => {
            let shown = format!("{text:?}");
            (text.into_owned(), shown)
        }
        Node::Number(text) => {
            let name = number_as_text(&text);
            (name.clone(), name)
        }
        Node::Bool(flag) => (flag.to_string(), flag.to_string()),
        Node::Null => return Err(DecodeError::new("unsupported map key of type: %!s(<nil>), key: <nil>")),
        Node::Array(_) | Node::Object(_) => return Err(DecodeError::new("yaml: invalid map key")),
    };
    Ok(Key::Name { name, shown })
}

fn merge<'a>(entries: &mut BTreeMap<String, Node<'a>>, node: Node<'a>) -> Result<()> {
    let not_a_map = || DecodeError::new("yaml: map merge requires map or sequence of maps as the value");
    match node {
        Node::Object(members) => {
            entries.extend(members.into_iter().map(|(name, node)| (name.into_owned(), node)));
            Ok(())
        }
        // The maps are merged in reverse, so that earlier ones win.
        Node::Array(items) => items.into_iter().rev().try_for_each(|item| match item {
            item @ Node::Object(_) => merge(entries, item),
            _ => Err(not_a_map()),
        }),
        _ => Err(not_a_map()),
    }
}

struct Resolved<'a> {
    node: Node<'a>,
    is_merge_key: bool,
}

const CORE: &str = "tag:yaml.org,2002:";

fn scalar<'a>(value: Cow<'a, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Resolved<'a>> {
    let plain = style.is_plain();
    let tag = tag.map(|tag| format!("{}{}", tag.handle(), tag.suffix()));
    let short = tag.as_deref().map(|tag| tag.strip_prefix(CORE).unwrap_or(tag));
    let is_merge_key = (plain && tag.is_none() && value == "<<") || short == Some("merge");
    let node = match short {
        None if plain => of_scalar(value)?,
        None | Some("!" | "str" | "timestamp") => Node::String(value),
        Some("binary") => {
            let bytes = STANDARD.decode(value.as_bytes());
            let bytes =
                bytes.map_err(|_| DecodeError::new("yaml: !!binary value contains invalid base64 data"))?;
            Node::String(text::lossy(&bytes).into())
        }
        Some(kind @ ("bool" | "int" | "float" | "null")) => tagged(kind, value)?,
        Some(_) => Node::String(value),
    };
    Ok(Resolved { node, is_merge_key })
}

fn of_scalar(value: Cow<'_, str>) -> Result<Node<'_>> {
    Ok(match resolve(&value) {
        Scalar::Null => Node::Null,
        Scalar::Bool(flag) => Node::Bool(flag),
        Scalar::Int(int) => Node::Number(int.into()),
        Scalar::Float(float) => float_node(float).map_err(DecodeError)?,
        Scalar::Text => Node::String(value),
    })
}

fn tagged<'a>(kind: &str, value: Cow<'a, str>) -> Result<Node<'a>> {
    let found = match (kind, resolve(&value)) {
        ("bool", Scalar::Bool(flag)) => return Ok(Node::Bool(flag)),
        ("null", Scalar::Null) => return Ok(Node::Null),
        ("int" | "float", Scalar::Int(int)) => return Ok(Node::Number(int.into())),
        ("float", Scalar::Float(float)) => return float_node(float).map_err(DecodeError),
        (_, Scalar::Null) => "null",
        (_, Scalar::Bool(_)) => "bool",
        (_, Scalar::Int(_)) => "int",
        (_, Scalar::Float(_)) => "float",
        (_, Scalar::Text) => "str",
    };
    // Upstream quotes the value, which may be secret.
    Err(DecodeError::new(format!("yaml: cannot decode !!{found} as a !!{kind}")))
}
