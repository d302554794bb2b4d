//! The whole table of upstream's `RunTestList`, served from the cache and from the engine.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use coffer_store::continue_token::ContinueToken;
use coffer_store::kv::Revision;
use coffer_store::registry::{List, ListRequest, ReadAt, Registry, Stored};
use coffer_types::Status;

use super::world::*;

/// A pod that a list can return, named after its namespace and name. The first six are created in this order.
#[derive(Clone, Copy)]
enum Pod {
    FirstBar,
    SecondBar,
    SecondFoo,
    ThirdBarfoo,
    ThirdFoo,
    /// This pod is deleted in the last write.
    SecondBaz,
    /// `first/bar` after its update, which follows the creations.
    UpdatedFirstBar,
}

/// The pods and revisions that the cases refer to.
pub(crate) struct Seed {
    /// The revision before the first write.
    initial: Revision,
    created: Vec<Arc<Stored>>,
    updated: Arc<Stored>,
    /// Revision of the last change of a pod.
    last: Revision,
    /// The store's revision, after one more write to another resource.
    current: Revision,
}

impl Seed {
    pub(crate) async fn plant(world: &World) -> Self {
        let initial = world.list("").await.revision;
        let mut created = Vec::new();
        let objects = [
            pod("first", "bar"),
            pod("second", "bar"),
            pod("second", "foo"),
            pod("third", "barfoo"),
            pod("third", "foo"),
            pod("second", "baz"),
        ];
        for object in &objects {
            created.push(world.create(object).await);
        }

        let updated = world.put(&with(objects[0].clone(), &["spec", "nodeName"], "fakeNode")).await;
        let last = world.delete(&objects[5]).await.expect("deleted").revision;
        world.cached(last).await;
        world.compact(created[0].revision).await;
        let current = world.increase_revision().await;
        assert_eq!(current, last + 1);
        Self { initial, created, updated, last, current }
    }

    /// Formats `pods` as `show_list` does.
    fn items(&self, pods: &[Pod]) -> Vec<String> {
        pods.iter()
            .map(|pod| match pod {
                Pod::UpdatedFirstBar => show_stored(&self.updated),
                created => show_stored(&self.created[*created as usize]),
            })
            .collect()
    }
}

