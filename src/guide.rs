// The chapters are also read as files, so their links lead to files. In markdown, the first definition of a label
// wins: `rustdoc-links.txt` comes first, and leads to pages instead. docs.rs has no page for a test, so these labels
// lead to a section of `outages.md` that says how to find it.
#![doc = include_str!("rustdoc-links.txt")]
#![doc = include_str!("guide/README.md")]

#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/endpoint.md")]
pub mod protect_an_endpoint {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/frameworks.md")]
pub mod rate_limits_in_other_frameworks {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/service.md")]
pub mod call_an_unreliable_service {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/quota.md")]
pub mod call_an_api_with_a_quota {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/simulation.md")]
pub mod test_your_configuration_against_outages {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/payments.md")]
pub mod make_a_payment_safe_to_retry {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/database.md")]
pub mod cache_a_database {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/nodes.md")]
pub mod spread_keys_over_nodes {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/ids.md")]
pub mod ids_and_short_links {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/suggest.md")]
pub mod suggest_as_you_type {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/register.md")]
pub mod replicate_a_register {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/designs.md")]
pub mod ten_designs {}
#[doc = include_str!("rustdoc-links.txt")]
#[doc = include_str!("guide/outages.md")]
pub mod what_can_go_wrong {}
