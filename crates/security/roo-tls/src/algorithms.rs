//! Which keys and signatures are supported.

use rustls::pki_types::SignatureVerificationAlgorithm;

pub(crate) const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

pub(crate) const KEY_REMEDY: &str =
    "use RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519";

/// The algorithms that signatures may use.
pub(crate) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];
