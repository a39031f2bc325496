//! Checks that the cache's work grows at most linearly with the size of the headers, which an
//! attacker can choose.

#[path = "../../../../../crates/tower/tests/it/growth/measure.rs"]
mod measure;

use axum::body::Body;
use futures_util::FutureExt;
use http::{Request, Response};

use super::origin::Origin;

#[test]
fn a_miss_and_a_hit_take_time_linear_in_the_header_size() {
    measure::assert_linear(|headers| {
        let echo = Origin::new(|request, _| async {
            let mut response = Response::new(Body::empty());
            *response.headers_mut() = request.into_parts().0.headers;
            response.headers_mut().append("cache-control", "max-age=60".parse().unwrap());
            Ok(response)
        });

        for _ in 0..2 {
            let mut request = Request::new(Body::empty());
            request.headers_mut().clone_from(headers);
            echo.call(request).now_or_never().unwrap().unwrap();
        }
    });
}
