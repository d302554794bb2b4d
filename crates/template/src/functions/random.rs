//! Random strings and numbers, from the injected source.

use super::Type::{Int, Str};
use super::encoding::to_base64;
use super::{Function, Outcome, function};
use crate::context::Context;
use crate::error::Fallible;
use crate::text::utf8;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    function("randAlphaNum", &[Int], |c, a| string(c, a[0], u8::is_ascii_alphanumeric)),
    function("randAlpha", &[Int], |c, a| string(c, a[0], u8::is_ascii_alphabetic)),
    function("randNumeric", &[Int], |c, a| string(c, a[0], u8::is_ascii_digit)),
    function("randAscii", &[Int], |c, a| string(c, a[0], |_| true)),
    function("randBytes", &[Int], |c, a| {
        let count = usize::try_from(a[0].int()).map_err(|_| "the count must not be negative")?;
        c.spend(count)?;
        let mut bytes = vec![0; count];
        c.engine.random.fill(&mut bytes)?;
        c.string(to_base64(c.keep(bytes)?))
    }),
    function("randInt", &[Int, Int], |c, a| {
        let span =
            a[1].int().checked_sub(a[0].int()).filter(|span| 0 < *span).ok_or("invalid argument to Intn")?;
        Ok(Value::from_int(a[0].int() + below(c, span as usize)? as i64))
    }),
    function("uuidv4", &[], |c, _| c.string(coffer_types::random::uuid(&*c.engine.random)?)),
    function("shuffle", &[Str], |c, a| {
        c.spend(a[0].bytes().len())?;
        let mut runes: Vec<char> = utf8(a[0].bytes()).chars().collect();
        for last in (1..runes.len()).rev() {
            runes.swap(last, below(c, last + 1)?);
        }
        c.string(String::from_iter(runes))
    }),
];

pub(super) fn bytes<const N: usize>(context: &Context<'_>) -> Fallible<[u8; N]> {
    context.spend(N)?;
    let mut bytes = [0; N];
    context.engine.random.fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns a random number below `bound`. With 128 random bits, the modulo bias is below 2^-64.
fn below(context: &Context<'_>, bound: usize) -> Fallible<usize> {
    Ok((u128::from_le_bytes(bytes(context)?) % bound as u128) as usize)
}

fn string<'a>(context: &'a Context<'a>, length: Value<'a>, allowed: fn(&u8) -> bool) -> Outcome<'a> {
    let alphabet: Vec<u8> = (b' '..=b'~').filter(allowed).collect();
    let characters = (0..length.int()).map(|_| Ok(alphabet[below(context, alphabet.len())?]));
    context.string(characters.collect::<Fallible<Vec<u8>>>()?)
}
