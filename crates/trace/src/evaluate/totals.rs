//! The result of several reports in one line.

use coffer_inventory::input::InputKind;
use coffer_types::terminal::count;

use super::facts::{Trace, Traces};
use crate::csi::Mount;
use crate::output::standing::Standing;
use crate::output::summary::{self, Summary};

impl Traces {
    /// The result of all reports in one line.
    pub fn summary(&self) -> String {
        self.summary_in_parts().to_string()
    }

    /// Returns the result and the unchecked parts that make up [`Self::summary`].
    pub fn summary_in_parts(&self) -> Summary {
        let number = |kind| self.items.iter().filter(|trace| trace.kind == kind).count();
        let [secrets, maps] = InputKind::ALL.map(number);
        let kinds = [(secrets, "Secret"), (maps, "ConfigMap"), (self.csi_mounts.len(), "CSI mount")];

        let named =
            Vec::from_iter(kinds.into_iter().filter(|it| 0 < it.0).map(|(number, kind)| count(number, kind)));
        let objects = if named.is_empty() { count(0, "Secret") } else { named.join(" and ") };
        summarize_all(&objects, &self.items, &self.csi_mounts)
    }
}

fn summarize_all(objects: &str, traces: &[Trace], mounts: &[Mount]) -> Summary {
    let mut not_checked = Vec::new();
    for part in traces.iter().flat_map(|it| &it.not_checked) {
        if !not_checked.contains(part) {
            not_checked.push(part.clone());
        }
    }
    if !mounts.is_empty() {
        not_checked.push("the stores and pods of CSI mounts".to_owned());
    }

    let mut standings = Vec::from_iter(traces.iter().map(|it| it.standing));
    standings.extend(mounts.iter().map(|it| Standing::of(it.verdict, true)));

    let has_unfound_value = traces.iter().any(|it| it.has_unfound_value);
    let result = summary::qualified(summary::of_several(objects, &standings), has_unfound_value);
    Summary { result, not_checked }
}
