//! Turns each key that has a part of the login into a template. Pure.
//!
//! The text around the login goes into a manifest, so it is accepted only where it is understood and is no secret.
//!
//! A key can have the login by itself, or in a URL, a JDBC URL, a line of `.pgpass`, or a string for libpq, .NET or
//! Go's MySQL driver.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use coffer_providers::login::connection_string::{ConnectionString, Escaping, Field, Part, normalized};
use coffer_providers::login::words::mentions_password;
use coffer_types::user_error::UserError;
use percent_encoding::percent_decode_str;

use crate::application::Application;

use crate::login::Login;
use crate::names::{self, Family};

/// The length from which a value is unlikely to occur inside another one by chance.
const MIN_DISTINCTIVE: usize = 8;
/// The length from which a parameter with digits is taken for a token, whatever its name.
const MIN_TOKEN: usize = 20;
/// The key that `coffer setup` adds to the Secret for the user name, if that changes with each rotation and no key has
/// it.
pub(super) const NAME_KEY: &str = "username";

/// Builds the templates for the keys of an application's Secret that contain its login.
pub(super) struct TemplateBuilder<'a> {
    pub(super) application: &'a Application,
    pub(super) login: &'a Login,
    /// Whether the user name changes with the password.
    pub(super) changes_name: bool,
    /// The prefix of the generator's outputs in a template, or "".
    pub(super) prefix: &'a str,
    /// The keys that the user has excluded.
    pub(super) kept_keys: &'a [String],
}

#[derive(Default)]
pub(super) struct Templates {
    pub(super) by_key: BTreeMap<String, String>,
    /// The keys that have the password too, but whose names show that they are for another account or service.
    pub(super) others_with_password: Vec<String>,
    /// Whether [`NAME_KEY`] is new in the Secret.
    pub(super) adds_name: bool,
}

