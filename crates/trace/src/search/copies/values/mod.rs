//! The values that are searched for, and how they are recognized inside other values. Pure.
//!
//! If another object has a key that ends in `password`, `pwd`, `secret`, `token` or `key`, and the traced Secret
//! contains its value, as inside a URL, that key counts as a copy. `coffer_inventory::credentials` lists the
//! credentials inside a value that are also searched for alone.
//!
//! A key that ends in an entry of the table's `publicKeys` is not searched for, unless a word of it starts with `pass`,
//! `secret`, `token` or `conn`. A report's last line names the keys whose values are too short or plain, and the public
//! ones that have changed.
//!
//! A value from a file is also searched for without white space, quotes, `NAME=`, base64 or percent-encoding, and is
//! taken out of the JSON that the commands of AWS and Azure print. Of a text with unnamed fields, such as
//! `Bearer TOKEN`, only the last field is searched for alone. In a configuration file, every recognized credential
//! counts as old. Up to 256 others are found by comparing the file with the Secret, and the rest are missed.

mod index;
mod moves;
mod needles;
pub(crate) mod searchable;
pub(crate) mod sieve;
pub(crate) mod whole;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use coffer_inventory::consumers::settings::ContentObserver;
use coffer_inventory::credentials::assignment::{Assignment, SHELL_QUOTES, in_single_quotes};
use coffer_inventory::credentials::escapes::unescaped;
use coffer_inventory::credentials::{self, Clue};
use coffer_inventory::secret::Subject;
use coffer_inventory::words::names_credential;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;
use memchr::memmem;
use parking_lot::Mutex;

use self::moves::Moves;
pub(crate) use self::needles::{Contained, Needles};
use self::whole::WholeValues;
use super::views::{Views, unindented};
use super::{fields, manifests};
use crate::search::holders::table::ReferenceTable;

/// The shortest value that is searched for. A shorter one occurs by chance.
pub(super) const MIN_BYTES: usize = 8;
/// A shorter value of only lower-case or only upper-case letters is taken for a word, such as `postgres`.
const MIN_WORD_BYTES: usize = 16;
/// Separates a key from the name of a credential inside its value, such as the password in a URL. No key of a Secret
/// contains it.
const PART: char = ' ';
/// How forms, YAML, SQL, ODBC, shells and variable expansions write a byte. Undoing these in a text would be ambiguous.
const ESCAPES: [(u8, &[u8]); 8] = [
    (b' ', b"+"),
    (b'\'', b"''"),
    (b'\'', SHELL_QUOTES[0]),
    (b'\'', SHELL_QUOTES[1]),
    (b'"', b"\"\""),
    (b'$', b"$$"),
    (b'%', b"%%"),
    (b'}', b"}}"),
];
const FIELD_SEPARATORS: [u8; 4] = *b" \t:,";
/// The members in which the commands of AWS and Azure print a secret.
const WRAPPERS: [&str; 4] = ["SecretString", "SecretBinary", "Value", "value"];
/// The most values that a file with values to search for can list.
const MAX_LINES: usize = 256;
/// The most values that are kept for one Secret, in addition to two versions of each of its present ones.
const MAX_REMEMBERED: usize = 1000;
/// The placeholder in reports for a name that contains a value.
pub(super) const HIDDEN: &str = "<hidden>";

/// A value that a person gave in a file to search for, in each form that the file can stand for, such as unquoted or
/// decoded.
#[derive(Debug, Clone, PartialEq)]
pub struct Value(Vec<Needle>);

/// Bytes to search for, without the white space around them and around their lines.
#[derive(Clone, PartialEq, Eq)]
struct Needle(SecretBytes);

/// Why a value cannot be searched for.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    /// The value has fewer than 8 bytes without its quotes.
    #[error("the value is shorter than {MIN_BYTES} bytes, so it would be found by chance")]
    TooShort,
    /// The file is a whole Secret, and nothing says which of its values is meant.
    #[error(
        "the file is a manifest or the data of a Secret; give the one value instead, as it is or in base64"
    )]
    Manifest,
    /// The file lists too many values.
    #[error("the file lists more than {MAX_LINES} values")]
    TooMany,
}

