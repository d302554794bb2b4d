//! Whether a template calls a function that makes a credential. A salted hash is none.

use coffer_model::eso::template::Template;
use coffer_template::Engine;

const PREFIXES: [&str; 9] = [
    "randAlpha",
    "randAscii",
    "randBytes",
    "randNumeric",
    "uuidv4",
    "genPrivateKey",
    "genCA",
    "genSelfSignedCert",
    "genSignedCert",
];

/// Whether `template` makes a credential. Looks at the inline text. Any mention counts without an `engine`, which has
/// the delimiters, and in a text that it cannot read.
pub fn calls_random_function(template: &Template, engine: Option<&Engine>) -> bool {
    let literals = template.template_from.iter().filter_map(|from| from.literal.as_ref());
    let mut texts = template.data.values().chain(literals);
    let is_random = |name: &str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    texts.any(|text| {
        let calls = engine.and_then(|engine| engine.calls(text.as_bytes(), is_random).ok());
        calls.unwrap_or_else(|| mentions_random_function(text.as_bytes()))
    })
}

fn mentions_random_function(text: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| text.windows(prefix.len()).any(|window| window == prefix.as_bytes()))
}
