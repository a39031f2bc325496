//! Generates what the visitors do. All visitors then act at the same time.

use std::iter;
use std::time::Duration;

use fastrand::Rng;

use crate::stranger::Lie;

pub const CUSTOMERS: [&str; 3] = ["ada", "bob", "eve"];
pub const GUESTS: [&str; 2] = ["first guest", "second guest"];
pub const PUBLIC_PAGES: [&str; 4] = ["/", "/products", "/products?page=2", "/missing"];

#[derive(Clone)]
pub struct History {
    pub seed: u64,
    pub transport: Transport,
    pub has_faults: bool,
    pub visitors: Vec<Script>,
    pub lies: Vec<Lie>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Transport {
    Http1,
    Http2,
    /// HTTP/2 on both sides of the proxy.
    Haproxy,
    /// HTTP/1, with the common configuration for WebSockets.
    Nginx,
}

#[derive(Clone)]
pub struct Script {
    pub name: &'static str,
    pub accepts_gzip: bool,
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy)]
pub enum Step {
    Get(&'static str),
    /// Gets a page, and then asks whether it has changed.
    Reload(&'static str),
    /// Sends the `OPTIONS` request with which a browser asks for CORS permissions.
    Preflight(&'static str),
    SignIn,
    Pay(&'static str, Option<Fault>),
}

/// What goes wrong with the first attempt of a payment.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    /// The database is slow, and the customer disconnects after this time.
    Disconnect(Duration),
    /// The database stalls for longer than the shop's timeout.
    Timeout,
    FailedCommit,
    DoubleClick,
}

impl History {
    pub fn generate(seed: u64) -> Self {
        use Transport::{Haproxy, Http1, Http2, Nginx};

        let random = &mut Rng::with_seed(seed);
        let transport = one_of(random, [Http1, Http2, Haproxy, Nginx]);
        let has_faults = random.bool();

        let mut visitors = Vec::new();
        for name in CUSTOMERS {
            let mut steps = vec![browse(random), Step::SignIn];
            for _ in 0..random.u8(2..8) {
                steps.push(if random.bool() { pay(random, has_faults) } else { browse(random) });
            }
            visitors.push(Script { name, accepts_gzip: random.bool(), steps });
        }
        for name in GUESTS {
            let mut steps: Vec<_> = iter::repeat_with(|| browse(random)).take(10).collect();
            steps.extend([Step::Get("/login"), Step::Get("/account")]);
            visitors.push(Script { name, accepts_gzip: random.bool(), steps });
        }

        Self { seed, transport, has_faults, visitors, lies: Lie::generate(random) }
    }

    pub fn without_stranger(&self) -> Self {
        Self { lies: Vec::new(), ..self.clone() }
    }
}

fn browse(random: &mut Rng) -> Step {
    let page = one_of(random, PUBLIC_PAGES);
    match random.u8(..8) {
        0 => Step::Get("/account"),
        1 => Step::Get("/checkout"),
        2 => Step::Reload(page),
        3 => Step::Preflight(page),
        _ => Step::Get(page),
    }
}

fn pay(random: &mut Rng, has_faults: bool) -> Step {
    let disconnect = Fault::Disconnect(Duration::from_millis(random.u64(..40)));
    let faults = [disconnect, disconnect, Fault::Timeout, Fault::FailedCommit, Fault::DoubleClick];
    let fault = (has_faults && random.u8(..4) > 0).then(|| one_of(random, faults));
    Step::Pay(one_of(random, ["chisel", "mallet", "trowel"]), fault)
}

pub fn one_of<T, const N: usize>(random: &mut Rng, options: [T; N]) -> T {
    random.choice(options).unwrap()
}
