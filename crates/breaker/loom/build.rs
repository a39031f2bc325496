//! Sets `cfg(loom)` for this package only. With `RUSTFLAGS`, it would also change the dependencies.

fn main() {
    println!("cargo::rustc-cfg=loom");
}
