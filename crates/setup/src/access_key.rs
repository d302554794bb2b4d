//! Recognizes an access key of S3 in a Secret. Pure.

use std::collections::BTreeMap;

use coffer_providers::login::connection_string::{Part, normalized};
use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::choices::Choices;
use crate::names;
use crate::questions::{Flag, Questions};

/// The access key that an application has now.
pub(super) struct AccessKey {
    pub(super) id_key: String,
    pub(super) secret_key: String,
    /// The IAM user, which the key does not show.
    pub(super) user: String,
    pub(super) region: Option<String>,
    /// The URL of another store than AWS.
    pub(super) endpoint: Option<String>,
}

impl AccessKey {
    /// `None` if the Secret has no access key, or if a password in it is meant.
    pub(super) fn find(application: &Application, choices: &Choices) -> Result<Option<Self>, UserError> {
        let values = application.texts();
        let keys = |is_wanted: fn(&str) -> bool| {
            Vec::from_iter(
                values
                    .keys()
                    .copied()
                    .filter(|key| application.names_of(key).iter().any(|name| is_wanted(&normalized(name)))),
            )
        };
        let ids = keys(|name| {
            !name.contains("secret") && (name.ends_with("accesskeyid") || name.ends_with("accesskey"))
        });
        let secrets =
            keys(|name| ["secretaccesskey", "secretkey", "accesssecret"].iter().any(|it| name.ends_with(it)));

        // The secret's name begins as that of its ID does, which sets it apart from an application's own secret key.
        let shared =
            |id: &str, secret: &str| id.chars().zip(secret.chars()).take_while(|(a, b)| a == b).count();
        let pairs = ids.iter().filter_map(|id| {
            Some((*id, *secrets.iter().filter(|it| *it != id).max_by_key(|it| shared(id, it))?))
        });
        let pairs = Vec::from_iter(
            pairs.filter(|(_, secret)| choices.password_key.as_deref().is_none_or(|it| it == *secret)),
        );
        let has_password = values.iter().any(|(key, text)| {
            application.names_of(key).iter().any(|it| names::part(it) == Some(Part::Password))
                || crate::login::password_in(text).is_some()
        });
        let Some((id_key, secret_key)) = pairs.first() else { return Ok(None) };
        if choices.engine.is_some() || has_password && choices.password_key.is_none() {
            return Ok(None);
        }

        let mut questions = Questions::default();
        if 1 < pairs.len() {
            questions.ask(Flag::PasswordKey, pairs.iter().map(|(_, key)| (*key).to_owned()).collect());
        }
        if choices.user.is_none() {
            questions.ask(Flag::User, Vec::new());
        }
        let Some(user) = choices.user.clone().filter(|_| questions.is_empty()) else {
            return Err(questions.into_error(&application.list_keys()));
        };

        let mut settings = BTreeMap::from_iter(values.iter().map(|(key, text)| ((*key).to_owned(), *text)));
        for container in application.containers_reading(secret_key) {
            let is_of_store =
                |name: &str| ["aws", "s3", "minio"].iter().any(|it| normalized(name).contains(it));
            settings.extend(
                application.plain_variables(container).into_iter().filter(|(name, _)| is_of_store(name)),
            );
        }
        let setting = |endings: &[&str], is_valid: fn(&str) -> bool| {
            let mut named =
                settings.iter().filter(|(name, _)| endings.iter().any(|it| normalized(name).ends_with(it)));
            named.find(|(_, text)| is_valid(text)).map(|(_, text)| (*text).to_owned())
        };
        Ok(Some(Self {
            id_key: (*id_key).to_owned(),
            secret_key: (*secret_key).to_owned(),
            user,
            region: setting(&["region"], |it| {
                it.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-')
            }),
            endpoint: setting(&["endpoint", "endpointurl", "endpointurls3"], |it| {
                it.starts_with("http") && !it.contains(['@', '?', '$']) && !it.contains(".amazonaws.com")
            }),
        }))
    }
}
