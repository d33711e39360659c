//! I-9: what each server has committed is a prefix of one common sequence, and no server ever
//! serves a shorter prefix than before.

use std::collections::BTreeMap;

use roo_proto::ids::ServerId;

use super::fork;
use crate::fact::{Entry, Fact};

#[derive(Clone, Debug, Default)]
pub struct CommitConsistency {
    committed: Vec<Entry>,
    /// How much of the sequence each server has, and the most it ever had.
    lengths: BTreeMap<ServerId, (usize, usize)>,
}

impl CommitConsistency {
    /// Everything that was ever delivered.
    pub fn committed(&self) -> &[Entry] {
        &self.committed
    }

    pub fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Serving {
                server, history, ..
            } => self.serving(*server, history),
            Fact::Delivered { server, entry, .. } => self.deliver(*server, *entry),
            Fact::AppliedEarly { server, history } => self.extend(*server, history),
            _ => Ok(()),
        }
    }

    /// Takes a server's state as committed. Every other server must agree with that from now on.
    fn extend(&mut self, server: ServerId, history: &[Entry]) -> Result<(), String> {
        if let Some(at) = fork(history, &self.committed) {
            return Err(format!(
                "server {} has {:?} where {:?} is committed",
                server.0, history[at], self.committed[at]
            ));
        }
        if let Some(new) = history.get(self.committed.len()..) {
            self.committed.extend_from_slice(new);
        }
        Ok(())
    }

    fn serving(&mut self, server: ServerId, history: &[Entry]) -> Result<(), String> {
        self.extend(server, history)?;
        let (now, most) = self.lengths.entry(server).or_default();
        if history.len() < *most {
            return Err(format!(
                "server {} serves without {:?}, which it had delivered",
                server.0,
                self.committed[history.len()]
            ));
        }
        *now = history.len();
        *most = history.len();
        Ok(())
    }

    fn deliver(&mut self, server: ServerId, entry: Entry) -> Result<(), String> {
        let (now, most) = self.lengths.entry(server).or_default();
        let place = *now;
        *now += 1;
        *most = (*most).max(*now);
        match self.committed.get(place) {
            None => self.committed.push(entry),
            Some(known) if *known == entry => {}
            Some(known) => {
                return Err(format!(
                    "server {} delivered {entry:?} where {known:?} is committed",
                    server.0
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::tests::{delivered, serving};

    const A: Entry = Entry::new(1, 1, 1);
    const B: Entry = Entry::new(1, 2, 2);
    const C: Entry = Entry::new(1, 2, 3);

    #[test]
    fn fires_when_two_servers_commit_different_transactions_at_one_position() {
        let mut invariant = CommitConsistency::default();
        invariant.observe(&serving(1, 1, &[A, B])).unwrap();
        assert!(invariant.clone().observe(&serving(2, 1, &[A, C])).is_err());
        invariant.observe(&serving(2, 1, &[A])).unwrap();
        assert!(invariant.observe(&delivered(2, C)).is_err());
    }

    #[test]
    fn what_a_server_applies_before_it_serves_counts_as_committed() {
        let mut invariant = CommitConsistency::default();
        let (server, history) = (ServerId(1), vec![A, B]);
        invariant
            .observe(&Fact::AppliedEarly { server, history })
            .unwrap();
        assert_eq!(invariant.committed(), [A, B]);
        assert!(invariant.observe(&serving(2, 1, &[A, C])).is_err());
    }

    #[test]
    fn fires_when_a_server_forgets_a_delivered_transaction() {
        let mut invariant = CommitConsistency::default();
        invariant.observe(&serving(1, 1, &[A, B])).unwrap();
        assert!(invariant.observe(&serving(1, 1, &[A])).is_err());
    }
}
