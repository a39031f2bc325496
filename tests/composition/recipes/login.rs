//! The guide's advice against password guessing, under "Count only failed logins".

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::thread;

use tokio::time::advance;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::ClientSource;

use crate::service::{MS, SECOND};

type Answer = Result<(), &'static str>;

/// The result of a wrong password when no rate limit has blocked the attempt.
const WRONG: Answer = Err("wrong name or password");

/// A wrong password whose verification is as slow as with a real password hash.
const SLOW_GUESS: &str = "slow";

#[expect(clippy::items_after_statements, reason = "the macro checks the page first")]
fn recipe() -> impl Fn(IpAddr, &str, &str) -> Answer + Sync {
    as_shown_in! { "src/guide/endpoint.md":
        struct Logins {
            by_address: RateLimiter,
            by_account: RateLimiter,
        }

        impl Logins {
            fn new() -> Self {
                let by_address = RateLimiter::new(TokenBucket::per_minute(10));
                let by_account = RateLimiter::new(TokenBucket::per_hour(4).burst(5));
                Self { by_address, by_account }
            }

            fn login(&self, address: IpAddr, name: &str, password: &str)
                -> Result<(), &'static str>
            {
                let network = ClientSource::default().network(address);
                if !self.by_address.check(&network).is_allowed() {
                    return Err("too many attempts");
                }

                let account = name.trim().to_lowercase();
                if !self.by_account.check(&account).is_allowed() {
                    return Err("too many attempts");
                }

                if !verify(&account, password) {
                    return Err("wrong name or password");
                }

                self.by_address.refund(&network, 1);
                self.by_account.refund(&account, 1);
                Ok(())
            }
        }
    }

    let logins = Logins::new();
    move |address, name, password| logins.login(address, name, password)
}

fn verify(_account: &str, password: &str) -> bool {
    if password == SLOW_GUESS {
        thread::sleep(50 * MS);
    }
    password == "secret"
}

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from_bits(number).into()
}

#[tokio::test(start_paused = true)]
async fn an_account_allows_100_password_guesses_a_day_despite_varied_pace_and_name_spelling() {
    for seconds in [1, 60, 600] {
        let login = recipe();
        let names = ["ada", "Ada", "ADA", " ada "].into_iter().cycle();

        let mut guesses = 0;
        for (number, name) in (0..86_400 / seconds).zip(names) {
            guesses += u32::from(login(address(number), name, "guess") == WRONG);
            advance(seconds * SECOND).await;
        }
        assert_eq!(guesses, 100, "with an attempt every {seconds} s");
    }
}

#[test]
fn only_five_of_twenty_concurrent_password_guesses_are_checked() {
    let login = &recipe();

    let answers: Vec<_> = thread::scope(|scope| {
        let guess = |number| scope.spawn(move || login(address(number), "ada", SLOW_GUESS));
        let threads: Vec<_> = (0..20).map(guess).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(answers.iter().filter(|&&answer| answer == WRONG).count(), 5);
}

#[tokio::test(start_paused = true)]
async fn guessing_passwords_for_many_accounts_from_one_network_locks_no_user_out() {
    let login = recipe();
    let name = |number: u16| format!("user {}", number % 100);

    let mut guesses = 0;
    for number in 0..1_000 {
        let attacker = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number).into();
        guesses += u32::from(login(attacker, &name(number), "guess") == WRONG);
    }

    assert_eq!(guesses, 10);
    assert!((0..1_000).all(|number| login(address(1), &name(number), "secret").is_ok()));
}

#[tokio::test(start_paused = true)]
async fn five_wrong_guesses_lock_an_account_for_15_minutes() {
    let login = recipe();
    assert!((0..5).all(|_| login(address(1), "ada", "guess") == WRONG));

    advance(899 * SECOND).await;
    assert_eq!(login(address(2), "ada", "secret"), Err("too many attempts"));
    advance(SECOND).await;
    assert_eq!(login(address(2), "ada", "secret"), Ok(()));
}
