//! The methods that are called, and the fields of their messages that are used.

use std::collections::BTreeMap;

use prost::Message;

pub(super) const GET_TOKEN: &str = "sbercloud.cp.iam.api.v1.auth.AuthService/GetToken";
pub(super) const ACCESS_BY_ID: &str = "sbercloud.secretmanager.v1.SecretManagerService/AccessSecretVersion";
pub(super) const ACCESS_BY_PATH: &str = "cloud.csm.core.v2.SecretService/Access";
pub(super) const SEARCH: &str = "cloud.csm.core.v2.SecretService/Search";

#[derive(Message)]
pub(super) struct GetToken {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(string, tag = "2")]
    pub(super) secret: String,
}

#[derive(Message)]
pub(super) struct Token {
    #[prost(string, tag = "1")]
    pub(super) access_token: String,
    #[prost(int32, tag = "4")]
    pub(super) expires_in: i32,
}

#[derive(Message)]
pub(super) struct AccessById {
    #[prost(string, tag = "1")]
    pub(super) secret_id: String,
    #[prost(string, tag = "2")]
    pub(super) version: String,
}

#[derive(Message)]
pub(super) struct PayloadById {
    #[prost(message, optional, tag = "1")]
    pub(super) data: Option<Vec<u8>>,
}

#[derive(Message)]
pub(super) struct AccessByPath {
    #[prost(string, tag = "1")]
    pub(super) project_id: String,
    #[prost(string, tag = "2")]
    pub(super) path: String,
    #[prost(int32, optional, tag = "3")]
    pub(super) version: Option<i32>,
}

#[derive(Message)]
pub(super) struct PayloadByPath {
    #[prost(message, optional, tag = "3")]
    pub(super) payload: Option<Vec<u8>>,
}

#[derive(Message)]
pub(super) struct Search {
    #[prost(string, tag = "1")]
    pub(super) project_id: String,
    #[prost(string, tag = "2")]
    pub(super) path: String,
    /// -1 searches all subfolders.
    #[prost(int32, tag = "3")]
    pub(super) depth: i32,
    #[prost(btree_map = "string, string", tag = "10")]
    pub(super) labels: BTreeMap<String, String>,
    #[prost(string, tag = "11")]
    pub(super) regex: String,
}

#[derive(Message)]
pub(super) struct Matches {
    #[prost(message, repeated, tag = "1")]
    pub(super) secrets: Vec<Secret>,
}

#[derive(Message)]
pub(super) struct Secret {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "10")]
    pub(super) path: String,
}
