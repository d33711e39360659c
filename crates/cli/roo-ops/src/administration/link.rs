//! A session with one server, to send it commands.

use std::net::IpAddr;

use futures_util::future::join_all;
use roo_client::{Client, ErrorKind};
use roo_shell::connect::ConnectArguments;
use roo_shell::failure::{Exit, Failure};
use roo_shell::terminal;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::servers::{self, FourLetterClient, NamedServer};

/// A session with one server.
pub(crate) struct ServerLink {
    pub place: NamedServer,
    pub client: Client,
}

impl ServerLink {
    /// Connects to this server and no other.
    pub(crate) async fn open(
        connect: &ConnectArguments,
        place: NamedServer,
    ) -> Result<Self, Failure> {
        let place = nearest(connect, place).await;
        let mut connect = connect.clone();
        connect.server = Some(place.address.clone());
        let client = connect.connect().await?;
        Ok(Self { place, client })
    }

    /// Sends a command, and returns its answer.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        command: &str,
        arguments: &[(&str, &str)],
    ) -> Result<T, Failure> {
        match self.client.admin(command, arguments).await {
            Ok(answer) => self.read(&answer.json),
            Err(error) => Err(self.explain(command, &error).await),
        }
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, json: &str) -> Result<T, Failure> {
        let name = &self.place.address;
        let wrong =
            |error| Failure::failed(format!("cannot parse the response of {name}: {error}"));
        let value: Value = serde_json::from_str(json).map_err(wrong)?;
        if let Some(error) = value.get("error").and_then(Value::as_str) {
            return Err(Failure::failed(error));
        }
        serde_json::from_value(value).map_err(wrong)
    }

    /// Says why a command has failed, and what to do.
    pub(crate) async fn explain(&self, command: &str, error: &roo_client::Error) -> Failure {
        let name = &self.place.address;
        match error.kind() {
            ErrorKind::Unimplemented => Failure::failed(format!(
                "{name} doesn't accept admin commands on the client port: it runs Apache \
                 ZooKeeper, or has adminRequests=false"
            )),
            ErrorKind::NoAuth => {
                // The request for the reason can fail, too.
                let why = self.why_refused(command).await.unwrap_or_else(|| {
                    "log in as a superuser (see DigestAuthenticationProvider.superDigest); if no \
                     ACL protects any node, you can also run this on the server's machine with \
                     -s localhost"
                        .to_owned()
                });
                Failure::failed(format!(
                    "{name} refuses: {why}. To log in, set ROO_AUTH=digest:super:PASSWORD, for example"
                ))
            }
            _ => Failure::from(error.clone()),
        }
    }

    async fn why_refused(&self, command: &str) -> Option<String> {
        let arguments = [("command", command)];
        let answer = self.client.admin("check_access", &arguments).await.ok()?;
        let answer: Value = serde_json::from_str(&answer.json).ok()?;
        Some(answer.get("error")?.as_str()?.to_owned())
    }

    /// Whether the server sees that the client is on the same machine.
    fn is_here(&self) -> bool {
        let server = self.client.server();
        server.is_some_and(|server| server.ip().is_loopback())
    }

    pub(crate) async fn close(self) {
        // The result of the command doesn't depend on this.
        let _ = self.client.close().await;
    }
}

/// The server at the loopback address that the user has given, if it's the same one. Servers trust
/// clients that use this address, but their list contains addresses for other machines.
async fn nearest(connect: &ConnectArguments, place: NamedServer) -> NamedServer {
    if is_loopback(&place.address) {
        return place;
    }
    let (Ok(given), Ok(words)) = (servers::given(connect), FourLetterClient::new(connect)) else {
        return place;
    };
    let near = given.into_iter().filter(|it| is_loopback(&it.address));
    for near in near {
        let probed = words.probe(&near.address).await;
        let id = probed.ok().and_then(|probed| probed.status.id);
        if id.is_some_and(|id| id.to_string() == place.name) {
            let address = near.address;
            return NamedServer { address, ..place };
        }
    }
    place
}

/// Whether a server's host is `localhost` or a loopback address.
fn is_loopback(server: &str) -> bool {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// The servers of an ensemble, from one or more addresses.
pub(crate) async fn places(connect: &ConnectArguments) -> Result<Vec<NamedServer>, Failure> {
    let words = FourLetterClient::new(connect)?;
    let given = servers::given(connect)?;
    let (places, note) = servers::ensemble(connect, &words, given).await?;
    if let Some(note) = note {
        terminal::complain(format_args!("roo: {note}"));
    }
    Ok(servers::by_id(places, &words).await)
}

/// Sends the same command to each server of the ensemble, in its own session.
pub(crate) struct EnsembleLinks {
    pub links: Vec<ServerLink>,
    /// Why some servers couldn't be reached.
    pub missing: Vec<Failure>,
}

/// Answers with the names of their servers.
type Replies<'s, T> = Vec<(&'s str, T)>;

impl EnsembleLinks {
    /// Opens a session with each server.
    ///
    /// # Errors
    /// If none can be reached.
    pub(crate) async fn open(connect: &ConnectArguments) -> Result<Self, Failure> {
        let places = places(connect).await?.into_iter();
        let opened = join_all(places.map(|place| ServerLink::open(connect, place))).await;
        let (mut links, mut missing) = (Vec::new(), Vec::new());
        for link in opened {
            match link {
                Ok(link) => links.push(link),
                Err(failure) => missing.push(failure),
            }
        }
        // Without a login, this is the only server that answers.
        links.sort_by_key(|link| !link.is_here());
        match missing.first() {
            Some(failure) if links.is_empty() => Err(failure.clone()),
            _ => Ok(Self { links, missing }),
        }
    }

    /// Separates the servers' answers, with their names, from refusals.
    ///
    /// # Errors
    /// If all have refused.
    pub(crate) fn partition<T>(
        &self,
        answers: Vec<Result<T, Failure>>,
    ) -> Result<(Replies<'_, T>, Vec<Failure>), Failure> {
        let (mut given, mut refused) = (Vec::new(), Vec::new());
        for (link, answer) in self.links.iter().zip(answers) {
            match answer {
                Ok(answer) => given.push((link.place.name.as_str(), answer)),
                Err(failure) => refused.push(failure),
            }
        }
        match refused.first() {
            Some(failure) if given.is_empty() => Err(failure.clone()),
            _ => Ok((given, refused)),
        }
    }

    /// Whether a session is one of this command's own.
    pub(crate) fn owns(&self, session: Option<&str>) -> bool {
        let ids = self.links.iter().map(|link| link.client.session_id());
        session.is_some_and(|session| ids.map(|id| id.to_string()).any(|id| id == session))
    }

    /// Closes the sessions. Fails if a server is missing or has refused a command, after everything
    /// else has been shown.
    pub(crate) async fn close(self, refused: Vec<Failure>) -> Result<(), Failure> {
        join_all(self.links.into_iter().map(ServerLink::close)).await;
        let missing = self.missing.iter().chain(&refused);
        let texts: Vec<String> = missing.map(ToString::to_string).collect();
        match texts.as_slice() {
            [] => Ok(()),
            texts => {
                let text = format!("not all servers are included: {}", texts.join("; "));
                Err(Failure::new(Exit::HalfDone, text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_addresses_are_recognised() {
        for near in ["localhost:2181", "127.0.0.1:2181", "[::1]:2181"] {
            assert!(is_loopback(near), "{near}");
        }
        for far in ["zk1:2181", "10.0.0.1:2181", "[2001:db8::1]:2181"] {
            assert!(!is_loopback(far), "{far}");
        }
    }
}
