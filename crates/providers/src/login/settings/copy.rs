//! Reads and changes the settings of a PostgreSQL login, within the transaction that enables it.
//!
//! The application chooses the values, so none is set in the administrator's session. A value can be confidential, so
//! neither it nor the server's message, which may quote it, appears in a warning.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::{Copied, Key, Login, Settings, plan};
use crate::contract::ProviderError;
use crate::login::postgresql::{Failure, Postgresql};
use crate::login::sql::Grant;

/// The most PostgreSQL settings, of the role and both logins together, for which Coffer copies any to a new login. More
/// could exceed a connection's limits, and so block an emergency rotation.
const MAX_SETTINGS: usize = 300;
const MAX_BYTES: usize = 100_000;
/// How many settings a warning names.
const MAX_NAMED: usize = 8;

const INSUFFICIENT_PRIVILEGE: &str = "42501";
const INVALID_PARAMETER_VALUE: &str = "22023";

/// The parameter that makes a session act as another role.
const ROLE: &str = "role";
/// The parameters whose value is a list of names. The server quotes each item, so one literal would become one
/// item.
const LISTS_OF_NAMES: [&str; 2] = ["search_path", "temp_tablespaces"];
const LISTS_OF_FILES: [&str; 2] = ["local_preload_libraries", "session_preload_libraries"];

/// The result of copying PostgreSQL settings to a new login.
pub(in crate::login) struct Report {
    /// The settings that Coffer has copied, which the login's mark records.
    pub(in crate::login) copied: Vec<Copied>,
    pub(in crate::login) warnings: Vec<String>,
}

/// Copies the settings of the role and of the replaced login to a new PostgreSQL login, which inherits none. What the
/// server rejects becomes a warning, because it must not withhold a rotation.
pub(in crate::login) async fn copy(
    server: &mut Postgresql,
    grant: &Grant<'_>,
) -> Result<Report, ProviderError> {
    let why = match is_within_limits(server, grant).await {
        Ok(true) => return copy_each(server, grant).await,
        Ok(false) => format!(
            "the role and its logins have more than {MAX_SETTINGS} settings or {MAX_BYTES} bytes of them. \
             Reset some, and rotate again"
        ),
        Err(Failure::Rejected(code)) => {
            format!("the administrator cannot read pg_db_role_setting (SQLSTATE {code})")
        }
        Err(Failure::Other(error)) => return Err(error),
    };
    let warning = format!("no setting was copied to the login {:?}, because {why}", grant.username);
    Ok(Report { copied: grant.copied.to_vec(), warnings: vec![warning] })
}

async fn is_within_limits(server: &mut Postgresql, grant: &Grant<'_>) -> Result<bool, Failure> {
    let names = [grant.role, grant.username, grant.predecessor].map(escape_literal).join(", ");
    let query = format!(
        "SELECT count(*) <= {MAX_SETTINGS} AND coalesce(sum(octet_length(entry)), 0) <= {MAX_BYTES} \
         FROM pg_roles r JOIN pg_db_role_setting s ON s.setrole = r.oid, unnest(s.setconfig) entry \
         WHERE r.rolname IN ({names})"
    );
    Ok(server.attempt(&query).await? == [["t"]])
}

async fn copy_each(server: &mut Postgresql, grant: &Grant<'_>) -> Result<Report, ProviderError> {
    let role = read_role(server, grant).await?;
    let login = Login { settings: read_login(server, grant.username).await?, copied: grant.copied };
    let predecessor =
        Login { settings: read_login(server, grant.predecessor).await?, copied: grant.predecessor_copied };
    let plan = plan(&role, &login, &predecessor);

    let mut rejected = BTreeMap::<String, Vec<Key>>::new();
    for (key, value) in &plan.changes {
        let result = match statement(grant.username, key, value.as_deref()) {
            Some(statement) => server.attempt(&statement).await,
            None => Err(Failure::Rejected(INVALID_PARAMETER_VALUE.to_owned())),
        };
        match result {
            Ok(_) => {}
            Err(Failure::Rejected(code)) => rejected.entry(code).or_default().push(key.clone()),
            Err(Failure::Other(error)) => return Err(error),
        }
    }

    let mut warnings = Vec::from_iter(rejected.iter().map(|(code, keys)| rejection(grant, code, keys)));
    if !plan.conflicts.is_empty() {
        warnings.push(format!(
            "the login {:?} differs from its role or its predecessor, because somebody has made these settings \
             on it: {}. Give both logins the same values, or reset them",
            grant.username,
            list(&plan.conflicts)
        ));
    }

    let after = read_login(server, grant.username).await?;
    Ok(Report { copied: plan.record(&login, &after), warnings })
}

fn rejection(grant: &Grant<'_>, code: &str, keys: &[Key]) -> String {
    let (why, advice) = match code {
        INSUFFICIENT_PRIVILEGE => (
            "the administrator may not set",
            "Grant it SET ON PARAMETER and rotate again, or set them on both logins as a superuser",
        ),
        _ => ("the server has rejected", "Correct or reset them, and rotate again"),
    };
    format!(
        "the login {:?} differs from its role or its predecessor, because {why} these settings: {} \
         (SQLSTATE {code}). {advice}",
        grant.username,
        list(keys)
    )
}

