//! Runs work on a separate thread, so that the work does not delay `System::probe`, and continues
//! while the test's own thread is blocked.

use std::thread::{self, JoinHandle};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// A thread that runs a future and the tasks that the future spawns. Dropping this value cancels
/// the future and the tasks, and closes their sockets.
#[derive(Debug)]
pub(super) struct Background(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Background {
    pub(super) fn start(work: impl Future<Output = ()> + Send + 'static) -> Self {
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || {
            let runtime = runtime();
            runtime.spawn(work);
            _ = runtime.block_on(stopped);
        });
        Self(Some((stop, thread)))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

/// Returns a runtime for the current thread.
pub(super) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
