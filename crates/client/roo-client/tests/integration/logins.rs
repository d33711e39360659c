//! Logins with SASL.

use roo_client::{Client, ErrorKind, Login, NodeKind, Options, Version, acls};
use roo_sasl::Users;
use roo_sasl::jaas;

use crate::support::{Server, connect, soon};

/// A server that knows the user bob.
pub(crate) fn serve() -> Server {
    let mut users = Users::default();
    users.insert("bob", "bobsecret");
    Server::with(|config| {
        config.auth.added_schemes.insert("sasl".into());
        config.auth.login = Some(jaas::Login {
            users,
            ..jaas::Login::default()
        });
    })
}

fn as_user(login: Login) -> Options {
    Options::default().with_login(login)
}

#[tokio::test]
async fn a_client_logs_in_again_on_each_connection() {
    let server = serve();
    for login in [
        Login::digest_md5("bob", "bobsecret"),
        Login::scram_sha_256("bob", "bobsecret"),
    ] {
        let (client, proxy) = server.proxied(as_user(login)).await;
        let ids = client.who_am_i().await.unwrap();
        let is_bob = |id: &roo_client::Id| id.scheme == "sasl" && id.id == "bob";
        assert!(ids.iter().any(is_bob), "{ids:?}");

        let create = client.create("/bobs", "1", NodeKind::Ephemeral);
        create.await.unwrap();
        let own = acls::creator_all();
        let set = client.set_acl("/bobs", &own, Version::Any);
        set.await.unwrap();
        proxy.block();
        proxy.open();
        // Only bob may read it.
        let node = soon(client.get("/bobs")).await.unwrap();
        assert_eq!(node.data, "1");
        soon(client.close()).await.unwrap();
    }
}

#[tokio::test]
async fn a_server_that_demands_a_login_ignores_a_write() {
    let server = Server::with(|config| {
        config.auth.is_enforced = true;
        config.auth.enforced_schemes = vec!["sasl".into()];
    });
    let client = connect(&server.address.to_string(), Options::default()).await;
    let refused = client.create("/a", "", NodeKind::Persistent).await;
    let error = refused.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::AuthFailed);
    assert!(!error.outcome_unknown(), "{error}");
}

#[tokio::test]
async fn a_failed_login_ends_the_attempt_with_its_reason() {
    let (server, without_users) = (serve(), Server::start());
    for (server, password, reason) in [
        (&server, "wrong", "rejects the user or the password"),
        (&without_users, "bobsecret", "no SASL configuration"),
    ] {
        let options = as_user(Login::digest_md5("bob", password));
        let hosts = server.address.to_string();
        let connected = Client::connect(&hosts, options);
        let error = soon(connected).await.unwrap_err();
        assert!(matches!(error.kind(), ErrorKind::LoginFailed(_)), "{error}");
        assert!(error.session_lost());
        let text = error.to_string();
        assert!(text.contains(reason) && !text.contains(password), "{text}");
    }
}
