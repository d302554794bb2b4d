//! Authentication of senders with shared tokens from a file.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::Environment;
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;
use http::Request;

/// The shortest token. Failed attempts are not throttled, so a token must be too long to guess.
const MIN_LENGTH: usize = 32;
const MAX_TOKENS: usize = 16;
/// The file is read at most this often.
const RELOAD: Duration = Duration::from_secs(5);

/// The accepted tokens, which are reloaded from their file.
pub(super) struct TokenFile {
    path: String,
    environment: Arc<dyn Environment>,
    /// When the file was read, and its tokens. There are none while it is unusable.
    current: tokio::sync::Mutex<(Duration, Vec<SecretBytes>)>,
}

/// Why the token file is unusable. No variant quotes its content.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("cannot read {0}: {1}")]
    Unreadable(String, std::io::Error),
    #[error("{0}: {1}")]
    Invalid(String, ContentError),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ContentError {
    #[error("line {0} is not a token of at least {MIN_LENGTH} ASCII letters, digits and characters of -._~")]
    Line(usize),
    #[error("expected 1 to {MAX_TOKENS} tokens, found {0}")]
    Count(usize),
}

impl TokenFile {
    pub(super) async fn open(
        path: String,
        environment: Arc<dyn Environment>,
        now: Duration,
    ) -> Result<Self, FileError> {
        let tokens = read(&*environment, &path).await?;
        Ok(Self { path, environment, current: tokio::sync::Mutex::new((now, tokens)) })
    }

    /// Whether `request` has an accepted token. `None` while the file is unusable.
    pub(super) async fn accepts(&self, request: &Request<bytes::Bytes>, now: Duration) -> Option<bool> {
        let mut current = self.current.lock().await;
        let (read_at, tokens) = &mut *current;
        if *read_at + RELOAD <= now {
            let reloaded = read(&*self.environment, &self.path).await;
            let reloaded = reloaded.inspect_err(|error| tracing::warn!(%error, "notifications are refused"));
            *tokens = reloaded.unwrap_or_default();
            *read_at = now;
        }
        (!tokens.is_empty()).then(|| is_authorized(tokens, request))
    }
}

async fn read(environment: &dyn Environment, path: &str) -> Result<Vec<SecretBytes>, FileError> {
    let content =
        environment.read_file(path).await.map_err(|error| FileError::Unreadable(path.to_owned(), error))?;
    parse(content.expose()).map_err(|why| FileError::Invalid(path.to_owned(), why))
}

fn parse(content: &[u8]) -> Result<Vec<SecretBytes>, ContentError> {
    let content = to_utf8(content).unwrap_or_default();
    let lines = (1_usize..).zip(content.expose().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    let mut tokens = Vec::new();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty()) {
        // These characters need no escaping in a URL's query or password.
        let is_plain = line.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(byte));
        if line.len() < MIN_LENGTH || !is_plain {
            return Err(ContentError::Line(number));
        }
        tokens.push(SecretBytes::new(line.to_vec()));
    }
    match tokens.len() {
        1..=MAX_TOKENS => Ok(tokens),
        count => Err(ContentError::Count(count)),
    }
}

fn is_authorized<B>(tokens: &[SecretBytes], request: &Request<B>) -> bool {
    // Either the header or the query suffices, because Pub/Sub may send a header of its own along with the query.
    let presented = [from_header(request), from_query(request)];
    // `SecretBytes` compares in constant time.
    let matches = presented.iter().flatten().flat_map(|one| tokens.iter().filter(move |token| *token == one));
    0 < matches.count()
}

/// A bearer token, or the password of Basic authentication.
fn from_header<B>(request: &Request<B>) -> Option<SecretBytes> {
    let header = request.headers().get(http::header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, value) = header.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(value.trim().to_owned().into()),
        "basic" => {
            let pair = SecretBytes::new(BASE64_STANDARD.decode(value.trim()).ok()?);
            let password = pair.expose().splitn(2, |byte| *byte == b':').nth(1)?.to_vec();
            Some(password.into())
        }
        _ => None,
    }
}

fn from_query<B>(request: &Request<B>) -> Option<SecretBytes> {
    let token = request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix("token="))?;
    Some(token.to_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const TWO: &str = "another-token_that.is~long-enough";

    #[test]
    fn a_file_has_one_long_token_per_line() {
        for (content, expected) in [
            (ONE.to_owned(), Some(1)),
            (format!("\u{feff}{ONE} \r\n\r\n{TWO}\r\n"), Some(2)),
            (format!("{ONE}\n").repeat(MAX_TOKENS), Some(MAX_TOKENS)),
            (format!("{ONE}\n").repeat(MAX_TOKENS + 1), None),
            (" \n".to_owned(), None),
            (ONE[1..].to_owned(), None),
            (format!("{TWO}\n{ONE}+/="), None),
        ] {
            let tokens = parse(content.as_bytes());
            assert_eq!(tokens.as_ref().ok().map(Vec::len), expected, "{content:?}");
            assert!(!tokens.is_err_and(|error| error.to_string().contains("abcdef")));
        }
    }

    #[test]
    fn a_token_is_accepted_as_bearer_password_or_parameter() {
        let tokens = parse(format!("{ONE}\n{TWO}").as_bytes()).unwrap();
        let basic = |pair: String| format!("Basic {}", BASE64_STANDARD.encode(pair));
        for (query, header, expected) in [
            (String::new(), format!("Bearer {ONE}"), true),
            (String::new(), format!("bearer {TWO}"), true),
            (String::new(), basic(format!("anyone:{ONE}")), true),
            (format!("a=b&token={TWO}"), "Bearer a.google.jwt".to_owned(), true),
            (String::new(), String::new(), false),
            ("token=".to_owned(), "Bearer ".to_owned(), false),
            (format!("token={ONE}0"), format!("Bearer {}", &ONE[..31]), false),
            (format!("my_token={ONE}"), basic(format!("{ONE}:")), false),
            (String::new(), format!("Digest {ONE}"), false),
        ] {
            let request = Request::post(format!("/notify?{query}")).header("authorization", &header);
            assert_eq!(is_authorized(&tokens, &request.body(()).unwrap()), expected, "{query} {header}");
        }
    }
}
