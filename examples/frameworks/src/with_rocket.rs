use rocket::request::{FromRequest, Outcome, Request};
use rocket::{fairing::AdHoc, http::Status};
use voussoir::tower::{RateLimitLayer, RateLimitVerdict, RequestHead};

/// A request guard. Use it as `fn login(_limit: RateLimit)`, and set up your server with
/// `.manage(limits).attach(headers())`.
pub struct RateLimit;

#[rocket::async_trait]
impl<'r> FromRequest<'r> for RateLimit {
    type Error = ();

    async fn from_request(request: &'r Request<'_>) -> Outcome<Self, ()> {
        let limits: &RateLimitLayer = request.rocket().state().expect("managed limits");
        let head = RequestHead::new(request.method().as_str(), request.uri().to_string())
            .headers(
                request.headers().iter().map(|it| (it.name.into_string(), it.value.into_owned())),
            )
            .peer(request.remote().map(|peer| peer.ip())); // `client_ip()` would trust X-Real-IP

        match request.local_cache_async(async { Some(limits.check(head).await) }).await {
            Some(it) if !it.is_allowed() => Outcome::Error((Status::new(it.status()), ())),
            _ => Outcome::Success(Self),
        }
    }
}

pub fn headers() -> AdHoc {
    AdHoc::on_response("RateLimit headers", |request, response| {
        let verdict: &Option<RateLimitVerdict> = request.local_cache(|| None);
        for (name, value) in verdict.iter().flat_map(RateLimitVerdict::headers) {
            response.set_raw_header(name, value);
        }
        Box::pin(async {})
    })
}
