CREATE TABLE IF NOT EXISTS customers (name TEXT PRIMARY KEY, password_hash TEXT, balance INTEGER);
CREATE TABLE IF NOT EXISTS products (name TEXT PRIMARY KEY, price INTEGER);
CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, customer TEXT, product TEXT, note TEXT);

INSERT OR IGNORE INTO products VALUES ('chisel', 1200), ('mallet', 2500), ('trowel', 900);
