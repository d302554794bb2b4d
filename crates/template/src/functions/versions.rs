//! Semantic versions. Parsing and precedence come from the `semver` crate; sprig's constraints differ from Cargo's.

use std::cmp::Ordering;

use semver::Version;

use super::Type::{self, Str};
use super::{Function, Outcome, STRING_METHOD, function};
use crate::context::Context;
use crate::error::Fallible;
use crate::text::utf8;
use crate::value::{IntType, Value};

/// The longest version and constraint, in bytes.
const MAX_LENGTH: usize = 512;
const INVALID: &str = "invalid semantic version";

pub(super) const FUNCTIONS: &[Function] = &[
    function("semver", &[Str], |_, a| parse(a[0].bytes()).map(|_| Value::Version(a[0].bytes()))),
    function("semverCompare", &[Str, Str], |_, a| {
        let alternatives = constraints(&utf8(a[0].bytes())).ok_or("improper constraint")?;
        let version = parse(a[1].bytes())?;
        Ok(Value::Bool(alternatives.iter().any(|conjunction| {
            let eligible = version.pre.is_empty()
                || conjunction.iter().any(|constraint| !constraint.bound.pre.is_empty());
            eligible && conjunction.iter().all(|constraint| constraint.allows(&version))
        })))
    }),
];

pub(super) const METHODS: &[Function] = &[
    STRING_METHOD,
    function("Original", &[], |_, a| Ok(Value::Str(original(a[0])))),
    function("Major", &[], |_, a| number(parse(original(a[0]))?.major)),
    function("Minor", &[], |_, a| number(parse(original(a[0]))?.minor)),
    function("Patch", &[], |_, a| number(parse(original(a[0]))?.patch)),
    function("Prerelease", &[], |c, a| c.string(parse(original(a[0]))?.pre.as_str())),
    function("Metadata", &[], |c, a| c.string(parse(original(a[0]))?.build.as_str())),
    function("IncMajor", &[], |c, a| next(c, a[0], |v| Version::new(v.major.wrapping_add(1), 0, 0))),
    function("IncMinor", &[], |c, a| next(c, a[0], |v| Version::new(v.major, v.minor.wrapping_add(1), 0))),
    function("IncPatch", &[], |c, a| {
        next(c, a[0], |v| Version::new(v.major, v.minor, v.patch.wrapping_add(v.pre.is_empty().into())))
    }),
    function("Compare", &[Type::Version], |_, a| Ok(Value::from_int(compare(a)? as i64))),
    function("Equal", &[Type::Version], |_, a| Ok(Value::Bool(compare(a)?.is_eq()))),
    function("LessThan", &[Type::Version], |_, a| Ok(Value::Bool(compare(a)?.is_lt()))),
    function("LessThanEqual", &[Type::Version], |_, a| Ok(Value::Bool(compare(a)?.is_le()))),
    function("GreaterThan", &[Type::Version], |_, a| Ok(Value::Bool(compare(a)?.is_gt()))),
    function("GreaterThanEqual", &[Type::Version], |_, a| Ok(Value::Bool(compare(a)?.is_ge()))),
];

/// Parses a version. Unlike strict SemVer, it accepts a leading `v`, leading zeros and missing numbers.
pub(crate) fn parse(text: &[u8]) -> Fallible<Version> {
    Ok(parse_partial(&utf8(text), &[]).ok_or(INVALID)?.0)
}

/// Parses a version that may end in wildcards, and also returns how many numbers precede the first one.
fn parse_partial(text: &str, wildcards: &[&str]) -> Option<(Version, usize)> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (core, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    if MAX_LENGTH < text.len() || 3 < core.split('.').count() {
        return None;
    }

    let numbers: Vec<u64> = core
        .split('.')
        .take_while(|part| !wildcards.contains(part))
        .map(|part| part.parse().ok())
        .collect::<Option<_>>()?;
    let at = |index: usize| numbers.get(index).unwrap_or(&0);
    Some((Version::parse(&format!("{}.{}.{}{suffix}", at(0), at(1), at(2))).ok()?, numbers.len()))
}

