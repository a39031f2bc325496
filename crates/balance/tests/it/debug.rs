//! What `Debug` writes into logs.

use voussoir_balance::{Algorithm, Backend, Balancer};

/// A backend's value can be a client that holds a password, so it must stay out of the logs.
#[test]
fn debug_output_names_the_backend_but_hides_its_value() {
    let backend = Backend::new("primary", 987_654_usize);
    let builder = Balancer::builder(Algorithm::RoundRobin).backend(backend.clone());
    let balancer = builder.build().expect("valid");
    let pick = balancer.pick().expect("a backend");

    for text in [format!("{backend:?}"), format!("{balancer:?}"), format!("{pick:?}")] {
        assert!(text.contains("primary") && !text.contains("987654"), "{text}");
    }
}