impl Value {
    /// Parses a file into the values that it lists, or into its one value. That one stands for the text with and
    /// without quotes and, if it is base64 as in a manifest, for the decoded bytes.
    ///
    /// # Errors
    /// If the text is too short, lists too many values, or is a whole Secret.
    pub fn from_file(file: &[u8]) -> Result<Vec<Self>, InvalidValue> {
        let (mut forms, mut lines) = Needle::from_file(file)?;
        // The text of a list occurs only where each of its lines does.
        forms.extend(lines.pop());
        Ok(lines.into_iter().map(|line| Self(vec![line])).chain([Self(forms)]).collect())
    }

    pub(super) fn is_in(&self, views: &Views<'_>) -> bool {
        self.0.iter().any(|form| form.is_in(views))
    }

    /// Returns the fields of this value that `current` has replaced. That finds a password whose name is not
    /// recognized.
    fn fields<'a>(&'a self, current: &'a SecretMap) -> impl Iterator<Item = Needle> + 'a {
        let texts = Vec::from_iter(current.values().map(SecretBytes::expose));
        let forms = self.0.iter().map(|form| form.0.expose());
        let named = forms.clone().flat_map(move |form| fields::assigned(form, current));
        let replaced = forms.flat_map(move |form| fields::replaced(form, &texts));
        named.map(|it| Needle::new(it.expose())).chain(replaced.map(Needle::new)).filter_map(Result::ok)
    }

    /// Whether the file has fields or lines of which any may be the credential, and that are not each searched for.
    pub(super) fn has_unnamed_fields(&self) -> bool {
        self.0.iter().filter(|it| it.is_text()).any(|it| it.has_unnamed_fields() || it.omits_lines())
    }
}

impl Needle {
    /// Parses a file with a value to search for. Returns the forms that its whole text can stand for, and its lines if
    /// it is a list of values.
    fn from_file(file: &[u8]) -> Result<(Vec<Self>, Vec<Self>), InvalidValue> {
        // A binary value can start like UTF-16.
        let text = Self::new(to_utf8(file).as_ref().map_or(file, SecretBytes::expose))?;

        if is_manifest(file) || is_manifest(text.0.expose()) {
            return Err(InvalidValue::Manifest);
        }
        let lines = text.lines();
        if MAX_LINES < lines.len() {
            return Err(InvalidValue::TooMany);
        }

        // In a file with one value on each line, a comment belongs to no value.
        let entries = Vec::from_iter(text.entries());
        let text = if entries.len() == 1 || !lines.is_empty() {
            Self::new(SecretBytes::new(entries.join(&b'\n')).expose())?
        } else {
            text
        };

        // Undo the quoting and wrapping that the value may have got on its way into the file.
        let mut forms = vec![text.clone()];
        if let Some(inner) = text.unquoted() {
            forms.push(Self::new(inner)?);
            forms.extend(Self::new(unescaped(inner).expose()));
            forms.extend(in_single_quotes(text.0.expose()).and_then(|it| Self::new(it.expose()).ok()));
        }
        forms.extend(text.pasted());
        forms.extend(Vec::from_iter(forms.iter().flat_map(Self::unwrapped)));
        forms.extend(Vec::from_iter(forms.iter().filter_map(Self::without_percents)));
        forms.dedup();

        // Add what base64 decodes to, and the last field of a text such as `Bearer TOKEN`.
        let decoded = Vec::from_iter(forms.iter().filter_map(Self::decoded));
        let fields = Vec::from_iter(
            decoded.iter().filter(|it| it.is_text()).chain([&text]).filter_map(Self::last_field),
        );
        forms.extend(decoded);

        // Add the credentials inside each form. A person has given the file, so even a plain one is searched for.
        let inner = forms.iter().flat_map(Self::inner).filter_map(|(_, it)| Self::new(it.expose()).ok());
        let inner =
            inner.flat_map(|it| [Self::distinctive(&it.0).and_then(|it| it.decoded()), Some(it)]).flatten();
        Ok((inner.chain(fields).chain(forms.iter().cloned()).collect(), lines))
    }