fn list(keys: &[Key]) -> String {
    let named = Vec::from_iter(keys.iter().take(MAX_NAMED).map(Key::to_string)).join(", ");
    match keys.len().saturating_sub(MAX_NAMED) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

/// The settings of the role `name`, which are empty if it does not exist.
async fn read(server: &mut Postgresql, name: &str) -> Result<Settings, ProviderError> {
    let name = escape_literal(name);
    let query = format!(
        "SELECT split_part(entry, '=', 1), d.datname, substr(entry, strpos(entry, '=') + 1) \
         FROM pg_roles r JOIN pg_db_role_setting s ON s.setrole = r.oid \
         LEFT JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) entry WHERE r.rolname = {name} \
         UNION ALL SELECT NULL, NULL, rolconnlimit::text FROM pg_roles WHERE rolname = {name} AND rolconnlimit >= 0"
    );
    let rows = server.rows(&query).await?.into_iter().filter_map(|row| <[String; 3]>::try_from(row).ok());
    let setting = |[name, database, value]: [String; 3]| match name.is_empty() {
        true => (Key::ConnectionLimit, value),
        false => (Key::Parameter { name, database: Some(database).filter(|it| !it.is_empty()) }, value),
    };
    Ok(rows.map(setting).collect())
}

/// Reads the settings of a PostgreSQL login, without the parameter `role`. Coffer sets that one whenever it enables the
/// login, and so does not copy it.
async fn read_login(server: &mut Postgresql, name: &str) -> Result<Settings, ProviderError> {
    let mut settings = read(server, name).await?;
    settings.remove(&Key::Parameter { name: ROLE.to_owned(), database: None });
    Ok(settings)
}

/// Reads the settings to copy from the role to its login. A parameter `role` is left out if the login may not act as
/// the role that it names, because the login would then act as itself and own its tables.
async fn read_role(server: &mut Postgresql, grant: &Grant<'_>) -> Result<Settings, ProviderError> {
    let mut settings = Settings::new();
    for (key, value) in read(server, grant.role).await? {
        let names_role = matches!(&key, Key::Parameter { name, .. } if name == ROLE);
        if !names_role || can_act_as(server, grant.username, &value).await? {
            settings.insert(key, value);
        }
    }
    Ok(settings)
}

async fn can_act_as(server: &mut Postgresql, login: &str, role: &str) -> Result<bool, ProviderError> {
    let query = format!(
        "SELECT pg_has_role({}, oid, CASE WHEN current_setting('server_version_num')::int < 160000 \
         THEN 'MEMBER' ELSE 'SET' END) FROM pg_roles WHERE rolname = {}",
        escape_literal(login),
        escape_literal(role)
    );
    Ok(server.rows(&query).await? == [["t"]])
}

/// Returns the statement that sets `key`, or resets it if there is no `value`. `None` if SQL cannot express the
/// value.
fn statement(login: &str, key: &Key, value: Option<&str>) -> Option<String> {
    let login = escape_identifier(login);
    let Key::Parameter { name, database } = key else {
        let limit = value.unwrap_or("-1").parse::<i32>().ok()?;
        return Some(format!("ALTER ROLE {login} CONNECTION LIMIT {limit}"));
    };

    let scope = database.as_deref().map(|it| format!(" IN DATABASE {}", escape_identifier(it)));
    // The server would cut one identifier to 63 bytes.
    let parameter = Vec::from_iter(name.split('.').map(escape_identifier)).join(".");
    let action = match value {
        Some(value) => {
            let literals = Vec::from_iter(items(name, value)?.iter().map(|it| escape_literal(it)));
            format!("SET {parameter} = {}", literals.join(", "))
        }
        None => format!("RESET {parameter}"),
    };
    Some(format!("ALTER ROLE {login}{} {action}", scope.unwrap_or_default()))
}

/// The arguments of `SET` that give the parameter `name` the stored `value`.
fn items(name: &str, value: &str) -> Option<Vec<String>> {
    let has_names = LISTS_OF_NAMES.contains(&name);
    if !has_names && !LISTS_OF_FILES.contains(&name) {
        return Some(vec![value.to_owned()]);
    }
    // `SET` needs an item. An empty name is ignored, but an empty file name fails each login.
    if value.trim_ascii().is_empty() {
        return has_names.then(|| vec![String::new()]);
    }

    let mut is_quoted = false;
    let is_separator = |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    let unquote = |item: &str| match item.strip_prefix('"') {
        Some(rest) => rest.strip_suffix('"').map(|it| it.replace("\"\"", "\"")),
        // `SET ... FROM CURRENT` stores a list as it was typed.
        None if has_names => Some(item.to_ascii_lowercase()),
        None => Some(item.to_owned()),
    };
    value.split(is_separator).map(str::trim_ascii).map(unquote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lists_that_the_server_quotes_are_split() {
        let cases: [(&str, &str, Option<&[&str]>); 8] = [
            ("DateStyle", "ISO, DMY", Some(&["ISO, DMY"])),
            ("search_path", r#""$user", "My, ""x""", public"#, Some(&["$user", r#"My, "x""#, "public"])),
            ("search_path", "One,two", Some(&["one", "two"])),
            ("search_path", r#""""#, Some(&[""])),
            ("search_path", "", Some(&[""])),
            ("search_path", r#""open"#, None),
            ("session_preload_libraries", r#"One, "$libdir/two""#, Some(&["One", "$libdir/two"])),
            ("session_preload_libraries", "", None),
        ];
        for (name, value, expected) in cases {
            let expected = expected.map(|items| Vec::from_iter(items.iter().copied().map(str::to_owned)));
            assert_eq!(items(name, value), expected, "{name} = {value}");
        }
    }
}
