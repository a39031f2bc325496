//! Tests the priority of urgent messages in simulated time, with a model of the job queue.

use std::sync::Arc;
use std::time::Duration;

use common::Shutdown;
use fastrand::Rng;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Outcome, Providers};
use crate::delivery::{Channel, Delivery, Priority};
use crate::metrics::DeliveryMetrics;
use crate::templates::EventType;
use crate::user::UserName;

const LIMITS: [&str; 9] = [
    "1/s burst 1",
    "20/min burst 3",
    "200/h burst 1",
    "leaky 4/min",
    "fixed 2/30s",
    "fixed 30/20s",
    "sliding 5/min",
    "log 1/20s",
    "log 30/20s",
];

/// The time between two ordinary messages, which is short enough to exhaust each of the limits.
const INTERVAL: Duration = Duration::from_millis(300);

/// A provider with a rate limit, and the times at which it has accepted a message.
struct Scene {
    providers: Providers,
    sent_at: Mutex<Vec<Instant>>,
}

impl Scene {
    fn new(options: &str) -> Arc<Self> {
        let config =
            format!("[[provider]]\nname = 'sms'\nchannel = 'sms'\nurl = 'demo:'\n{options}");
        let metrics = DeliveryMetrics::register(&mut Registry::default());
        let providers = Providers::parse(&config, &metrics).unwrap();
        Arc::new(Self { providers, sent_at: Mutex::default() })
    }

    /// Makes one attempt, and returns the delay if the message is postponed.
    async fn attempt(&self, delivery: &Delivery) -> Option<Duration> {
        match self.providers.send(delivery, "", &Shutdown::default()).await {
            Outcome::Sent { .. } => {
                self.sent_at.lock().push(Instant::now());
                None
            }
            Outcome::Postponed(delay) => Some(delay),
            _ => panic!("the demo provider has failed"),
        }
    }

    async fn send_ordinary_messages(self: Arc<Self>, mut random: Rng) {
        let mut attempts = JoinSet::new();
        loop {
            let scene = Arc::clone(&self);
            let delivery = sms(Priority::NORMAL, &mut random);
            attempts.spawn(async move { scene.attempt(&delivery).await });
            sleep(INTERVAL).await;
        }
    }

    /// Like the job queue, this starts a postponed job up to a second late.
    async fn send_urgent_message(&self, random: &mut Rng) {
        let delivery = sms(Priority::URGENT, random);
        while let Some(delay) = self.attempt(&delivery).await {
            sleep(delay + Duration::from_millis(random.u64(..=1_000))).await;
        }
    }
}

fn sms(priority: Priority, random: &mut Rng) -> Delivery {
    Delivery {
        id: serde_json::from_value("id".into()).unwrap(),
        channel: Channel::Sms,
        recipient: UserName::parse(random.choice(["ada", "bob", "eve"]).unwrap()).unwrap(),
        kind: EventType::message(),
        priority,
        title: String::new(),
        text: String::new(),
        tags: Vec::new(),
        at: 0,
        trace: None,
    }
}

async fn check_priority(options: &str, seed: u64) {
    let mut random = Rng::with_seed(seed);
    let scene = Scene::new(options);
    let traffic = tokio::spawn(Arc::clone(&scene).send_ordinary_messages(random.fork()));

    for _ in 0..10 {
        sleep(Duration::from_millis(random.u64(..20_000))).await;
        let start = Instant::now();
        let result =
            timeout(Duration::from_secs(100), scene.send_urgent_message(&mut random)).await;
        assert!(result.is_ok(), "seed {seed}, {options:?}: the urgent message is not sent");

        let end = Instant::now();
        let ahead = scene.sent_at.lock().iter().filter(|&&at| start < at && at < end).count();
        assert_eq!(ahead, 0, "seed {seed}, {options:?}: ordinary messages went first");
    }
    traffic.abort();
}

#[tokio::test(start_paused = true)]
async fn an_urgent_message_gets_the_next_token_of_a_low_limit() {
    for limit in LIMITS {
        for concurrency in [1, 4, 32] {
            let options = format!("rate_limit = '{limit}'\nconcurrency = {concurrency}");
            check_priority(&options, testing::seed()).await;
        }
    }
}
