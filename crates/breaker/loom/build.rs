//! Sets `cfg(loom)` for this package only. Setting it with `RUSTFLAGS` would also affect the
//! dependencies.

fn main() {
    println!("cargo::rustc-cfg=loom");
}
