//! Tests a provider's policy against simulated outages, in simulated time. Only the transport is
//! replaced.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use prometheus_client::registry::Registry;
use tokio::time::timeout;
use voussoir_sim::{Call, CallKind, Cluster, ServerError, Simulation};

use super::{CallError, NORMAL, NotSent, Provider, webhook};
use crate::metrics::DeliveryMetrics;
use crate::user::UserName;

/// The configuration of a provider with default options.
const PROVIDER: &str = "name = 'sms'\nchannel = 'sms'\nurl = 'demo:'";

#[test]
fn the_default_provider_policy_survives_simulated_outages_and_noisy_recipients() {
    let simulation = Simulation::new()
        .servers(1)
        .rate(10.0)
        .service_time(Duration::from_millis(100))
        .utilization(0.3)
        .timeout(Duration::from_secs(2))
        .calls([CallKind::Post]);

    let seeds = 0..if testing::is_long() { 30 } else { 15 };
    let result = simulation.check(seeds, |cluster| {
        let metrics = DeliveryMetrics::register(&mut Registry::default());
        let provider = Provider::new(toml::from_str(PROVIDER).unwrap(), &metrics).unwrap();

        async move |call: Call| {
            let recipient = UserName::parse(&format!("user{}", call.account())).unwrap();
            let send = Box::pin(async { send(&cluster, call).await.map_err(NotSent::Call) });
            provider.with_policy(&recipient, NORMAL, send).await.is_ok()
        }
    });
    if let Err(error) = result {
        panic!("{error}");
    }
}

/// Calls the simulated server, and classifies its response as the webhook transport does.
async fn send(cluster: &Cluster, call: Call) -> Result<(), CallError> {
    match timeout(cluster.timeout(), cluster.call(call)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(ServerError::Status { code, retry_after, .. })) => {
            let mut headers = HeaderMap::new();
            if let Some(wait) = retry_after {
                headers.insert(RETRY_AFTER, wait.as_secs().into());
            }
            webhook::judge(StatusCode::from_u16(code).unwrap(), &headers)
        }
        Ok(Err(error)) => Err(CallError::Failed(error.to_string())),
        Err(_) => Err(CallError::TimedOut(cluster.timeout())),
    }
}
