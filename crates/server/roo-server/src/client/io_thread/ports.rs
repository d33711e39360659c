//! Opens, moves and closes the plaintext and TLS client ports after a reconfiguration. This runs on
//! the thread that owns both listeners, so that one listener can reuse the port number that the
//! other has just released.

use std::net::SocketAddr;
use std::sync::Arc;

use mio::Interest;
use roo_config::port::Port;

use super::{CLIENT_PORT, SECURE_PORT, Sockets};
use crate::client::listener::{BoundPort, report_unusable};
use crate::client::transport::Transport;
use crate::shared::io_handle::PortChange;

impl Sockets {
    pub(super) fn change_ports(&mut self, changes: &[(Port, PortChange)]) {
        let will_listen_on = |number: u16, wanted: Port| {
            changes.iter().any(|(port, change)| {
                *port == wanted && matches!(change, PortChange::Listen(at) if at.port() == number)
            })
        };
        for (port, change) in changes {
            let Some(number) = self.listeners.address(*port).map(|at| at.port()) else {
                continue;
            };
            let is_taken_over = !will_listen_on(number, *port)
                && Port::ALL
                    .into_iter()
                    .any(|other| will_listen_on(number, other));
            if *change == PortChange::Close || is_taken_over {
                self.close_port(*port);
            }
        }
        for (port, change) in changes {
            if let PortChange::Listen(address) = change
                && let Err(error) = self.open_port(*port, *address)
            {
                report_unusable(*port, &error);
            }
        }
    }

    fn close_port(&mut self, port: Port) {
        self.listeners.set(port, None);
        tracing::info!("closed the {} and its connections", port.key());
        self.publish_address(port);
        for io in &self.shared.clients.io {
            io.add_arrivals(|arrivals| arrivals.closed.push(port));
        }
    }

    /// Listens on `address`. If that fails, the previous listener stays open.
    fn open_port(&mut self, port: Port, address: SocketAddr) -> Result<(), String> {
        // Without a key store of their own, the certificates only check logins on the admin port.
        let is_for_admin =
            self.config.admin.need_client_auth && self.config.client_tls.ssl.key_store.is_none();
        if port == Port::Secure && (self.shared.clients.tls.is_none() || is_for_admin) {
            return Err("there is no certificate; set ssl.keyStore.location and restart".into());
        }
        if let Some(open) = self.listeners.address(port)
            && [0, open.port()].contains(&address.port())
        {
            // A port can't be bound twice.
            if open.ip() != address.ip() {
                tracing::warn!("listening on {open} instead of {address} until the next start");
            }
            return Ok(());
        }
        let backlog = self.config.client_port_listen_backlog;
        let opened = BoundPort::bind(port, address).and_then(|bound| bound.listen(backlog));
        let mut listener = opened.map_err(|error| error.to_string())?;
        let token = match port {
            Port::Client => CLIENT_PORT,
            Port::Secure => SECURE_PORT,
        };
        let registered = self
            .registry
            .register(&mut listener, token, Interest::READABLE);
        registered.map_err(|error| format!("cannot watch {address}: {error}"))?;
        self.listeners.set(port, Some(listener));
        tracing::info!(%address, port = port.key(), "listening for clients");
        self.publish_address(port);
        Ok(())
    }

    /// Stores a listener's address in the server's current configuration.
    fn publish_address(&self, port: Port) {
        let address = self.listeners.address(port);
        let mut current = self.shared.config.lock();
        let config = Arc::make_mut(&mut *current);
        match port {
            Port::Client => config.client_address = address,
            Port::Secure => config.client_tls.secure_address = address,
        }
    }

    /// Closes all connections that may have been accepted by the listener `port`, including at an
    /// earlier address.
    pub(super) fn end_connections(&mut self, port: Port) {
        let is_unified = self.config.client_tls.port_unification;
        let mut ended = Vec::new();
        for (slot, conn) in &mut self.connections {
            let has_tls = matches!(conn.socket.transport(), Transport::Tls(_));
            let may_be_from_port = match port {
                Port::Client => !conn.socket.stream().is_local() && (!has_tls || is_unified),
                Port::Secure => has_tls,
            };
            if may_be_from_port {
                conn.end();
                ended.push(slot);
            }
        }
        for slot in ended {
            self.enqueue(slot);
        }
    }
}
