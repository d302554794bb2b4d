//! Finds the fields of a connection string, each with its position, so that a template can replace it. Pure.
//!
//! It knows URLs, JDBC URLs, the strings of Go's MySQL driver, the `name=value` lists of libpq and .NET, and a line of
//! libpq's password file. `coffer setup`, the takeover of a Secret and the search for holders all use it, so that they
//! agree on where a password is.

#![expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]

use std::ops::Range;

use percent_encoding::percent_decode_str;

/// For each part of a login, the words that name it.
pub const PART_NAMES: [(Part, &[&str]); 6] = [
    (Part::Host, &["host", "hostname", "server", "addr"]),
    (Part::Port, &["port", "portnumber"]),
    (Part::Database, &["database", "databasename", "dbname", "db"]),
    (Part::User, &["user", "username", "userid", "uid"]),
    (Part::Password, &super::words::PASSWORD),
    (Part::TlsMode, &["sslmode"]),
];

/// A part of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Host,
    Port,
    Database,
    User,
    Password,
    TlsMode,
}

impl Part {
    /// Returns the part that `name` means without any prefix, such as `User` for `user` and `User Id`.
    pub fn named(name: &str) -> Option<Self> {
        let name = normalized(name);
        PART_NAMES.iter().find(|(_, words)| words.contains(&name.as_str())).map(|(part, _)| *part)
    }
}

/// Reduces `name` to its letters and digits in lower case, so that `DB_USER`, `db-user` and `dbUser` are equal.
pub fn normalized(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect()
}

/// The protocol that a connection string is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Postgresql,
    Mysql,
    Redis,
}

impl Protocol {
    /// Returns the protocol that a URL's scheme names. A scheme can also name a driver, a mode or a use, as in
    /// `postgresql+asyncpg`, `jdbc:mysql:replication` and Celery's `db+postgresql`.
    pub fn of_scheme(scheme: &str) -> Option<Self> {
        let mut words =
            scheme.split(['+', ':']).skip_while(|it| ["jdbc", "r2dbc", "db", "sqla"].contains(it));
        match words.next()? {
            "postgres" | "postgresql" | "postgis" | "pgsql" => Some(Self::Postgresql),
            "mysql" | "mysql2" | "mariadb" => Some(Self::Mysql),
            "redis" | "rediss" | "valkey" | "valkeys" => Some(Self::Redis),
            _ => None,
        }
    }
}

/// A parsed connection string of a database driver.
pub struct ConnectionString<'a> {
    /// `None` for a list of `name=value`, which does not show it.
    pub protocol: Option<Protocol>,
    /// The fields in the order in which they appear in the string.
    pub fields: Vec<Field<'a>>,
}

pub struct Field<'a> {
    /// The name of a parameter, or "" for a field that its position identifies.
    pub name: &'a str,
    pub part: Option<Part>,
    /// The value as it is written, without quotes.
    pub text: &'a str,
    /// Where `text` is in the whole string.
    pub span: Range<usize>,
    pub escaping: Escaping,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Escaping {
    None,
    /// Percent-encoding.
    Url,
    /// A backslash protects the next character.
    Backslash,
}

impl Field<'_> {
    /// Returns the field's value with its escaping decoded.
    pub fn value(&self) -> String {
        match self.escaping {
            Escaping::None => self.text.to_owned(),
            Escaping::Url => percent_decode_str(self.text).decode_utf8_lossy().into_owned(),
            Escaping::Backslash => {
                let pieces = self.text.split(r"\\").map(|piece| piece.replace('\\', ""));
                Vec::from_iter(pieces).join(r"\")
            }
        }
    }

    /// Whether any driver would read the field as `value`. Some decode nothing, and some decode a plus sign as a space.
    pub fn is(&self, value: &str) -> bool {
        let with_blanks = self.text.replace('+', " ");
        self.text == value
            || self.value() == value
            || self.escaping == Escaping::Url && percent_decode_str(&with_blanks).decode_utf8_lossy() == value
    }
}

