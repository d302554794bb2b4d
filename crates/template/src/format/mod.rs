//! Go's `fmt` package for template values. Where Go prints `<nil>` or an error text in place of a value, this fails.

mod directive;
mod scalar;

pub(crate) use directive::printf;

use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::execute::NO_VALUE;
use crate::value::{IntType, Value};
use crate::{functions, time};

/// Appends a value as `%v` prints it.
pub(crate) fn write<'a>(context: &Context<'a>, out: &mut Vec<u8>, value: Value<'a>) -> Fallible {
    match value {
        Value::Str(bytes) => context.append(out, bytes),
        _ => Printer { context, out }.value(value, Spec::plain(), 0),
    }
}

/// Formats a value as `%v` does, which is also sprig's `toString`.
pub(crate) fn to_bytes<'a>(context: &'a Context<'a>, value: Value<'a>) -> Fallible<&'a [u8]> {
    match value {
        Value::Str(bytes) => Ok(bytes),
        _ => context.keep(print(context, &[value])?),
    }
}

/// `fmt.Sprint`: a space separates two operands if neither is a string.
pub(crate) fn print<'a>(context: &Context<'a>, values: &[Value<'a>]) -> Fallible<Vec<u8>> {
    let mut out = Vec::new();
    let mut after_string = true;
    for value in values {
        let is_string = matches!(value, Value::Str(_));
        if !is_string && !after_string {
            out.push(b' ');
        }
        write(context, &mut out, *value)?;
        after_string = is_string;
    }
    Ok(out)
}

/// The error for a mistake in a format. It quotes nothing of the format, which may be a secret.
fn mistake(what: &str) -> Fault {
    format!("the format does not fit: {what}").into()
}

/// One parsed `printf` directive, such as `%-5d`: its verb and flags.
#[derive(Clone, Copy, Default)]
struct Spec {
    verb: char,
    width: usize,
    precision: Option<usize>,
    plus: bool,
    minus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    /// Whether the directive is `%#v`, which prints values in Go syntax.
    go_syntax: bool,
}

impl Spec {
    fn plain() -> Self {
        Self { verb: 'v', ..Self::default() }
    }
}

struct Printer<'p, 'a> {
    context: &'p Context<'a>,
    out: &'p mut Vec<u8>,
}

impl<'a> Printer<'_, 'a> {
    fn push(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Prints a value as `spec` says. Fails if it is nil, or if the verb does not apply to its type.
    fn value(&mut self, value: Value<'a>, spec: Spec, depth: usize) -> Fallible {
        self.context.visit(depth)?;
        // Quoting and hexadecimal output grow a string at most fivefold.
        let growth = if matches!(spec.verb, 's' | 'v') && !spec.go_syntax { 1 } else { 5 };
        self.context.fits(self.out.len() + growth * value.bytes().len())?;

        let printed = match value {
            _ if spec.verb == 'T' => spec.string_as('s', self.out, value.type_name().as_bytes()),
            Value::Missing | Value::Nil if 0 < depth => {
                self.push(if spec.go_syntax { "interface {}(nil)" } else { "<nil>" });
                Some(())
            }
            Value::Missing | Value::Nil => return Err(NO_VALUE.into()),
            Value::Str(bytes) => spec.string_as(spec.verb, self.out, bytes),
            _ if "vsqxX".contains(spec.verb)
                && let Some(text) = string_method(value) =>
            {
                spec.string_as(spec.verb, self.out, text.as_bytes())
            }
            Value::Bool(flag) => {
                "vt".contains(spec.verb).then(|| spec.pad(self.out, flag.to_string().as_bytes()))
            }
            Value::Int(number, _) => spec.integer(self.out, number),
            Value::Float(_, Some(text)) if spec.verb == 'v' && spec.precision.is_none() => {
                spec.pad(self.out, text.as_bytes());
                Some(())
            }
            Value::Float(number, _) => spec.float(self.out, number),
            Value::List(_) | Value::Map(_) | Value::Certificate(_) => {
                return self.composite(value, spec, depth);
            }
            Value::Time(_) | Value::Version(_) => None,
        };

        printed.ok_or_else(|| {
            mistake(&format!("a verb does not apply to the type {}; %v prints any value", value.type_name()))
        })
    }

    fn composite(&mut self, value: Value<'a>, spec: Spec, depth: usize) -> Fallible {
        let (open, separator, close) = match value {
            Value::List(list) if spec.go_syntax && list.nil => ("(nil", "", ")"),
            _ if spec.go_syntax => ("{", ", ", "}"),
            Value::Map(_) => ("map[", " ", "]"),
            Value::List(_) => ("[", " ", "]"),
            _ => ("{", " ", "}"),
        };
        self.push(if spec.go_syntax { value.type_name() } else { "" });
        self.push(open);

        let items = if let Value::Certificate(fields) = value { fields } else { value.items() };
        let entries = value.map().entries(self.context)?.into_iter().map(|(key, item)| (Some(key), item));
        for (index, (key, item)) in entries.chain(items.iter().map(|item| (None, *item))).enumerate() {
            self.push(if index == 0 { "" } else { separator });
            if let Some(key) = key {
                self.value(Value::Str(key), spec, depth + 1)?;
                self.push(":");
            }
            self.value(item, spec, depth + 1)?;
        }
        self.push(close);
        Ok(())
    }
}

/// The result of the value's `String` method, if its Go type has one.
fn string_method(value: Value<'_>) -> Option<String> {
    match value {
        Value::Int(month, IntType::Month) => {
            time::MONTHS.get(usize::try_from(month - 1).ok()?).map(|name| (*name).into())
        }
        Value::Int(day, IntType::Weekday) => time::DAYS.get(day as usize).map(|name| (*name).into()),
        Value::Int(nanoseconds, IntType::Duration) => Some(coffer_types::go::duration::format(nanoseconds)),
        Value::Time(time) => Some(time.format("2006-01-02 15:04:05.999999999 -0700 MST")),
        Value::Version(original) => {
            functions::parse_version(original).ok().map(|version| version.to_string())
        }
        _ => None,
    }
}
