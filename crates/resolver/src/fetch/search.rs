//! Runs the `find` of one entry.

use std::sync::Arc;

use coffer_model::Object;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Find, Search};
use coffer_runtime::api::SECRETS;

use crate::spec::{ExternalSecret, Spec};
use crate::stores::Connection;
use crate::stores::reads::{Freshness, ReadKey, ReadResult};
use crate::{Error, ErrorKind, Resolver};

impl Resolver {
    /// Runs `find` on the store. The result may be shared with other ExternalSecrets.
    pub(super) async fn search(
        &self,
        connection: &Connection,
        find: &Find,
        freshness: Freshness,
    ) -> Result<Arc<Search>, Error> {
        let search =
            || async { connection.client.search(find).await.map(|it| ReadResult::Search(Arc::new(it))) };
        let shared = || self.reads.get(connection.number, ReadKey::Find(find.clone()), freshness, search);
        let result = Budget::current().read(shared).await;
        match result.map_err(|error| Error::of_read(error.context("error getting all secrets")))? {
            ReadResult::Search(search) => Ok(search),
            ReadResult::Document(..) | ReadResult::Absent => {
                Err(Error::new(ErrorKind::Read, "the search returned a single value"))
            }
        }
    }

    /// Returns the key under which `search` has found the target of `owner` itself. The caller leaves it out, or each
    /// refresh would nest that Secret in itself.
    ///
    /// A store's URL does not show whether it leads to this cluster, but the UID of the Secret does.
    pub(super) async fn own_target(
        &self,
        search: &Search,
        owner: &ExternalSecret,
        spec: &Spec,
    ) -> Result<Option<String>, Error> {
        let target = owner.target();
        let namesake = search.secret_uids.get(&(target.namespace.clone(), target.name.clone()));
        let Some(uid) = namesake.filter(|_| spec.target.manifest.is_none()) else {
            return Ok(None);
        };

        let own = self.api.get::<Object>(&SECRETS, &target).await?;
        Ok(own.is_some_and(|it| it.metadata.uid.as_ref() == Some(uid)).then_some(target.name))
    }
}
