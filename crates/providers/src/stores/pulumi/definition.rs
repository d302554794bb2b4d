//! Examines and edits an environment's YAML definition.
//!
//! Unquoted scalars are copied as written, because decoding them could change their type.

use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use granit_parser::{Event, Parser};

use crate::contract::{Result, config};
use crate::sjson::Slot;

const MAX_DEPTH: usize = 64;
const SECRET: &str = "fn::secret";
const FROM_BASE64: &str = "fn::fromBase64";

enum Node {
    Scalar { text: String, plain: bool },
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

/// What a definition has at one key.
pub(super) enum Stored {
    /// Nothing, or a value that is no secret.
    Open(Slot),
    Secret(String),
    /// A secret whose value only the decrypted definition shows.
    Encrypted,
}

/// The definition with `value` as a secret at the dotted `key`.
pub(super) fn with_secret(definition: &str, key: &str, value: &str) -> Result<String> {
    let mut root = root(definition)?;
    let secret = |text| Node::call(SECRET, Node::Scalar { text, plain: false });
    // Pulumi rejects `${...}` in a secret, and would encrypt an escaped `$` as two.
    *locate(&mut root, key)? = match value.contains('$') {
        true => Node::call(FROM_BASE64, secret(BASE64_STANDARD.encode(value))),
        false => secret(value.to_owned()),
    };
    let mut yaml = String::new();
    root.write(0, &mut yaml);
    Ok(format!("{}\n", yaml.trim_start()))
}

/// Returns what a Pulumi environment's YAML `definition` has at the dotted `key`, which a push would replace.
pub(super) fn stored(definition: &str, key: &str) -> Result<Stored> {
    let mut root = root(definition)?;
    let node = &*locate(&mut root, key)?;
    let encoded = node.argument(FROM_BASE64);
    Ok(match (encoded.unwrap_or(node).argument(SECRET), node) {
        (Some(Node::Scalar { text, .. }), _) if encoded.is_some() => {
            let decoded = BASE64_STANDARD.decode(text).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            decoded.map_or(Stored::Open(Slot::Other), Stored::Secret)
        }
        (Some(Node::Scalar { text, .. }), _) => Stored::Secret(text.clone()),
        (Some(_), _) => Stored::Encrypted,
        (None, Node::Map(members)) if members.is_empty() => Stored::Open(Slot::Vacant),
        (None, Node::Scalar { text, .. }) => Stored::Open(Slot::String(text.replace("$$", "$"))),
        (None, _) => Stored::Open(Slot::Other),
    })
}

/// Whether opening the environment may run a provider, in this `definition` or in one that it imports.
pub(super) fn may_issue(definition: &str) -> bool {
    parse(definition).is_none_or(|root| root.has_imports() || root.opens_provider())
}

fn root(definition: &str) -> Result<Node> {
    parse(definition).ok_or_else(|| {
        config("the environment's definition is not one YAML document without aliases and tags")
    })
}

/// The node at the dotted `key`. A missing one is added as an empty map.
fn locate<'a>(mut node: &'a mut Node, key: &str) -> Result<&'a mut Node> {
    let steps: Vec<&str> = ["values"].into_iter().chain(key.split('.')).collect();
    if steps.len() > MAX_DEPTH
        || steps.iter().any(|step| step.is_empty() || step.contains('$') || is_function(step))
    {
        return Err(config(format!("invalid remoteKey {key:?}")));
    }
    for step in steps {
        node = node
            .member(step)
            .ok_or_else(|| config(format!("cannot push to {key:?}: a parent of it is not a plain object")))?;
    }
    Ok(node)
}

fn is_function(name: &str) -> bool {
    name.to_lowercase().starts_with("fn::")
}

