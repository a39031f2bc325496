//! The model of a server: workers, a queue, and the effects of faults.

use std::fmt;
use std::future::pending;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use voussoir_breaker::BulkheadPermit;
use voussoir_core::internal::Random;

use crate::error::ServerError;
use crate::model::bulkhead::ServerBulkhead;
use crate::model::call::{Call, CallKind};
use crate::model::cluster::{LOCAL_ZONE, REMOTE_ZONE};
use crate::model::world::{Machine, World};
use crate::random;
use crate::scenario::fault::{Fault, FaultKind};
use crate::scenario::membership::Member;
use crate::time::{TICK, nearest_tick, seconds};

/// After this many attempts at one call, further attempts hang. Simulated time advances only while
/// all tasks wait, so a client that retried forever without a delay would freeze it.
const MAX_ATTEMPTS: u32 = 1_000;

pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// With unequal speeds, every second server is this many times as fast.
const SPEEDUP: f64 = 3.0;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// One simulated server of a [`Cluster`](crate::Cluster). It is also a tower service for the
/// requests of [`Call::send`].
#[derive(Clone)]
pub struct Server {
    pub(crate) world: Arc<World>,
    pub(crate) member: Member,
}

pub(crate) enum Rest {
    Complete,
    Broken,
    /// A streaming body. The future resolves to `true` if the stream ends without a reset.
    Stream(BoxFuture<bool>),
}

struct Damage {
    slowdown: f64,
    paused_until: Duration,
    breaks_body: bool,
}

impl Server {
    /// Returns the server's id. Ids count up from 0, and are never reused.
    pub fn id(&self) -> usize {
        self.member.id
    }

    /// Returns the server's relative capacity when you got this value. Later changes arrive through
    /// [`Cluster::watch`](crate::Cluster::watch).
    pub fn weight(&self) -> u32 {
        self.member.weight
    }