impl TemplateBuilder<'_> {
    /// Builds a template for each key that a rotation changes. Fails for a key that contains the password, but whose
    /// template would have to print another secret.
    pub(super) fn templates(&self) -> Result<Templates, UserError> {
        let mut templates = Templates::default();
        let mut has_name = false;

        for (key, text) in self.application.texts() {
            if self.kept_keys.iter().any(|it| it == key) {
                continue;
            }
            let is_equal_by_chance = text == self.login.password && self.is_for_another_password(key);
            if is_equal_by_chance || self.is_foreign(key, text) {
                if is_equal_by_chance || self.contains_password(text) {
                    templates.others_with_password.push(key.to_owned());
                }
                continue;
            }

            if let Some(template) = self.template(key, text)? {
                has_name |= template.contains(&format!(".{}username", self.prefix));
                templates.by_key.insert(key.to_owned(), template);
            }
        }

        if self.changes_name && !has_name && !self.application.secret.data.contains_key(NAME_KEY) {
            templates.by_key.insert(NAME_KEY.to_owned(), self.action("username", ""));
            templates.adds_name = true;
        }
        Ok(templates)
    }

    /// Whether `key` is for another account or service. A connection string shows that better than its name does.
    fn is_foreign(&self, key: &str, text: &str) -> bool {
        let family = Family::of(self.login.engine);
        let has_foreign_name = family.is_foreign(key) && key != self.login.password_key;
        let Some(found) = ConnectionString::parse(text) else { return has_foreign_name };
        let first_label = |host: &str| {
            if host.parse::<std::net::IpAddr>().is_ok() {
                host
            } else {
                host.split('.').next().unwrap_or_default()
            }
            .to_owned()
        };
        let is_same_server =
            found.value(Part::Host).is_some_and(|it| first_label(&it) == first_label(&self.login.host));
        !family.fits(&found) || has_foreign_name && !is_same_server
    }

    /// Builds the template for one key, or returns `None` if its value has nothing that a rotation changes.
    fn template(&self, key: &str, text: &str) -> Result<Option<String>, UserError> {
        let Login { user, password, password_key, .. } = self.login;
        if let Some(found) = ConnectionString::parse(text) {
            return self.connection_template(key, text, &found);
        }

        // The user, the database and even the password are often the same word, so the names decide.
        let parts = Vec::from_iter(self.application.names_of(key).iter().filter_map(|it| names::part(it)));
        let is_named_otherwise = !parts.is_empty() && !parts.contains(&Part::Password);
        let is_password = parts.contains(&Part::Password) || is_distinctive(password) && !is_named_otherwise;

        if text == password && (key == password_key || is_password) {
            Ok(Some(self.action("password", "")))
        } else if text == user && self.is_for_database_user(key) {
            Ok(self.changes_name.then(|| self.action("username", "")))
        } else if text != password && self.contains_password(text) {
            Err(self.mixed(key, "text that is no connection string, and may be secret"))
        } else {
            Ok(None)
        }
    }

    /// Whether the names of `key` say that it has another secret than this login's, as `MAIL_PASSWORD` and
    /// `API_TOKEN` do. People reuse passwords, and a new one would lock the application out of that other service.
    fn is_for_another_password(&self, key: &str) -> bool {
        let Login { password_key, user, database, .. } = self.login;
        let family = Family::of(self.login.engine);
        let own_stems = self.stems(password_key, Part::Password);
        let is_own = |stem: &String| {
            let is_account = [user, database].iter().any(|name| normalized(name) == *stem);
            stem.is_empty() || family.is_in(stem) || is_account || own_stems.contains(stem)
        };

        let all_names = self.application.names_of(key);
        let names_secret = |name: &String| names::has_secret_word(name) && !family.is_in(name);
        key != password_key
            && all_names.iter().any(names_secret)
            && !self.stems(key, Part::Password).iter().any(is_own)
    }

    /// Returns what precedes the word for `part` in `key` and in the variables that get it, such as `db` for `DB_USER`.
    fn stems(&self, key: &str, part: Part) -> Vec<String> {
        self.application.names_of(key).iter().filter_map(|name| names::stem(name, part)).collect()
    }

    /// Whether `key` is for the user of this login. Another service's user, as in `MAIL_USERNAME`, can have the same name.
    fn is_for_database_user(&self, key: &str) -> bool {
        let texts = self.application.texts();

        self.stems(key, Part::User).iter().any(|stem| {
            // `APP_USER` belongs to the password in `APP_PASSWORD`, if the Secret has that key.
            let partners = Vec::from_iter(
                texts.iter().filter(|(other, _)| self.stems(other, Part::Password).contains(stem)),
            );
            if partners.is_empty() {
                stem.is_empty() || names::mentions_database(stem)
            } else {
                partners.iter().any(|(partner, text)| {
                    **text == self.login.password && !self.is_for_another_password(partner)
                })
            }
        })
    }

    /// Builds the template for a connection string, or returns `None` if it does not have this login.
    fn connection_template(
        &self,
        key: &str,
        text: &str,
        found: &ConnectionString<'_>,
    ) -> Result<Option<String>, UserError> {
        let Login { user, password, .. } = self.login;
        let is_default_user = |field: &Field<'_>| user.is_empty() && field.is("default");
        let is_other =
            |part, value| found.field(part).is_some_and(|field| !field.is(value) && !is_default_user(field));
        if is_other(Part::User, user) && key == self.login.password_key {
            return Err(UserError::usage(format!("the key {key} logs in as another user than --user names")));
        }
        if is_other(Part::User, user) || is_other(Part::Password, password) {
            return Ok(None);
        }

        let is_replaced = |field: &&Field<'_>| match field.part {
            Some(Part::Password) => field.is(password),
            Some(Part::User) => self.changes_name && field.is(user),
            _ => false,
        };
        if !found.fields.iter().any(|it| is_replaced(&it)) {
            return Ok(None);
        }
        if let Some(field) = found.fields.iter().find(|it| !is_replaced(it) && self.may_be_secret(it)) {
            return Err(self.mixed(key, &format!("another secret, in its parameter {}", field.name)));
        }

        let mut template = String::new();
        let mut end = 0;
        for field in found.fields.iter().filter(is_replaced) {
            template += &literal(&text[end..field.span.start]);
            template += &self.replacement(field);
            end = field.span.end;
        }
        // A password file can have further lines appended, so its line keeps its end.
        let has_line_end =
            key.contains("pgpass") && self.application.secret.data[key].expose().ends_with(b"\n");
        Ok(Some(template + &literal(&text[end..]) + if has_line_end { "\n" } else { "" }))
    }

    fn replacement(&self, field: &Field<'_>) -> String {
        let is_user = field.part == Some(Part::User);
        let filters = match field.escaping {
            // `urlquery` writes a blank as a plus sign, which only a query would decode.
            Escaping::Url if is_user && self.login.user.contains(' ') => r#" | urlquery | replace "+" "%20""#,
            Escaping::Url => " | urlquery",
            Escaping::Backslash if is_user && self.login.user.contains(['\\', '\'']) => {
                r#" | replace "\\" "\\\\" | replace "'" "\\'""#
            }
            Escaping::Backslash | Escaping::None => "",
        };
        self.action(if is_user { "username" } else { "password" }, filters)
    }

    pub(super) fn action(&self, output: &str, filters: &str) -> String {
        format!("{{{{ .{}{output}{filters} }}}}", self.prefix)
    }

    /// Whether a parameter that would be printed may have a secret, by its name, its form or another key's value.
    fn may_be_secret(&self, field: &Field<'_>) -> bool {
        if field.part.is_some_and(|it| it != Part::Password) {
            return false;
        }
        let value = field.value();
        let is_switch =
            ["", "true", "false", "on", "off", "0", "1"].contains(&value.to_ascii_lowercase().as_str());
        let is_path = ["/", "file:", "classpath:"].iter().any(|start| value.starts_with(start));
        if is_switch || is_path && !mentions_password(field.name) {
            return false;
        }

        let looks_like_token = MIN_TOKEN <= value.len()
            && value.contains(|it: char| it.is_ascii_digit())
            && !value.contains([' ', '_', ',']);
        let mut secrets = self.application.texts().into_iter().filter(|(key, _)| names::mentions_secret(key));
        let has_other_secret = secrets.any(|(_, secret)| is_distinctive(secret) && value.contains(secret));
        names::mentions_secret(field.name) || looks_like_token || has_other_secret
    }

    /// Whether `text` has the password as it is, percent-encoded, or in base64.
    pub(super) fn contains_password(&self, text: &str) -> bool {
        let Login { password, user, database, host, .. } = self.login;
        if !is_distinctive(password) || [user, database, host].iter().any(|it| it.contains(password.as_str()))
        {
            return false;
        }
        text.contains(password.as_str())
            || percent_decode_str(text).decode_utf8_lossy().contains(password.as_str())
            || text.contains(&STANDARD_NO_PAD.encode(password))
    }

    fn mixed(&self, key: &str, other: &str) -> UserError {
        let secret = self.application.name();
        UserError::problem(format!("the key {key} of Secret {secret} mixes the login with {other}")).next(format!(
            "give the password a key of its own; or add --keep-key {key}, and write that key's template yourself"
        ))
    }
}

fn is_distinctive(value: &str) -> bool {
    MIN_DISTINCTIVE <= value.len()
}

/// Escapes `text` so that a template outputs it unchanged. A final brace is escaped too, because it would join the
/// delimiter of a following action.
pub(super) fn literal(text: &str) -> String {
    match text.strip_suffix('{') {
        Some(start) => literal(start) + r#"{{ "{" }}"#,
        None => text.replace("{{", r#"{{ "{{" }}"#),
    }
}
