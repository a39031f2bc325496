use common::routes::{Routes, any};
use common::{Running, Shutdown, guard};

async fn status(method: &str, host: &str, headers: &[(&str, &str)]) -> u16 {
    let routes = Routes::new().route("/", any(async || ()));
    let routes = guard::console(routes, &["own.test".to_owned()]);
    let running = Running::start(([127, 0, 0, 1], 0).into(), routes, Shutdown::default()).await;

    let url = format!("http://{}", running.unwrap().address());
    let mut request = reqwest::Client::new().request(method.parse().unwrap(), url);
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    testing::status(request.header("host", host)).await
}

#[tokio::test]
async fn cross_origin_gets_are_allowed_but_posts_and_upgrades_are_rejected() {
    for (header, expected) in [
        (("user-agent", "curl"), 200),
        (("sec-fetch-site", "same-origin"), 200),
        (("sec-fetch-site", "same-site"), 403),
        (("sec-fetch-site", "cross-site"), 403),
        (("origin", "http://OWN.test:81"), 200),
        (("origin", "http://own.test:82"), 403),
        (("origin", "http://evil.test"), 403),
        (("origin", "null"), 403),
        (("referer", "http://own.test:81/page"), 200),
        (("referer", "http://evil.test/own.test:81"), 403),
    ] {
        assert_eq!(status("POST", "own.test:81", &[header]).await, expected, "{header:?}");
        let upgrade = [header, ("upgrade", "websocket")];
        assert_eq!(status("GET", "own.test:81", &upgrade).await, expected, "{header:?}");
        assert_eq!(status("GET", "own.test:81", &[header]).await, 200, "{header:?}");
    }
}

#[tokio::test]
async fn admin_consoles_reject_unknown_host_names() {
    for (host, expected) in
        [("evil.test", 403), ("localhost.evil.test", 403), ("localhost:1", 200), ("[::1]:1", 200)]
    {
        let origin = format!("http://{host}");
        assert_eq!(status("GET", host, &[("origin", &origin)]).await, expected, "{host}");
    }
}
