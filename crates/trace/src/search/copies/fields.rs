//! The fields in which two versions of a file differ, whatever its format. Pure.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_inventory::credentials::assignment::{Assignment, is_template, until};
use coffer_providers::contract::SecretMap;
use coffer_types::SecretBytes;
use memchr::memmem;

/// The bytes that always end a field, even one with punctuation.
const WORD_SEPARATORS: &[u8] = b" \t\r\n\"'<>";
/// The bytes that can either end a field or be part of a password.
const FIELD_SEPARATORS: &[u8] = b"=:,;@&";

fn split<'a>(text: &'a [u8], separators: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    text.split(|byte| separators.contains(byte)).filter(|field| !field.is_empty())
}

/// Returns the words outside PEM blocks. Those are skipped, because other certificates share some of their lines.
fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_inside = false;
    let lines = split(text, b"\n").filter(move |line| {
        let has = |marker: &str| memmem::find(line, marker.as_bytes()).is_some();
        let was_inside = is_inside;
        is_inside = (is_inside || has("-----BEGIN")) && !has("-----END");
        !was_inside && !is_inside
    });
    lines.flat_map(|line| split(line, WORD_SEPARATORS))
}

fn chunks(text: &[u8]) -> BTreeSet<&[u8]> {
    words(text).flat_map(|word| split(word, FIELD_SEPARATORS)).collect()
}

/// Returns the possible values in `text`: each word without a leading `NAME=`, both whole and split at punctuation.
/// Base64 also ends in `=`, but is not taken for a name.
fn values(text: &[u8]) -> BTreeSet<&[u8]> {
    let is_name = |name: &[u8]| {
        let has = |class: fn(&u8) -> bool| name.iter().any(class);
        let is_base64 = name.len() % 4 == 3 && has(u8::is_ascii_lowercase) && has(u8::is_ascii_uppercase);
        name.iter().all(|it| it.is_ascii_alphabetic() || *it == b'_') && !is_base64
            || name.contains(&b'_') && !has(u8::is_ascii_lowercase)
    };
    let assigns = |it: &Assignment<'_>| {
        !it.before.iter().any(|byte| FIELD_SEPARATORS.contains(byte))
            && (!it.may_be_padding() || it.after.is_empty() && is_name(it.before))
    };

    let assigned =
        words(text).map(|word| Assignment::first(word).filter(assigns).map_or(word, |it| it.after));
    assigned.filter(|it| !it.is_empty()).flat_map(|it| split(it, FIELD_SEPARATORS).chain([it])).collect()
}

/// Returns the values in the file `old` that no `current` text has, such as a replaced password. The result is empty
/// unless one of those texts is a later version of `old`, which means that they share a third of their fields.
pub(super) fn replaced<'a>(old: &'a [u8], current: &[&[u8]]) -> Vec<&'a [u8]> {
    let before = chunks(old);
    let is_version = |text: &&[u8]| {
        let after = chunks(text);
        before.len().max(after.len()) <= 3 * before.intersection(&after).count()
    };
    if !current.iter().any(is_version) {
        return Vec::new();
    }

    let mut kept = BTreeSet::from_iter(current.iter().flat_map(|text| values(text)));
    // A name that had no value looks like base64.
    for word in current.iter().flat_map(|text| words(text)) {
        kept.extend(
            Assignment::first(word).into_iter().flat_map(|it| [it.before, &word[..=it.before.len()]]),
        );
    }

    // On one line, as in JSON, the padding of a key can split the end of its PEM block from it.
    let is_armour = |value: &[u8]| {
        memmem::find(value, b"-----").is_some() && current.iter().any(|it| memmem::find(it, value).is_some())
    };
    values(old).into_iter().filter(|value| !kept.contains(value) && !is_armour(value)).collect()
}

/// The values that `old` assigns to the keys of `current`, as a `.env` file or an object does, and that those lack.
pub(super) fn assigned<'a>(old: &'a [u8], current: &'a SecretMap) -> impl Iterator<Item = SecretBytes> + 'a {
    Assignment::all(old).flat_map(move |it| match it.name().and_then(|name| current.get(name)) {
        Some(now) => changed(it, now.expose()),
        None => Vec::new(),
    })
}

/// Returns the forms that the value of `assignment` can stand for, or none if the current value `now` still has it.
fn changed(assignment: Assignment<'_>, now: &[u8]) -> Vec<SecretBytes> {
    let (written, value) = assignment.value(|rest| {
        let line = until(rest, b"\n");
        let line = line[..memmem::find(line, b" #").unwrap_or(line.len())].trim_ascii();
        line.strip_suffix(b",").unwrap_or(line)
    });

    let is_kept = |form: &SecretBytes| is_item(form.expose().trim_ascii(), now);
    let decoded = STANDARD.decode(&value).ok().map(SecretBytes::new);
    let mut forms = Vec::from_iter([written.to_vec().into(), value].into_iter().chain(decoded));
    if is_template(written) || forms.iter().any(is_kept) || runs_on(assignment, written, now) {
        return Vec::new();
    }

    // Other assignments can follow on the same line.
    let first: SecretBytes = until(written, b",}").to_vec().into();
    let is_followed = !assignment.is_quoted() && first.len() < written.len();
    if is_followed && !is_kept(&first) {
        forms.push(first);
    }
    forms.dedup();
    forms
}