fn original(value: Value<'_>) -> &[u8] {
    if let Value::Version(text) = value { text } else { b"" }
}

fn number<'a>(number: u64) -> Outcome<'a> {
    Ok(Value::Int(number.try_into().map_err(|_| INVALID)?, IntType::Uint64))
}

fn next<'a>(context: &'a Context<'a>, value: Value<'a>, step: fn(Version) -> Version) -> Outcome<'a> {
    let prefix = if original(value).starts_with(b"v") { "v" } else { "" };
    context.keep(format!("{prefix}{}", step(parse(original(value))?)).into()).map(Value::Version)
}

fn compare(versions: &[Value<'_>]) -> Fallible<Ordering> {
    Ok(parse(original(versions[0]))?.cmp_precedence(&parse(original(versions[1]))?))
}

struct Constraint {
    operator: &'static str,
    bound: Version,
    /// How many of the major, minor and patch numbers the constraint specifies.
    given: usize,
}

/// Parses alternatives that are separated by `||`, each a list of constraints that must all hold.
fn constraints(text: &str) -> Option<Vec<Vec<Constraint>>> {
    if MAX_LENGTH < text.len() { None } else { text.split("||").map(conjunction).collect() }
}

/// Parses constraints that are separated by commas or spaces. The range `a - b` becomes two of them.
fn conjunction(mut rest: &str) -> Option<Vec<Constraint>> {
    const OPERATORS: [&str; 13] = [">=", "=>", "<=", "=<", "!=", "~>", "- ", ">", "<", "=", "~", "^", ""];
    let mut all: Vec<Constraint> = Vec::new();
    loop {
        rest = rest.trim_start();
        let operator = OPERATORS.into_iter().find(|operator| rest.starts_with(operator))?;
        if operator == "- " {
            all.last_mut().filter(|low| low.operator.is_empty())?.operator = ">=";
        }

        rest = rest[operator.len()..].trim_start();
        let text = rest.split(|c: char| c == ',' || c.is_whitespace()).next()?;
        let (bound, given) = parse_partial(text, &["x", "X", "*"])?;
        all.push(Constraint { operator, bound, given });

        rest = rest[text.len()..].trim_start();
        if rest.is_empty() {
            return Some(all);
        }
        rest = rest.strip_prefix(',').unwrap_or(rest);
    }
}

impl Constraint {
    /// Whether `version` satisfies the constraint. A bound with fewer than three numbers stands for all versions that
    /// begin with them.
    fn allows(&self, version: &Version) -> bool {
        let numbers = |version: &Version| [version.major, version.minor, version.patch];
        let own = numbers(version);
        let bound = numbers(&self.bound);
        let prefix = |length: usize| own[..length].cmp(&bound[..length]);
        let full = version.cmp_precedence(&self.bound);
        let is_partial = matches!(self.given, 1 | 2);
        let as_given = if is_partial { prefix(self.given) } else { full };

        match self.operator {
            "<" => full.is_lt(),
            ">=" | "=>" => full.is_ge(),
            ">" => as_given.is_gt(),
            "<=" | "=<" | "- " => if self.given == 0 { prefix(2) } else { as_given }.is_le(),
            "!=" => as_given.is_ne() || (self.given == 2 && version.pre != self.bound.pre),
            "" | "=" if self.given == 3 => full.is_eq(),
            // The numbers up to the first one that is not zero must be equal.
            "^" => {
                let fixed = (1..3).find(|length| bound[length - 1] != 0 || self.given == *length);
                full.is_ge() && prefix(fixed.unwrap_or(3)).is_eq()
            }
            // This is `~`, or equality with a partial bound: the given major and minor numbers must be equal.
            _ => full.is_ge() && ((bound == [0; 3] && !is_partial) || prefix(self.given.min(2)).is_eq()),
        }
    }
}
