//! A randomized search for violations of the client layers' guarantees, with real hyper, reqwest,
//! and tonic clients. Unlike in the `proof` module's tests, many calls share the connections, and
//! faults happen at random moments.
//!
//! For each random seed, the test generates the layers and their options (`layers`), and a dozen
//! `calls`. A `client` sends the calls over connections that can be slow to open. They pass through
//! a `proxy` that shuts connections down or cuts them, and reach a `server` that fails or refuses
//! some requests. These properties must hold:
//!
//! 1. A request that is not idempotent runs at most once.
//! 2. Each request that arrives complete has exactly the caller's body and trailers.
//! 3. The caller gets the complete response to its own request, or an error, and never hangs.
//! 4. If only connecting is slow, every call succeeds, unless its own body fails. We do not check
//!    this for hedges with hyper-util over HTTP/2, where a canceled attempt can fail other calls.
//! 5. After the faults have ended, all permits are free, and a new call succeeds.

mod body;
mod calls;
mod client;
mod layers;
mod proxy;
mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::calls::Call;
use self::client::{Client, Library, Outcome};
use self::layers::Layers;
use crate::support::{one_of, seeds};

/// The number of random scenarios to test for each client library and HTTP version, unless
/// `VOUSSOIR_LONG` is set.
const SEEDS: usize = 100;
const CALLS: usize = 12;

/// How long it takes for the faults that are already under way to end.
const RECOVERY: Duration = Duration::from_millis(250);

/// The test scenario generated from one random seed. The clients, the proxy, and the server share
/// it.
struct Scene {
    library: Library,
    is_http2: bool,
    replay_up_to: usize,
    /// The server's minimum response time. If it is long, a hedged request overlaps with the first
    /// attempt.
    latency: Duration,
    /// The calls, indexed by their numbers. The last one is sent after the faults have ended.
    calls: Vec<Call>,
    has_faults: AtomicBool,
    /// Whether the proxy injects faults, too. Its faults stop many requests before they reach the
    /// server, so some scenes leave them out to exercise the server's faults more.
    has_bad_proxy: bool,
    random: Mutex<Rng>,
    violations: Mutex<Vec<String>>,
}

impl Scene {
    fn generate(library: Library, is_http2: bool, random: &mut Rng) -> Self {
        // Choose the size of the largest request body that can be replayed for a retry. Usually
        // stay far below the default, because large bodies make the test slow.
        let replay_up_to = match random.u8(..20) {
            0 => 70_000,
            1 => 0,
            _ => one_of(random, [200, 1_000]),
        };

        let mut calls: Vec<_> = (0..CALLS)
            .map(|number| Call::generate(number, library, replay_up_to, random))
            .collect();
        calls.push(Call::plain(CALLS, library, random));

        // Let callers give up only in scenes with faults, where calls are allowed to fail. If a
        // caller gives up while it is opening an HTTP/2 connection, hyper-util fails all other
        // requests that were waiting for that connection.
        let has_faults = random.u8(..5) > 0;
        for call in &mut calls[..CALLS] {
            call.patience = (has_faults && random.u8(..10) == 0).then(|| pause(random) * 3);
        }

        Self {
            library,
            is_http2,
            replay_up_to,
            latency: Duration::from_millis(one_of(random, [0, 24])),
            calls,
            has_faults: AtomicBool::new(has_faults),
            has_bad_proxy: random.bool(),
            random: Mutex::new(random.fork()),
            violations: Mutex::default(),
        }
    }

    fn has_faults(&self) -> bool {
        self.has_faults.load(Relaxed)
    }

    /// Returns a random generator for the decisions about one connection or one attempt.
    fn random(&self) -> Rng {
        self.random.lock().fork()
    }

    fn report(&self, call: &Call, violation: &str) {
        self.violations.lock().push(format!("{violation}: {call:?}"));
    }
}

fn pause(random: &mut Rng) -> Duration {
    Duration::from_millis(random.u64(..5) * 4)
}

/// Counts of the interesting events. The search would prove little if they never happened.
#[derive(Debug, Default)]
struct Coverage {
    calls: usize,
    successes: usize,
    /// Calls that are not idempotent, but were retried after a refusal.
    safe_retries: usize,
    /// Calls whose body arrived completely more than once.
    replays: usize,
}

