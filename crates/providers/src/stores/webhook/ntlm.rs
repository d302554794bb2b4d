//! The NTLMv2 handshake over HTTP.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Options;
use coffer_types::SecretBytes;
use ntlmclient::{
    ChallengeMessage, Credentials, Flags, Message, NegotiateMessage, OsVersion, TargetInfoEntry,
    TargetInfoType,
};

use super::endpoint::{CALL, PROVIDER};
use super::spec::NtlmSpec;
use crate::client::{Request, Response};
use crate::contract::{ProviderContext, Result, config};
use crate::stores::cloud::utf8;

/// The longest challenge or user name. The library panics on fields that exceed NTLM's 16-bit lengths.
const LENGTH_LIMIT: usize = 8192;
/// Windows time counts 100 ns ticks since 1601.
const SECONDS_BEFORE_1970: i64 = 11_644_473_600;
const TICKS_PER_SECOND: i64 = 10_000_000;
const FLAGS: Flags = Flags::NEGOTIATE_UNICODE
    .union(Flags::REQUEST_TARGET)
    .union(Flags::NEGOTIATE_NTLM)
    .union(Flags::NEGOTIATE_NTLM2_KEY)
    .union(Flags::NEGOTIATE_TARGET_INFO)
    .union(Flags::NEGOTIATE_128BIT)
    .union(Flags::NEGOTIATE_56BIT);

pub(super) struct Ntlm {
    user: SecretBytes,
    password: SecretBytes,
    options: Options,
    context: ProviderContext,
}

impl Ntlm {
    pub(super) async fn new(
        spec: &NtlmSpec,
        mut options: Options,
        context: &ProviderContext,
    ) -> Result<Self> {
        options.single_connection = true;
        let user = context.secret(&spec.username_secret).await?;
        if user.len() > LENGTH_LIMIT {
            return Err(config(format!("the NTLM user name exceeds {LENGTH_LIMIT} bytes")));
        }
        Ok(Self {
            user,
            password: context.secret(&spec.password_secret).await?,
            options,
            context: context.clone(),
        })
    }

    /// Sends a request with NTLM authentication, after trying it anonymously. A server that does not offer NTLM
    /// gets no credential, because Basic authentication would reveal the password.
    pub(super) async fn send(&self, request: Request) -> Result<Response> {
        // NTLM authenticates a connection, so each request gets its own.
        let http = self.context.http(PROVIDER, self.options.clone())?;
        let response = http.send(CALL, request.clone()).await?;
        let Some((scheme, _)) = offer(&response) else { return Ok(response) };
        let with = |message: Message| -> Result<Request> {
            let bytes = message.to_bytes().map_err(|_| config("cannot encode the NTLM message"))?;
            let header = format!("{scheme} {}", BASE64_STANDARD.encode(bytes));
            Ok(request.clone().idempotent(false).secret_header("authorization", header))
        };
        let response = http.send(CALL, with(negotiate())?).await?;
        let Some((_, encoded)) = offer(&response) else { return Ok(response) };
        let challenge =
            decode(encoded).ok_or_else(|| response.error("").context("invalid NTLM challenge"))?;
        http.send(CALL, with(self.authenticate(&challenge)?)?).await
    }

    fn authenticate(&self, challenge: &ChallengeMessage) -> Result<Message> {
        let user = utf8(&self.user)?;
        let implied_domain = if user.contains('@') { "" } else { &challenge.target_name };
        let (domain, user) = user.split_once('\\').unwrap_or((implied_domain, user));
        let [username, password, domain] = [user, utf8(&self.password)?, domain].map(str::to_owned);
        let credentials = Credentials { username, password, domain };

        let entries = &challenge.target_information;
        let server_time = entries.iter().find(|entry| entry.entry_type == TargetInfoType::Timestamp);
        let time = server_time.and_then(|entry| entry.data.first_chunk().copied()).map_or_else(
            || (self.context.clock().now().as_second() + SECONDS_BEFORE_1970) * TICKS_PER_SECOND,
            i64::from_le_bytes,
        );
        let information: Vec<u8> = entries.iter().flat_map(TargetInfoEntry::to_bytes).collect();
        let mut proof =
            ntlmclient::respond_challenge_ntlm_v2(challenge.challenge, &information, time, &credentials);
        // The library would send the session key unencrypted.
        proof.session_key.clear();
        if !entries.is_empty() {
            proof.lm_response.clear();
        }
        Ok(proof.to_message(&credentials, "", challenge.flags & FLAGS))
    }
}

fn negotiate() -> Message {
    let (supplied_domain, supplied_workstation) = Default::default();
    Message::Negotiate(NegotiateMessage {
        flags: FLAGS,
        supplied_domain,
        supplied_workstation,
        os_version: OsVersion::default(),
    })
}

/// The scheme under which a 401 offers NTLM, and its parameter.
fn offer(response: &Response) -> Option<(&'static str, &str)> {
    let find = |scheme: &'static str| {
        let headers = response.headers.get_all(http::header::WWW_AUTHENTICATE);
        let mut offers = headers.iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
        offers.find_map(|offer| Some((scheme, offer.trim().strip_prefix(scheme)?.trim())))
    };
    ["NTLM", "Negotiate"].into_iter().find_map(find).filter(|_| response.status == 401)
}

fn decode(encoded: &str) -> Option<ChallengeMessage> {
    let mut bytes = BASE64_STANDARD.decode(encoded).ok().filter(|bytes| bytes.len() <= LENGTH_LIMIT)?;
    // The library requires room for the optional version field.
    bytes.extend([0; 8]);
    ChallengeMessage::try_from(bytes.strip_prefix(b"NTLMSSP\0\x02\0\0\0")?).ok()
}