/// What a case expects.
enum Expected<'a> {
    Items(&'a [Pod]),
    /// One of two lists, because the cache may be behind.
    Either(&'a [Pod], &'a [Pod]),
    TooLarge,
    TooOld,
    ContinueTooOld,
    BadRequest(&'a str),
}

struct Case<'a> {
    name: &'a str,
    namespace: &'a str,
    at: ReadAt,
    select: Select,
    limit: usize,
    token: String,
    expected: Expected<'a>,
    /// The revision that the list must have.
    revision: Option<Revision>,
    /// The start key and the revision that the list's continue token must have.
    next: Option<(&'a str, Revision)>,
    /// Whether the list must have a continue token.
    more: bool,
    remaining: Option<i64>,
}

fn token(start: &str, revision: Revision) -> String {
    let token = ContinueToken { revision, start: start.as_bytes().to_vec() };
    token.encode().expect("text")
}

#[allow(clippy::too_many_lines, reason = "upstream's table in its order")]
fn cases(seed: &Seed) -> Vec<Case<'static>> {
    use Expected::{BadRequest, ContinueTooOld, Either, Items, TooLarge, TooOld};
    use Pod::{FirstBar, SecondBar, SecondBaz, SecondFoo, ThirdBarfoo, ThirdFoo, UpdatedFirstBar};
    use ReadAt::{Any, Exact, Latest, NotOlderThan};
    use Select::{All, Field, NotField};

    const FINAL_PODS: &[Pod] = &[UpdatedFirstBar, SecondBar, SecondFoo, ThirdBarfoo, ThirdFoo];

    let rev = |index: usize| seed.created[index].revision;
    let updated = seed.updated.revision;
    let Seed { last, current, .. } = *seed;
    let case = |name, namespace, at, expected| Case {
        name,
        namespace,
        at,
        select: All,
        limit: 0,
        token: String::new(),
        expected,
        revision: match at {
            Exact(revision) => Some(revision),
            _ => None,
        },
        next: None,
        more: false,
        remaining: None,
    };
    let named = |value| Field("metadata.name", value);
    let newer = NotOlderThan(last);

    let mut cases = vec![
        Case {
            token: token("foo", last),
            limit: 1,
            ..case(
                "rejects resource version and continue token",
                "",
                NotOlderThan(1),
                BadRequest("specifying resource version is not allowed when using continue"),
            )
        },
        case("rejects resource version set too high", "", NotOlderThan(i64::MAX), TooLarge),
        case("existing key", "first", Latest, Items(&[UpdatedFirstBar])),
        case("existing key with resource version 0", "first", Any, Either(&[], &[UpdatedFirstBar])),
        case("existing key, before update, match=Exact", "first", Exact(rev(0)), Items(&[FirstBar])),
        case("before creation, match=Exact", "second", Exact(rev(0)), Items(&[])),
        case("after creation, match=Exact", "second", Exact(rev(1)), Items(&[SecondBar])),
        case("before first write, match=Exact", "first", Exact(seed.initial), TooOld),
        case(
            "before first write, match=NotOlderThan",
            "first",
            NotOlderThan(seed.initial),
            Either(&[], &[UpdatedFirstBar]),
        ),
        case("current resource version", "first", newer, Items(&[UpdatedFirstBar])),
        case("current resource version, match=Exact", "first", Exact(last), Items(&[UpdatedFirstBar])),
        case("non-existing key", "non-existing", Latest, Items(&[])),
        Case {
            select: NotField("metadata.name", "bar"),
            ..case("pod name matching", "first", Latest, Items(&[]))
        },
        Case {
            select: NotField("metadata.name", "bar"),
            ..case("pod name matching, match=NotOlderThan", "first", newer, Items(&[]))
        },
        Case {
            limit: 1,
            revision: Some(current),
            more: true,
            next: Some(("bar\0", current)),
            remaining: Some(1),
            ..case("limit", "second", Latest, Items(&[SecondBar]))
        },
        Case {
            limit: 1,
            more: true,
            next: Some(("bar\0", last)),
            remaining: Some(1),
            ..case(
                "limit at current resource version and match=Exact",
                "second",
                Exact(last),
                Items(&[SecondBar]),
            )
        },
        Case {
            limit: 1,
            more: true,
            remaining: Some(1),
            ..case(
                "limit at current resource version and match=NotOlderThan",
                "second",
                newer,
                Items(&[SecondBar]),
            )
        },
        Case {
            limit: 1,
            ..case("limit before created and match=Exact", "second", Exact(rev(0)), Items(&[]))
        },
        Case {
            limit: 1,
            ..case("limit after created and match=Exact", "second", Exact(rev(1)), Items(&[SecondBar]))
        },
        Case {
            limit: 1,
            token: token("foo", last),
            revision: Some(last),
            ..case("pregenerated continue token", "second", Latest, Items(&[SecondFoo]))
        },
        Case {
            limit: 1,
            token: token("/foo", last),
            ..case("continue token in the form of upstream's cache", "second", Latest, Items(&[SecondFoo]))
        },
        Case {
            limit: 1,
            token: token("foo", last),
            ..case("ignores resource version 0 with continue token", "second", Any, Items(&[SecondFoo]))
        },
        case("multiple levels of directories, flattened", "second", Latest, Items(&[SecondBar, SecondFoo])),
        case(
            "multiple levels of directories, match=NotOlderThan",
            "second",
            newer,
            Items(&[SecondBar, SecondFoo]),
        ),
        Case {
            select: named("barfoo"),
            limit: 1,
            more: true,
            ..case("filter one item, only a single page", "", Latest, Items(&[ThirdBarfoo]))
        },
        Case {
            select: named("barfoo"),
            limit: 1,
            more: true,
            ..case(
                "filter one item, only a single page, match=NotOlderThan",
                "",
                newer,
                Items(&[ThirdBarfoo]),
            )
        },
        Case {
            select: named("barfoo"),
            limit: 2,
            ..case("filter one item, covers the entire list", "", Latest, Items(&[ThirdBarfoo]))
        },
        Case {
            select: named("barfoo"),
            limit: 2,
            ..case("filter one item, entire list, match=NotOlderThan", "", newer, Items(&[ThirdBarfoo]))
        },
        Case {
            select: named("barfoo"),
            limit: 2,
            ..case(
                "filter one item, entire list, with resource version 0",
                "",
                Any,
                Either(&[], &[ThirdBarfoo]),
            )
        },
        Case {
            select: named("bar"),
            limit: 2,
            more: true,
            ..case("filter two items, more pages possible", "", Latest, Items(&[UpdatedFirstBar, SecondBar]))
        },
        Case {
            select: named("bar"),
            limit: 2,
            more: true,
            ..case(
                "filter two items, more pages possible, match=NotOlderThan",
                "",
                newer,
                Items(&[UpdatedFirstBar, SecondBar]),
            )
        },
        Case {
            select: named("foo"),
            limit: 2,
            ..case("filter two items split across multiple pages", "", Latest, Items(&[SecondFoo, ThirdFoo]))
        },
        Case {
            select: named("foo"),
            limit: 2,
            ..case(
                "filter two items split across pages, match=NotOlderThan",
                "",
                newer,
                Items(&[SecondFoo, ThirdFoo]),
            )
        },
        Case {
            select: named("foo"),
            limit: 2,
            token: token("third/barfoo", last),
            ..case(
                "filter one item for last page, ends on last item, not full",
                "",
                Latest,
                Items(&[ThirdFoo]),
            )
        },
        Case {
            select: named("foo"),
            limit: 1,
            token: token("third/barfoo", last),
            ..case("filter one item for last page, starts on last item, full", "", Latest, Items(&[ThirdFoo]))
        },
        Case {
            select: named("foo"),
            limit: 5,
            ..case("filter two items, page size equal to total", "", Latest, Items(&[SecondFoo, ThirdFoo]))
        },
        Case {
            select: named("foo"),
            limit: 5,
            ..case(
                "filter two items, page size equal to total, match=NotOlderThan",
                "",
                newer,
                Items(&[SecondFoo, ThirdFoo]),
            )
        },
        Case {
            select: named("barfoo"),
            limit: 5,
            ..case("filter one item, page size equal to total", "", Latest, Items(&[ThirdBarfoo]))
        },
        Case {
            select: named("barfoo"),
            limit: 5,
            ..case(
                "filter one item, page size equal to total, match=NotOlderThan",
                "",
                newer,
                Items(&[ThirdBarfoo]),
            )
        },
        case("list all items", "", Latest, Items(FINAL_PODS)),
        case("list all items, match=NotOlderThan", "", newer, Items(FINAL_PODS)),
        Case {
            select: Field("spec.nodeName", "fakeNode"),
            limit: 5,
            ..case("updated version of object", "", newer, Items(&[UpdatedFirstBar]))
        },
        Case {
            select: named("baz"),
            limit: 5,
            ..case("does not return deleted object", "", newer, Items(&[]))
        },
        Case { revision: Some(current), ..case("consistent list", "empty", Latest, Items(&[])) },
        case("non-consistent list", "empty", Any, Items(&[])),
        // match=Exact
        case("all, before first write, match=Exact", "", Exact(seed.initial), TooOld),
        case("first write", "", Exact(rev(0)), Items(&[FirstBar])),
        case("second write", "", Exact(rev(1)), Items(&[FirstBar, SecondBar])),
        case("third write", "", Exact(rev(2)), Items(&[FirstBar, SecondBar, SecondFoo])),
        case("fourth write", "", Exact(rev(3)), Items(&[FirstBar, SecondBar, SecondFoo, ThirdBarfoo])),
        case(
            "fifth write",
            "",
            Exact(rev(4)),
            Items(&[FirstBar, SecondBar, SecondFoo, ThirdBarfoo, ThirdFoo]),
        ),
        case(
            "sixth write",
            "",
            Exact(rev(5)),
            Items(&[FirstBar, SecondBar, SecondBaz, SecondFoo, ThirdBarfoo, ThirdFoo]),
        ),
        case(
            "seventh write",
            "",
            Exact(updated),
            Items(&[UpdatedFirstBar, SecondBar, SecondBaz, SecondFoo, ThirdBarfoo, ThirdFoo]),
        ),
        case("eighth write", "", Exact(last), Items(FINAL_PODS)),
        case("after writes", "", Exact(current), Items(FINAL_PODS)),
        case("future resource version, match=Exact", "", Exact(current + 1), TooLarge),
        // limit, match=Exact
        Case {
            limit: 1,
            more: true,
            next: Some(("first/bar\0", rev(1))),
            remaining: Some(1),
            ..case("limit, second write", "", Exact(rev(1)), Items(&[FirstBar]))
        },
        Case {
            limit: 2,
            more: true,
            next: Some(("second/bar\0", rev(2))),
            remaining: Some(1),
            ..case("limit, third write", "", Exact(rev(2)), Items(&[FirstBar, SecondBar]))
        },
        Case {
            limit: 4,
            ..case(
                "limit, fourth write",
                "",
                Exact(rev(3)),
                Items(&[FirstBar, SecondBar, SecondFoo, ThirdBarfoo]),
            )
        },
        Case {
            limit: 1,
            more: true,
            next: Some(("first/bar\0", rev(4))),
            remaining: Some(4),
            ..case("limit, fifth write", "", Exact(rev(4)), Items(&[FirstBar]))
        },
        Case {
            limit: 2,
            more: true,
            next: Some(("second/bar\0", rev(5))),
            remaining: Some(4),
            ..case("limit, sixth write", "", Exact(rev(5)), Items(&[FirstBar, SecondBar]))
        },
        Case {
            limit: 4,
            more: true,
            next: Some(("second/foo\0", updated)),
            remaining: Some(2),
            ..case(
                "limit, seventh write",
                "",
                Exact(updated),
                Items(&[UpdatedFirstBar, SecondBar, SecondBaz, SecondFoo]),
            )
        },
        Case { limit: 8, ..case("limit, eighth write", "", Exact(last), Items(FINAL_PODS)) },
        Case {
            limit: 1,
            more: true,
            next: Some(("first/bar\0", current)),
            remaining: Some(4),
            ..case("limit, after writes", "", Exact(current), Items(&[UpdatedFirstBar]))
        },
        // continue
        Case {
            limit: 1,
            token: token("first/bar\0", seed.initial),
            ..case("continue, before first write", "", Latest, ContinueTooOld)
        },
        Case {
            limit: 1,
            token: token("first/bar\0", rev(0)),
            revision: Some(rev(0)),
            ..case("continue, first write", "", Latest, Items(&[]))
        },
        Case {
            limit: 1,
            token: token("first/bar\0", rev(1)),
            revision: Some(rev(1)),
            ..case("continue, second write", "", Latest, Items(&[SecondBar]))
        },
        Case {
            limit: 2,
            token: token("second/bar\0", rev(2)),
            revision: Some(rev(2)),
            ..case("continue, third write", "", Latest, Items(&[SecondFoo]))
        },
        Case {
            limit: 1,
            token: token("first/bar\0", rev(4)),
            revision: Some(rev(4)),
            more: true,
            next: Some(("second/bar\0", rev(4))),
            remaining: Some(3),
            ..case("continue, fifth write", "", Latest, Items(&[SecondBar]))
        },
        Case {
            limit: 2,
            token: token("second/bar\0", rev(5)),
            revision: Some(rev(5)),
            more: true,
            next: Some(("second/foo\0", rev(5))),
            remaining: Some(2),
            ..case("continue, sixth write", "", Latest, Items(&[SecondBaz, SecondFoo]))
        },
        Case {
            limit: 4,
            token: token("second/foo\0", updated),
            revision: Some(updated),
            ..case("continue, seventh write", "", Latest, Items(&[ThirdBarfoo, ThirdFoo]))
        },
        Case {
            limit: 1,
            token: token("first/bar\0", current),
            revision: Some(current),
            more: true,
            next: Some(("second/bar\0", current)),
            remaining: Some(3),
            ..case("continue, after writes", "", Latest, Items(&[SecondBar]))
        },
        Case {
            token: token("first/bar\0", -1),
            revision: Some(current),
            ..case(
                "continue, negative revision gives consistent read",
                "",
                Latest,
                Items(&[SecondBar, SecondFoo, ThirdBarfoo, ThirdFoo]),
            )
        },
        Case {
            limit: 2,
            token: token("first/bar\0", -1),
            revision: Some(current),
            more: true,
            next: Some(("second/foo\0", current)),
            remaining: Some(2),
            ..case("continue and limit, negative revision", "", Latest, Items(&[SecondBar, SecondFoo]))
        },
        Case {
            token: token("second/foo\0", -1),
            revision: Some(current),
            ..case("continue from third, negative revision", "", Latest, Items(&[ThirdBarfoo, ThirdFoo]))
        },
        Case {
            token: token("", last),
            ..case(
                "continue from empty fails",
                "",
                Latest,
                BadRequest(
                    "invalid continue token: continue key is not valid: encoded start key empty (version meta.k8s.io/v1)",
                ),
            )
        },
        Case {
            token: token("first/bar\0", 0),
            ..case(
                "continue with empty resource version fails",
                "",
                Latest,
                BadRequest(
                    "invalid continue token: continue key is not valid: incorrect encoded start resourceVersion (version meta.k8s.io/v1)",
                ),
            )
        },
    ];

    // A token cannot lead out of the namespace or the resource.
    for start in ["../secrets/x", "..", "first/../../secrets/x", "first//bar"] {
        let text: &'static str =
            Box::leak(format!("invalid continue token: continue key is not valid: {start}").into_boxed_str());
        cases.push(Case {
            token: token(start, last),
            ..case("continue token with path parts", "first", Latest, BadRequest(text))
        });
    }
    cases
}