    fn unquoted(&self) -> Option<&[u8]> {
        match self.0.expose() {
            [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => Some(inner),
            _ => None,
        }
    }

    /// Returns the lines that are neither empty nor comments. A password can start with `#` too, so a comment needs a
    /// space after it.
    fn entries(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.0.expose().split(|byte| *byte == b'\n');
        lines.filter(|line| !matches!(line, [] | [b'#'] | [b'#', b' ', ..]))
    }

    /// Returns the values that a single pasted line can stand for. It strips the name that the value is assigned to,
    /// the `%` with which zsh marks a missing line end, backticks, and a separator after quotes.
    fn pasted(&self) -> Vec<Self> {
        let mut lines = self.entries();
        let (Some(line), None) = (lines.next(), lines.next()) else { return Vec::new() };
        let unmarked = match line.strip_suffix(b"%").unwrap_or(line) {
            [b'`', inner @ .., b'`'] => inner,
            [quoted @ .., b',' | b';'] if matches!(quoted, [b'"', .., b'"'] | [b'\'', .., b'\'']) => quoted,
            other => other,
        };
        let statement = Assignment::first(unmarked).filter(|it| it.is_statement());
        let texts = [unmarked].into_iter().chain(statement.map(|it| it.after));
        let values = texts.filter(|it| *it != self.0.expose()).filter_map(|it| Self::new(it).ok());
        values.filter_map(|it| it.unquoted().map_or(Ok(it.clone()), Self::new).ok()).collect()
    }

    /// Returns the secrets inside the JSON that the commands of AWS and Azure print.
    fn unwrapped(&self) -> Vec<Self> {
        let text = self.0.expose();
        let members = Assignment::all(text).filter(|it| {
            text.starts_with(b"{") && it.is_quoted() && it.name().is_some_and(|name| WRAPPERS.contains(&name))
        });
        members.take(MAX_LINES).filter_map(|it| Self::new(it.value(|rest| rest).1.expose()).ok()).collect()
    }

    /// Undoes percent-encoding, if the text looks like a password that was cut out of a URL.
    fn without_percents(&self) -> Option<Self> {
        let text = self.0.expose();
        let bytes = SecretBytes::new(percent_encoding::percent_decode(text).collect());
        let is_part = !text.iter().any(|byte| byte.is_ascii_whitespace() || b"/@".contains(byte));
        Self::new(bytes.expose()).ok().filter(|it| is_part && it != self)
    }

    /// Whether the bytes are printable text. Many passwords are valid base64 by chance, and do not decode to text.
    fn is_text(&self) -> bool {
        str::from_utf8(self.0.expose())
            .is_ok_and(|it| it.chars().all(|it| it.is_whitespace() || !it.is_control()))
    }

    fn decoded(&self) -> Option<Self> {
        let digits = self.0.expose().iter().copied().filter(|byte| !b"\n=".contains(byte));
        let bytes = STANDARD_NO_PAD.decode(SecretBytes::new(digits.collect())).ok()?;
        Self::new(SecretBytes::new(bytes).expose()).ok()
    }

    /// Returns the credentials inside the text, and the text itself without its quotes.
    fn inner(&self) -> impl Iterator<Item = (Clue, SecretBytes)> {
        let unquoted = self.unquoted().map(|inner| (Clue::Quotes, inner.to_vec().into()));
        credentials::within(self.0.expose()).into_iter().chain(unquoted)
    }

    /// Returns the credentials inside the text that are distinctive enough to search for. Each has a name that the
    /// credential in the same position gets in a later version of the text.
    fn parts(&self) -> Vec<(String, Self)> {
        let mut counts = BTreeMap::<_, usize>::new();
        let numbered = self.inner().map(|(clue, bytes)| {
            let number = counts.entry(clue.clone()).and_modify(|it| *it += 1).or_default();
            (format!("{clue} {number}"), bytes)
        });
        numbered.filter_map(|(name, bytes)| Some((name, Self::distinctive(&bytes)?))).collect()
    }

    /// Returns the last field of a text that has fields but no named credential, such as `Bearer TOKEN` or a line of
    /// `.pgpass`.
    fn last_field(&self) -> Option<Self> {
        let field = self.0.expose().rsplit(|byte| FIELD_SEPARATORS.contains(byte)).next()?;
        Self::distinctive(&field.to_vec().into()).filter(|_| self.has_unnamed_fields())
    }

    fn has_unnamed_fields(&self) -> bool {
        let text = self.0.expose();
        text.iter().any(|byte| FIELD_SEPARATORS.contains(byte))
            && !text.ends_with(b"-----")
            && self
                .inner()
                .all(|(clue, it)| matches!(clue, Clue::Directive(_)) || Self::distinctive(&it).is_none())
    }

    /// Returns the lines as values, if the text is only a list of values.
    fn lines(&self) -> Vec<Self> {
        let lines = self.separate_lines();
        // Without a bare value, the lines beside an assignment are names without values, sections or comments.
        let assigns = lines.iter().any(|line| Assignment::first(line).is_some_and(|it| !it.may_be_padding()));
        let is_list = !lines.iter().copied().flatten().any(|byte| b" :".contains(byte))
            && (!assigns || lines.iter().copied().any(is_bare));
        lines.into_iter().filter(|_| is_list).filter_map(|line| Self::new(line).ok()).collect()
    }

    /// Returns the lines that are neither empty nor comments, if there are several and they are not one value in
    /// wrapped base64 or PEM.
    fn separate_lines(&self) -> Vec<&[u8]> {
        let lines = Vec::from_iter(self.entries());
        let [first, .., last] = lines[..] else { return Vec::new() };
        // Only the last line of wrapped base64 is shorter, and hexadecimal tokens decode by chance.
        let is_wrapped = [64, 76].contains(&first.len())
            && last.len() < first.len()
            && !first.iter().all(u8::is_ascii_hexdigit)
            && self.decoded().is_some();
        if is_wrapped || first.starts_with(b"-----") && last.ends_with(b"-----") { Vec::new() } else { lines }
    }

    /// Whether a line may be a value of its own, and is not searched for.
    fn omits_lines(&self) -> bool {
        let lines = self.separate_lines();
        self.lines().len() < lines.len() && (lines.into_iter().any(is_bare) || self.inner().next().is_none())
    }

    fn new(bytes: &[u8]) -> Result<Self, InvalidValue> {
        let trimmed = unindented(bytes.trim_ascii());
        if trimmed.len() < MIN_BYTES { Err(InvalidValue::TooShort) } else { Ok(Self(trimmed)) }
    }

    /// Prepares a value for the search, unless it would match by chance: it is too short, or looks like a plain word.
    fn distinctive(bytes: &SecretBytes) -> Option<Self> {
        Self::new(bytes.expose()).ok().filter(|Self(value)| {
            let all = |class: fn(&u8) -> bool| value.expose().iter().all(class);
            MIN_WORD_BYTES <= value.len() || !(all(u8::is_ascii_lowercase) || all(u8::is_ascii_uppercase))
        })
    }

    /// Returns the value's form under each of the [`ESCAPES`] that changes it.
    fn escaped(&self) -> impl Iterator<Item = Self> {
        let bytes = self.0.expose();
        ESCAPES
            .iter()
            .filter(|(byte, _)| bytes.contains(byte))
            .map(|(byte, escape)| Self(Vec::from_iter(bytes.split(|it| it == byte)).join(*escape).into()))
    }

    fn is_in(&self, views: &Views<'_>) -> bool {
        let escaped = Vec::from_iter(self.escaped());
        views.all().any(|view| [self].into_iter().chain(&escaped).any(|it| it.is_in_bytes(view)))
    }

    /// Whether this value is `other` with a few more bytes, which are too few to turn it into a URL or a file.
    fn extends(&self, other: &Self) -> bool {
        self.0.expose().strip_prefix(other.0.expose()).is_some_and(|rest| (1..=4).contains(&rest.len()))
    }

    fn is_in_bytes(&self, bytes: &[u8]) -> bool {
        memmem::find(bytes, self.0.expose()).is_some()
    }

    /// Whether this value occurs in a text or its decoded `views`, other than as a part of `other`. A new password can
    /// be an extension of the old one.
    fn is_outside(&self, other: Option<&Self>, views: &Views<'_>) -> bool {
        let Some(Self(other)) = other.filter(|it| self.is_in_bytes(it.0.expose())) else {
            return self.is_in(views);
        };

        let number = |bytes: &[u8]| memmem::find_iter(bytes, self.0.expose()).count();
        // The text after the old value can complete such an extension, as the `@` of a URL does.
        let is_ambiguous =
            other.expose().strip_prefix(self.0.expose()).is_some_and(|rest| separates(rest.first()));
        views.all().any(|view| {
            let ends = |at: &usize| {
                !(is_ambiguous && view.get(at + other.len()).is_some_and(u8::is_ascii_alphanumeric))
            };
            number(other.expose()) * memmem::find_iter(view, other.expose()).filter(ends).count()
                < number(view)
        })
    }
}

/// Whether `whole` has `part` between separators, and so not as the start of a longer password.
pub(super) fn is_word(part: &[u8], whole: &[u8]) -> bool {
    part.len() <= whole.len()
        && memmem::find_iter(whole, part)
            .any(|at| separates(whole[..at].last()) && separates(whole.get(at + part.len())))
}

/// The value of an entry, if it is a credential that a template can have put into a longer value of a Secret.
fn enclosable(name: &str, views: &Views<'_>) -> Option<Needle> {
    names_credential(name).then(|| Needle::distinctive(&views.plain.to_vec().into())).flatten()
}

fn separates(byte: Option<&u8>) -> bool {
    byte.is_none_or(|it| it.is_ascii_whitespace() || br#""'`:@=;,&/\<>()[]{}"#.contains(it))
}

/// Whether `line` can only be a value, and no assignment, section or comment.
fn is_bare(line: &[u8]) -> bool {
    MIN_BYTES <= line.len()
        && !b"[#;".contains(&line[0])
        && !line.contains(&b' ')
        && Assignment::first(line).is_none_or(Assignment::is_base64)
}

/// Whether `text` is what kubectl prints for a Secret, or for its `data`.
fn is_manifest(text: &[u8]) -> bool {
    let has_kind = text.split(|byte| b"\n,{".contains(byte)).any(|line| {
        let words = line.split(|byte| !byte.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        words.eq([&b"kind"[..], b"Secret"])
    });
    let is_encoded = |value: &&str| {
        STANDARD.decode(value).map(SecretBytes::new).is_ok_and(|it| str::from_utf8(it.expose()).is_ok())
    };
    let data = serde_json::from_slice::<BTreeMap<&str, &str>>(text);
    has_kind
        || text.starts_with(b"map[")
        || data.is_ok_and(|data| !data.is_empty() && data.values().all(is_encoded))
}

impl Hash for Needle {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.expose().hash(hasher);
    }
}

impl fmt::Debug for Needle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Whether `new` has replaced a credential of `old`, the value of `key`, whose copies are not searched for.
pub(crate) fn replaces_weak(key: &str, old: &SecretBytes, new: Option<&SecretBytes>) -> bool {
    let all = |value: &SecretBytes| {
        let accident = credentials::accidental_login(key, value.expose());
        let inner = credentials::within(value.expose()).into_iter().map(|(_, it)| it);
        let inner = inner.filter(|it| Some(it) != accident.as_ref());
        Vec::from_iter(inner.chain(names_credential(key).then(|| value.clone())))
    };
    let kept = new.map(all).unwrap_or_default();
    all(old).iter().any(|it| !it.is_empty() && !kept.contains(it) && Needle::distinctive(it).is_none())
}

/// Whether two versions of a value, such as a URL or a file, have credentials inside them, and the same ones.
pub fn has_same_credentials(old: &SecretBytes, new: &SecretBytes) -> bool {
    let [old, new] = [old, new].map(|it| credentials::within(it.expose()));
    old.iter().any(|it| it.0 != Clue::User) && old == new
}

/// Whether `copy` has `value`: a distinctive one anywhere, and another as the whole of one of its values.
pub(super) fn has(copy: &[(&str, Views<'_>)], value: &SecretBytes) -> bool {
    match Needle::new(value.expose()) {
        Ok(value) => copy.iter().any(|(_, views)| value.is_in(views)),
        Err(_) => copy.iter().any(|(_, views)| views.plain.trim_ascii() == value.expose().trim_ascii()),
    }
}

/// Whether `copy` contains any value of `source`. A short value counts only as the whole of one of its values.
pub(crate) fn has_any(copy: &SecretMap, source: &SecretMap) -> bool {
    let views = Views::of(copy);
    source.values().any(|value| has(&views, value))
}

/// The search of the cluster for copies of a Secret's current and old values.
///
/// It keeps every value that it has seen of a traced Secret until it is dropped, so that a wait still knows the old
/// value after the API server has compacted its history.
#[derive(Default)]
pub struct ValueSearch {
    given: Arc<[Given]>,
    /// The credentials that generators have issued for the traced Secret. Those that it no longer has are old values.
    issued: Vec<SecretMap>,
    /// The secrets, such as revoked passwords, whose presence keeps a text from counting as an old value.
    ignored: Vec<SecretBytes>,
    /// Current values that count as old, because they are about to end.
    ending: Vec<SecretBytes>,
    seen: Mutex<BTreeMap<ObjectKey, Seen>>,
    /// The names of keys that contain a value.
    names: Arc<Mutex<BTreeSet<String>>>,
}

/// The values of one Secret, each with its name.
#[derive(Default)]
struct Seen {
    all: Vec<(String, Needle)>,
    /// The values of the Secret's last version.
    last: Vec<(String, Needle)>,
    moves: Moves,
}

/// An old value from a file.
struct Given {
    value: Value,
    /// The fields of the file that the Secret has since replaced, and that are searched for on their own.
    fields: Mutex<Vec<Needle>>,
    /// Whether any object, container or version of a traced Secret has had it. Only that shows that the file is right.
    was_found: AtomicBool,
}

impl Given {
    fn is_unfound(&self) -> bool {
        !self.was_found.load(Ordering::Relaxed)
    }

    fn note(&self, views: &Views<'_>) {
        if self.is_unfound()
            && (self.value.is_in(views) || self.fields.lock().iter().any(|it| it.is_in(views)))
        {
            self.was_found.store(true, Ordering::Relaxed);
        }
    }
}

impl ValueSearch {
    /// Creates a search that also looks for `old`, the values that a person says the traced Secrets had earlier.
    pub fn new(old: Vec<Value>) -> Self {
        let given = old.into_iter().map(|value| Given {
            value,
            fields: Mutex::default(),
            was_found: AtomicBool::new(false),
        });
        Self { given: given.collect(), ..Self::default() }
    }

    /// Also searches for what generators have `issued` for the traced Secret, or for a deleted one of its name.
    #[must_use]
    pub fn with_issued(self, issued: Vec<SecretMap>) -> Self {
        Self { issued, ..self }
    }

    /// Counts nothing that contains one of these `secrets` as an old value, such as a URL with a revoked password.
    #[must_use]
    pub fn ignoring(self, secrets: Vec<SecretBytes>) -> Self {
        Self { ignored: secrets, ..self }
    }

    /// Takes only these current `secrets` for old ones, to find who would keep them after a change.
    #[must_use]
    pub fn ending(self, secrets: Vec<SecretBytes>) -> Self {
        Self { ending: secrets, ..self }
    }

    /// The issued values that `subject` no longer has. A template can have put an unchanged one under any key.
    fn replaced(&self, subject: &Subject) -> Vec<SecretMap> {
        let mut issued = self.issued.clone();
        if let Some(secret) = subject.secret.as_ref().filter(|_| !issued.is_empty()) {
            let current = Views::of(&secret.data);
            issued.iter_mut().for_each(|values| values.retain(|_, value| !has(&current, value)));
        }
        issued
    }

    pub(crate) fn has_given_value(&self) -> bool {
        !self.given.is_empty()
    }

    /// Whether a person gave a value that has been found nowhere so far.
    pub(crate) fn has_unfound_value(&self) -> bool {
        self.given.iter().any(Given::is_unfound)
    }

    /// Whether the `inputs` of an ExternalSecret's template have an old value that a person gave, and its `output` does
    /// not show it. The Secret may then contain that value in a form that no search finds.
    pub(crate) fn is_hidden(&self, inputs: &SecretMap, output: &SecretMap) -> bool {
        let hidden = self.given.iter().filter(|given| {
            let is_in = |data| Views::of(data).iter().any(|(_, views)| given.value.is_in(views));
            let is_hidden = is_in(inputs) && !is_in(output);
            given.was_found.fetch_or(is_hidden, Ordering::Relaxed);
            is_hidden
        });
        0 < hidden.count()
    }

    /// Hides, in each of the `texts`, the names of keys that contain a value, and the given values themselves. A pod
    /// can still name such a key after it is gone.
    pub(crate) fn conceal<'a>(&self, texts: impl IntoIterator<Item = &'a mut String>) {
        let names = self.names.lock();
        let forms = self.given.iter().flat_map(|it| &it.value.0);
        let forms = forms.filter_map(|it| str::from_utf8(it.0.expose()).ok());
        let mut hidden = Vec::from_iter(names.iter().map(String::as_str).chain(forms));
        hidden.sort_by_key(|it| Reverse(it.len()));
        for text in texts {
            for name in &hidden {
                *text = text.replace(name, HIDDEN);
            }
        }
    }

    /// Marks the given values that `text` contains as found.
    pub(crate) fn note(&self, text: &[u8]) {
        if self.has_unfound_value() {
            let views = Views::new(text);
            self.given.iter().for_each(|it| it.note(&views));
        }
    }

    /// The fields of the given files that `current` has replaced, and whether there are too many to return all.
    fn fields(&self, current: &SecretMap) -> (Vec<Needle>, bool) {
        let mut all =
            self.given.iter().flat_map(|given| given.value.fields(current).map(move |it| (given, it)));
        let mut taken = Vec::new();
        for (given, field) in all.by_ref().take(MAX_LINES) {
            let mut known = given.fields.lock();
            if !known.contains(&field) {
                known.push(field.clone());
            }
            taken.push(field);
        }
        (taken, all.next().is_some())
    }

    /// Returns the *needles* of the Secret `subject`: its current and old values, which other objects are searched for.
    /// The values are remembered, so that later traces of the same wait still know them after a change.
    pub(crate) fn needles(&self, subject: &Subject, table: &ReferenceTable) -> Needles {
        // `given` has the old values that a person gave in files, and `fields` the parts of those files that the Secret
        // has replaced since.
        let (fields, omits_fields) =
            subject.secret.as_ref().map(|it| self.fields(&it.data)).unwrap_or_default();
        let mut needles = Needles {
            given: self.given.clone(),
            names: self.names.clone(),
            omits_fields,
            ..Needles::default()
        };

        // Collect the values of every known version, starting with the present one (`age` 0) if the Secret exists. Then
        // come its earlier versions, kubectl's last-applied annotation, unretired generations and deleted Secrets of
        // this name (`former`), and issued values that it no longer has. `seen` keeps all, and `last` those of `age` 0.
        let applied = subject.secret.as_ref().map(manifests::applied_values).unwrap_or_default();
        let mut seen = self.seen.lock();
        let Seen { all: seen, last, moves } = seen.entry(subject.key.clone()).or_default();
        let versions = subject.secret.iter().chain(&subject.earlier).map(|it| &it.data).chain([&applied]);
        let former =
            subject.secret.iter().flat_map(|it| it.lifetimes.retained.iter().chain(&it.predecessors));
        let replaced = self.replaced(subject);
        let versions = versions.chain(former).chain(&replaced);
        let last_size = last.len();
        let mut known: HashSet<_> = seen.iter().cloned().collect();
        for (age, data) in versions.enumerate() {
            // Note whether a given value was ever in the Secret, so that the report can warn about a wrong file.
            if self.has_unfound_value() {
                needles.note_given(&Views::of(data));
            }
            if age == 0 && !data.is_empty() {
                last.clear();
            }
            let mut values = Vec::new();
            for (key, bytes) in data.iter().filter(|(_, bytes)| !bytes.is_empty()) {
                // A value that is public, short or a plain word would match by chance, so it is not searched for.
                if table.is_public(key) {
                    let has_changed =
                        subject.secret.as_ref().is_some_and(|it| it.data.get(key) != Some(bytes));
                    if has_changed {
                        needles.ignored.insert(key.clone());
                    }
                    continue;
                }

                let is_current = age == 0 && subject.secret.is_some();
                let Some(value) = Needle::distinctive(bytes) else {
                    needles.ignored.insert(key.clone());
                    if is_current {
                        needles.weak.push(bytes.clone());
                    }
                    continue;
                };

                // A credential inside the value, such as the password in a URL, is also searched for alone.
                let parts = value.parts().into_iter().map(|(name, it)| (format!("{key}{PART}{name}"), it));
                for pair in parts.chain([(key.clone(), value)]) {
                    if is_current {
                        needles.current.insert(pair.0.clone(), pair.1.clone());
                    }
                    if age == 0 {
                        last.push(pair.clone());
                    }
                    let has_room = seen.len() < MAX_REMEMBERED + 2 * last.len().max(last_size);
                    if has_room && known.insert(pair.clone()) {
                        seen.push(pair.clone());
                    }
                    values.push(pair);
                }
            }
            moves.note(&needles, data, &values);
        }

        // A value is old if it was seen and is no longer current or ignored, or if a person gave it.
        let old = seen.iter().filter(|(key, value)| {
            needles.current.get(key) != Some(value) && !needles.is_current(key, value)
        });
        let ignored = Vec::from_iter(self.ignored.iter().cloned().map(Needle));
        let old = old.filter(|(_, value)| !ignored.iter().any(|it| it.is_in(&Views::new(value.0.expose()))));
        let old =
            old.filter(|_| self.ending.is_empty()).map(|(key, value)| (Some(key.clone()), value.clone()));
        let given = self.given.iter().flat_map(|it| it.value.0.clone()).chain(fields);
        let given = given.chain(self.ending.iter().filter_map(Needle::distinctive));
        needles.old = old.chain(given.map(|form| (None, form))).collect();
        needles.last.clone_from(last);
        needles.moves.clone_from(moves);

        let retained = subject.secret.iter().flat_map(|it| it.lifetimes.retained.iter().rev());
        let present = subject.secret.as_ref().map(|it| &it.data);
        needles.whole = WholeValues::new(&needles, present, replaced.iter().chain(retained), &self.ending);

        // Record the names of the Secret's own keys that contain a value, so that reports hide them.
        let former = subject.secret.iter().flat_map(|it| &it.predecessors);
        for data in subject.secret.iter().chain(&subject.earlier).map(|it| &it.data).chain(former) {
            needles.search_names(data);
        }
        needles
    }
}

/// The key that `name` stands for, or that has the credential of this name inside it.
fn key_of(name: &str) -> &str {
    name.split_once(PART).map_or(name, |(key, _)| key)
}

/// The name of a key, or of a credential inside it without the number.
fn unnumbered(name: &str) -> &str {
    name.rsplit_once(PART).map_or(name, |(name, _)| name)
}

impl ContentObserver for ValueSearch {
    fn observe(&self, content: &[u8]) {
        self.note(content);
    }
}

#[cfg(test)]
mod tests;
