use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::request::Parts;
use http::{Request, Response};
use parking_lot::Mutex;
use pin_project_lite::pin_project;
use tower::discover::{Change, Discover};
use tower::util::Oneshot;
use tower::{BoxError, Service};
use voussoir_balance::{Backend, Balancer, NoBackend, Pick};
use voussoir_core::Outcome;

use crate::classify::{Classify, DefaultClassifier};
use crate::error::RequestError;
use crate::tracked_body::{BodyEnd, TrackedBody};

/// A service that distributes requests among several services.
///
/// ```
/// # mod voussoir { pub mod balance { pub use voussoir_balance::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use http::{Request, Response};
/// use tower::{ServiceExt, service_fn};
/// use voussoir::balance::{Algorithm, Backend, Balancer, EjectionPolicy};
/// use voussoir::tower::Balanced;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // Use clients for two servers instead.
/// let client = service_fn(|_: Request<()>| async { Ok::<_, std::io::Error>(Response::new("hi")) });
///
/// let balancer = Balancer::builder(Algorithm::LeastConnections)
///     .backend(Backend::new("a", client))
///     .backend(Backend::new("b", client))
///     .ejection(EjectionPolicy::default())
///     .build()?;
/// let service = Balanced::new(balancer);
/// let response = service.oneshot(Request::new(())).await?;
/// assert_eq!(response.into_body().into_inner(), "hi");
/// # Ok(())
/// # }
/// ```
///
/// A request counts as running until the body of its response has ended. Inside a
/// [`PolicyLayer`](crate::PolicyLayer), other attempts of a request go to other backends.
///
/// The balancer does not check whether a service is ready. If it is not, the request waits for it.
pub struct Balanced<S> {
    balancer: Balancer<S>,
    classifier: Option<Arc<dyn Classify>>,
    pick: Option<Arc<PickFn<S>>>,
}

/// Picks a backend for a request. The texts are the ids of the backends that earlier attempts used.
type PickFn<S> =
    dyn Fn(&Balancer<S>, &Parts, &[String]) -> Result<Pick<S>, NoBackend> + Send + Sync;

impl<S> Balanced<S> {
    /// Distributes requests among the services of this balancer. Keep a clone of the balancer to change
    /// its backends.
    pub fn new(balancer: Balancer<S>) -> Self {
        Self { balancer, classifier: None, pick: None }
    }

    /// Sets which responses and errors count as failures of a backend.
    pub fn classify(self, classifier: impl Classify) -> Self {
        Self { classifier: Some(Arc::new(classifier)), ..self }
    }

    /// Sets how to pick a backend, for example by the address of the client, with a hash ring, or only
    /// those whose circuit breaker is closed.
    ///
    /// The last argument contains the ids of the backends that earlier attempts of the request have used.
    pub fn pick_by(
        self,
        pick: impl Fn(&Balancer<S>, &Parts, &[String]) -> Result<Pick<S>, NoBackend>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { pick: Some(Arc::new(pick)), ..self }
    }

    /// Adds and removes backends as `changes` says, until it ends. Run the future in a task.
    ///
    /// The text of a key is the id of its backend.
    ///
    /// # Errors
    ///
    /// Returns the error of `changes`. The backends stay as they are.
    pub async fn follow<D>(self, changes: D) -> Result<(), D::Error>
    where
        D: Discover<Service = S, Key: fmt::Display>,
    {
        let mut changes = pin!(changes);
        while let Some(change) = poll_fn(|context| changes.as_mut().poll_discover(context)).await {
            match change? {
                Change::Insert(key, service) => {
                    self.balancer.replace(Backend::new(key.to_string(), service));
                }
                Change::Remove(key) => {
                    // An unknown key is gone already.
                    let _ = self.balancer.remove(&key.to_string());
                }
            }
        }
        Ok(())
    }

    fn pick(&self, request: &Parts) -> Result<Pick<S>, RequestError> {
        let mut tried = request.extensions.get().map(|tried: &TriedBackends| tried.ids.lock());
        let ids = tried.as_ref().map_or(&[][..], |ids| ids.as_slice());
        let picked = match &self.pick {
            Some(pick) => pick(&self.balancer, request, ids),
            None if ids.is_empty() => self.balancer.pick(),
            None => {
                let is_untried = |backend: &Backend<S>| !ids.iter().any(|id| id == backend.id());
                self.balancer.pick_if(is_untried).or_else(|_| self.balancer.pick())
            }
        };
        let pick = picked.map_err(RequestError::new)?;
        if let Some(ids) = &mut tried {
            ids.push(pick.id().to_owned());
        }
        Ok(pick)
    }
}

/// The backends that earlier attempts of a request have tried, in the extensions of the request.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriedBackends {
    ids: Arc<Mutex<Vec<String>>>,
}

impl<S, A, B> Service<Request<A>> for Balanced<S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
{
    type Response = Response<TrackedBody<B>>;
    type Error = RequestError;
    type Future = BalancedFuture<S, A>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let (parts, body) = request.into_parts();
        match self.pick(&parts) {
            Ok(pick) => BalancedFuture::Running {
                response: Oneshot::new(pick.value().clone(), Request::from_parts(parts, body)),
                pick: Some(pick),
                classifier: self.classifier.clone(),
            },
            Err(error) => BalancedFuture::Refused { error: Some(error) },
        }
    }
}

pin_project! {
    /// The response future of [`Balanced`].
    #[project = Projected]
    pub enum BalancedFuture<S, A>
    where
        S: Service<Request<A>>,
    {
        #[doc(hidden)]
        Running {
            #[pin]
            response: Oneshot<S, Request<A>>,
            pick: Option<Pick<S>>,
            classifier: Option<Arc<dyn Classify>>,
        },
        #[doc(hidden)]
        Refused { error: Option<RequestError> },
    }
}

impl<S, A, B> Future for BalancedFuture<S, A>
where
    S: Service<Request<A>, Response = Response<B>> + Send + Sync + 'static,
    S::Error: Into<BoxError>,
{
    type Output = Result<Response<TrackedBody<B>>, RequestError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (response, pick, classifier) = match self.project() {
            Projected::Running { response, pick, classifier } => (response, pick, classifier),
            Projected::Refused { error } => {
                return Poll::Ready(Err(error.take().expect("polled after completion")));
            }
        };
        let result = ready!(response.poll(context));
        let mut pick = pick.take().expect("polled after completion");
        let classifier = classifier.as_deref().unwrap_or(&DefaultClassifier);
        Poll::Ready(match result {
            Ok(response) => {
                let class = classifier.response(response.status(), response.headers());
                pick.report(class.map_or(Outcome::Success, voussoir_breaker::ErrorClass::outcome));
                Ok(response.map(|body| {
                    TrackedBody::new(body, |end| match end {
                        BodyEnd::Broken => pick.failure(),
                        BodyEnd::Complete => drop(pick),
                    })
                }))
            }
            Err(error) => {
                let error = error.into();
                pick.finish(classifier.error(&*error).outcome());
                Err(RequestError::from_inner(error))
            }
        })
    }
}

impl<S> Clone for Balanced<S> {
    fn clone(&self) -> Self {
        Self {
            balancer: self.balancer.clone(),
            classifier: self.classifier.clone(),
            pick: self.pick.clone(),
        }
    }
}

impl<S> fmt::Debug for Balanced<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced").field("balancer", &self.balancer).finish_non_exhaustive()
    }
}

impl<S, A> fmt::Debug for BalancedFuture<S, A>
where
    S: Service<Request<A>>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalancedFuture").finish_non_exhaustive()
    }
}
