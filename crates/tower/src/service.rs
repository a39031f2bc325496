//! The service that all layers share. Each layer implements `Service` for it in its own file.

use std::mem;

/// The service that results from wrapping the service `S` in the layer `L`.
///
/// All clones share the state of the layer.
#[derive(Clone, Debug)]
pub struct Layered<L, S> {
    pub(crate) layer: L,
    pub(crate) inner: S,
}

impl<L, S: Clone> Layered<L, S> {
    /// Takes the inner service that `poll_ready` has made ready, and leaves a clone in its place.
    /// The caller needs the original, because a clone may not be ready.
    pub(crate) fn take_ready(&mut self) -> S {
        let clone = self.inner.clone();
        mem::replace(&mut self.inner, clone)
    }
}

/// Implements `Layer` for a type whose service is a [`Layered`].
macro_rules! impl_layer {
    ($layer:ty) => {
        impl<S> tower::Layer<S> for $layer {
            type Service = Layered<Self, S>;

            fn layer(&self, inner: S) -> Self::Service {
                Layered { layer: self.clone(), inner }
            }
        }
    };
}

pub(crate) use impl_layer;