fn code(list: &Result<List, Status>) -> Option<(u16, &str)> {
    list.as_ref().err().map(|status| (status.code, &*status.reason))
}

async fn check(world: &World, seed: &Seed, case: Case<'_>) {
    let name = case.name;
    let list = run(world, &case).await;
    let message = list.as_ref().err().map(|status| status.message.clone()).unwrap_or_default();
    let accepted = match case.expected {
        Expected::TooLarge => {
            assert_eq!(code(&list), Some((504, "Timeout")), "{name}: {message}");
            return;
        }
        Expected::TooOld => {
            assert_eq!(code(&list), Some((410, "Expired")), "{name}");
            assert_eq!(message, "The resourceVersion for the provided list is too old.", "{name}");
            return;
        }
        Expected::ContinueTooOld => {
            assert_eq!(code(&list), Some((410, "Expired")), "{name}");
            assert!(message.starts_with("The provided continue parameter is too old to display"), "{name}");
            return;
        }
        Expected::BadRequest(text) => {
            assert_eq!(code(&list), Some((400, "BadRequest")), "{name}");
            assert_eq!(message, text, "{name}");
            return;
        }
        Expected::Items(pods) => vec![pods],
        Expected::Either(one, other) => vec![one, other],
    };

    let list = list.unwrap_or_else(|error| panic!("{name}: {error}"));
    let shown = show_list(&list);
    assert!(accepted.iter().any(|pods| seed.items(pods) == shown), "{name}: {shown:?}");
    assert_eq!(!list.continue_token.is_empty(), case.more, "{name}: token");
    if let Some((start, revision)) = case.next {
        let expected = ContinueToken { revision, start: start.as_bytes().to_vec() };
        assert_eq!(ContinueToken::decode(&list.continue_token), Ok(expected), "{name}");
    }
    if let Some(revision) = case.revision {
        assert_eq!(list.revision, revision, "{name}: revision");
    }
    if let ReadAt::NotOlderThan(least) = case.at {
        assert!(least <= list.revision, "{name}: revision");
    }
    assert_eq!(list.remaining, case.remaining, "{name}: remaining");
}

