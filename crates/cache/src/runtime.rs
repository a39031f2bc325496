//! Access to the async runtime, for running a load in a task of its own. Without the `tokio`
//! feature, no runtime is ever available.

use futures_util::future::BoxFuture;

use crate::error::SharedResult;

type Load<V> = BoxFuture<'static, SharedResult<V>>;

#[cfg(feature = "tokio")]
pub(crate) struct Runtime(tokio::runtime::Handle);

#[cfg(feature = "tokio")]
impl Runtime {
    pub(crate) fn current() -> Option<Self> {
        tokio::runtime::Handle::try_current().ok().map(Self)
    }

    pub(crate) fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(task);
    }

    /// Runs `load` in a task. Dropping the returned future ends the task.
    pub(crate) fn move_to_task<V: Send + 'static>(self, load: Load<V>) -> Load<V> {
        let mut task = tokio::task::JoinSet::new();
        task.spawn_on(load, &self.0);
        Box::pin(async move {
            let result = task.join_next().await.and_then(Result::ok);
            result.unwrap_or(Err(crate::error::Failure::Panicked))
        })
    }
}

#[cfg(not(feature = "tokio"))]
pub(crate) enum Runtime {}

#[cfg(not(feature = "tokio"))]
impl Runtime {
    pub(crate) fn current() -> Option<Self> {
        None
    }

    pub(crate) fn spawn(self, _: impl Future<Output = ()>) {
        match self {}
    }

    pub(crate) fn move_to_task<V>(self, _: Load<V>) -> Load<V> {
        match self {}
    }
}
