//! How customers pay for products.

use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, Result};
use axum::{Extension, Form, extract::Request};

use crate::{accounts::Customer, internal_error, message, page, products::Catalog};

/// The request's transaction. Its layer commits it unless the response has an error status.
pub type Tx = axum_sqlx_tx::Tx<sqlx::Sqlite>;

#[derive(serde::Deserialize)]
pub struct Order {
    product: String,
}

/// Shows an order form with a new idempotency key, so that a double click or a reload pays once.
pub async fn checkout(Extension(catalog): Extension<Catalog>) -> Result<Html<String>> {
    let mut options = String::new();
    for (name, price) in catalog.products().await?.iter() {
        let name = html_escape::encode_quoted_attribute(name);
        options += &format!("<option value='{name}'>{name}: {price} cents</option>");
    }

    let key = uuid::Uuid::new_v4();
    Ok(page(&format!(
        "<form method=post action='/orders?key={key}'><label>Product \
         <select name=product>{options}</select></label> <button>Pay</button></form>"
    )))
}

/// Copies a form's idempotency key from the URL into the header, which a form cannot send.
pub async fn key_from_url(mut request: Request) -> Request {
    if let Some(key) = request.uri().query().and_then(|it| it.strip_prefix("key=")?.parse().ok()) {
        request.headers_mut().insert("idempotency-key", key);
    }
    request
}

pub async fn pay(
    Extension(Customer { name, .. }): Extension<Customer>,
    headers: HeaderMap,
    mut tx: Tx,
    Form(Order { product }): Form<Order>,
) -> Result<Html<String>> {
    let key = headers.get("idempotency-key").and_then(|key| key.to_str().ok());
    let key = key.filter(|key| (1..=255).contains(&key.len())).ok_or(StatusCode::BAD_REQUEST)?;
    save_once(&mut tx, &name, key, &product).await.map_err(internal_error)?;

    let query = "SELECT id, is_paid FROM orders WHERE customer = ? AND key = ? AND product = ?";
    let query = sqlx::query_as(query).bind(&name).bind(key).bind(&product);
    let order = query.fetch_optional(&mut tx).await.map_err(internal_error)?;
    let mismatch = (StatusCode::UNPROCESSABLE_ENTITY, message("unknown product, or a reused key"));
    let (number, is_paid): (i64, bool) = order.ok_or(mismatch)?;

    if !is_paid {
        // The layer would roll a declined order back, and a late retry could then still pay.
        tx.commit().await.map_err(internal_error)?;
        return Err((StatusCode::PAYMENT_REQUIRED, message("your balance is too low")).into());
    }
    Ok(message(&format!("{name} has paid for order {number}")))
}

/// Saves an order as paid or declined, unless its key is used or its product does not exist.
async fn save_once(tx: &mut Tx, name: &str, key: &str, product: &str) -> sqlx::Result<()> {
    // Insert the key first, which waits for any other attempt with the same key to end.
    let insert = "INSERT INTO orders (customer, key, product) \
                  SELECT ?, ?, name FROM products WHERE name = ? ON CONFLICT DO NOTHING";
    let insert = sqlx::query(insert).bind(name).bind(key).bind(product);
    if insert.execute(&mut *tx).await?.rows_affected() == 0 {
        return Ok(());
    }

    let debit = "UPDATE customers SET balance = balance - price FROM products \
                 WHERE customers.name = ? AND products.name = ? AND balance >= price";
    let debit = sqlx::query(debit).bind(name).bind(product).execute(&mut *tx).await?;
    let outcome = sqlx::query("UPDATE orders SET is_paid = ? WHERE customer = ? AND key = ?");
    outcome.bind(debit.rows_affected() == 1).bind(name).bind(key).execute(tx).await?;
    Ok(())
}
