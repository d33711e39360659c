//! Makes the changes of the registry and the join tokens that operators ask for.

use roo_client::{Client, ErrorKind};
use roo_credentials::change::{Change, Changed};
use roo_credentials::join::Tokens;
use roo_credentials::registry::nodes::{CLIENTS, Nodes, REGISTRY, TOKENS, client_path};
use roo_credentials::registry::{self, Registry};
use roo_credentials::trust_store::{Login, TrustStore};
use roo_gateway::Gateway;
use roo_proto::ids::SessionId;
use roo_server::access::Principal;
use roo_server::shared::Shared;
use roo_server::shared::credentials::{enforce, refresh_expirations};
use roo_state::access::user_name;
use roo_telemetry::audit::line::Outcome;
use roo_units::message;

use super::nodes::{self, Write, is_conflict};

/// Why a change wasn't made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("{0}")]
    Refused(String),
    #[error("cannot write the list of credentials: {0}")]
    Client(#[from] roo_client::Error),
}

/// Makes a change, and records who has asked for it.
pub(crate) async fn run(
    (shared, gateway): (&Shared, &Gateway),
    trust: &TrustStore,
    change: &Change,
    (operator, certificate): (&Principal, Option<&Login>),
) -> Result<Changed, ChangeError> {
    // The operator may have been revoked while the command has waited.
    let authorize =
        |registry: &Registry| match certificate.map_or(Ok(false), |it| it.check(registry)) {
            Ok(false) if change.needs_host() => Err(
                "this only works on one of the ensemble's hosts, with its own credentials".into(),
            ),
            checked => checked
                .map(drop)
                .map_err(|it| format!("this operator is refused: {it}")),
        };
    let result = async {
        apply(
            shared,
            &nodes::connect(shared, gateway).await?,
            trust,
            change,
            authorize,
        )
        .await
    }
    .await;
    let outcome = if result.is_ok() {
        Outcome::Success
    } else {
        Outcome::Failure
    };
    operator.audit(
        shared,
        SessionId(0),
        &format!("credentials: {change}"),
        outcome,
    );
    if result.is_ok() {
        let names = operator
            .ids
            .iter()
            .filter(|it| it.scheme != "ip")
            .map(user_name);
        let names = Vec::from_iter(names.filter(|it| !it.is_empty())).join(", ");
        let (names, address) = (names.escape_debug(), operator.address.ip());
        shared.events.info(message!(
            "credentials_changed",
            "the operator {operator} at {address} has {change}",
            operator = names,
            address,
            change
        ));
        refresh_expirations(shared, trust);
    }
    result
}

async fn apply(
    shared: &Shared,
    client: &Client,
    trust: &TrustStore,
    change: &Change,
    authorize: impl Fn(&Registry) -> Result<(), String>,
) -> Result<Changed, ChangeError> {
    let mut changed = Changed::default();
    enforce(shared, trust);
    authorize(&trust.registry()).map_err(ChangeError::Refused)?;
    match change {
        Change::AddClient {
            id,
            client: record,
            renews,
        } => add_client(shared, client, trust, (id, record), renews.as_deref()).await?,
        Change::AddCa { id, ca } => {
            update_registry(shared, client, trust, |it| it.accept_ca(id, ca)).await?;
        }
        Change::RetireCas { before } => {
            let retire = |it: &mut Registry| {
                it.retire_cas_before((*before).min(it.ca_generation()));
                Ok(())
            };
            update_registry(shared, client, trust, retire).await?;
        }
        Change::Revoke { name } => {
            let members =
                Vec::from_iter(shared.ensemble.active.lock().members.keys().map(|it| it.0));
            // Each attempt reads the certificates again, because a renewal may have ended the last one.
            let revoke = |it: &mut Registry| {
                let recorded = Nodes::read(&shared.state.read().tree, CLIENTS);
                it.revoke(name, &recorded.into_clients(), &members)
            };
            changed.text = update_registry(shared, client, trust, revoke).await?;
        }
        Change::MarkSaved { revision } => {
            let mark = |it: &mut Registry| {
                it.saved_revision = it.revision.min(*revision).max(it.saved_revision);
                Ok(())
            };
            update_registry(shared, client, trust, mark).await?;
        }
        Change::AddToken {
            secret_hash,
            uses,
            expires_at,
        } => {
            let add = |it: &mut Tokens, registry: &Registry| {
                // A later revocation changes this registry's token key, and so ends the token.
                authorize(registry)?;
                it.add(
                    registry,
                    secret_hash,
                    (*uses).into(),
                    *expires_at,
                    &trust.key,
                )
            };
            changed.token = update_tokens(shared, client, trust, add).await?;
        }
        Change::RevokeToken { id } => {
            let missing = || format!("there is no token {id}; see `roo token list`");
            let revoke = |it: &mut Tokens, _: &Registry| it.tokens.remove(id).ok_or_else(missing);
            update_tokens(shared, client, trust, revoke).await?;
        }
    }
    Ok(changed)
}

