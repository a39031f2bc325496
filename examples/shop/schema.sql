-- Without this, a long read, such as a backup, makes every commit fail.
PRAGMA journal_mode = WAL;

CREATE TABLE IF NOT EXISTS customers (name TEXT PRIMARY KEY, password_hash TEXT, balance INTEGER);
CREATE TABLE IF NOT EXISTS products (name TEXT PRIMARY KEY, price INTEGER);
CREATE TABLE IF NOT EXISTS orders (
    id INTEGER PRIMARY KEY, customer TEXT, key TEXT, product TEXT, is_paid BOOLEAN,
    UNIQUE (customer, key)
);

INSERT OR IGNORE INTO products VALUES ('chisel', 1200), ('mallet', 2500), ('trowel', 900);
