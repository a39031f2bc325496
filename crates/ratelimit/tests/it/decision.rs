//! Tests creating and combining `Decision` values, as a custom limiter would. Also tests the
//! decisions for requests that cost 0 tokens.

use std::time::Duration;

use voussoir_ratelimit::Decision;

use crate::{manual, retry_after};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn getters_return_the_values_passed_to_allow_and_deny() {
    let numbers = |it: Decision| (it.limit(), it.cost(), it.remaining(), it.reset_after());

    let allowed = Decision::allow(9, 2, 5, 7 * SECOND, SECOND);
    assert_eq!(numbers(allowed), (9, 2, 5, 7 * SECOND));
    assert_eq!((allowed.delay(), retry_after(allowed)), (SECOND, None));

    let denied = Decision::deny(9, 2, 1, 7 * SECOND, SECOND);
    assert_eq!(numbers(denied), (9, 2, 1, 7 * SECOND));
    assert_eq!((denied.delay(), retry_after(denied)), (Duration::ZERO, Some(SECOND)));
}

#[test]
fn strictest_ranks_by_retry_after_then_delay_then_fewest_tokens() {
    let ascending = [
        Decision::allow(9, 2, 5, SECOND, Duration::ZERO),
        Decision::allow(9, 2, 1, SECOND, Duration::ZERO),
        Decision::allow(9, 2, 5, SECOND, SECOND),
        Decision::deny(9, 2, 1, SECOND, SECOND),
        Decision::deny(9, 2, 1, SECOND, Duration::MAX),
        // This request can never succeed, because its cost (2) exceeds the limit (1). That ranks as
        // stricter than any wait.
        Decision::deny(1, 2, 1, SECOND, SECOND),
    ];

    for last in 0..ascending.len() {
        let decisions = ascending[..=last].iter().copied();
        assert_eq!(Decision::strictest(decisions.clone()).limit_index(), last);
        assert_eq!(Decision::strictest(decisions.rev()).limit_index(), 0, "{last}");
    }
}

#[test]
fn a_cost_of_zero_is_allowed_immediately_despite_a_debt_or_a_full_queue() {
    for limit in ["5/s debt 20", "leaky 5/s queue 3"] {
        let (limiter, _) = manual(limit);
        limiter.force_consume("ada", 100);

        let decision = limiter.check_n("ada", 0);
        assert!(decision.is_allowed(), "{limit}");
        assert_eq!((decision.remaining(), decision.delay()), (0, Duration::ZERO), "{limit}");
    }
}

#[test]
fn a_fallback_keeps_its_mark_and_its_index() {
    let allowed = Decision::allow(9, 1, 5, SECOND, Duration::ZERO);
    let refused = Decision::deny(9, 1, 0, SECOND, SECOND).into_fallback();
    let marks = |it: Decision| (it.is_fallback(), it.limit_index());

    let strictest = Decision::strictest([allowed, refused]);
    assert_eq!(marks(strictest), (true, 1));
    assert_eq!(marks(Decision::strictest([strictest])), (true, 0));
    assert!(strictest.into_result().unwrap_err().decision().is_fallback());
    assert_eq!(marks(allowed), (false, 0));
    assert!(!strictest.is_unavailable());
}

#[test]
fn an_unavailable_limiter_does_not_blame_the_client() {
    let allowed = Decision::allow(9, 1, 5, SECOND, Duration::ZERO);
    let refused = Decision::deny(9, 1, 0, SECOND, SECOND).into_unavailable();

    let strictest = Decision::strictest([allowed, refused]).after(SECOND / 2);
    assert!(strictest.is_unavailable() && strictest.is_fallback());
    assert_eq!(strictest.limit_index(), 1);

    let message = refused.into_result().unwrap_err().to_string();
    assert_eq!(message, "the rate limit cannot be checked; retry after 1s");
}
