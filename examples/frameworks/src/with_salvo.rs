use salvo::http::StatusCode;
use salvo::{Depot, FlowCtrl, Handler, Request, Response, async_trait};
use voussoir::tower::{RateLimitLayer, RequestHead};

/// Rate limiting middleware for Salvo. Add it with `Service::new(router).hoop(RateLimit(limits))`.
pub struct RateLimit(pub RateLimitLayer);

#[async_trait]
impl Handler for RateLimit {
    async fn handle(
        &self,
        req: &mut Request,
        _: &mut Depot,
        res: &mut Response,
        ctrl: &mut FlowCtrl,
    ) {
        let head = RequestHead::new(req.method(), req.uri().to_string())
            .headers(req.headers())
            .peer(req.remote_addr().ip());
        let verdict = self.0.check(head).await;

        if !verdict.is_allowed() {
            res.status_code(StatusCode::from_u16(verdict.status()).expect("a status"));
            ctrl.skip_rest();
        }
        res.headers_mut().extend(verdict.into_header_map());
    }
}
