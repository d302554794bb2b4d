//! A Secret or ConfigMap together with the history that the API server still has of it.

use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use super::{HistoryEnd, Secret, Timeline, is_unreadable};
use crate::input::InputKind;
use crate::recent::RecentReads;

/// The Secret or ConfigMap that is traced.
pub struct Subject {
    pub kind: InputKind,
    pub key: ObjectKey,
    pub secret: Option<Secret>,
    /// Its preceding versions, newest first.
    pub earlier: Vec<Secret>,
    pub timeline: Option<Timeline>,
    /// Whether the server failed to decrypt or decode it.
    pub unreadable: bool,
    /// Whether `earlier` may be incomplete, because a request for the history has failed.
    pub is_cut_short: bool,
}

impl Subject {
    pub fn is_absent(&self) -> bool {
        self.secret.is_none() && !self.unreadable
    }

    /// Reads the Secret `key` and its history.
    pub async fn read(client: &Client, key: ObjectKey) -> Result<Self, Error> {
        Self::read_again(client, key, None).await
    }

    /// Reads the Secret `key` and its history, but skips the versions that `recent` knows to be unreadable.
    pub async fn read_again(
        client: &Client,
        key: ObjectKey,
        recent: Option<&RecentReads>,
    ) -> Result<Self, Error> {
        Self::read_as(client, InputKind::Secret, key, recent).await
    }

    /// Reads the Secret or ConfigMap `key` and its history, but skips the versions that `recent` knows to be
    /// unreadable.
    pub async fn read_as(
        client: &Client,
        kind: InputKind,
        key: ObjectKey,
        recent: Option<&RecentReads>,
    ) -> Result<Self, Error> {
        let (secret, unreadable) = match Secret::get(client, kind, &key).await {
            Err(error) if is_unreadable(&error) => (None, true),
            other => (other?, false),
        };
        let (earlier, end) = match &secret {
            Some(secret) => secret.history(client, recent).await,
            None => (Vec::new(), HistoryEnd::Limit),
        };

        let is_complete = end == HistoryEnd::Creation;
        let is_cut_short = end == HistoryEnd::Failure;
        let timeline = secret.as_ref().map(|it| Timeline { is_complete, ..Timeline::new(it, &earlier) });
        Ok(Self { kind, key, secret, earlier, timeline, unreadable, is_cut_short })
    }
}
