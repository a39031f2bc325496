//! Decides which failures count against an upstream in outlier detection, so that only its own faults move traffic.
//!
//! The balancer compares the failures of its backends, and assumes that all of them get the same kinds of requests. In
//! a gateway, untrusted clients choose the requests. One that causes status 500, takes forever, or is canceled says nothing
//! about the server, and a standby that gets no such requests would always look better. So a failure needs evidence:
//!
//! | Failure | Counts |
//! |---|---|
//! | no connection | always |
//! | no response on a reused connection | not the first time; if it repeats before a client gets a response, as any other |
//! | any other, if the last failure at this upstream was another client's | yes, unless only these two fail and a third succeeds |
//! | any other, while another client has had a success here | no |
//! | any other, of the only client that this upstream has had for an hour | if an equal upstream shows that its requests can succeed |
//!
//! The last row serves a gateway whose requests all come from one proxy. It needs an equal upstream in service, so one
//! client never moves traffic to another priority, zone, or cluster.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::quality::FixedState;
use http::request::Parts;
use voussoir::Outcome;

use super::Upstream;
use super::cluster::Cluster;
use super::context::RequestContext;
use crate::protocol::problem::Problem;

/// How long the result of one client is evidence about the failures of another.
const MEMORY: Duration = Duration::from_secs(10);

/// How long an upstream that has had two clients is not treated as one behind a proxy. After a shorter time, a client would
/// only have to wait for a quiet moment.
const MEMORY_OF_CLIENTS: Duration = Duration::from_hours(1);

/// The number of successful requests that an upstream remembers.
const REMEMBERED_REQUESTS: usize = 32;

/// After failures with this many different paths in a row, the path no longer explains them.
const MANY_PATHS: u32 = 20;

/// Returns the function that maps the outcome of an attempt to what the balancer counts.
pub(crate) fn judge(
    cluster: &Arc<Cluster>,
    upstream: &Upstream,
    request: &Parts,
) -> impl Fn(Outcome) -> Outcome + use<> {
    let context = request.extensions.get::<Arc<RequestContext>>();
    let attempt = context.map(|context| Attempt {
        cluster: Arc::clone(cluster),
        upstream: upstream.clone(),
        context: Arc::clone(context),
        fingerprint: Fingerprint::of(context, request),
    });

    move |outcome| match (outcome, &attempt) {
        (Outcome::Success, Some(attempt)) => {
            attempt.upstream.0.evidence.lock().note_success(attempt.fingerprint, Instant::now());
            outcome
        }
        (Outcome::Success | Outcome::Ignored, _) => outcome,
        (_, Some(attempt)) if attempt.is_fault_of_server() => outcome,
        // This includes mirrored requests, whose clients are unknown.
        _ => Outcome::Ignored,
    }
}

struct Attempt {
    cluster: Arc<Cluster>,
    upstream: Upstream,
    context: Arc<RequestContext>,
    fingerprint: Fingerprint,
}

impl Attempt {
    fn is_fault_of_server(&self) -> bool {
        match self.context.last_attempt_at(self.upstream.id()) {
            Some(it) if it.is_stale => return false,
            Some(it) if it.problem.is_some_and(is_unreachable) => return true,
            _ => {}
        }

        let now = Instant::now();
        let verdict = self.upstream.0.evidence.lock().note_failure(self.fingerprint, now);
        match verdict {
            Verdict::FailsForOthers => true,
            Verdict::WorksForOthers => false,
            Verdict::OnlyClient { has_many_paths } => {
                let equals = self.cluster.equals_in_service(&self.upstream);
                let has_other_client = |upstream: &Upstream| {
                    upstream.0.evidence.lock().has_other_client(self.fingerprint, now)
                };
                if has_other_client(&self.upstream) {
                    return false;
                }

                // Where several clients meet, the same request can differ in a header. But a hash can leave one client alone
                // with a server for which nothing works.
                let is_alone = !equals.iter().any(has_other_client);
                equals.iter().any(|equal| {
                    let equal = equal.0.evidence.lock();
                    (is_alone && equal.has_served(self.fingerprint))
                        || (has_many_paths && equal.is_working())
                })
            }
        }
    }
}

/// Returns whether one client can be the reason why a health check has timed out: its slow requests occupy all workers.
///
/// A server that hangs looks the same at first. So the exemption ends if the server has neither passed a check nor answered
/// a request for `timeouts.response`.
pub(super) fn one_client_explains_timeout(
    cluster: &Cluster,
    upstream: &Upstream,
    last_passed_check: Instant,
) -> bool {
    let now = Instant::now();
    let Evidence { successes, failures, .. } = *upstream.0.evidence.lock();

    let last_success = successes.last().map(|(_, time)| time);
    let last_answer = last_success.map_or(last_passed_check, |it| it.max(last_passed_check));
    if now.saturating_duration_since(last_answer) >= cluster.options.timeouts.response {
        return false;
    }

    // As in the last row of the table, a proxy that is the only client must not keep a server from being replaced by an equal one.
    let equals = cluster.equals_in_service(upstream);
    let has_two_clients = |it: &Upstream| it.0.evidence.lock().has_two_clients(now);
    if !equals.is_empty() && !equals.iter().chain([upstream]).any(has_two_clients) {
        return false;
    }

    // A server continues to work on requests that their client has canceled.
    let has_canceled = |(request, time)| {
        is_within(MEMORY, time, now) && !failures.has_witness(&[request], MEMORY, now)
    };
    upstream.0.waiting.has_majority().unwrap_or_else(|| failures.last().is_some_and(has_canceled))
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    FixedState::default().hash_one(value)
}

