//! Keeps receipts valid when a store's addresses gain or lose their account.
//!
//! An AWS address has an account only if the login assumes a role. A receipt has none if it is older than that rule, or
//! if the store has used an access key, although it may describe the same secret.
//!
//! The account is that of the last role that the login assumes, including the role of a ServiceAccount. An access key
//! shows none, so its addresses may be those of any account in the region. A receipt stays valid if the store is
//! unedited or still leads to the same secret.

use std::sync::Arc;

use super::stores::Stores;
use crate::push_record::address::Location;
use crate::push_record::error::Error;
use crate::push_record::ledger::Receipt;

/// The only provider whose addresses can name a cloud account.
const PROVIDER: &str = "aws";

/// Updates each receipt whose secret's present address differs from the recorded one only in whether it names the
/// account.
pub(super) async fn follow(stores: &mut Stores<'_>) -> Result<(), Error> {
    let object = stores.object.clone();
    for receipt in object.ledger.receipts() {
        if let Some(location) = present_address(stores, receipt).await? {
            Arc::make_mut(&mut stores.object).ledger.relocate(receipt, location);
        }
    }
    Ok(())
}

/// The address that should replace the one in `receipt`, or `None` if the receipt stays as it is.
async fn present_address(stores: &mut Stores<'_>, receipt: &Receipt) -> Result<Option<Location>, Error> {
    let Some(recorded) = receipt.location.as_ref().filter(|it| it.provider == PROVIDER) else {
        return Ok(None);
    };
    // A store that fails is reported where it is needed.
    let Ok(remote) = stores.open(&receipt.store).await else { return Ok(None) };
    let Ok(present) = remote.locate(&receipt.entry).await else { return Ok(None) };
    if !recorded.differs_by_unknown_account(&present) {
        return Ok(None);
    }

    // An edit may have led the store to another account, so only the secret itself can then show that it is the same.
    let is_unedited = receipt.store_version.as_ref().is_none_or(|it| *it == remote.store_version);
    if is_unedited || receipt.identity.is_none() {
        return Ok(is_unedited.then_some(present));
    }
    match remote.identity(&receipt.entry).await {
        // A deletion has no later pass, and would leave the value behind.
        Err(error) if stores.object.meta.is_deleting() => Err(error),
        identity => Ok(identity.is_ok_and(|it| it == receipt.identity).then_some(present)),
    }
}
