//! The messages of both versions of the plugin protocol, and of the stored object.
//!
//! Messages that carry key material print as `[REDACTED]` in `Debug` output.

use std::fmt;

use super::Annotations;

/// The methods of `v1beta1.KeyManagementService`.
pub mod v1 {
    /// The full name of the gRPC service.
    pub const SERVICE: &str = "v1beta1.KeyManagementService";
    /// The API version that the client and the plugin exchange.
    pub const VERSION: &str = "v1beta1";
    /// The path of the method that returns the plugin's version.
    pub const VERSION_METHOD: &str = "/v1beta1.KeyManagementService/Version";
    /// The path of the method that encrypts a data key.
    pub const ENCRYPT_METHOD: &str = "/v1beta1.KeyManagementService/Encrypt";
    /// The path of the method that decrypts a data key.
    pub const DECRYPT_METHOD: &str = "/v1beta1.KeyManagementService/Decrypt";

    /// Requests a KMS v1 plugin's version.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct VersionRequest {
        /// The client's API version.
        #[prost(string, tag = "1")]
        pub version: String,
    }

    /// A KMS v1 plugin's API version, name and release.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct VersionResponse {
        /// The plugin's API version.
        #[prost(string, tag = "1")]
        pub version: String,
        /// The name of the KMS provider.
        #[prost(string, tag = "2")]
        pub runtime_name: String,
        /// The version of the KMS provider.
        #[prost(string, tag = "3")]
        pub runtime_version: String,
    }

    /// Requests that a KMS v1 plugin encrypt a data key.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    #[prost(skip_debug)]
    pub struct EncryptRequest {
        /// The client's API version.
        #[prost(string, tag = "1")]
        pub version: String,
        /// A data key.
        #[prost(bytes = "vec", tag = "2")]
        pub plain: Vec<u8>,
    }

    /// A data key that a KMS v1 plugin has encrypted.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct EncryptResponse {
        /// The encrypted data key.
        #[prost(bytes = "vec", tag = "1")]
        pub cipher: Vec<u8>,
    }

    /// Requests that a KMS v1 plugin decrypt a data key.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct DecryptRequest {
        /// The client's API version.
        #[prost(string, tag = "1")]
        pub version: String,
        /// An encrypted data key.
        #[prost(bytes = "vec", tag = "2")]
        pub cipher: Vec<u8>,
    }

    /// A data key that a KMS v1 plugin has decrypted.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    #[prost(skip_debug)]
    pub struct DecryptResponse {
        /// A data key.
        #[prost(bytes = "vec", tag = "1")]
        pub plain: Vec<u8>,
    }
}

/// The methods of `v2.KeyManagementService`.
pub mod v2 {
    use super::Annotations;

    /// The full name of the gRPC service.
    pub const SERVICE: &str = "v2.KeyManagementService";
    /// The path of the method that returns the plugin's version, health and key ID.
    pub const STATUS_METHOD: &str = "/v2.KeyManagementService/Status";
    /// The path of the method that encrypts a seed.
    pub const ENCRYPT_METHOD: &str = "/v2.KeyManagementService/Encrypt";
    /// The path of the method that decrypts a seed.
    pub const DECRYPT_METHOD: &str = "/v2.KeyManagementService/Decrypt";

    /// Requests a KMS v2 plugin's version, health and current key ID.
    #[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
    pub struct StatusRequest {}

    /// A KMS v2 plugin's version, health and current key ID.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct StatusResponse {
        /// `v2` or `v2beta1`.
        #[prost(string, tag = "1")]
        pub version: String,
        /// `ok`, or the reason why the plugin is unhealthy.
        #[prost(string, tag = "2")]
        pub healthz: String,
        /// The ID of the key that the plugin currently encrypts with.
        #[prost(string, tag = "3")]
        pub key_id: String,
    }

    /// Requests that a KMS v2 plugin encrypt a seed or data key.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    #[prost(skip_debug)]
    pub struct EncryptRequest {
        /// A seed or data key.
        #[prost(bytes = "vec", tag = "1")]
        pub plaintext: Vec<u8>,
        /// Identifies the request in logs.
        #[prost(string, tag = "2")]
        pub uid: String,
    }

    /// A seed that a KMS v2 plugin has encrypted, with what is needed to decrypt it.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct EncryptResponse {
        /// The encrypted seed.
        #[prost(bytes = "vec", tag = "1")]
        pub ciphertext: Vec<u8>,
        /// The ID of the key that encrypted the seed.
        #[prost(string, tag = "2")]
        pub key_id: String,
        /// Metadata that must be sent back to decrypt the seed.
        #[prost(btree_map = "string, bytes", tag = "3")]
        pub annotations: Annotations,
    }

    /// Requests that a KMS v2 plugin decrypt a seed or data key.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct DecryptRequest {
        /// The encrypted seed.
        #[prost(bytes = "vec", tag = "1")]
        pub ciphertext: Vec<u8>,
        /// Identifies the request in logs.
        #[prost(string, tag = "2")]
        pub uid: String,
        /// The ID of the key that encrypted the seed.
        #[prost(string, tag = "3")]
        pub key_id: String,
        /// The metadata that the plugin returned with the encrypted seed.
        #[prost(btree_map = "string, bytes", tag = "4")]
        pub annotations: Annotations,
    }

    /// A seed or data key that a KMS v2 plugin has decrypted.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    #[prost(skip_debug)]
    pub struct DecryptResponse {
        /// A seed or data key.
        #[prost(bytes = "vec", tag = "1")]
        pub plaintext: Vec<u8>,
    }
}

/// The message that follows the prefix `k8s:enc:kms:v2:NAME:` in a stored value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EncryptedObject {
    /// The value, encrypted with a data key.
    #[prost(bytes = "vec", tag = "1")]
    pub encrypted_data: Vec<u8>,
    /// The ID of the plugin's key that encrypted the seed or data key.
    #[prost(string, tag = "2")]
    pub key_id: String,
    /// The encrypted seed or data key.
    #[prost(bytes = "vec", tag = "3")]
    pub encrypted_dek_source: Vec<u8>,
    /// The metadata that the plugin returned with the encrypted seed or data key.
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub annotations: Annotations,
    /// 1 if `encrypted_dek_source` is a seed. For a data key it is 0, which protobuf omits.
    #[prost(int32, tag = "5")]
    pub encrypted_dek_source_type: i32,
}

macro_rules! redacted_debug {
    ($($message:ty),*) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(concat!(stringify!($message), " [REDACTED]"))
            }
        }
    )*};
}

redacted_debug!(v1::EncryptRequest, v1::DecryptResponse, v2::EncryptRequest, v2::DecryptResponse);
