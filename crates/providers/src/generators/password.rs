//! Random passwords with a fixed number of letters, digits and symbols.

use async_trait::async_trait;
use coffer_template::Meter;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use schemars::JsonSchema;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::budget::Budget;
use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, ProviderError, Result, SecretMap, Tested, Witness,
    config,
};

const DEFAULT_LENGTH: usize = 24;
const DEFAULT_SYMBOLS: &str = r#"~!@#$%^&*()_+`-={}|[]\:"<>?,./"#;
/// The most characters in all passwords of one run.
const LENGTH_LIMIT: usize = 65_536;
const SYMBOL_LIMIT: usize = 1024;
/// The steps of computation that one character of a password costs against the reconcile's limit, for its two random
/// numbers.
const CHARACTER_STEPS: usize = 8;

pub(super) fn kind() -> GeneratorKind {
    let details = "checks of composition, distribution and encoding; no external program.";
    GeneratorKind::of::<Spec>("Password", Tested { witness: Witness::Local, details })
}

/// Generates one random password for each key.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["allowRepeat", "length", "noUpper"]))]
pub(super) struct Spec {
    /// The number of characters before encoding.
    #[schemars(extend("default" = 24))]
    length: i64,
    /// The exact number of digits. Defaults to a quarter of the length.
    digits: Option<i64>,
    /// The exact number of symbols. Defaults to a quarter of the length.
    symbols: Option<i64>,
    /// The characters to use as symbols. Defaults to ASCII punctuation without `'` and `;`.
    symbol_characters: String,
    /// Use only lower-case letters.
    #[schemars(extend("x-keep-default" = true))]
    no_upper: bool,
    /// Let a character appear more than once.
    #[schemars(extend("x-keep-default" = true))]
    allow_repeat: bool,
    /// The keys to generate passwords for. Defaults to `password`.
    #[schemars(length(min = 1))]
    secret_keys: Vec<String>,
    /// How each password is encoded.
    #[schemars(extend("default" = "raw", "enum" = ["base64", "base64url", "base32", "hex", "raw"]))]
    encoding: String,
    /// Text before each password. It is not encoded, and does not count towards `length`.
    prefix: String,
    /// Text after each password. It is not encoded, and does not count towards `length`.
    suffix: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let mut spec = self.clone();
        if spec.secret_keys.is_empty() {
            spec.secret_keys.push("password".to_owned());
        }
        let random = context.random().clone();
        Budget::current().run(move |meter| spec.generate(meter, random.as_ref())).await?.map(Generated::from)
    }
}

/// One class of a password's characters (letters, digits or symbols), with how many of them it gets.
struct Class {
    name: &'static str,
    pool: Vec<char>,
    count: usize,
}

impl Spec {
    fn generate(&self, meter: &Meter, random: &dyn Random) -> Result<SecretMap> {
        let classes = self.classes()?;
        let mut data = SecretMap::new();
        for key in &self.secret_keys {
            meter.spend(
                classes.iter().map(|class| CHARACTER_STEPS * class.count + class.pool.len() / 8).sum(),
            )?;
            let password = self.encode(draw(&classes, self.allow_repeat, random)?);
            let password = [self.prefix.as_bytes(), password.expose(), self.suffix.as_bytes()].concat();
            if key.is_empty() || data.insert(key.clone(), password.into()).is_some() {
                return Err(config("secretKeys must be non-empty and unique"));
            }
        }
        Ok(data)
    }

    fn classes(&self) -> Result<[Class; 3]> {
        let length = usize::try_from(self.length).ok().filter(|length| 0 < *length).unwrap_or(DEFAULT_LENGTH);
        let whole = length.saturating_add(self.prefix.len() + self.suffix.len());
        if LENGTH_LIMIT < whole.saturating_mul(self.secret_keys.len()) {
            return Err(config(format!("the passwords may have at most {LENGTH_LIMIT} characters in total")));
        }
        if SYMBOL_LIMIT < self.symbol_characters.len() {
            return Err(config(format!("symbolCharacters may have at most {SYMBOL_LIMIT} bytes")));
        }

        let count = |given: Option<i64>| {
            given
                .map_or(Ok(length / 4), usize::try_from)
                .map_err(|_| config("digits and symbols must not be negative"))
        };
        let digits = count(self.digits)?;
        let symbols = count(self.symbols)?;
        let letters = (length.checked_sub(digits.saturating_add(symbols)))
            .ok_or_else(|| config("number of digits and symbols must be less than total length"))?;

        let upper = ('A'..='Z').filter(|_| !self.no_upper);
        let characters =
            if self.symbol_characters.is_empty() { DEFAULT_SYMBOLS } else { &self.symbol_characters };
        Ok([
            Class { name: "letters", pool: ('a'..='z').chain(upper).collect(), count: letters },
            Class { name: "digits", pool: ('0'..='9').collect(), count: digits },
            Class { name: "symbols", pool: characters.chars().collect(), count: symbols },
        ])
    }

    fn encode(&self, password: SecretBytes) -> SecretBytes {
        let encoding = match self.encoding.as_str() {
            "base64" => data_encoding::BASE64,
            "base64url" => data_encoding::BASE64URL,
            "base32" => data_encoding::BASE32,
            "hex" => data_encoding::HEXLOWER,
            _ => return password,
        };
        encoding.encode(password.expose()).into()
    }
}

fn draw(classes: &[Class], allow_repeat: bool, random: &dyn Random) -> Result<SecretBytes> {
    let mut password = Zeroizing::new(Vec::with_capacity(classes.iter().map(|class| class.count).sum()));
    for Class { name, pool, count } in classes {
        let mut pool: Vec<char> =
            pool.iter().copied().filter(|one| allow_repeat || !password.contains(one)).collect();
        for _ in 0..*count {
            if pool.is_empty() {
                return Err(config(format!(
                    "number of {name} exceeds available {name} and repeats are not allowed"
                )));
            }
            let character = pool[below(pool.len(), random)?];
            if !allow_repeat {
                pool.retain(|other| *other != character);
            }
            // One step of a Fisher-Yates shuffle.
            let last = password.len();
            password.push(character);
            password.swap(last, below(last + 1, random)?);
        }
    }
    Ok(password.iter().collect::<String>().into())
}

/// A uniformly distributed number below `bound`, by rejection sampling.
fn below(bound: usize, random: &dyn Random) -> Result<usize> {
    loop {
        let mut bytes = [0; size_of::<usize>()];
        random.fill(&mut bytes).map_err(|error| ProviderError::retryable(error.to_string()))?;
        let number = usize::from_le_bytes(bytes);
        if number < usize::MAX - usize::MAX % bound {
            return Ok(number % bound);
        }
    }
}
