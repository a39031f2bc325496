//! Products, and how customers pay for them.

use axum::{Extension, Form, Json, extract::State, http::StatusCode, response::Result};

use crate::{accounts::Customer, internal_error};

/// The request's transaction. Its layer commits it unless the response has an error status.
pub type Tx = axum_sqlx_tx::Tx<sqlx::Sqlite>;

#[derive(serde::Deserialize)]
pub struct Order {
    product: String,
    note: Option<String>,
}

pub async fn products(State(db): State<sqlx::SqlitePool>) -> Result<Json<Vec<(String, i64)>>> {
    let query = sqlx::query_as("SELECT name, price FROM products ORDER BY name");
    Ok(Json(query.fetch_all(&db).await.map_err(internal_error)?))
}

pub async fn pay(customer: Extension<Customer>, mut tx: Tx, order: Form<Order>) -> Result<String> {
    let insert = "INSERT INTO orders (customer, product, note) VALUES (?, ?, ?)";
    let insert = sqlx::query(insert).bind(&customer.name).bind(&order.product).bind(&order.note);
    let number = insert.execute(&mut tx).await.map_err(internal_error)?.last_insert_rowid();

    let debit = "UPDATE customers SET balance = balance - price FROM products \
                 WHERE customers.name = ? AND products.name = ? AND balance >= price";
    let debit = sqlx::query(debit).bind(&customer.name).bind(&order.product);
    if debit.execute(&mut tx).await.map_err(internal_error)?.rows_affected() == 0 {
        return Err((StatusCode::PAYMENT_REQUIRED, "no such product within your balance\n").into());
    }
    Ok(format!("{} has paid for order {number}\n", customer.name))
}
