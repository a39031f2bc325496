//! Scan resistance: a crawler or a backup requests many URLs once each, while other clients keep
//! requesting the popular ones.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;

use super::origin::{Origin, cache, reply};

const CAPACITY: usize = 16 << 20;

/// Requests a page whose body has `size` bytes, and returns whether the request reached the
/// service.
async fn misses(origin: &Origin, page: &str, size: usize) -> bool {
    let calls = origin.calls();
    let url = format!("http://api.example/{page}?{size}");
    let response = origin.send(Method::GET, &url, "").await.unwrap();
    response.into_body().collect().await.unwrap();
    origin.calls() > calls
}

#[tokio::test(start_paused = true)]
async fn a_scan_of_large_responses_evicts_few_popular_ones() {
    let bytes = Bytes::from(vec![b'x'; CAPACITY / 25]);

    // Including their headers, the popular responses fill about half of the capacity or more. The
    // first case allows more misses, because 500 large responses spread less evenly over the
    // cache's shards than 3,000 small ones.
    for (popular, size, allowed) in [(500, 16_000, 240), (3000, 2000, 120)] {
        let bytes = bytes.clone();
        let origin = Origin::with_cache(cache(CAPACITY as u64), move |request, _| {
            let size: usize = request.uri().query().unwrap().parse().unwrap();
            let response = reply(200, "cache-control: max-age=3600", bytes.slice(..size));
            async { Ok(response) }
        });
        for page in (0..popular).flat_map(|page| [page; 3]) {
            misses(&origin, &format!("popular/{page}"), size).await;
        }

        let mut missed = 0;
        for step in 0..3000 {
            if step % 5 == 0 {
                misses(&origin, &format!("archive/{step}"), CAPACITY / 25).await;
            }
            let page = format!("popular/{}", step % popular);
            missed += u32::from(misses(&origin, &page, size).await);
        }

        assert!(missed <= allowed, "{missed} of 3000 requests for {popular} pages have missed");
    }
}
