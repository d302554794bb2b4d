//! A backend whose keys stay in a PKCS#11 token, such as a hardware security module.
//!
//! The AES keys that share a label are versions of one key, and the one with the largest ID encrypts. To rotate,
//! create another key with that label and a larger ID.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_crypto::kms::{Annotations, KmsEncrypted};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::types::AuthPin;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;

use crate::backend::{Backend, BackendError};

const NONCE: usize = 12;
const TAG_BITS: u64 = 128;

/// The settings that select a key in a token.
pub struct Pkcs11Config {
    /// The path of the vendor's library.
    pub module: PathBuf,
    /// The label of the token.
    pub token: String,
    /// The label that all versions of the key have.
    pub key: String,
    /// The file that holds the PIN.
    pub pin_file: PathBuf,
    /// The source of nonces.
    pub random: Arc<dyn Random>,
}

/// Why the vendor's library, named by its path, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ModuleError {
    /// The file is not a PKCS#11 library.
    #[error("cannot load {0}: {1}")]
    Load(String, Error),
    /// The library failed to start.
    #[error("{0} cannot be initialized: {1}")]
    Initialize(String, Error),
}

/// A [`Backend`] that encrypts with AES-GCM in a PKCS#11 token.
pub struct Token(Arc<Inner>);

struct Inner {
    config: Pkcs11Config,
    library: Pkcs11,
    /// The PIN that the token last rejected. It is not tried again, because a token locks itself after a few failures.
    ///
    /// The lock also serializes all calls, because a login applies to the whole process.
    rejected_pin: Mutex<Option<SecretBytes>>,
}

/// One version of the key.
struct Version {
    id: Vec<u8>,
    handle: ObjectHandle,
}

impl Token {
    /// Loads the library.
    pub fn new(config: Pkcs11Config) -> Result<Self, ModuleError> {
        let shown = config.module.display().to_string();
        let library = Pkcs11::new(&config.module).map_err(|error| ModuleError::Load(shown.clone(), error))?;
        library
            .initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))
            .map_err(|error| ModuleError::Initialize(shown, error))?;
        Ok(Self(Arc::new(Inner { config, library, rejected_pin: Mutex::new(None) })))
    }

    /// Runs `work` with a logged-in session, on a thread that may block.
    async fn with_session<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner, &Session) -> Result<T, BackendError> + Send + 'static,
    ) -> Result<T, BackendError> {
        let inner = Arc::clone(&self.0);
        let task = tokio::task::spawn_blocking(move || {
            let mut rejected_pin = inner.rejected_pin.lock();
            let session = inner.log_in(&mut rejected_pin)?;
            work(&inner, &session)
        });
        task.await.map_err(|_| BackendError::Unavailable("the call was interrupted".to_owned()))?
    }
}

impl Inner {
    /// Opens a session with the PIN in the file, unless the token has already rejected that PIN.
    fn log_in(&self, rejected_pin: &mut Option<SecretBytes>) -> Result<Session, BackendError> {
        let Pkcs11Config { token, pin_file, .. } = &self.config;
        let shown = pin_file.display();
        let pin = std::fs::read(pin_file).map(SecretBytes::new);
        let pin = pin.map_err(|error| BackendError::Denied(format!("cannot read {shown}: {error}")))?;
        let denied = || BackendError::Denied(format!("the token {token:?} rejected the PIN in {shown}"));
        if rejected_pin.as_ref() == Some(&pin) {
            return Err(denied());
        }

        let session = self.library.open_ro_session(self.slot()?).map_err(|error| self.failed(&error))?;
        let text = std::str::from_utf8(pin.expose().trim_ascii()).map_err(|_| denied())?;
        match session.login(UserType::User, Some(&AuthPin::from(text.to_owned()))) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => {
                *rejected_pin = None;
                Ok(session)
            }
            Err(Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _)) => {
                *rejected_pin = Some(pin);
                Err(denied())
            }
            Err(Error::Pkcs11(RvError::PinLocked | RvError::PinExpired, _)) => {
                *rejected_pin = Some(pin);
                Err(BackendError::Denied(format!("the token {token:?} is locked, or its PIN has expired")))
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn slot(&self) -> Result<cryptoki::slot::Slot, BackendError> {
        let slots = self.library.get_slots_with_token().map_err(|error| self.failed(&error))?;
        let named = |slot: &cryptoki::slot::Slot| {
            self.library.get_token_info(*slot).is_ok_and(|info| info.label() == self.config.token)
        };
        let found = slots.into_iter().find(named);
        found.ok_or_else(|| BackendError::Unavailable(format!("there is no token {:?}", self.config.token)))
    }

    /// Returns the versions of the key, sorted by their IDs as big-endian numbers.
    fn versions(&self, session: &Session) -> Result<Vec<Version>, BackendError> {
        let wanted = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::AES),
            Attribute::Label(self.config.key.clone().into_bytes()),
        ];
        let handles = session.find_objects(&wanted).map_err(|error| self.failed(&error))?;

