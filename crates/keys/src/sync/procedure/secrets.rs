//! Compares Secrets through the API servers, which can decrypt what differs in etcd.

use coffer_runtime::api::{ObjectKey, SECRETS};
use serde_json::Value as Json;

use super::site::Site;
use crate::sync::{Differences, Error, Link, Rules, readability};

/// How many Secrets are compared, at two requests each. Further ones count as different.
const MAX_COMPARED: usize = 1000;

/// One comparison of the sites, which counts the Secrets that it has read through their API servers.
pub(super) struct SecretComparison<'a> {
    link: &'a Link,
    rules: &'a Rules,
    sites: [&'a Site; 2],
    compared: usize,
}

impl<'a> SecretComparison<'a> {
    /// Prepares a comparison. `sites` is the Active, followed by the Standby.
    pub(super) fn new(link: &'a Link, rules: &'a Rules, sites: [&'a Site; 2]) -> Self {
        Self { link, rules, sites, compared: 0 }
    }

    /// Whether `key` is a Secret that both sites have, and in which only controllers have caused a difference.
    pub(super) async fn agree(&mut self, key: &str) -> Result<bool, Error> {
        let path = key.strip_prefix(self.link.root.as_str()).and_then(|path| path.strip_prefix("secrets/"));
        let names = path.and_then(|path| path.split_once('/')).filter(|_| self.compared < MAX_COMPARED);
        let Some((namespace, name)) = names else { return Ok(false) };
        self.compared += 1;

        let object = ObjectKey::new(namespace, name);
        let [active, standby] = self.sites.map(|site| site.api.get::<Json>(&SECRETS, &object));
        let (Some(source), Some(target)) = futures::try_join!(active, standby)? else { return Ok(false) };
        let [source, target] = [source, target].map(|secret| secret.to_string().into_bytes());
        Ok(self.rules.differ_by_controllers(key.as_bytes(), &source, &target))
    }

    /// Compares the stores once. A Secret whose stored bytes differ is read through both API servers, and does not
    /// count if only controllers have changed it. Equal stores are consistent only if the Standby can decrypt them.
    pub(super) async fn check(mut self) -> Result<Differences, Error> {
        let mut found = crate::sync::check(self.link, self.rules, None, std::time::Duration::ZERO).await?;
        for key in std::mem::take(&mut found.different.keys) {
            if self.agree(&key).await? {
                found.different.count -= 1;
                found.left_to_controllers += 1;
            } else {
                found.different.keys.push(key);
            }
        }
        found.lacks_keys &= 0 < found.different.count;
        found.conclude();

        if found.consistent {
            let [_, standby] = self.sites;
            found.record_readability(readability::prove(self.link, self.rules, &standby.api).await?);
        }
        Ok(found)
    }
}
