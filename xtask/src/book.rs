//! `cargo xtask book`: builds the book into target/book and runs the examples on its pages.

use anyhow::{Result, ensure};

use crate::tools::{MDBOOK, how_to_install};

/// Builds the book and tests its examples.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    build()?;
    let mut call = vec!["book".to_owned()];
    call.extend_from_slice(arguments);
    crate::e2e(&call)
}

/// Builds the website.
pub(crate) fn build() -> Result<()> {
    ensure!(
        MDBOOK.is_installed(),
        "cannot build the book: mdBook is missing. To install it, run:\n{}",
        how_to_install(&[&MDBOOK])
    );
    crate::run("mdbook", &["build", "docs/book"], &[])
}