/// Records a certificate. This counts as a change of the registry, so either it sees a concurrent
/// revocation, or that one sees the certificate.
async fn add_client(
    shared: &Shared,
    client: &Client,
    trust: &TrustStore,
    (id, record): (&String, &registry::Client),
    renews: Option<&str>,
) -> Result<(), ChangeError> {
    loop {
        let stored = Nodes::read(&shared.state.read().tree, REGISTRY);
        enforce(shared, trust);
        let registry = trust.registry();
        let checked = registry.check_new_client(&shared.state.read().tree, id, record, renews);
        checked.map_err(ChangeError::Refused)?;
        let create = [Write::Create(client_path(id), record.to_json())];
        let version = stored.version.unwrap_or(0);
        match nodes::write_after(client, (REGISTRY, version), &stored.header, &create).await {
            Err(error) if *error.kind() == ErrorKind::BadVersion => {}
            written => break written?,
        }
    }
    if let Err(error) = trust.issued.append([(id, record)]) {
        tracing::warn!(%error, "cannot record a new certificate on this host, so a restore of older data would lose it");
    }
    Ok(())
}

/// Returns when the tree has everything that this server knows, and the result of `change`, which may be
/// called several times.
pub(crate) async fn update_registry<T>(
    shared: &Shared,
    client: &Client,
    trust: &TrustStore,
    change: impl Fn(&mut Registry) -> Result<T, String>,
) -> Result<T, ChangeError> {
    loop {
        let stored = Nodes::read(&shared.state.read().tree, REGISTRY);
        enforce(shared, trust);
        let mut registry = Registry::clone(&trust.registry());
        let result = change(&mut registry).map_err(ChangeError::Refused)?;
        let registry = registry.shared();
        if !is_stored(&registry, &stored) {
            match nodes::replace(client, REGISTRY, &stored, &Nodes::of(&registry)).await {
                Err(error) if is_conflict(&error) => continue,
                written => written?,
            }
        }
        trust.merge(&registry);
        return Ok(result);
    }
}

/// Whether the nodes lack nothing that `own` has.
pub(super) fn is_stored(own: &Registry, stored: &Nodes) -> bool {
    // Servers may describe one entry differently, and mustn't overwrite each other for ever.
    stored.parse::<Registry>().is_some_and(|stored| {
        let mut merged = stored.clone();
        merged.merge(own);
        merged == stored
            && own.id == stored.id
            && own.hosts.keys().all(|it| stored.hosts.contains_key(it))
    })
}

/// Changes the tokens, and removes those that are no longer valid.
async fn update_tokens<T>(
    shared: &Shared,
    client: &Client,
    trust: &TrustStore,
    change: impl Fn(&mut Tokens, &Registry) -> Result<T, String>,
) -> Result<T, ChangeError> {
    loop {
        let (mut tokens, stored) = Tokens::read(&shared.state.read());
        let registry = trust.registry();
        tokens.prune(&registry, shared.clock.wall().0);
        let result = change(&mut tokens, &registry).map_err(ChangeError::Refused)?;
        match nodes::replace(client, TOKENS, &stored, &Nodes::of(&tokens)).await {
            Err(error) if is_conflict(&error) => {}
            written => return Ok(written.map(|()| result)?),
        }
    }
}
