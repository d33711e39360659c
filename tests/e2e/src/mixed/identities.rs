//! Nodes that only one user may use: the servers that order writes must know who sent them.

use anyhow::Result;
use roo_testkit::wire::code::{NO_AUTH, OK};
use roo_testkit::wire::{self, Encoder, op};

use crate::scenario::Ensemble;
use crate::scenario::trees::USER;

/// Creates a node that only [`USER`] may use through one server, and checks each server's answers
/// to the user and to others.
pub(super) fn check(ensemble: &Ensemble, through: usize, path: &str) -> Result<()> {
    let mut user = ensemble.open(through)?;
    user.auth("digest", USER)?;
    let acl = |out: Encoder| out.int(1).int(31).text("auth").text("");
    let create = acl(Encoder::new().text(path).text("for one user")).int(0);
    user.expect("create", op::CREATE, &create.0, OK)?;
    user.close()?;
    ensemble.await_node(path, true)?;
    for server in ensemble.servers() {
        let child = format!("{path}/{server}");
        let requests = [
            ("getData", op::GET_DATA, wire::read(path)),
            ("setData", op::SET_DATA, wire::set(path, b"changed")),
            ("create", op::CREATE, wire::create(&child, b"", 0)),
            ("delete", op::DELETE, wire::delete(&child)),
            (
                "setACL",
                op::SET_ACL,
                acl(Encoder::new().text(path)).int(-1).0,
            ),
        ];
        let mut stranger = ensemble.open(server)?;
        stranger.auth("digest", "stranger:secret")?;
        let mut user = ensemble.open(server)?;
        user.auth("digest", USER)?;
        for (what, op, body) in &requests {
            // A child that doesn't exist has no parent that forbids anything.
            if *op != op::DELETE {
                stranger.expect(what, *op, body, NO_AUTH)?;
            }
            user.expect(what, *op, body, OK)?;
        }
        stranger.close()?;
        user.close()?;
    }
    Ok(())
}
