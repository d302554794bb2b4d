//! JSON and YAML. Every decoded number is a float, as in Go, but it is printed with its original text.

use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::Value as Tree;
use coffer_types::codec::{json, text, yaml};

use super::Type::{Any, Str};
use super::{Function, Outcome, function};
use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::value::{Entries, ListType, MapType, Value};
use crate::yaml::scalars;
use crate::{format, numbers};

pub(super) const FUNCTIONS: &[Function] = &[
    function("mustFromJson", &[Str], from_json),
    function("fromJson", &[Str], |c, a| or_else(from_json(c, a), Value::Nil)),
    function("mustToJson", &[Any], to_json),
    function("toJson", &[Any], |c, a| or_else(to_json(c, a), Value::EMPTY)),
    function("mustToPrettyJson", &[Any], to_pretty_json),
    function("toPrettyJson", &[Any], |c, a| or_else(to_pretty_json(c, a), Value::EMPTY)),
    function("toRawJson mustToRawJson", &[Any], |c, a| encode(c, a[0], Style::Raw)),
    function("toYaml", &[Any], |c, a| or_else(to_yaml(c, a), Value::EMPTY)),
    function("fromYaml", &[Str], from_yaml),
];

/// Replaces an error about invalid input with `fallback`. An exceeded limit or a binary value remains an error.
pub(super) fn or_else<'a>(outcome: Outcome<'a>, fallback: Value<'a>) -> Outcome<'a> {
    if let Err(Fault::Invalid(_)) = outcome { Ok(fallback) } else { outcome }
}

fn from_json<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    context.meter.decode_json(arguments[0].bytes())?;
    match json::decode_untyped(numbers::mark_json(arguments[0].bytes()).expose()) {
        Ok(_) if str::from_utf8(arguments[0].bytes()).is_err() => Err(Fault::NotText),
        Ok(decoded) => import(context, decoded.object, 0),
        Err(error) if error.0.contains("exceeded max depth") => Err(Fault::Depth),
        Err(_) => Err("the value is not valid JSON".into()),
    }
}

/// Decodes a YAML map. Upstream turns invalid input into a map with the message under the key `Error`. Only a template
/// that mentions that key gets it, because any other would deliver the message as a value.
fn from_yaml<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    context.meter.decode_yaml(arguments[0].bytes())?;
    let document = scalars::mark_numbers(arguments[0].bytes());
    let message = match yaml::decode_untyped(document.expose()).map(|decoded| decoded.object) {
        Ok(Tree::Null) => return context.map(MapType::Any, Entries::new()),
        Ok(tree @ Tree::Object(_)) => return import(context, tree, 0),
        Ok(Tree::String(text)) if numbers::unmarked(&text).is_some() => {
            crate::yaml::type_error(&Tree::Int(0), "map[string]interface {}")
        }
        Ok(other) => crate::yaml::type_error(&other, "map[string]interface {}"),
        Err(error) => crate::yaml::syntax_error(&error).to_string(),
    };
    if memchr::memmem::find(context.source, b"Error").is_none() {
        return Err("the value is not a valid YAML map".into());
    }
    context.map(MapType::Any, Entries::from([(&b"Error"[..], context.string(message)?)]))
}

/// Converts a decoded document to template values.
fn import<'a>(context: &'a Context<'a>, tree: Tree, depth: usize) -> Outcome<'a> {
    context.visit(depth)?;
    match tree {
        Tree::Null => Ok(Value::Nil),
        Tree::Bool(flag) => Ok(Value::Bool(flag)),
        Tree::Int(number) => Ok(Value::from_float(number as f64)),
        Tree::Float(number) => Ok(Value::from_float(number)),
        Tree::String(ref text) if let Some(number) = numbers::unmarked(text) => {
            let text = str::from_utf8(context.keep(number.into())?).ok();
            Ok(Value::Float(number.parse().unwrap_or_default(), text))
        }
        Tree::String(text) => context.string(text),
        Tree::Bytes(bytes) => context.string(bytes.expose()),
        Tree::Array(items) => {
            let items = items.into_iter().map(|item| import(context, item, depth + 1));
            context.list(ListType::Any, items.collect::<Fallible<Vec<_>>>()?)
        }
        Tree::Object(members) => {
            let mut entries = Entries::new();
            for (key, member) in members {
                let key = numbers::unmarked(&key).unwrap_or(&key);
                entries.insert(context.keep(key.into())?, import(context, member, depth + 1)?);
            }
            context.map(MapType::Any, entries)
        }
    }
}

fn to_json<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    encode(context, arguments[0], Style::Compact)
}

fn to_pretty_json<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    encode(context, arguments[0], Style::Pretty)
}

/// The YAML encoder would round a decoded number, so each passes through it as a word between two marks.
fn to_yaml<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    // No document contains its own digest.
    let hash = digest(&SHA256, to_json(context, arguments)?.bytes());
    let mark = format!("n{}", data_encoding::HEXLOWER.encode(&hash.as_ref()[..8]));
    let compact = encode(context, arguments[0], Style::ForYaml(&mark))?.bytes();
    context.meter.decode_json(compact)?;
    let mut out = Vec::new();
    yaml::from_json(compact, &mut out).map_err(|_| Fault::Depth)?;
    out.pop_if(|last| *last == b'\n');
    context.string(without_marks(&out, mark.as_bytes()))
}

