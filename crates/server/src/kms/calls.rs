//! Makes the async calls to KMS plugins from synchronous code.
//!
//! Encryption is a synchronous function, called deep inside reads and writes. The few calls that need the plugin
//! block here while a dedicated thread performs them. Tokio is notified of the blocking, so that other requests
//! continue.

use std::sync::mpsc::sync_channel;

use coffer_crypto::kms::CallError;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// The thread that makes the async calls to the KMS plugins of a configuration, because encryption itself is
/// synchronous.
pub(super) struct CallThread(Option<Runtime>);

impl CallThread {
    pub(super) fn start() -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("kms-plugin-calls")
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs a call to a KMS plugin on the dedicated thread, and blocks until it ends. The call must enforce its own
    /// timeout.
    pub(super) fn wait<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> Result<T, CallError> {
        let closed = || CallError::new("Canceled", "grpc: the client connection is closing");
        let runtime = self.0.as_ref().ok_or_else(closed)?;
        let (sender, receiver) = sync_channel(1);
        runtime.spawn(async move {
            // The receiver is gone only if the process is ending.
            let _ = sender.send(call.await);
        });
        let wait = move || receiver.recv().unwrap_or_else(|_| Err(closed()));
        match Handle::try_current().map(|handle| handle.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
            _ => wait(),
        }
    }

    /// Returns the thread's runtime, on which the plugins' connections must be created.
    pub(super) fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }
}

impl Drop for CallThread {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which is not allowed in an async context.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
