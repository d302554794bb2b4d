//! Waits until a runtime has nothing left to do.

use tokio::net::unix::pipe::pipe;
use tokio::runtime::Handle;

/// Returns once no task of this single-threaded runtime can run. It does not wait for sockets or other threads.
///
/// The runtime counts a park only if it has no task to run. It learns that a new pipe is writable when it next polls
/// for I/O, so that park ends at once.
pub async fn idle() {
    let metrics = Handle::current().metrics();
    let parks = metrics.worker_park_count(0);
    while metrics.worker_park_count(0) == parks {
        let (sender, _receiver) = pipe().expect("a pipe");
        sender.writable().await.expect("a new pipe is writable");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_outlasts_any_number_of_steps_but_no_waiting_task() {
        let waiting = tokio::spawn(std::future::pending::<()>());
        let busy = tokio::spawn(async {
            for _ in 0..1000 {
                tokio::task::yield_now().await;
            }
        });
        idle().await;
        assert!(busy.is_finished() && !waiting.is_finished());
    }
}
