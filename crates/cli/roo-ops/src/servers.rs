//! Finds the servers of an ensemble and sends four-letter words to them, for commands that query
//! each server.

use std::time::Duration;

use futures_util::future::join_all;
use roo_client::internals::hosts::{self, Servers};
use roo_client::{Client, ErrorKind, Options, four_letter_word};
use roo_command::connect::ConnectArguments;
use roo_command::failure::Failure;
use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::ServerId;
use roo_status::health::ServerReport;
use roo_status::probe::{
    ProbeError, ProbeErrorKind, ProbedStatus, client_addresses, parse_list, parse_server_id, probe,
    with_reported_ports,
};
use roo_tls::ClientTls;

/// Timeout for a reply, unless `--connect-timeout` is given. With TLS, it takes four round trips.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A server's name and address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedServer {
    /// The server's id, or its address if the id is unknown.
    pub name: String,
    /// Host and port for clients.
    pub address: String,
}

impl NamedServer {
    /// A server whose id is unknown.
    pub(crate) fn from_address(address: String) -> Self {
        let name = address.clone();
        Self { name, address }
    }

    /// The server of a report, if its address is known.
    pub(crate) fn from_report(report: &ServerReport) -> Option<Self> {
        let (name, address) = (report.name.clone(), report.address.clone()?);
        Some(Self { name, address })
    }
}

/// The servers from the command line or the environment; empty if they're specified by SRV records.
///
/// # Errors
/// If the connection string is invalid.
pub(crate) fn from_options(connect: &ConnectArguments) -> Result<Vec<NamedServer>, Failure> {
    let hosts = hosts::parse(&connect.checked_servers()?);
    let hosts = hosts.map_err(|error| Failure::usage(error.to_string()))?;
    Ok(match hosts.servers {
        Servers::Listed(list) => list
            .iter()
            .map(|host| NamedServer::from_address(host.to_string()))
            .collect(),
        Servers::DnsSrv(_) => Vec::new(),
    })
}

/// Sends four-letter words, with TLS if the user wants that.
#[derive(Clone, Debug)]
pub struct FourLetterClient(Options);

impl FourLetterClient {
    /// Creates a client with the TLS settings and the timeout in the connection options.
    ///
    /// # Errors
    /// If an option is unusable.
    pub(crate) fn new(connect: &ConnectArguments) -> Result<Self, Failure> {
        let timeout = connect.connect_timeout.unwrap_or(REPLY_TIMEOUT);
        Ok(Self(connect.options()?).with_timeout(timeout))
    }

    /// Sends words in plain text.
    pub fn plain() -> Self {
        Self(Options::default()).with_timeout(REPLY_TIMEOUT)
    }

    /// Sends words with TLS.
    pub fn encrypted(tls: ClientTls) -> Self {
        Self(Self::plain().0.with_tls(tls))
    }

    /// Sets the time for connecting, sending a word and receiving its answer.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self(self.0.with_connect_timeout(timeout))
    }

    pub(crate) const fn is_encrypted(&self) -> bool {
        self.0.tls().is_some()
    }

    /// Sends a word to a server, and returns the answer.
    pub async fn ask(&self, address: &str, word: &str) -> Result<String, ProbeError> {
        let answer = four_letter_word(address, word, &self.0).await;
        let answer = answer.map_err(|error| probe_error(&error, &self.0))?;
        if word == "srvr" && answer.is_empty() && self.is_encrypted() {
            return Err(ProbeErrorKind::Rejected.error("it closed the connection; its log says whether this client's certificate is revoked"));
        }
        Ok(answer)
    }

    /// Gets a server's status.
    pub(crate) async fn probe(&self, address: &str) -> Result<ProbedStatus, ProbeError> {
        probe(|command| self.ask(address, command)).await
    }
}

/// Converts the error of a request that was sent with `options`.
pub(crate) fn probe_error(error: &roo_client::Error, options: &Options) -> ProbeError {
    match error.kind() {
        ErrorKind::Unreachable(why) => {
            let cause = why.split(" (os error").next().unwrap_or_default();
            ProbeErrorKind::Unreachable.error(cause)
        }
        ErrorKind::TimedOut => {
            let timeout = options.connect_timeout();
            ProbeErrorKind::Unreachable.error(format!("timed out after {timeout:?}"))
        }
        ErrorKind::Rejected(why) => ProbeErrorKind::Rejected.error(why),
        _ => ProbeErrorKind::Rejected.error(error.reason().to_string()),
    }
}

/// Returns the servers in `/zookeeper/config`. Falls back to the `given` servers if that fails; the
/// second result is then a note for the user that says why.
///
/// # Errors
/// If the configuration can't be read and `given` is empty.
pub(crate) async fn discover(
    connect: &ConnectArguments,
    four_letter: &FourLetterClient,
    given: Vec<NamedServer>,
) -> Result<(Vec<NamedServer>, Option<String>), Failure> {
    match read_ensemble_config(connect).await {
        Ok((Some(ensemble), _)) => {
            let ensemble = with_all_ports(ensemble, &given, four_letter).await;
            let servers = members(&ensemble, &given, four_letter);
            let named = |(id, address): &(ServerId, Option<String>)| {
                let (name, address) = (id.0.to_string(), address.clone()?);
                Some(NamedServer { name, address })
            };
            match servers.iter().map(named).collect() {
                Some(servers) => Ok((servers, None)),
                None if given.len() >= servers.len() => Ok((given, None)),
                None => {
                    let note = "only the given servers are shown: the client ports of the others \
                                are unknown";
                    Ok((given, Some(note.to_owned())))
                }
            }
        }
        Ok((None, server)) if given.is_empty() => Ok((server.into_iter().collect(), None)),
        Ok(_) => Ok((given, None)),
        Err(failure) if given.is_empty() => Err(failure),
        Err(why) => {
            let note = format!("only the given servers are shown: {why}");
            Ok((given, Some(note)))
        }
    }
}

