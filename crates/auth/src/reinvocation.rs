//! Decides which mutating webhooks and policies are called a second time for one write. It performs no I/O.
//!
//! When one of them changes the object, mutating admission runs a second round. The built-in plugins always
//! take part in it. A webhook or policy does only if its `reinvocationPolicy` is `IfNeeded` and the object
//! changed after its first call.

use std::collections::BTreeSet;

use coffer_types::Value;
use parking_lot::Mutex;

/// Tracks, for one write, which mutating webhooks and policies must be called a second time because the object changed
/// after their first call.
#[derive(Default)]
pub struct Reinvocation {
    /// Which mutating admission policies must be called again.
    pub policies: Mutators,
    /// Which mutating webhooks must be called again.
    pub webhooks: Mutators,
}

/// Tracks which members of one group, the mutating policies or the mutating webhooks, must be called a second time for
/// a write.
#[derive(Default)]
pub struct Mutators(Mutex<State>);

#[derive(Default)]
struct State {
    is_second_round: bool,
    needs_second_round: bool,
    /// The webhooks or policies with `reinvocationPolicy: IfNeeded` that have been called since the object last
    /// changed.
    up_to_date: BTreeSet<String>,
    /// The webhooks or policies to call in the second pass of mutating admission.
    to_reinvoke: BTreeSet<String>,
    /// The object after this group's first pass, to detect later changes by other plugins. It is kept only if such a
    /// change would cause a second call.
    last_output: Option<Value>,
}

impl Reinvocation {
    /// Whether a webhook or policy has changed the object, so that mutating admission must run a second time.
    pub fn is_wanted(&self) -> bool {
        self.policies.0.lock().needs_second_round || self.webhooks.0.lock().needs_second_round
    }

    /// Records that mutating admission now runs for the second time, in which only some webhooks and policies are
    /// called.
    pub fn begin_second(&self) {
        self.policies.0.lock().is_second_round = true;
        self.webhooks.0.lock().is_second_round = true;
    }

    /// Whether mutating admission is running for the second time for this write.
    pub fn is_second(&self) -> bool {
        self.webhooks.0.lock().is_second_round
    }
}

impl Mutators {
    /// Call this before the group's webhooks or policies run. In the second pass of mutating admission, it selects the
    /// `IfNeeded` ones for another call if other plugins have changed `object` since the first.
    pub fn begin(&self, object: Option<&Value>) {
        let mut state = self.0.lock();
        let may_reinvoke = state.is_second_round && !state.up_to_date.is_empty();
        if may_reinvoke && state.last_output.as_ref() != object {
            state.reinvoke_all();
        }
    }

    /// Whether the webhook or policy `key` must be called: always in the first pass of mutating admission, and in the
    /// second only if it was selected for reinvocation.
    pub fn asks(&self, key: &str) -> bool {
        let state = self.0.lock();
        !state.is_second_round || state.to_reinvoke.contains(key)
    }

    /// Records a call of the webhook or policy `key`: whether its `reinvocationPolicy` is `IfNeeded`, and whether it
    /// changed the object.
    pub fn answered(&self, key: &str, if_needed: bool, changed: bool) {
        if changed {
            self.changed();
        }
        if if_needed {
            self.0.lock().up_to_date.insert(key.to_owned());
        }
    }

    /// Records a change of the object, after which the `IfNeeded` webhooks or policies called so far must be called
    /// again.
    pub fn changed(&self) {
        let mut state = self.0.lock();
        state.reinvoke_all();
        state.needs_second_round = true;
    }

    /// Call this after the group's webhooks or policies have run, with the `object` that they produced, so that later
    /// changes by other plugins can be detected.
    pub fn end(&self, object: Option<&Value>) {
        let mut state = self.0.lock();
        state.last_output =
            if state.is_second_round || state.up_to_date.is_empty() { None } else { object.cloned() };
    }
}

impl State {
    fn reinvoke_all(&mut self) {
        let mut up_to_date = std::mem::take(&mut self.up_to_date);
        self.to_reinvoke.append(&mut up_to_date);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A webhook's reinvocation policy and what it does in the first round.
    #[derive(Debug, Clone, Copy)]
    struct Webhook {
        name: &'static str,
        if_needed: bool,
        changes_object: bool,
    }

    impl Webhook {
        fn changing(self) -> Self {
            Self { changes_object: true, ..self }
        }
    }

    fn never(name: &'static str) -> Webhook {
        Webhook { name, if_needed: false, changes_object: false }
    }

    fn if_needed(name: &'static str) -> Webhook {
        Webhook { if_needed: true, ..never(name) }
    }

    /// Returns the webhooks that are called in the second round, or `None` if there is no second round.
    fn reinvoked(first: &[Webhook], changed_between: bool) -> Option<Vec<String>> {
        let reinvocation = Reinvocation::default();
        let before = Value::from("before");
        let after = Value::from("after");

        reinvocation.webhooks.begin(Some(&before));
        for webhook in first {
            assert!(reinvocation.webhooks.asks(webhook.name));
            reinvocation.webhooks.answered(webhook.name, webhook.if_needed, webhook.changes_object);
        }
        reinvocation.webhooks.end(Some(&before));
        if !reinvocation.is_wanted() {
            return None;
        }

        reinvocation.begin_second();
        reinvocation.webhooks.begin(Some(if changed_between { &after } else { &before }));
        let names = first.iter().map(|webhook| webhook.name);
        Some(names.filter(|name| reinvocation.webhooks.asks(name)).map(str::to_owned).collect())
    }

    /// Cases of upstream's reinvocation tests.
    #[test]
    fn a_webhook_is_asked_again_when_the_object_changed_after_it() {
        for (first, changed_between, expected) in [
            (&[never("a"), never("b")][..], false, None),
            (&[if_needed("a"), if_needed("b")], false, None),
            (&[never("a").changing(), never("b")], false, Some(vec![])),
            (&[if_needed("a"), never("b").changing()], false, Some(vec!["a"])),
            (&[if_needed("a"), if_needed("b").changing()], false, Some(vec!["a"])),
            (&[if_needed("a").changing(), never("b")], false, Some(vec![])),
            (&[if_needed("a").changing(), never("b")], true, Some(vec!["a"])),
            (&[if_needed("a"), never("b").changing(), if_needed("c")], false, Some(vec!["a"])),
            (&[if_needed("a"), never("b").changing(), if_needed("c")], true, Some(vec!["a", "c"])),
        ] {
            let expected = expected.map(|names| names.into_iter().map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(reinvoked(first, changed_between), expected, "{first:?} {changed_between}");
        }
    }
}
