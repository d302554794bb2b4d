//! The warnings that the replicator logs.

use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use super::memory::Sites;

/// A subscriber that collects the text of all warnings.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<String>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| writeln!(self.0.lock(), "{value:?}").expect("text"));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn a_full_copy_warns_of_what_a_failover_would_lack() {
    let sites = Sites::new();
    let warnings = Warnings::default();
    sites.source.put("jobs/shop/report", "{}");
    sites.source.put("persistentvolumes/data", "{}");

    // With a single dispatcher, another test's thread can disable a call site for all threads.
    let _second = Dispatch::new(Warnings::default());
    tracing::subscriber::with_default(warnings.clone(), || sites.synced());

    let left_out = sites.check().left_out;
    assert_eq!(left_out.len(), 2);
    for message in left_out {
        assert_eq!(warnings.0.lock().matches(&message).count(), 1, "{message}");
    }
}