/// Fills in the client ports that the ensemble's configuration lacks, by asking the given servers.
async fn with_all_ports(
    ensemble: Ensemble,
    given: &[NamedServer],
    four_letter: &FourLetterClient,
) -> Ensemble {
    let has_port = |member: &Member| match four_letter.is_encrypted() {
        true => member.secure_client.is_some(),
        false => member.client.is_some(),
    };
    if ensemble.members.values().all(has_port) {
        return ensemble;
    }
    let probed = join_all(
        given
            .iter()
            .map(|server| four_letter.probe(&server.address)),
    )
    .await;
    with_reported_ports(&ensemble, probed.iter().flatten().map(|it| &it.status))
}

/// Opens a session to read the ensemble's configuration, if there is one. Also returns the server
/// that was used.
pub async fn read_ensemble_config(
    connect: &ConnectArguments,
) -> Result<(Option<Ensemble>, Option<NamedServer>), Failure> {
    let mut connect = connect.clone();
    // The command is meant for diagnosis, so it must work without a quorum.
    connect.read_only = true;
    connect.connect_timeout = connect.connect_timeout.or(Some(REPLY_TIMEOUT));
    let read = async |client: &Client| {
        let server = client.server();
        let ensemble = match client.config().await {
            Ok(node) => parse_list(&String::from_utf8_lossy(&node.data)),
            Err(error) if *error.kind() == ErrorKind::NoNode => None,
            Err(error) => return Err(error.into()),
        };
        let server = server.map(|address| NamedServer::from_address(address.to_string()));
        Ok((ensemble, server))
    };
    connect.with_client(read).await
}

/// Whether the servers at these addresses serve a client that has neither a login nor TLS; `None` if
/// none of them has answered in time.
pub async fn serve_anonymous_clients(addresses: &[String], timeout: Duration) -> Option<bool> {
    let options = Options::default()
        .with_first_connection_timeout(timeout)
        .with_connect_timeout(timeout / 2)
        .with_request_timeout(timeout)
        .with_read_only(true);
    let read = async {
        let client = Client::connect(&addresses.join(","), options).await?;
        let result = client.config().await;
        // The result doesn't depend on whether the session can be closed.
        let _ = client.close().await;
        result
    };
    match read.await.as_ref().map_err(roo_client::Error::kind) {
        Ok(_) | Err(ErrorKind::NoNode | ErrorKind::NoAuth) => Some(true),
        Err(ErrorKind::AuthFailed | ErrorKind::Rejected(_)) => Some(false),
        Err(_) => None,
    }
}

/// Returns the members with their client addresses, sorted by id. A member without a configured
/// client port is assumed to use the same port as the first server in `seeds`.
pub(crate) fn members(
    ensemble: &Ensemble,
    seeds: &[NamedServer],
    four_letter: &FourLetterClient,
) -> Vec<(ServerId, Option<String>)> {
    let port = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let default_port = seeds.iter().find_map(|server| port(&server.address));
    let default_port = default_port.unwrap_or(hosts::DEFAULT_PORT);
    client_addresses(ensemble, default_port, four_letter.is_encrypted())
}

/// Replaces the servers' names by their ids, where they report them.
pub(crate) async fn name_by_id(
    mut servers: Vec<NamedServer>,
    four_letter: &FourLetterClient,
) -> Vec<NamedServer> {
    let lacks_id = |server: &&mut NamedServer| server.name == server.address;
    let queries = servers
        .iter_mut()
        .filter(lacks_id)
        .map(|server| async move {
            let conf = four_letter
                .ask(&server.address, "conf")
                .await
                .unwrap_or_default();
            if let Some(id) = parse_server_id(&conf) {
                server.name = id.to_owned();
            }
        });
    join_all(queries).await;
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_report_their_id() {
        assert_eq!(
            parse_server_id("clientPort=2181\nserverId=3\ninitLimit=10\n"),
            Some("3")
        );
        assert_eq!(parse_server_id("serverId=0\n"), None);
        assert_eq!(
            parse_server_id("conf is not executed because it is not in the whitelist."),
            None
        );
    }

    #[test]
    fn clients_find_servers_whose_port_is_not_listed() {
        let config = "membership: \nserver.1=a:2888:3888:participant;0.0.0.0:2181\n\
            server.2=[::1]:2888:3888:observer;2182\nserver.3=c:2888:3888;d:2183\n\
            server.4=e:2888:3888\nversion=0";
        let ensemble = parse_list(config).unwrap();
        let known = [NamedServer::from_address("a:2191".to_owned())];
        let addresses = |ensemble: &Ensemble| -> Vec<String> {
            let members = members(ensemble, &known, &FourLetterClient::plain()).into_iter();
            members.map(|(_, it)| it.unwrap_or_default()).collect()
        };
        assert_eq!(
            addresses(&ensemble),
            ["a:2181", "[0:0:0:0:0:0:0:1]:2182", "d:2183", "e:2191"]
        );
        let shared = parse_list("server.1=a:1\nserver.2=a:2\nserver.3=b:1").unwrap();
        assert_eq!(addresses(&shared), ["", "", "b:2191"]);
        assert!(parse_list("version=0").is_none() && parse_list("no list").is_none());
    }
}
