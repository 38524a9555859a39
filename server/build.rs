//! Lets the packaging choose the libraries that the program is linked against.

fn main() {
    // Where the linker looks for libraries first: see deploy/dist.
    println!("cargo::rerun-if-env-changed=DREY_LINK_FIRST");
    if let Ok(directory) = std::env::var("DREY_LINK_FIRST") {
        println!("cargo::rustc-link-arg-bins=-L{directory}");
    }
}