async fn run(world: &World, case: &Case<'_>) -> Result<List, Status> {
    let request = ListRequest {
        namespace: case.namespace.to_owned(),
        name: None,
        at: case.at,
        limit: case.limit,
        continue_token: case.token.clone(),
        predicate: Arc::new(case.select),
    };
    let waits = matches!(case.expected, Expected::TooLarge);
    let list = world.store.list(request);
    if waits { world.in_time(list).await } else { list.await }
}

/// Runs the cases against a cache that has the whole history.
pub(crate) async fn list_cases(world: World) {
    let seed = Seed::plant(&world).await;
    for case in cases(&seed) {
        check(&world, &seed, case).await;
    }

    // The cache serves every successful list, and reads at most the current revision from the engine.
    world.probe.take_ranges();
    for case in cases(&seed) {
        if matches!(case.expected, Expected::Items(_)) {
            run(&world, &case).await.expect("a list");
            let asked: Vec<_> = world.probe.take_ranges();
            let only_revision = asked.iter().all(|range| &range.start[..] == b"/registry/health");
            assert!(only_revision && asked.len() <= 1, "{}: {asked:?}", case.name);
        }
    }
}

/// Runs the cases against the engine, with a cache that has no history and gets no progress reports.
pub(crate) async fn list_cases_uncached(world: World) {
    let seed = Seed::plant(&world).await;
    world.probe.no_progress.store(true, Ordering::SeqCst);
    world.storage.close("", "pods");
    let config = config("", "pods", coffer_store::key::Origin::BuiltIn, true);
    let store = world.storage.open(config).expect("a store");
    let world = world.with_store(store);
    world.wait_ready().await;

    for case in cases(&seed) {
        let cached = matches!(case.at, ReadAt::Any | ReadAt::NotOlderThan(_)) && case.token.is_empty();
        if !cached {
            check(&world, &seed, case).await;
        }
    }
}