async fn play(library: Library, is_http2: bool, seed: u64, coverage: &mut Coverage) {
    // Mix the library and the HTTP version into the seed, so that the tests together cover more
    // different scenes.
    let variant = 2 * library as u64 + u64::from(is_http2);
    let mut random = Rng::with_seed(seed.rotate_left(3) ^ variant);
    let scene = Arc::new(Scene::generate(library, is_http2, &mut random));
    let layers = Layers::generate(&scene, &mut random);

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&scene, &layers, listener.local_addr().unwrap(), &mut random);
    let mut tasks = JoinSet::new();
    tasks.spawn(server::accept(listener, Arc::clone(&scene)));

    // Keep the outcomes, and their bodies, until the end. This checks that reading a response frees
    // its permits even if the response is not dropped.
    let (last_call, calls) = scene.calls.split_last().unwrap();
    let start = Instant::now();
    let outcomes = join_all(calls.iter().map(|call| client.send(call))).await;
    let has_hung = start.elapsed() >= layers::TIMEOUT;

    // A hedge that wins cancels the other attempt. If that attempt was opening an HTTP/2
    // connection, hyper-util fails the other calls that wait for the connection, so allow failures
    // in that case.
    let cancels_connecting = layers.hedges && is_http2 && library != Library::Tonic;
    for (call, outcome) in calls.iter().zip(&outcomes) {
        judge(&scene, call, outcome, scene.has_faults() || cancels_connecting);
    }

    scene.has_faults.store(false, Relaxed);
    sleep(RECOVERY).await;
    let permits_in_use = layers.permits_in_use() + client.calls_in_flight();
    judge(&scene, last_call, &client.send(last_call).await, false);

    for call in calls {
        let arrivals = call.arrivals.lock().clone();
        if !call.is_idempotent && arrivals.runs > 1 {
            scene.report(call, "the request ran more than once");
        }

        coverage.safe_retries += usize::from(!call.is_idempotent && arrivals.all > 1);
        coverage.replays += usize::from(!call.upload.is_empty() && arrivals.complete > 1);
    }
    coverage.calls += calls.len();
    coverage.successes += outcomes.iter().filter(|outcome| outcome.is_success()).count();

    let context = format!("seed {seed}, {library:?}, HTTP/2: {is_http2}, {layers:?}");
    let violations = scene.violations.lock().join("\n");
    assert!(violations.is_empty(), "{context}\n{violations}");
    assert!(!has_hung, "a call ended only at the policy's timeout: {context}\n{outcomes:#?}");
    assert_eq!(permits_in_use, 0, "{context}");
}

fn judge(scene: &Scene, call: &Call, outcome: &Outcome, may_fail: bool) {
    match outcome {
        Outcome::Response { content, .. } if *content != call.response.content() => {
            scene.report(call, &format!("the caller got another response, {content:?}"));
        }
        _ if outcome.is_success() || may_fail || call.upload.breaks => {}
        _ => scene.report(call, &format!("the call failed without a fault, with {outcome:?}")),
    }
}

async fn search(library: Library, is_http2: bool) {
    // tokio's paused clock does not wait for sockets, and would jump straight to the next timeout.
    // This task makes it advance in steps of 1 ms instead.
    let mut clock = JoinSet::new();
    clock.spawn(async {
        loop {
            sleep(Duration::from_millis(1)).await;
        }
    });

    let mut coverage = Coverage::default();
    for seed in seeds(SEEDS) {
        play(library, is_http2, seed, &mut coverage).await;
    }

    println!("{coverage:?}");
    let Coverage { calls, successes, safe_retries, replays } = coverage;
    assert!((calls / 4..calls * 9 / 10).contains(&successes), "{coverage:?}");
    assert!(safe_retries > 0 && replays > 0, "{coverage:?}");
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_hyper_over_http1() {
    search(Library::Hyper, false).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_hyper_over_http2() {
    search(Library::Hyper, true).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_reqwest_over_http1() {
    search(Library::Reqwest, false).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_reqwest_over_http2() {
    search(Library::Reqwest, true).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_reqwest_middleware_over_http1() {
    search(Library::ReqwestMiddleware, false).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_reqwest_middleware_over_http2() {
    search(Library::ReqwestMiddleware, true).await;
}

#[tokio::test(start_paused = true)]
async fn client_guarantees_hold_under_random_faults_with_tonic() {
    search(Library::Tonic, true).await;
}
