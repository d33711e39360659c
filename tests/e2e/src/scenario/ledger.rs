//! Single writes that a script makes at moments and servers of its choice.

use std::net::SocketAddr;

use anyhow::Result;
use roo_testkit::session::Session;

/// A few such values fill a block of a log.
const VALUE_SIZE: usize = 600;

/// The nodes whose creation was acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Their names. No name contains another.
    pub(crate) acknowledged: Vec<String>,
    attempted: usize,
}

impl Ledger {
    /// The data of the node with this name.
    pub(crate) fn value(name: &str) -> Vec<u8> {
        name.bytes().cycle().take(VALUE_SIZE).collect()
    }

    /// Tries once to create a node.
    pub(crate) fn write(&mut self, session: &mut Session) -> Result<()> {
        self.attempted += 1;
        let name = format!("written-{:06}", self.attempted);
        session.create(&format!("/{name}"), &Self::value(&name))?;
        self.acknowledged.push(name);
        Ok(())
    }

    /// The nodes that a server lacks, or has with other data. Fails if it doesn't serve.
    pub(crate) fn lost_at(&self, server: SocketAddr) -> Result<Vec<&str>> {
        let mut session = Session::open(server)?;
        let names = session.synced(|it| it.children("/"))?;
        let mut lost = Vec::new();
        for name in &self.acknowledged {
            if !names.contains(name) || session.get(&format!("/{name}"))? != Self::value(name) {
                lost.push(name.as_str());
            }
        }
        // What the server has answered counts, even if it fails now.
        let _ = session.close();
        Ok(lost)
    }
}
