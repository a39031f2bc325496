//! Configures and starts the gateway. Its configuration has a host and a cluster for each system,
//! but no upstreams, because the systems register themselves.

use std::fmt::Write;

use common::{Error, Registration};
use gateway::{Config, Gateway};

use crate::catalog::{CALLS, CATALOG, PAGE};
use crate::options::Options;
use crate::secrets::Secrets;

/// The address from which the gateway connects to the systems, which must trust it as their proxy.
pub(crate) const GATEWAY_NETWORK: &str = "127.0.0.1/32";

/// The gateway settings that differ from the defaults.
const COMMON: &str = "
    # The default would refuse clients of WebDAV and video players.
    limit.rate = '20000/s'
    # The page of the limiter acts as a proxy, whose X-Forwarded-Uri the gateway would drop.
    client.trusted_proxies = ['127.0.0.1/32']
";

/// The systems whose uploads the gateway streams instead of buffering. Their uploads are resumable,
/// or can exceed the disk space that the gateway allows for buffering (`bounds.disk_per_client`).
const STREAMS_UPLOADS: [&str; 2] = ["files", "video"];

pub(crate) async fn start(options: &Options, secrets: &Secrets) -> Result<Gateway, Error> {
    let mut text = COMMON.to_owned();
    for (name, token) in &secrets.clusters {
        writeln!(text, "[cluster.{name}]\ntoken = '{token}'")?;
    }
    for name in CATALOG.iter().map(|entry| entry.name) {
        writeln!(text, "[[route]]\nname = '{name}'\nhost = '{name}.localhost'\nto = '{name}'")?;
        writeln!(text, "buffer_requests = {}", !STREAMS_UPLOADS.contains(&name))?;
    }
    for (_, name) in CALLS {
        writeln!(text, "[[route]]\nname = '{name}/path'\npath = '/{name}/*'\nto = '{name}'")?;
        writeln!(text, "methods = ['POST']\nreplace_prefix = '/'")?;
    }
    writeln!(text, "[[route]]\nname = '{PAGE}'\nto = '{PAGE}'")?;

    let mut config = Config::parse("gateway.toml", &text)?;
    config.listen = options.listen;
    config.console.listen = options.console;
    config.console.token = Some(secrets.operator.clone());
    config.log.requests.clone_from(&options.log_requests);

    Gateway::start(config).await.map_err(|error| {
        // The gateway's errors name the keys of its configuration file. Replace them with the
        // arcade's command-line options.
        let error = error.to_string().replace("`console.listen`", "--console");
        format!("cannot start gateway: {}", error.replace("`listen`", "--listen")).into()
    })
}

/// Returns the URL at which the servers of a cluster register.
pub(crate) fn cluster_url(gateway: &Gateway, name: &str) -> String {
    format!("http://{}/services/{name}", gateway.console_address())
}

/// Returns the URL at which other systems call the system `name`. The URL has the name in its path
/// instead of its host, because the callers cannot resolve `NAME.localhost`.
pub(crate) fn path_url(gateway: &Gateway, name: &str) -> String {
    format!("http://{}/{name}", gateway.address())
}

pub(crate) fn page_registration(
    gateway: &Gateway,
    secrets: &Secrets,
) -> Result<Registration, Error> {
    let register = Some(cluster_url(gateway, PAGE).parse()?);
    Ok(Registration { register, register_token: Some(secrets.clusters[PAGE].clone()) })
}