        let mut versions = Vec::with_capacity(handles.len());
        for handle in handles {
            let attributes = session.get_attributes(handle, &[AttributeType::Id]);
            let id = attributes.map_err(|error| self.failed(&error))?.into_iter().find_map(|attribute| {
                let Attribute::Id(id) = attribute else { return None };
                Some(id)
            });
            versions.push(Version { id: id.unwrap_or_default(), handle });
        }

        versions.sort_by(|one, other| (one.id.len(), &one.id).cmp(&(other.id.len(), &other.id)));
        Ok(versions)
    }

    fn newest(&self, session: &Session) -> Result<Version, BackendError> {
        self.versions(session)?.pop().ok_or_else(|| {
            BackendError::NoSuchKey(format!(
                "the token {:?} has no AES key labelled {:?}",
                self.config.token, self.config.key
            ))
        })
    }

    fn key_id(&self, version: &Version) -> String {
        let id: String = HEXLOWER.encode(&version.id);
        format!("pkcs11/{}/{}/{id}", self.config.token, self.config.key)
    }

    fn failed(&self, error: &Error) -> BackendError {
        BackendError::Unavailable(format!("the token {:?} failed: {error}", self.config.token))
    }
}

#[async_trait]
impl Backend for Token {
    async fn current_key_id(&self) -> Result<String, BackendError> {
        self.with_session(|inner, session| Ok(inner.key_id(&inner.newest(session)?))).await
    }

    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError> {
        let plaintext = plaintext.clone();
        self.with_session(move |inner, session| {
            let version = inner.newest(session)?;
            let key_id = inner.key_id(&version);

            let mut nonce = [0; NONCE];
            let filled = inner.config.random.fill(&mut nonce);
            filled.map_err(|error| BackendError::Unavailable(error.to_string()))?;

            let mut ciphertext = nonce.to_vec();
            let gcm = GcmParams::new(&mut nonce, key_id.as_bytes(), TAG_BITS.into());
            let gcm = gcm.map_err(|error| inner.failed(&error))?;
            let encrypted = session.encrypt(&Mechanism::AesGcm(gcm), version.handle, plaintext.expose());
            ciphertext.extend(encrypted.map_err(|error| inner.failed(&error))?);
            Ok(KmsEncrypted { ciphertext, key_id, annotations: Annotations::new() })
        })
        .await
    }

    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError> {
        let encrypted = encrypted.clone();
        self.with_session(move |inner, session| {
            let versions = inner.versions(session)?;
            let version = versions.iter().find(|version| inner.key_id(version) == encrypted.key_id);
            let version = version.ok_or_else(|| {
                BackendError::NoSuchKey(format!("the token has no key {:?}", encrypted.key_id))
            })?;

            let invalid = || BackendError::Invalid(format!("not encrypted under {:?}", encrypted.key_id));
            let (nonce, ciphertext) =
                encrypted.ciphertext.split_first_chunk::<NONCE>().ok_or_else(invalid)?;
            let mut nonce = *nonce;
            let gcm = GcmParams::new(&mut nonce, encrypted.key_id.as_bytes(), TAG_BITS.into());
            let gcm = gcm.map_err(|error| inner.failed(&error))?;
            let decrypted = session.decrypt(&Mechanism::AesGcm(gcm), version.handle, ciphertext);
            decrypted.map(SecretBytes::new).map_err(|_| invalid())
        })
        .await
    }
}