fn is_unreachable(problem: Problem) -> bool {
    matches!(problem, Problem::ConnectFailed | Problem::ConnectTimeout)
}

/// Identifies a request and its client.
#[derive(Clone, Copy, Debug)]
struct Fingerprint {
    /// The hash of the network of the client.
    network: u64,
    /// The hash of the name of the client, or of its network.
    client: u64,
    /// The hash of the client, the method, and the path.
    path: u64,
    /// The same with the query.
    request: u64,
}

impl Fingerprint {
    fn of(context: &RequestContext, request: &Parts) -> Self {
        let client = hash(&context.client);
        let path = hash((client, &request.method, request.uri.path()));
        Self { network: context.network, client, path, request: hash((path, request.uri.query())) }
    }

    /// One network with several keys is one client, and so is one key at several addresses.
    fn has_other_client(self, other: Self) -> bool {
        self.network != other.network && self.client != other.client
    }

    fn slot(self) -> usize {
        self.request as usize % REMEMBERED_REQUESTS
    }
}

/// The recent results of one upstream.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    successes: Latest,
    failures: Latest,
    /// Requests whose latest result is a success, in the slots of their hashes.
    served: [u64; REMEMBERED_REQUESTS],
    /// The number of failures since the last success, without those that repeat the path of the one before.
    failed_paths: u32,
}

/// The latest result of one kind, and the latest one of another client.
#[derive(Clone, Copy, Debug, Default)]
struct Latest([Option<(Fingerprint, Instant)>; 2]);

impl Latest {
    fn push(&mut self, request: Fingerprint, now: Instant) {
        let previous = self.0[0].replace((request, now));
        if previous.is_some_and(|(previous, _)| previous.has_other_client(request)) {
            self.0[1] = previous;
        }
    }

    fn last(&self) -> Option<(Fingerprint, Instant)> {
        self.0[0]
    }

    /// Returns whether there is a result within `age` of a client that has sent none of these requests.
    fn has_witness(&self, requests: &[Fingerprint], age: Duration, now: Instant) -> bool {
        self.0.iter().flatten().any(|(other, time)| {
            is_within(age, *time, now) && requests.iter().all(|it| it.has_other_client(*other))
        })
    }
}

fn is_within(age: Duration, time: Instant, now: Instant) -> bool {
    now.saturating_duration_since(time) < age
}

/// What other clients say about a failure.
enum Verdict {
    FailsForOthers,
    WorksForOthers,
    OnlyClient { has_many_paths: bool },
}

impl Evidence {
    fn note_success(&mut self, request: Fingerprint, now: Instant) {
        self.successes.push(request, now);
        self.served[request.slot()] = request.request;
        self.failed_paths = 0;
    }

    fn note_failure(&mut self, request: Fingerprint, now: Instant) -> Verdict {
        let earlier_failures = self.failures;
        let previous = earlier_failures.last();
        self.failures.push(request, now);

        if self.has_served(request) {
            self.served[request.slot()] = 0;
        }
        if self.failed_paths == 0 || previous.is_some_and(|(it, _)| it.path != request.path) {
            self.failed_paths = self.failed_paths.saturating_add(1);
        }

        if let Some((other, time)) = previous
            && other.has_other_client(request)
            && is_within(MEMORY, time, now)
        {
            // Two clients can be one host with IPv4 and IPv6, or two users on the same broken page.
            let both = [request, other];
            let concerns_only_them = self.successes.has_witness(&both, MEMORY, now)
                && !earlier_failures.has_witness(&both, MEMORY, now);
            if concerns_only_them { Verdict::WorksForOthers } else { Verdict::FailsForOthers }
        } else if self.successes.has_witness(&[request], MEMORY, now) {
            Verdict::WorksForOthers
        } else {
            Verdict::OnlyClient { has_many_paths: self.failed_paths >= MANY_PATHS }
        }
    }

    fn has_other_client(&self, request: Fingerprint, now: Instant) -> bool {
        self.successes.has_witness(&[request], MEMORY_OF_CLIENTS, now)
    }

    fn has_two_clients(&self, now: Instant) -> bool {
        self.successes.last().is_some_and(|(request, _)| self.has_other_client(request, now))
    }

    /// Returns whether the latest result is a success.
    fn is_working(&self) -> bool {
        self.successes.last().is_some() && self.failed_paths == 0
    }

    fn has_served(&self, request: Fingerprint) -> bool {
        self.served[request.slot()] == request.request
    }
}