/// Removes each `mark`, and the quotes that the encoder puts around a marked word in flow style.
fn without_marks(document: &[u8], mark: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(document.len());
    let mut copied = 0;
    let mut marks = memchr::memmem::find_iter(document, mark);
    while let Some((open, close)) = marks.next().zip(marks.next()) {
        let quotes = usize::from(document[..open].ends_with(b"\""));
        out.extend_from_slice(&document[copied..open - quotes]);
        out.extend_from_slice(&document[open + mark.len()..close]);
        copied = close + mark.len() + quotes;
    }
    out.extend_from_slice(&document[copied..]);
    out
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style<'m> {
    Compact,
    Pretty,
    /// Compact JSON that does not escape `<`, `>` and `&`.
    Raw,
    /// Compact JSON in which a decoded number is a string that begins and ends with this mark.
    ForYaml(&'m str),
}

fn encode<'a>(context: &'a Context<'a>, value: Value<'a>, style: Style<'_>) -> Outcome<'a> {
    let mut encoder = Encoder { context, style, out: Vec::with_capacity(128) };
    let result = encoder.value(value, 0);
    let encoded = context.string(encoder.out)?;
    result.map(|()| encoded)
}

struct Encoder<'a, 'm> {
    context: &'a Context<'a>,
    style: Style<'m>,
    out: Vec<u8>,
}

impl<'a> Encoder<'a, '_> {
    fn value(&mut self, value: Value<'a>, depth: usize) -> Fallible {
        self.context.visit(depth)?;
        self.context.fits(self.out.len() + 6 * value.bytes().len())?;
        match value {
            Value::Missing | Value::Nil => self.out.extend_from_slice(b"null"),
            Value::List(list) if list.nil => self.out.extend_from_slice(b"null"),
            Value::Bool(_) => format::write(self.context, &mut self.out, value)?,
            Value::Int(number, _) => text::int(&mut self.out, number),
            Value::Float(_, Some(text)) if let Style::ForYaml(mark) = self.style => {
                self.context.append(&mut self.out, format!("\"{mark}{text}{mark}\"").as_bytes())?
            }
            Value::Float(_, Some(text)) => self.context.append(&mut self.out, text.as_bytes())?,
            Value::Float(number, _) if number.is_finite() => text::float(&mut self.out, number),
            Value::Float(_, _) => return Err("json: unsupported value: the number is not finite".into()),
            Value::Str(bytes) if str::from_utf8(bytes).is_err() => return Err(Fault::NotText),
            Value::Str(bytes) => self.string(bytes),
            Value::Time(time) => self.string(time.format("2006-01-02T15:04:05.999999999Z07:00").as_bytes()),
            Value::Version(_) => self.string(format::to_bytes(self.context, value)?),
            Value::List(list) => {
                self.members(*b"[]", &mut list.items.iter().map(|item| (&[][..], *item)), depth)?
            }
            Value::Map(map) => self.members(*b"{}", &mut map.entries(self.context)?.into_iter(), depth)?,
            Value::Certificate(fields) => {
                self.members(
                    *b"{}",
                    &mut [&b"Cert"[..], b"Key"].into_iter().zip(fields.iter().copied()),
                    depth,
                )?;
            }
        }
        Ok(())
    }

    fn members(
        &mut self,
        [open, close]: [u8; 2],
        members: &mut dyn Iterator<Item = (&'a [u8], Value<'a>)>,
        depth: usize,
    ) -> Fallible {
        self.out.push(open);
        for (key, member) in members {
            self.new_line(depth + 1);
            if open == b'{' {
                self.value(Value::Str(key), depth)?;
                self.out.extend_from_slice(if self.style == Style::Pretty { b": " } else { b":" });
            }
            self.value(member, depth + 1)?;
            self.out.push(b',');
        }
        if self.out.pop_if(|last| *last == b',').is_some() {
            self.new_line(depth);
        }
        self.out.push(close);
        Ok(())
    }

    fn new_line(&mut self, depth: usize) {
        if self.style == Style::Pretty {
            self.out.push(b'\n');
            self.out.resize(self.out.len() + 2 * depth, b' ');
        }
    }

    fn string(&mut self, mut rest: &[u8]) {
        // The raw style splits the string at each `<`, `>` and `&`, and quotes the parts separately. The
        // unescaped character then replaces the two quotation marks between neighbouring parts.
        let mut opening = b'"';
        loop {
            let end = if self.style == Style::Raw { memchr::memchr3(b'<', b'>', b'&', rest) } else { None };
            let start = self.out.len();
            text::quote(&mut self.out, &rest[..end.unwrap_or(rest.len())]);
            self.out[start] = opening;
            let Some(end) = end else { return };
            self.out.pop();
            opening = rest[end];
            rest = &rest[end + 1..];
        }
    }
}
