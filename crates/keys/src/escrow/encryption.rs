//! The age encryption of an export.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use age::{DecryptError, Decryptor, EncryptError, Encryptor, IdentityFile};
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;

use super::files::read;
use crate::error::Error;
use crate::key_file::disk::read_stream;

const BINARY_HEADER: &[u8] = b"age-encryption.org/";
const ARMORED_HEADER: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

/// The public key of an age identity.
#[derive(Clone)]
pub struct Recipient(Arc<dyn age::Recipient + Send + Sync>);

impl FromStr for Recipient {
    type Err = Error;

    /// The error does not quote `text`, which may be a private key that was given by mistake.
    #[expect(deprecated, reason = "X25519 is the default of age-keygen")]
    fn from_str(text: &str) -> Result<Self, Error> {
        match (text.trim().parse::<age::x25519::Recipient>(), text.trim().parse::<age::pq::Recipient>()) {
            (Ok(recipient), _) => Ok(Self(Arc::new(recipient))),
            (_, Ok(recipient)) => Ok(Self(Arc::new(recipient))),
            _ => Err(Error::rejected(
                "it is not an age public key, which starts with age1; print it with: age-keygen -y IDENTITY_FILE",
            )),
        }
    }
}

/// Whether and to whom a file of exported keys is encrypted.
#[derive(Clone)]
pub enum Protection {
    /// The export is encrypted so that each of these recipients can decrypt it. There must be at least one.
    Age(Vec<Recipient>),
    /// The export is not encrypted, and only the file's mode protects it.
    Plain,
}

impl Protection {
    pub(super) fn apply(&self, plain: SecretBytes) -> Result<SecretBytes, Error> {
        let Self::Age(recipients) = self else { return Ok(plain) };
        let encryptor = Encryptor::with_recipients(recipients.iter().map(|recipient| &*recipient.0 as _))
            .map_err(|error| match error {
                EncryptError::IncompatibleRecipients { .. } => Error::rejected(
                    "post-quantum recipients (age1pq1…) cannot be mixed with others, which would undo their protection; \
                     use only one kind",
                ),
                error => Error::Rejected(format!("cannot encrypt the export: {error}")),
            })?;

        let mut writer = encryptor.wrap_output(Vec::new()).map_err(Error::rejected)?;
        writer
            .write_all(plain.expose())
            .and_then(|()| writer.finish())
            .map(Into::into)
            .map_err(Error::rejected)
    }
}

/// The age private keys that decrypt exported or escrowed encryption keys.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Identities {
    /// Adds a file that `age-keygen` wrote.
    pub fn add_file(&mut self, path: &Path) -> Result<(), Error> {
        self.add(&path.display().to_string(), read(path)?)
    }

    /// Adds the identities of an `age-keygen` file that is piped to standard input.
    pub fn add_input(&mut self, input: &mut dyn std::io::Read) -> Result<(), Error> {
        let content = read_stream(input)
            .map_err(|error| Error::Rejected(format!("cannot read standard input: {error}")))?;
        self.add("standard input", content)
    }

    fn add(&mut self, name: &str, content: SecretBytes) -> Result<(), Error> {
        let text = to_utf8(content.expose()).map_err(|error| Error::Rejected(format!("{name}: {error}")))?;
        // An identity that was pasted from a password manager may have gained spaces.
        let lines = text.expose().split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii);
        let text = SecretBytes::from(lines.collect::<Vec<_>>().join(&b'\n'));

        let parsed = IdentityFile::from_buffer(text.expose()).ok();
        let identities = parsed
            .and_then(|file| file.into_identities().ok())
            .filter(|identities| !identities.is_empty())
            .ok_or_else(|| Error::Rejected(format!("{name} {}", describe_mistake(text.expose()))))?;
        self.0.extend(identities);
        Ok(())
    }

    /// Decrypts an export. Content without an age header is returned unchanged.
    pub(super) fn decrypt(&self, content: SecretBytes) -> Result<SecretBytes, &'static str> {
        const DAMAGED: &str = "it is damaged or incomplete; copy it again, in binary mode";

        if content.expose().trim_ascii_start().starts_with(ARMORED_HEADER) {
            return Err("it has ASCII armor; decrypt it with: age --decrypt");
        }
        if !content.expose().starts_with(BINARY_HEADER) {
            return Ok(content);
        }

        let decryptor = Decryptor::new_buffered(content.expose()).map_err(|_| DAMAGED)?;
        let mut reader = decryptor.decrypt(self.0.iter().map(|identity| &**identity as _)).map_err(
            |error| match error {
                DecryptError::NoMatchingKeys if self.0.is_empty() => "it is encrypted; add --identity FILE",
                DecryptError::NoMatchingKeys => "it is not encrypted to any of the given identities",
                _ => DAMAGED,
            },
        )?;

        // The buffer is large enough never to be reallocated, which would leave a copy of the keys in freed memory.
        let mut plain = Vec::with_capacity(content.len());
        let result = reader.read_to_end(&mut plain);
        let plain = SecretBytes::from(plain);
        result.map(|_| plain).map_err(|_| DAMAGED)
    }
}

/// Describes a file that was given in place of an age private key, without quoting it.
fn describe_mistake(text: &[u8]) -> &'static str {
    let has_line = |start: &[u8]| text.split(|byte| *byte == b'\n').any(|line| line.starts_with(start));
    if has_line(BINARY_HEADER) || has_line(ARMORED_HEADER) {
        "is encrypted; if it is an identity with a passphrase, pipe it in: age --decrypt FILE | coffer … --identity -"
    } else if has_line(b"AGE-PLUGIN-") {
        "is the identity of an age plugin, which is not supported; use an identity of age-keygen"
    } else if has_line(b"age1") && !has_line(b"AGE-SECRET-KEY-") {
        "has a public key; specify the file of age-keygen, which has a line that starts with AGE-SECRET-KEY-"
    } else {
        "is not an unencrypted identity file of age-keygen"
    }
}
