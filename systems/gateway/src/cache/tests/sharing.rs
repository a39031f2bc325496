//! Checks which requests share a cached response.

use super::origin::{Origin, reply};

#[tokio::test(start_paused = true)]
async fn each_spelling_of_a_host_is_cached_separately_but_invalidated_together() {
    let origin = Origin::new(|_, _| async { Ok(reply(200, "cache-control: max-age=60", "")) });
    let requests = [
        ("/", "host: api.example"),
        ("/", "host: API.example"),
        ("http://api.example/", ""),
        ("http://API.example/", ""),
        ("http://api.example/", "host: api.example"),
    ];

    for round in 1..=2 {
        for (url, host) in requests.repeat(2) {
            origin.get_url(url, host).await;
        }
        assert_eq!(origin.calls(), round * requests.len());
        origin.layer.invalidate("api.example/");
    }
}

#[tokio::test(start_paused = true)]
async fn a_redirect_cached_for_an_http_url_is_not_served_for_the_https_url() {
    let origin = Origin::new(|request, _| async move {
        let is_secure = request.uri().scheme_str() == Some("https");
        let status = if is_secure { 200 } else { 301 };
        Ok(reply(status, "cache-control: max-age=60 | location: https://api.example/", ""))
    });
    assert_eq!(origin.get_url("http://api.example/", "").await.status, 301);
    assert_eq!(origin.get_url("https://api.example/", "").await.status, 200);
}
