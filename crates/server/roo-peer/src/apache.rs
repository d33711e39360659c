//! Apache ZooKeeper's server-to-server protocols, so that RooKeeper and Apache ZooKeeper servers
//! can be members of the same ensemble.
//!
//! In reading order: [`peers`] decides which servers may speak these protocols; [`login`] does SASL
//! authentication in both directions; [`elections`] exchanges votes on the election port; [`link`]
//! carries packets between a learner and its leader; [`observer_masters`] is for observers that
//! replicate from a follower. `roo_apache` translates the messages.

pub(crate) mod elections;
pub(crate) mod link;
mod login;
pub(crate) mod observer_masters;
pub(crate) mod peers;
