//! Tests the advice in the guide's chapter "Rate limits in other frameworks". The chapter's
//! middleware is tested in `examples/frameworks`.

use voussoir::ratelimit::{Plan, RateLimiter, TokenBucket};
use voussoir::tower::{RateLimitLayer, RequestHead};

#[derive(Clone)]
struct Route(&'static str);

#[tokio::test(start_paused = true)]
async fn extra_slashes_evade_a_rate_limit_chosen_by_path_but_not_one_chosen_by_route() {
    let limits = || {
        let limiter = RateLimiter::builder(Plan::new("default", TokenBucket::per_second(100)))
            .plan(Plan::new("/login", TokenBucket::per_hour(1)));
        RateLimitLayer::new(limiter.build().unwrap())
    };
    let allowed_logins = async |limits: RateLimitLayer| {
        let mut allowed = 0;
        for path in ["/login", "/login", "/login/", "//login"] {
            let head = RequestHead::new("POST", path)
                .peer(Some([192, 0, 2, 1].into()))
                .extension(Route("/login"));
            allowed += u32::from(limits.check(head).await.is_allowed());
        }
        allowed
    };

    let by_route = limits().plan(|request| Some(request.extensions.get::<Route>()?.0));
    assert_eq!(allowed_logins(by_route).await, 1);
    assert_eq!(allowed_logins(limits().plan(|request| Some(request.uri.path()))).await, 3);
}