/// Whether an assignment in a file still has the current value `now`: `written`, the rest of its line, is `now` and
/// then only separators or further assignments.
fn runs_on(assignment: Assignment<'_>, written: &[u8], now: &[u8]) -> bool {
    let ends = |byte: &u8| b",};& \t".contains(byte);
    let Some(rest) = written.strip_prefix(now.trim_ascii()) else { return false };
    let is_next = |it: Assignment<'_>| it.sign == assignment.sign && !it.may_be_padding();
    !assignment.is_quoted()
        && rest.first().is_some_and(ends)
        && (rest.iter().all(ends) || Assignment::first(rest).is_some_and(is_next))
}

/// Whether `list` is `item` or has it between separators. A new password can start with the old one.
fn is_item(item: &[u8], list: &[u8]) -> bool {
    let separates = |byte: Option<&u8>| byte.is_none_or(|it| it.is_ascii_whitespace() || b",;".contains(it));
    memmem::find_iter(list, item)
        .any(|at| separates(list[..at].last()) && separates(list.get(at + item.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_can_name_the_keys_of_the_secret() {
        let current = [("USER", "app"), ("PW", "new-one"), ("HOSTS", "a,b"), ("CERT", "x\ny")];
        let current = SecretMap::from_iter(current.map(|(key, it)| (key.into(), it.to_owned().into())));
        for (old, expected) in [
            ("USER=app\nexport PW='one'\nOTHER=x", &["one"][..]),
            (r#"{"data":{"USER":"app","PW":"one"}}"#, &["one"]),
            ("{'PW': 'one'}", &["one"]),
            ("PW=\"o,n{e}\"", &["o,n{e}"]),
            ("PW=o,ne # until May", &["o,ne", "o"]),
            ("PW=new", &["new"]),
            (r#"{"CERT":"x\ny","PW":"o\"ne"}"#, &[r#"o\"ne"#, "o\"ne"]),
            ("USER: YXBw\nPW: b25l", &["b25l", "one"]),
            ("PW=${OTHER}\nHOSTS=a", &[]),
            (r#"{"PW":"one","USER":app,"db":"x"}"#, &["one"]),
            ("PW='one' HOSTS=a,b port=5432", &["one"]),
            ("PW='one';USER=app;", &["one"]),
            ("HOSTS=a;pw=one", &["a;pw=one"]),
            ("USER=app b25lcw==", &["app b25lcw=="]),
            ("USER=app ann:one", &["app ann:one"]),
        ] {
            let found = assigned(old.as_bytes(), &current)
                .map(|it| String::from_utf8_lossy(it.expose()).into_owned());
            assert_eq!(Vec::from_iter(found), expected, "{old}");
        }
    }

    #[test]
    fn only_the_changed_fields_of_a_related_text_are_returned() {
        for (old, new, expected) in [
            ("HOST=db\nDB_PW=one\nDEBUG=no", "HOST=db\nDB_PW=two\nDEBUG=no", &["one"][..]),
            ("\"a\" \"one\"\n\"b\" \"same\"", "\"a\" \"two\"\n\"b\" \"same\"", &["one"]),
            ("PW=o;ne", "PW=two", &["ne", "o", "o;ne"]),
            ("PW=one", "two", &[]),
            ("seed: b25lcw==", "seed: dHdvcw==", &["b25lcw", "b25lcw=="]),
            ("A=a\nSMTP_PW=\nDB_PASS=\"one\"", "A=a\nSMTP_PW=x\nDB_PASS=two", &["one"]),
            ("seed: JBSW====", "seed: PXPJ====", &["JBSW", "JBSW===="]),
            ("seed: s3cret=", "seed: other", &["s3cret", "s3cret="]),
            ("seed: QUJDREVGRwo=", "seed: other", &["QUJDREVGRwo", "QUJDREVGRwo="]),
            ("smtp.pw=\ndb.pw=one", "smtp.pw=x\ndb.pw=two", &["one"]),
            ("one@host", "two@host", &["one", "one@host"]),
            ("A=a\nB=b\nLEVEL=info", "A=a\nB=b", &["info"]),
            ("postgres://app:one@db.example:5432/app", "postgres", &[]),
            ("PW=one\n-----BEGIN X-----\nx\n-----END X-----", "PW=two", &["one"]),
            ("-----BEGIN X-----\none\n-----END X-----", "-----BEGIN X-----\ntwo\n-----END X-----", &[]),
        ] {
            let expected = Vec::from_iter(expected.iter().map(|it| it.as_bytes()));
            assert_eq!(replaced(old.as_bytes(), &[new.as_bytes()]), expected, "{old}");
        }
    }
}
