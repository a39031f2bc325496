//! What must hold after each history.

use std::collections::HashMap;

use sqlx::SqlitePool;

use crate::site::STARTING_BALANCE;
use crate::stranger::STRANGER;
use crate::visitor::{Visit, Visitor};

pub fn secrets_stay_with_their_owners(visitors: &[&Visitor]) {
    let mut owners = HashMap::new();
    for Visitor { name, visits, .. } in visitors {
        for visit in visits {
            for secret in visit.token().into_iter().chain(visit.cookie()) {
                let owner = *owners.entry(secret).or_insert(name);
                assert_eq!(owner, name, "two visitors got the same token or cookie: {visit:?}");
            }

            // Account pages and receipts begin with their customer's name.
            if let Some((owner, _)) = visit.message().split_once(" has ") {
                assert_eq!(owner, *name, "a visitor got another visitor's page: {visit:?}");
            }
        }
    }
}

pub fn browsers_can_read_all_responses(visitors: &[&Visitor]) {
    let visits = visitors.iter().flat_map(|visitor| &visitor.visits);
    // Status 502 comes from a proxy, which adds no CORS headers.
    for visit in visits.filter(|visit| visit.status != 502) {
        assert!(visit.headers.contains_key("access-control-allow-origin"), "no CORS: {visit:?}");

        let is_empty = visit.headers.get("content-length").is_some_and(|length| length == "0");
        assert!(visit.status < 400 || !is_empty, "an empty error page: {visit:?}");
    }
}

pub async fn confirmed_payments_are_saved_once(visitors: &[&Visitor], db: &SqlitePool) {
    for Visitor { name, visits, .. } in visitors {
        for visit in visits {
            let Some(key) = visit.request_headers.get("idempotency-key") else { continue };
            let key = key.to_str().unwrap();
            let query = "SELECT id FROM orders WHERE customer = ? AND key = ? AND is_paid";
            let query = sqlx::query_scalar(query);
            let saved: Vec<i64> = query.bind(name).bind(key).fetch_all(db).await.unwrap();
            assert!(saved.len() <= 1, "a payment was saved twice: {visit:?}");

            match visit.status {
                200..300 => {
                    assert!(!saved.is_empty(), "a confirmed payment was not saved: {visit:?}");
                    assert_eq!(visit.message(), format!("{name} has paid for order {}", saved[0]));
                }
                402 => assert!(saved.is_empty(), "a declined payment was saved: {visit:?}"),
                // The customer has retried these, and got one of the statuses above in the end.
                500.. => {}
                _ => assert_eq!(*name, STRANGER, "an honest payment was refused: {visit:?}"),
            }
        }
    }
}

/// Checks that each customer has paid for exactly the orders that were saved.
pub async fn no_payment_is_half_saved(db: &SqlitePool) {
    let query = "
        SELECT customers.name, balance, balance + coalesce(sum(price), 0) FROM customers
        LEFT JOIN orders ON customer = customers.name AND is_paid
        LEFT JOIN products ON product = products.name
        GROUP BY customers.name";
    let totals: Vec<(String, i64, i64)> = sqlx::query_as(query).fetch_all(db).await.unwrap();

    for (name, balance, total) in totals {
        assert!(balance >= 0, "{name} has overdrawn the account");
        assert_eq!(total, STARTING_BALANCE, "a payment by {name} is half saved");
    }
}

pub fn responses_are_the_same(visitors: &[Visitor], expected: &[Visitor]) {
    for (visitor, expected) in visitors.iter().zip(expected) {
        for (visit, expected) in visitor.visits.iter().zip(&expected.visits) {
            assert_eq!(visit.status, expected.status, "{visit:?}");
            assert_eq!(comparable_body(visit), comparable_body(expected), "{visit:?}");
            assert_eq!(visit.cookie().is_some(), expected.cookie().is_some(), "{visit:?}");

            // A 304 may repeat the page's headers or leave them out.
            if visit.status != 304 {
                assert_eq!(comparable_headers(visit), comparable_headers(expected), "{visit:?}");
            }
        }
    }
}

/// Returns the body without its random token, and without the order's number, which depends on who
/// paid first.
fn comparable_body(visit: &Visit) -> String {
    match visit.token() {
        Some(token) => visit.body.replace(token, ""),
        None => visit.body.split("order ").next().unwrap().to_owned(),
    }
}

/// Returns the headers, except those that vary by chance, and those that our layers add on purpose.
fn comparable_headers(visit: &Visit) -> Vec<(&str, &str)> {
    let ignored = ["content-length", "date", "set-cookie", "ratelimit", "ratelimit-policy"];
    let lines = visit.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
    let mut lines: Vec<_> = lines.filter(|(name, _)| !ignored.contains(name)).collect();
    lines.sort_unstable();
    lines
}
