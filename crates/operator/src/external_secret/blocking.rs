//! Keeps slow templates from stalling the runtime, and with it other stores and the leader's Lease.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Parts of the names of functions that can take seconds: password hashes, key generation and long loops.
const SLOW: [&str; 9] = [
    "bcrypt",
    "htpasswd",
    "derivePassword",
    "genPrivateKey",
    "genCA",
    "SignedCert",
    "kcs12",
    "PKCS12",
    "until",
];

/// Runs `render`. If `template` may be slow, this thread first hands its other tasks to another one.
pub(super) fn isolate<T>(template: &[u8], render: impl FnOnce() -> T) -> T {
    let text = String::from_utf8_lossy(template);
    let has_workers =
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if SLOW.iter().any(|name| text.contains(name)) && has_workers() {
        tokio::task::block_in_place(render)
    } else {
        render()
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_slow_render() {
        let render = || {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(std::time::Duration::from_secs(60))
        };
        assert_eq!(
            tokio::spawn(async move { super::isolate(b"{{ bcrypt .a }}", render) }).await.unwrap(),
            Ok(())
        );
    }
}
