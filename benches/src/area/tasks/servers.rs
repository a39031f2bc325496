//! Benchmarks of whole programs under load: the service in `benches/service`, and the gateway
//! compared with other proxies.
//!
//! Cargo builds our programs just before they are measured. Each proxy has one worker, and gets
//! requests over 64 connections. We let the proxies keep more than 64 upstream connections open,
//! because they would otherwise open new ones all the time.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use voussoir_benches_service::{
    Error, Server, compare, compare_services, free_address, start_partner,
};

use crate::harness::case::{Case, Computed};
use crate::harness::row::Unit;

pub(super) fn cases() -> [Case; 6] {
    let service = async |path| compare_services(&build("benches/service")?, path).await;
    [
        case(
            "whole service, lookups",
            "tower_governor + moka",
            async move { service("/users/").await },
        ),
        case("whole service, outgoing calls", "backon + recloser", async move {
            service("/price").await
        }),
        case("gateway and nginx", "nginx", compare_gateway(nginx)),
        case("gateway and HAProxy", "HAProxy", compare_gateway(haproxy)),
        case("gateway and Traefik", "Traefik", compare_gateway(traefik)),
        case("gateway and Caddy", "Caddy", compare_gateway(caddy)),
    ]
}

fn case(
    name: &'static str,
    peer: &str,
    measure: impl Future<Output = Result<[f64; 2], Error>> + 'static,
) -> Case {
    let run = || tokio::runtime::Runtime::new()?.block_on(measure);
    let measure = || run().map_err(|error| error.to_string());
    Computed::try_pair(name, Unit::RequestsPerCpuSecond, peer, measure).into()
}

/// Builds the package in the given directory of the repository, and returns the path of its
/// executable.
fn build(package: &str) -> Result<PathBuf, Error> {
    let output = Command::new("cargo")
        .args(["build", "--release", "--locked", "--message-format=json-render-diagnostics"])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package))
        .output()?;

    let log = String::from_utf8_lossy(&output.stderr);
    let error = log.lines().find(|line| line.starts_with("error")).unwrap_or("it has no program");
    serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter::<serde_json::Value>()
        .find_map(|message| Some(message.ok()?["executable"].as_str()?.into()))
        .ok_or_else(|| format!("cannot build {package}: {error}").into())
}

/// Writes the configuration of a proxy into a directory, and returns the command that starts it.
type Proxy =
    fn(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error>;

async fn compare_gateway(peer: Proxy) -> Result<[f64; 2], Error> {
    let directory = tempfile::tempdir()?;
    let upstream = start_partner().await?;
    let start = async |proxy: Proxy| {
        let listen = free_address()?;
        Server::start(&mut proxy(directory.path(), listen, upstream)?, listen).await
    };

    // Start the other proxy first, so that we can skip building the gateway if that proxy is not
    // installed.
    let peer = start(peer).await?;
    let servers = [start(gateway).await?, peer];

    // Wait a little, because Traefik starts listening before it has read its routes.
    tokio::time::sleep(Duration::from_secs(3)).await;
    compare(servers, "/hello", 64).await
}

fn gateway(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error> {
    let config = format!(
        "listen = '{listen}'
         console.listen = '127.0.0.1:0'
         limit.enabled = false
         upstream = [{{ id = 'only', url = 'http://{upstream}' }}]"
    );
    fs::write(directory.join("gateway.toml"), config)?;
    let mut command = Command::new(build("systems/gateway")?);
    command.current_dir(directory).args(["--workers", "1", "--config", "gateway.toml"]);
    Ok(command)
}

fn nginx(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error> {
    let config = format!(
        "daemon off; master_process off; pid nginx.pid;
         events {{ worker_connections 1024; }}
         http {{
             access_log off;
             keepalive_requests 100000000;
             upstream only {{ server {upstream}; keepalive 256; keepalive_requests 100000000; }}
             server {{
                 listen {listen};
                 location / {{
                     proxy_pass http://only;
                     proxy_http_version 1.1;
                     proxy_set_header Connection '';
                     # The headers that the gateway adds.
                     proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
                     proxy_set_header X-Forwarded-Proto $scheme;
                     proxy_set_header X-Request-Id $request_id;
                     proxy_set_header Via '1.1 nginx';
                     add_header X-Request-Id $request_id;
                 }}
             }}
         }}"
    );
    fs::write(directory.join("nginx.conf"), config)?;

    let mut command = Command::new("nginx");
    command.arg("-p").arg(directory).args(["-c", "nginx.conf", "-e", "stderr"]);
    Ok(command)
}

fn haproxy(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error> {
    let config = format!(
        "global
             nbthread 1
             # With few allowed connections, HAProxy also keeps few idle ones.
             maxconn 4096
         listen only
             bind {listen}
             mode http
             http-reuse always
             timeout connect 1s
             timeout client 1m
             timeout server 1m
             server only {upstream}\n"
    );
    fs::write(directory.join("haproxy.cfg"), config)?;

    let mut command = Command::new("haproxy");
    command.current_dir(directory).args(["-db", "-f", "haproxy.cfg"]);
    Ok(command)
}

/// Environment variables for the Go proxies, which give them one worker, and trade memory for fewer
/// garbage collections.
const GO_OPTIONS: [(&str, &str); 2] = [("GOMAXPROCS", "1"), ("GOGC", "800")];

fn traefik(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error> {
    let routes = format!(
        "http.routers.all = {{ rule = 'PathPrefix(`/`)', service = 'only' }}
         http.services.only.loadBalancer.servers = [{{ url = 'http://{upstream}' }}]"
    );
    fs::write(directory.join("routes.toml"), routes)?;

    let mut command = Command::new("traefik");
    command.current_dir(directory).envs(GO_OPTIONS).args([
        &format!("--entryPoints.web.address={listen}"),
        "--providers.file.filename=routes.toml",
        "--serversTransport.maxIdleConnsPerHost=256",
        "--experimental.fastProxy",
        "--global.checkNewVersion=false",
    ]);
    Ok(command)
}

fn caddy(directory: &Path, listen: SocketAddr, upstream: SocketAddr) -> Result<Command, Error> {
    let proxy = serde_json::json!({
        "handler": "reverse_proxy",
        "upstreams": [{ "dial": upstream }],
        "transport": {
            "protocol": "http",
            "compression": false,
            "keep_alive": { "max_idle_conns_per_host": 256 },
        },
    });
    let config = serde_json::json!({
        "admin": { "disabled": true, "config": { "persist": false } },
        "logging": { "logs": { "default": { "level": "ERROR" } } },
        "apps": {
            "http": {
                "servers": { "only": { "listen": [listen], "routes": [{ "handle": [proxy] }] } }
            }
        },
    });
    fs::write(directory.join("caddy.json"), config.to_string())?;

    let mut command = Command::new("caddy");
    command.current_dir(directory).envs(GO_OPTIONS).env("XDG_DATA_HOME", directory);
    command.args(["run", "--config", "caddy.json"]);
    Ok(command)
}
