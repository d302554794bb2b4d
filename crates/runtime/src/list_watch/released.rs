//! The list and watch as a stream of kube's watcher events, which cannot report whether the watch is current.

use std::future::ready;
use std::sync::LazyLock;

use futures::stream::{self, BoxStream, StreamExt as _};
use kube::core::Status;
use kube::runtime::watcher::{Error, Event};

use super::reflector::{Reflector, State};
use super::{Events, ListWatch, Listed, Update};
use crate::api::ApiError;
use crate::clock::SystemClock;

static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

impl ListWatch {
    /// Lists and then watches, as a stream of kube's watcher events. Unlike [`Self::updates`], it does not report
    /// whether the watch is up to date.
    pub fn events<K: Listed>(self) -> Events<K> {
        to_events(self.updates(&*CLOCK))
    }

    /// Lists in pages and then watches, as a stream of kube's watcher events. It sends no watch before it is polled
    /// past the list.
    #[deprecated(note = "use `pages`, or `without_streaming` and `updates`")]
    pub fn paged<K: Listed>(&self) -> Events<K> {
        self.clone().without_streaming().events()
    }

    /// Lists through a watch request only, never in pages, and then watches. The stream of kube's watcher events ends
    /// without an error if a list cannot be completed.
    #[deprecated(note = "use `updates`")]
    pub fn only_streamed<K: Listed>(&self) -> Events<K> {
        let start = (Reflector::new(self.clone(), &*CLOCK), State::Unlisted);
        let updates = stream::unfold(start, |(mut reflector, state)| async move {
            let was_listing = matches!(state, State::Unlisted | State::Streaming(_));
            let (state, update) = reflector.next(state).await;
            let has_failed = was_listing && matches!(state, State::Unlisted | State::Paging(_));
            (!has_failed).then_some((update, (reflector, state)))
        });
        to_events(updates.boxed())
    }
}

fn to_events<K: Listed>(updates: BoxStream<'static, Update<K>>) -> Events<K> {
    let mut is_listing = false;
    let convert = move |update| {
        ready(match update {
            Update::Event(event) => {
                is_listing = matches!(event, Event::Init | Event::InitApply(_));
                Some(Ok(event))
            }
            Update::Failed(error) if is_listing => Some(Err(Error::InitialListFailed(to_kube(error)))),
            Update::Failed(error) => Some(Err(Error::WatchStartFailed(to_kube(error)))),
            Update::Current | Update::Interrupted => None,
        })
    };
    updates.filter_map(convert).boxed()
}

fn to_kube(error: ApiError) -> kube::Error {
    match error.code {
        0 => kube::Error::Service(error.into()),
        code => kube::Error::Api(Status::failure(&error.message, &error.reason).with_code(code).boxed()),
    }
}