    /// Returns `"local"` if the server is in the [client's zone](crate::Cluster::zone), and
    /// `"remote"` otherwise.
    pub fn zone(&self) -> &'static str {
        if self.member.is_remote { REMOTE_ZONE } else { LOCAL_ZONE }
    }

    /// Returns 0 for a primary server, and 1 for a [standby](crate::Scenario::standby).
    pub fn priority(&self) -> u8 {
        self.member.is_standby.into()
    }

    /// Sends one attempt to this server. To cancel the attempt, drop the future.
    ///
    /// There is no built-in timeout, so the attempt can hang forever. A streaming call succeeds as
    /// soon as its stream begins.
    ///
    /// # Errors
    ///
    /// Returns an error if a fault makes the attempt fail, or if the server's queue is full.
    pub async fn call(&self, call: Call) -> Result<(), ServerError> {
        match self.respond(call, async {}).await? {
            Rest::Broken => Err(ServerError::ConnectionReset),
            Rest::Complete | Rest::Stream(_) => Ok(()),
        }
    }

    /// Plays one attempt up to the response headers.
    pub(crate) async fn respond(
        &self,
        call: Call,
        read_request: impl Future<Output = ()>,
    ) -> Result<Rest, ServerError> {
        let scenario = &self.world.scenario;
        let mut random = self.begin_attempt(call).await?;
        let variation = scenario.distribution.sample(&mut random);

        if self.member.is_remote {
            sleep(nearest_tick(scenario.remote_latency)).await;
        }
        let now = self.world.now();
        if self.machine().weight() == 0 || self.faults(now).any(|it| it.kind == FaultKind::Down) {
            return Err(ServerError::ConnectionRefused);
        }
        read_request.await;

        if let Some(quota) = scenario.rate_limit
            && !self.world.quota.take_token(self.world.now(), quota.granted.into())
        {
            return Err(status(429, true).await);
        }
        let damage = self.suffer_faults(call, now, &mut random).await?;
        let permit = self.admit(call).await?;

        self.count_execution(call);
        let neighbor = scenario.heavy_neighbor().filter(|neighbor| neighbor.kind == call.kind);
        let cost = neighbor.map_or(1.0, |neighbor| neighbor.cost);
        let time = seconds(self.service_time(now) * variation * damage.slowdown * cost);
        let work = self.clone().work(time, damage.paused_until, permit);
        if scenario.finish_canceled {
            uncancelable(Box::pin(work)).await?;
        } else {
            work.await?;
        }

        if damage.breaks_body {
            return Ok(Rest::Broken);
        }

        self.world.ledger[call.id].lock().has_succeeded = true;
        Ok(match call.kind {
            CallKind::Stream | CallKind::Bidi => {
                self.stream(seconds(2.0 + 20.0 * random.fraction()))
            }
            _ => Rest::Complete,
        })
    }

    /// Counts an attempt, and returns its random stream. The first attempt of a call gets the same
    /// random numbers in each run.
    async fn begin_attempt(&self, call: Call) -> Result<Random, ServerError> {
        // Refuse an unknown id instead of panicking: the client may have kept a `Call` from another
        // run.
        let attempts = self.world.ledger.get(call.id).ok_or(ServerError::ConnectionRefused)?;
        let earlier = attempts.lock().sent;
        if earlier == MAX_ATTEMPTS {
            return pending().await;
        }
        attempts.lock().sent = earlier + 1;

        let seed = self.world.scenario.seed;
        Ok(random::stream((seed << 32) ^ ((call.id as u64) << 8) ^ u64::from(earlier)))
    }

    async fn suffer_faults(
        &self,
        call: Call,
        now: Duration,
        random: &mut Random,
    ) -> Result<Damage, ServerError> {
        let world = &self.world;
        let mut damage = Damage { slowdown: 1.0, paused_until: Duration::ZERO, breaks_body: false };

        for fault in self.faults(now) {
            match fault.kind {
                FaultKind::PartialHang { share } if random.fraction() >= share => {}
                FaultKind::Hang | FaultKind::PartialHang { .. } => {
                    self.count_execution(call);
                    return pending().await;
                }
                FaultKind::Crash => {
                    self.count_execution(call);
                    sleep(2 * TICK).await;
                    return Err(ServerError::ConnectionReset);
                }
                FaultKind::Status { code, retry_after, share } if random.fraction() < share => {
                    if code != 429 {
                        self.count_execution(call);
                    }
                    return Err(status(code, retry_after).await);
                }
                FaultKind::SharedLimit { share }
                    if !world.shared_limit.take_token(world.now(), share * world.scenario.rate) =>
                {
                    return Err(status(429, true).await);
                }
                FaultKind::Pause => damage.paused_until = fault.time.end,
                FaultKind::Slow { factor } => damage.slowdown *= factor,
                FaultKind::BrokenBody => damage.breaks_body = true,
                _ => {}
            }
        }

        Ok(damage)
    }

    /// Fails the calls that get no worker: those of most noisy neighbors, and those that find the
    /// queue full.
    ///
    /// If the server has a bulkhead, waits for its permit.
    async fn admit(&self, call: Call) -> Result<Option<BulkheadPermit>, ServerError> {
        let scenario = &self.world.scenario;
        match call.kind {
            CallKind::ErrorPage => return Err(status(500, false).await),
            CallKind::LimitedResource => return Err(status(429, true).await),
            CallKind::SlowPage | CallKind::Impatient | CallKind::StalledUpload => {
                sleep(nearest_tick(3 * scenario.timeout)).await;
                return Err(status(504, false).await);
            }
            _ => {}
        }

        let machine = self.machine();
        if let Some((kind, bulkhead)) = scenario.bulkhead.zip(machine.bulkhead.as_ref()) {
            let bulkhead = match kind {
                ServerBulkhead::Unkeyed => bulkhead.clone(),
                ServerBulkhead::ByAccount => bulkhead.for_key(&call.account()),
            };
            return match bulkhead.acquire_async().await {
                Ok(permit) => Ok(Some(permit)),
                Err(_) => Err(status(503, scenario.retry_after).await),
            };
        }

        let places = scenario.queue.map(|queue| (scenario.workers + queue) * machine.weight());
        if places.is_some_and(|places| machine.calls.load(Relaxed) >= places) {
            return Err(status(503, scenario.retry_after).await);
        }
        Ok(None)
    }

    /// Waits for a worker, and occupies it for `time` once any pause is over. A reset ends the work
    /// early.
    async fn work(
        self,
        time: Duration,
        paused_until: Duration,
        _permit: Option<BulkheadPermit>,
    ) -> Result<(), ServerError> {
        let machine = self.machine();
        // Count the call while it holds or waits for one of the server's workers.
        machine.calls.fetch_add(1, Relaxed);
        let _place = DropGuard::new(&machine.calls, |calls| _ = calls.fetch_sub(1, Relaxed));

        let work = async {
            let _worker = machine.workers.acquire().await;
            if !paused_until.is_zero() {
                self.world.wait_until(paused_until).await;
            }
            sleep(nearest_tick(time)).await;
        };

        tokio::select! {
            biased;
            () = work => Ok(()),
            () = machine.reset.notified() => Err(ServerError::ConnectionReset),
        }
    }

    fn stream(&self, length: Duration) -> Rest {
        let server = self.clone();
        Rest::Stream(Box::pin(async move {
            timeout(nearest_tick(length), server.machine().reset.notified()).await.is_err()
        }))
    }

    /// Returns the mean service time in seconds.
    fn service_time(&self, now: Duration) -> f64 {
        let scenario = &self.world.scenario;
        let speed = if scenario.unequal_speeds && self.id() % 2 == 1 { SPEEDUP } else { 1.0 };
        scenario.service_time.as_secs_f64() / speed * scenario.slowdown(self.id(), now)
    }

    fn faults(&self, now: Duration) -> impl Iterator<Item = &Fault> {
        self.world.scenario.faults_at(now).filter(|fault| fault.hits(self.id()))
    }

    fn count_execution(&self, call: Call) {
        self.world.ledger[call.id].lock().executed += 1;
    }

    fn machine(&self) -> &Machine {
        &self.world.machines[self.id()]
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("id", &self.id())
            .field("weight", &self.weight())
            .field("zone", &self.zone())
            .field("priority", &self.priority())
            .finish_non_exhaustive()
    }
}

/// Returns an error with this HTTP status, after one `TICK`.
async fn status(code: u16, retry_after: bool) -> ServerError {
    sleep(TICK).await;
    ServerError::Status { code, retry_after: retry_after.then_some(RETRY_AFTER) }
}

/// Runs `work`, and moves it to a task of its own if the client cancels it. Spawning a task for
/// every call up front would be slower.
async fn uncancelable<T: Send + 'static>(work: BoxFuture<T>) -> T {
    let mut work = DropGuard::new(work, |work| {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(work);
        }
    });

    let result = work.as_mut().await;
    drop(DropGuard::dismiss(work));
    result
}
