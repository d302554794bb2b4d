//! Pushes over secrets that a mock already has.

use serde_json::json;

use super::Scenario;

impl Scenario {
    /// Lets the latest PushSecret overwrite a foreign secret, which ESO does without the annotation.
    pub(crate) fn adopt(&mut self) {
        self.objects.last_mut().unwrap()["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"});
    }
}