impl<'a> ConnectionString<'a> {
    /// Parses `text`. Returns `None` if it is not a connection string of a [`Protocol`], or not fully understood.
    pub fn parse(text: &'a str) -> Option<Self> {
        let line = text.trim();
        if line.contains('\n') {
            return None;
        }

        let mut parser = Parser { whole: text, fields: Vec::new() };
        let is_scheme = |it: &str| it.chars().all(|it| it.is_ascii_alphanumeric() || "+:".contains(it));
        let protocol = if let Some((scheme, rest)) = line.split_once("://").filter(|(it, _)| is_scheme(it)) {
            parser.url(rest)?;
            Some(Protocol::of_scheme(scheme)?)
        } else if let Some((login, rest)) = line.rsplit_once("@tcp(") {
            parser.go_mysql(login, rest)?;
            Some(Protocol::Mysql)
        } else if parser.password_file(line).is_some() {
            Some(Protocol::Postgresql)
        } else {
            parser.list(line)?;
            None
        };

        let found = Self { protocol, fields: parser.fields };
        // A password file need not name a host.
        (found.protocol.is_some() || found.field(Part::Host).is_some()).then_some(found)
    }

    /// Returns the first non-empty field that holds `part`.
    pub fn field(&self, part: Part) -> Option<&Field<'a>> {
        self.fields.iter().find(|it| it.part == Some(part) && !it.text.is_empty())
    }

    /// Returns the decoded value of that field.
    pub fn value(&self, part: Part) -> Option<String> {
        self.field(part).map(Field::value)
    }
}

/// Whether `text` looks like a connection string or a configuration file, even one that cannot be parsed.
pub fn resembles_connection_string(text: &str) -> bool {
    let compact = text.to_ascii_lowercase().replace(' ', "");
    ["://", "jdbc:", "@tcp(", "@unix(", "password=", "pwd=", "\n"].iter().any(|it| compact.contains(it))
        || ConnectionString::parse(text).is_some()
}

struct Parser<'a> {
    whole: &'a str,
    fields: Vec<Field<'a>>,
}

impl<'a> Parser<'a> {
    /// Adds a field. `text` must be a slice of the whole string, because its address gives the field's span.
    fn push(&mut self, name: &'a str, part: Option<Part>, text: &'a str, escaping: Escaping) {
        let start = text.as_ptr().addr() - self.whole.as_ptr().addr();
        self.fields.push(Field { name, part, text, span: start..start + text.len(), escaping });
    }

