//! The replicator's flags and inherited rules in the Standby's marker, for commands that do not read etcd.
//!
//! `sync explain` applies the inherited rules, and the replicator's rule flags unless it is given its own. It knows
//! neither if they exceed 64 KiB.

use coffer_runtime::api::{Api, CONFIG_MAPS, ObjectKey};
use serde_json::{Value as Json, json};

use super::super::Error;
use super::{Preset, Rules, Scope};
use crate::pair;

/// The field of the marker's status. Its JSON is in a string, because the fence searches the status for field names.
const FIELD: &str = "settings";
/// Larger settings are not published, because the fence reads the marker for each new Pod.
const MAX_BYTES: usize = 64 << 10;

/// The settings that a replicator has published.
#[derive(Debug)]
pub struct MarkerSettings {
    /// The pair's preset.
    pub preset: Preset,
    /// The rules apart from those of ConfigMaps; `None` from a replicator up to 0.1.2.
    scope: Option<Scope>,
}

impl MarkerSettings {
    /// Reads the Standby's marker. A cluster without one has the settings of a new pair.
    ///
    /// # Errors
    /// The request failed.
    pub async fn read(api: &Api) -> Result<Self, Error> {
        let key = ObjectKey::new(pair::NAMESPACE, pair::MARKER);
        let marker: Json = api.get(&CONFIG_MAPS, &key).await?.unwrap_or_default();
        let status = marker["data"][pair::DATA_KEY].as_str();
        Ok(status.map_or(Self { preset: Preset::Standard, scope: None }, Self::parse))
    }

    fn parse(status: &str) -> Self {
        let fields: Json = serde_json::from_str(status).unwrap_or_default();
        let scope = fields[FIELD].as_str().and_then(|scope| serde_json::from_str(scope).ok());
        Self { preset: Preset::named_in(status.as_bytes()), scope }
    }

    /// Returns the replicator's rules, or `given` with the inherited ones if the caller's flags differ from the defaults.
    pub fn apply_to(&self, given: Rules) -> Rules {
        match self.scope.as_ref().map(Scope::rules).filter(|published| published.root == given.root) {
            Some(published) if given == self.preset.rules(&given.root, None) => published.clone(),
            Some(published) => given.with_inherited_of(published),
            None => given,
        }
    }
}

impl Rules {
    /// Adds what [`MarkerSettings`] reads to the marker's `status`.
    pub(in crate::sync) fn publish_settings(&self, status: &mut Json) {
        let settings = json!(self.scope().flags().with_inherited_of(self).scope()).to_string();
        if settings.len() <= MAX_BYTES {
            status[FIELD] = settings.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pair::MarkerStatus;

    #[test]
    fn the_marker_has_the_replicators_flags_and_inherited_rules() {
        let rules = |namespaces| Preset::Standard.rules("/registry/", namespaces);
        let former =
            rules(Some("former")).with("file", "ignore-equal.txt", "/registry/secrets/shop/a").unwrap();
        let running = rules(Some("own")).inheriting(&former.scope(), "b", "a");
        let running = running.with_mapped("map", "ignore-equal.txt", "/registry/secrets/mapped/a").unwrap();

        let mut status = running.published(MarkerStatus::default());
        running.publish_settings(&mut status);
        let status = status.to_string();
        assert_eq!(status.matches(r#""localNamespaces":"#).count(), 1, "the fence takes the first");

        for (flag, local) in [(None, "own"), (Some("other"), "other")] {
            let explained = MarkerSettings::parse(&status).apply_to(rules(flag));
            let is_local = |name: &&str| !explained.copies(format!("/registry/secrets/{name}/a").as_bytes());
            let found =
                Vec::from_iter(["former", "shop", "own", "other", "mapped"].into_iter().filter(is_local));
            assert_eq!(found, ["former", "shop", local]);
        }
    }
}
