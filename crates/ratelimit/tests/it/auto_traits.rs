//! Which types can cross threads and which can be copied. This is part of the API, so it is tested.

use voussoir_core::ManualClock;
use voussoir_ratelimit::client_key::{
    ClientKey, ClientSource, ClientSourceBuilder, ForwardedHeader, Network, TrustedProxies,
};
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::rules::{
    MissingKey, PathError, PathPattern, Rule, RuleDecision, RuleKey, RuleLimiter,
    RuleLimiterBuilder, RuleOrder, RuleRequest, RuleSet, RuleSetError,
};
use voussoir_ratelimit::{
    AllOf, Decision, Denied, FixedWindow, KeyedLimiter, KeyedLimiterBuilder, KeyedLimiterConfig,
    LeakyBucket, Limit, LimitError, Limiter, LimiterBuilder, LimiterSnapshot, ReconfigureMode,
    SlidingWindowCounter, SlidingWindowLog, TierError, Tiers, TokenBucket,
};

const fn owned<T: Send + Sync + Unpin + 'static>() {}
const fn copy<T: Copy + Send + Sync>() {}

const _: () = {
    owned::<Limiter>();
    owned::<Limiter<Limit, ManualClock>>();
    owned::<Limiter<AllOf<Limit, 2>>>();
    owned::<LimiterBuilder<TokenBucket>>();
    owned::<KeyedLimiter<String>>();
    owned::<KeyedLimiter<String, Limit>>();
    owned::<KeyedLimiter<String, Tiers<SlidingWindowLog, 2>>>();
    // A builder contains no key.
    owned::<KeyedLimiterBuilder<std::rc::Rc<str>, TokenBucket>>();
    owned::<LimiterSnapshot>();
    owned::<LimitError>();

    owned::<ClientSource>();
    owned::<ClientSourceBuilder>();
    owned::<TrustedProxies>();
    owned::<PathPattern>();
    owned::<Rule>();
    owned::<RuleKey>();
    owned::<RuleLimiter>();
    owned::<RuleLimiter<ManualClock>>();
    owned::<RuleLimiterBuilder>();
    owned::<RuleSet>();
    owned::<RuleSetError>();

    copy::<AllOf<TokenBucket, 2>>();
    copy::<ClientKey>();
    copy::<Decision>();
    copy::<Denied>();
    copy::<FixedWindow>();
    copy::<ForwardedHeader>();
    copy::<KeyedLimiterConfig>();
    copy::<LeakyBucket>();
    copy::<Limit>();
    copy::<LimiterEvent<'_>>();
    copy::<MissingKey>();
    copy::<Network>();
    copy::<PathError>();
    copy::<ReconfigureMode>();
    copy::<RuleDecision>();
    copy::<RuleOrder>();
    copy::<SlidingWindowCounter>();
    copy::<SlidingWindowLog>();
    copy::<TierError>();
    copy::<Tiers<TokenBucket, 2>>();
    copy::<TokenBucket>();
};

/// A request can be a trait object.
const _: fn(&dyn RuleRequest) = |_| {};

#[cfg(feature = "http")]
const _: () = {
    use voussoir_ratelimit::http::{HeaderStyle, QuotaPolicy, ResetFormat};

    owned::<QuotaPolicy>();
    copy::<HeaderStyle>();
    copy::<ResetFormat>();
};

/// Waiting futures can move to another thread.
#[cfg(feature = "tokio")]
const _: () = {
    use voussoir_ratelimit::TokioSleep;

    const fn sends<T: Send>(_: &T) {}

    let _ = |limiter: &Limiter| sends(&limiter.until_ready(TokioSleep));
    let _ = |limiter: &Limiter<AllOf<Limit, 2>>| sends(&limiter.until_ready(TokioSleep));
    let _ = |limiter: &KeyedLimiter<String>| sends(&limiter.until_ready("key", TokioSleep));
};
