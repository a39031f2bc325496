//! The Prometheus metrics for deliveries and providers. `common` adds those for requests, queues,
//! and the database.

use common::metrics::register;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::delivery::{Channel, State};

type ByProvider<M, C = fn() -> M> = Family<[(&'static str, String); 1], M, C>;

pub(crate) struct DeliveryMetrics {
    deliveries: Family<[(&'static str, &'static str); 2], Counter>,
    calls: Family<[(&'static str, String); 2], Counter>,
    latency: ByProvider<Histogram>,
    in_flight: ByProvider<Gauge>,
    breaker_open: ByProvider<Gauge>,
}

/// The Prometheus time series for one provider.
pub(crate) struct ProviderMetrics {
    name: String,
    calls: Family<[(&'static str, String); 2], Counter>,
    pub(crate) latency: Histogram,
    pub(crate) in_flight: Gauge,
    pub(crate) breaker_open: Gauge,
}

impl DeliveryMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let all = registry.sub_registry_with_prefix("notify");

        // The buckets range from 10 ms to the 10 minutes that an SMTP server may take.
        let histogram: fn() -> _ = || Histogram::new(exponential_buckets(0.01, 4.0, 9));
        let latency = Family::new_with_constructor(histogram);
        all.register("provider_latency_seconds", "Duration of calls", latency.clone());

        Self {
            deliveries: register(all, "deliveries", "Deliveries that have reached a state"),
            calls: register(all, "provider_calls", "Calls to a provider by outcome"),
            in_flight: register(all, "provider_in_flight", "Calls that wait for their answer"),
            breaker_open: register(all, "provider_breaker_open", "1 while open or half-open"),
            latency,
        }
    }

    pub(crate) fn count(&self, channel: Channel, state: State) {
        let labels = [("channel", channel.name()), ("state", state.name())];
        self.deliveries.get_or_create(&labels).inc();
    }

    pub(crate) fn of_provider(&self, name: &str) -> ProviderMetrics {
        let labels = [("provider", name.to_owned())];
        ProviderMetrics {
            name: name.to_owned(),
            calls: self.calls.clone(),
            latency: self.latency.get_or_create(&labels).clone(),
            in_flight: self.in_flight.get_or_create(&labels).clone(),
            breaker_open: self.breaker_open.get_or_create(&labels).clone(),
        }
    }
}

impl ProviderMetrics {
    /// Returns the counter for calls with this outcome. Once requested, the counter is exported
    /// even while it is 0.
    pub(crate) fn calls(&self, outcome: &str) -> Counter {
        let labels = [("provider", self.name.clone()), ("outcome", outcome.to_owned())];
        self.calls.get_or_create(&labels).clone()
    }
}