    /// Parses `USER:PASSWORD@HOST:PORT/DATABASE?PARAMETERS`, of which only the host is required.
    fn url(&mut self, text: &'a str) -> Option<()> {
        // A parameter can contain an `@`, and so can a password that nobody has escaped.
        let before_query = text.split('?').next()?;
        let rest = match before_query.rfind('@') {
            Some(end) => {
                self.login(&text[..end], Escaping::Url);
                &text[end + 1..]
            }
            None => text,
        };

        let (address, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        self.address(address)?;
        self.path(path)
    }

    /// Parses `USER:PASSWORD@tcp(HOST:PORT)/DATABASE?PARAMETERS`, given what is before and after `@tcp(`.
    fn go_mysql(&mut self, login: &'a str, rest: &'a str) -> Option<()> {
        self.login(login, Escaping::None);
        let (address, path) = rest.split_once(')')?;
        self.address(address)?;
        self.path(path)
    }

    /// Parses `HOST:PORT:DATABASE:USER:PASSWORD`. A `*` matches any value, and so is no field.
    fn password_file(&mut self, text: &'a str) -> Option<()> {
        let mut is_escaped = false;
        let is_separator = |character| {
            let was_escaped = is_escaped;
            is_escaped = character == '\\' && !was_escaped;
            character == ':' && !was_escaped
        };
        let [host, port, database, user, password] = Vec::from_iter(text.split(is_separator))[..] else {
            return None;
        };
        if !is_host(host) && host != "*" || port.parse::<u16>().is_err() && port != "*" {
            return None;
        }

        for (part, text) in
            [(Part::Host, host), (Part::Port, port), (Part::Database, database), (Part::User, user)]
        {
            self.push("", (text != "*").then_some(part), text, Escaping::Backslash);
        }
        self.push("", Some(Part::Password), password, Escaping::Backslash);
        Some(())
    }

    fn login(&mut self, text: &'a str, escaping: Escaping) {
        match text.split_once(':') {
            Some((user, password)) => {
                self.push("", Some(Part::User), user, escaping);
                self.push("", Some(Part::Password), password, escaping);
            }
            None => self.push("", Some(Part::User), text, escaping),
        }
    }

    /// Parses `HOST:PORT`, or several of those with commas between them.
    fn address(&mut self, text: &'a str) -> Option<()> {
        for server in text.split(',') {
            let (host, port) = split_port(server);
            if !is_host(host) {
                return None;
            }
            self.push("", Some(Part::Host), host, Escaping::None);
            if let Some(port) = port {
                self.push("", Some(Part::Port), port, Escaping::None);
            }
        }
        Some(())
    }

    /// Parses `/DATABASE?PARAMETERS`.
    fn path(&mut self, text: &'a str) -> Option<()> {
        let (database, query) = text.split_once('?').unwrap_or((text, ""));
        if let Some(database) = database.strip_prefix('/') {
            // Some drivers take parameters after a semicolon, which would pass for a part of the name.
            if database.contains([';', '=', '#']) {
                return None;
            }
            self.push("", Some(Part::Database), database, Escaping::Url);
        }

        for parameter in query.split('&').filter(|it| !it.is_empty()) {
            let (name, value) = parameter.split_once('=')?;
            self.push(name, Part::named(name), value, Escaping::Url);
        }
        Some(())
    }

    /// Parses `name=value` with blanks between the items, as libpq has them, or with semicolons, as .NET has.
    fn list(&mut self, text: &'a str) -> Option<()> {
        let first_end = text.split_once('=')?.1.chars().find(|it| [';', ' '].contains(it));
        let separator = first_end?;
        let escaping = if separator == ' ' { Escaping::Backslash } else { Escaping::None };

        let mut rest = text;
        while !rest.is_empty() {
            let (name, after_name) = rest.split_once('=')?;
            if !name.chars().all(|it| it.is_ascii_alphanumeric() || "_- ".contains(it)) {
                return None;
            }
            let (value, after_value) = split_value(after_name, separator)?;
            self.push(name, Part::named(name), value, escaping);
            rest = after_value.trim_start_matches([separator, ' ']);
        }
        Some(())
    }
}

/// Splits the value at the start of `text`, without its quotes, from what follows. Returns `None` for invalid quoting.
fn split_value(text: &str, separator: char) -> Option<(&str, &str)> {
    let Some(quote) = text.chars().next().filter(|it| ['\'', '"'].contains(it)) else {
        return Some(text.split_at(text.find(separator).unwrap_or(text.len())));
    };

    let inner = &text[1..];
    let mut characters = inner.char_indices();
    while let Some((index, character)) = characters.next() {
        if character == '\\' && separator == ' ' {
            characters.next();
        } else if character == quote {
            let rest = &inner[index + 1..];
            return (rest.is_empty() || rest.starts_with(separator)).then_some((&inner[..index], rest));
        }
    }
    None
}

/// Splits `HOST:PORT` into the host and the port, if there is one.
pub fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) => {
            (host, Some(port))
        }
        _ => (text, None),
    }
}

/// Whether `text` is one DNS name or IP address.
pub fn is_host(text: &str) -> bool {
    let is_name = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    is_name || text.trim_start_matches('[').trim_end_matches(']').parse::<std::net::Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_found_in_each_form() {
        for (text, expected) in [
            ("db+postgresql://app:p%40ss@db/shop", Some("p@ss")),
            ("jdbc:mariadb://db:3306/shop?user=app&password=p%40ss", Some("p@ss")),
            ("app:p@ss@tcp(db:3306)/shop", Some("p@ss")),
            ("Server=db;User Id=app;Password=p@ss", Some("p@ss")),
            ("rediss://:p%40ss@cache:6380/0", Some("p@ss")),
            ("db:5432:shop:app:p\\:s\\\\s\n", Some("p:s\\s")),
            ("*:*:*:app:pass", Some("pass")),
            ("arn:aws:iam:role:name", None),
            ("amqp://app:pass@queue", None),
        ] {
            let found = ConnectionString::parse(text).and_then(|it| it.value(Part::Password));
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
