use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use gateway::{Config, Demo, Gateway, Traffic};
use http::StatusCode;
use tokio::process::Command;

use crate::support::{Upstream, closed_port, get, status};

/// The names of Chromium on Debian and on other systems.
const NAMES: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

fn browser() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut files = NAMES
        .iter()
        .flat_map(|name| std::env::split_paths(&path).map(move |directory| directory.join(name)));
    files.find(|file| file.is_file())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_shows_live_upstream_metrics() {
    let browser = browser();
    testing::require(browser.is_some(), "chromium is not installed");
    let Some(browser) = browser else { return };

    let mut config = Config { listen: ([127, 0, 0, 1], 0).into(), ..Config::default() };
    config.console.listen = config.listen;
    let demo = Demo::start(Traffic::Calm).await.unwrap();
    let gateway = Gateway::start_demo(config, demo).await.unwrap();

    // Send some requests of our own, because the demo's clients may not have started yet.
    for _ in 0..30 {
        get(&gateway, "/hello").await;
    }

    let profile = tempfile::tempdir().unwrap();
    let profile_option = format!("--user-data-dir={}", profile.path().display());
    let options = "--headless --no-sandbox --disable-gpu --disable-quic --no-first-run \
                   --disable-background-networking --disable-component-update --disable-sync \
                   --virtual-time-budget=3000 --dump-dom";
    let page = format!("http://{}/?samples=4", gateway.console_address());
    let rendering = Command::new(browser)
        .args(options.split_whitespace())
        .args([&profile_option, &page])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let rendering = tokio::time::timeout(Duration::from_secs(180), rendering).await;
    let output = rendering.expect("the browser does not end").unwrap();
    let dom = String::from_utf8_lossy(&output.stdout);

    assert!(dom.contains("data-on=\"true\""), "the page is not live:\n{dom}");
    for id in ["good", "slow", "flaky"] {
        let card = dom.split("<article").find(|card| card.contains(&format!("data-id=\"{id}\"")));
        let card = card.unwrap_or_else(|| panic!("no card for {id}:\n{dom}"));
        for field in ["rate", "p50", "p99"] {
            let figure = figure(card, field).replace(',', "");
            assert!(figure.parse::<f64>().is_ok(), "{id} shows {field} as {figure:?}");
        }
        let is_ejected = card.contains("data-state=\"ejected\"");
        let reason = if is_ejected { "status 500" } else { "GET /healthz → " };
        assert!(card.contains(reason), "{card}");
    }

    let total = dom.split("id=\"since\">").nth(1).and_then(|rest| rest.split(' ').next());
    let total: u64 = total.unwrap().replace(',', "").parse().unwrap();
    assert!(total >= 30, "{total} requests were counted");
    assert!(gateway.stop().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_shows_failure_reasons_with_40_upstreams() {
    let server = Upstream::named("a").await;
    let failing = Upstream::start(async |request| match request.uri().path() {
        "/healthz" => status(StatusCode::OK),
        _ => status(StatusCode::INTERNAL_SERVER_ERROR),
    })
    .await;

    let upstreams = (0..40).map(|n| {
        let (cluster, address) = match n {
            0 => ("orders", closed_port()),
            1 => ("carts", failing.address),
            _ => (["default", "search", "users"][n % 3], server.address),
        };
        format!("{{ id = '{cluster}-{n}', cluster = '{cluster}', url = 'http://{address}' }}")
    });

    let config = format!(
        "listen = '127.0.0.1:0'\nconsole.listen = '127.0.0.1:0'\nlimit.rate = '1/h'\n\
         health.timeout = '1m'\ntimeouts.connect = '1m'\n\
         route = [{{ name = 'carts', path = '/carts', to = 'carts', limit.rate = '10/s' }}, \
         {{ name = 'orders', to = 'orders' }}]\nupstream = [{}]",
        upstreams.collect::<Vec<_>>().join(",")
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();
    let gateway = Gateway::start(Config::load(file.path()).unwrap()).await.unwrap();

    let [console, clients] =
        [gateway.console_address(), gateway.address()].map(|it| format!("http://{it}"));
    let file = file.path().to_str().unwrap();
    testing::client("gateway-page.mjs", &[&console, gateway.console_token(), &clients, file]);
}

/// Returns the value of `field`, without its unit, from the HTML of a dashboard card.
fn figure<'a>(card: &'a str, field: &str) -> &'a str {
    let from = card.split(&format!("data-f=\"{field}\"")).nth(1).unwrap_or_default();
    from.split('>').nth(1).and_then(|rest| rest.split('<').next()).unwrap_or_default()
}
