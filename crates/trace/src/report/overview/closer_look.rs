//! The rows of a listing that need requests of their own, to containers whose value is uncertain.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::Evaluator;
use coffer_inventory::secret::{Outline, Secret};
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_runtime::api::ObjectKey;
use futures::{FutureExt as _, StreamExt as _, stream};
use kube::Client;

use crate::report::age::KeyDates;
use crate::report::row::{ListedSecret, Records, row};
use crate::search::options::Options;

/// The most Secrets that are examined at once.
const CONCURRENT: usize = 8;

/// What is known of an existing Secret before its row is built.
pub(super) struct Draft {
    key: ObjectKey,
    outline: Outline,
    records: Records,
    /// The indexes of the uses by pods whose value is in doubt, and that `--verify` reads in their containers.
    uncertain: Vec<usize>,
    /// The Secret with its values, which is kept only if there are uses to verify.
    secret: Option<Secret>,
}

impl Draft {
    pub(super) fn new(
        secret: Secret,
        outline: Outline,
        records: Records,
        inventory: &Inventory,
        options: &Options,
    ) -> Self {
        let key = secret.key();
        let mut uncertain = Vec::new();
        if options.verify {
            let evaluator = Evaluator::new(inventory, options.for_consumers(), &key, Some(&outline.timeline));
            for (index, (pod, usage)) in evaluator.uses.iter().enumerate() {
                let consumer = evaluator.infer(pod, usage).with_mark(inventory).consumer;
                if !consumer.certain && matches!(consumer.state, State::Stale | State::Unknown) {
                    uncertain.push(index);
                }
            }
        }

        Self { secret: (!uncertain.is_empty()).then_some(secret), key, outline, records, uncertain }
    }

    pub(super) fn needs_requests(&self) -> bool {
        !self.uncertain.is_empty()
    }

    pub(super) fn row(&self, inventory: &Inventory, options: &Options) -> ListedSecret {
        let mut listed = row(inventory, options, &self.key, Some(&self.outline), &self.records);
        listed.age = KeyDates::new(&self.outline.timeline, self.records.rotated).age();
        listed
    }

    async fn verify(&mut self, client: &Client, inventory: &Inventory, options: &Options) {
        let settings = options.for_consumers();
        let evaluator = Evaluator::new(inventory, settings, &self.key, Some(&self.outline.timeline));
        for &index in &self.uncertain {
            let (pod, usage) = evaluator.uses[index];
            let awaits_kubelet = evaluator.infer(pod, usage).consumer.evidence == Evidence::SyncPeriod;
            let verified = evaluator.verified(client, self.secret.as_ref(), index).await.consumer;
            if verified.state.verdict() == Verdict::Current || !awaits_kubelet {
                self.records.verified.insert(index, verified);
            }
        }
    }
}

/// Completes the rows that need requests of their own.
pub(super) async fn rows(
    drafts: Vec<Draft>,
    client: &Client,
    inventory: &Inventory,
    options: &Options,
) -> Vec<ListedSecret> {
    let total = drafts.len();
    let examine = |mut draft: Draft| {
        async move {
            draft.verify(client, inventory, options).await;
            draft.row(inventory, options)
        }
        .boxed()
    };
    let mut results = stream::iter(drafts).map(examine).buffer_unordered(CONCURRENT);

    let mut rows = Vec::new();
    while let Some(row) = results.next().await {
        rows.push(row);
        if let Some(listener) = &options.on_progress {
            listener(rows.len() as u64, total as u64);
        }
    }
    rows
}