/// Parses a YAML definition. `None` if it has tags, aliases, several documents or too much nesting.
fn parse(definition: &str) -> Option<Node> {
    // The children so far of the stream and of each open collection.
    let mut open = vec![Vec::new()];
    for event in Parser::new_from_str(definition) {
        let node = match event.ok()?.0 {
            Event::Scalar { value: text, style, tag: None, .. } => {
                let plain = style.is_plain() && !text.contains('\n');
                Node::Scalar { text: text.into_owned(), plain }
            }
            Event::SequenceStart { tag: None, .. } | Event::MappingStart { tag: None, .. }
                if open.len() <= MAX_DEPTH =>
            {
                open.push(Vec::new());
                continue;
            }
            Event::SequenceEnd { .. } => Node::List(open.pop()?),
            Event::MappingEnd { .. } => {
                let mut children = open.pop()?.into_iter();
                let mut members = Vec::new();
                while let Some(name) = children.next() {
                    name.text()?;
                    members.push((name, children.next()?));
                }
                Node::Map(members)
            }
            Event::Scalar { .. } | Event::SequenceStart { .. } | Event::MappingStart { .. } => return None,
            Event::Alias { .. } | Event::UnresolvedAlias { .. } => return None,
            _ => continue,
        };
        open.last_mut()?.push(node);
    }

    let mut documents = open.pop().filter(|documents| documents.len() <= 1)?;
    Some(documents.pop().unwrap_or(Node::Map(Vec::new())))
}

impl Node {
    fn call(function: &str, argument: Self) -> Self {
        Self::Map(vec![(Self::Scalar { text: function.to_owned(), plain: true }, argument)])
    }

    /// The argument, if this is a call of `function`.
    fn argument(&self, function: &str) -> Option<&Self> {
        let Self::Map(members) = self else { return None };
        match &members[..] {
            [(name, argument)] if name.text() == Some(function) => Some(argument),
            _ => None,
        }
    }

    fn has_imports(&self) -> bool {
        let Self::Map(members) = self else { return false };
        let is_filled = |node: &Self| matches!(node, Self::List(items) if !items.is_empty());
        members.iter().any(|(name, value)| name.text() == Some("imports") && is_filled(value))
    }

    /// Whether this calls `fn::open`, or refers to another environment, which may.
    fn opens_provider(&self) -> bool {
        match self {
            Self::Scalar { text, .. } => text.contains("${environments"),
            Self::List(items) => items.iter().any(Self::opens_provider),
            Self::Map(members) => members.iter().any(|(name, value)| {
                name.text().is_some_and(|it| it.starts_with("fn::open")) || value.opens_provider()
            }),
        }
    }

    fn text(&self) -> Option<&str> {
        if let Self::Scalar { text, .. } = self { Some(text) } else { None }
    }

    /// The member `name`, which is added if it is missing. `None` unless this is null or a plain object.
    fn member(&mut self, name: &str) -> Option<&mut Self> {
        if matches!(self, Self::Scalar { text, plain: true } if ["", "~", "null"].contains(&text.as_str())) {
            *self = Self::Map(Vec::new());
        }
        let Self::Map(members) = self else { return None };
        if members.iter().any(|(key, _)| key.text().is_some_and(is_function)) {
            return None;
        }
        let index = members.iter().position(|(key, _)| key.text() == Some(name)).unwrap_or_else(|| {
            members.push((Self::Scalar { text: name.to_owned(), plain: false }, Self::Map(Vec::new())));
            members.len() - 1
        });
        Some(&mut members[index].1)
    }

    /// Appends block YAML. Each entry of a collection starts a line.
    fn write(&self, depth: usize, out: &mut String) {
        let line = format!("\n{}", "  ".repeat(depth));
        let start_line = |out: &mut String| {
            out.truncate(out.trim_end_matches(' ').len());
            out.push_str(&line);
        };
        match self {
            Self::Scalar { text, plain: true } => out.push_str(text),
            Self::Scalar { text, plain: false } => quote(text, out),
            Self::List(items) if items.is_empty() => out.push_str("[]"),
            Self::Map(members) if members.is_empty() => out.push_str("{}"),
            Self::List(items) => {
                for item in items {
                    start_line(out);
                    out.push_str("- ");
                    item.write(depth + 1, out);
                }
            }
            Self::Map(members) => {
                for (name, value) in members {
                    start_line(out);
                    name.write(depth, out);
                    out.push_str(": ");
                    value.write(depth + 1, out);
                }
            }
        }
    }
}

fn quote(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            _ if character.is_control()
                || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') =>
            {
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out.push('"');
}
