//! Who may do what on which port: every operation is tried with every identity.
//!
//! In the tables, `y` is allowed and `-` is refused. The columns are:
//!
//! - client port: read `/node`, write it, use a command for the server
//! - admin port: show statistics, `snapshot`, `restore`, `shed_connections`, `dump`
//! - console: read, write, take a snapshot
//! - `/v1`: read, write
//! - the port between servers: ask for the status, as another server

mod callers;
mod defaults;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roo_config::ServerConfig;
use roo_config::auth::DigestAlgorithm;
use roo_config::parse::Settings;
use roo_http::ServerWithHttp;
use roo_proto::op_code;
use roo_server::security::auth::digest_id;
use roo_testkit::servers::{four_letter_word, free_ports};
use roo_testkit::wait::await_true;
use roo_testkit::wire::Encoder;
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;
use roo_tls::{ClientAuth, ServerTls, StoreSettings, TlsSettings};
use tempfile::TempDir;

use self::callers::{Caller, Identity};
use crate::client::Running;

const IDENTITIES: [(&str, Identity); 10] = [
    ("anonymous", Identity::Anonymous),
    ("invented digest user", Identity::Digest("eve", "x")),
    ("JAAS user", Identity::Jaas("bob", "x")),
    ("superDigest", Identity::Digest("super", "x")),
    ("client certificate", Identity::Certificate("ann.pem")),
    (
        "superuser's certificate",
        Identity::Certificate("admin.pem"),
    ),
    (
        "same, servers' authority",
        Identity::Certificate("false-admin.pem"),
    ),
    ("server's certificate", Identity::Certificate("server.pem")),
    ("admin token", Identity::Token),
    ("behind a proxy", Identity::BehindProxy),
];

/// The only voter of an ensemble. The test plays its observer.
struct Deployment {
    _running: Running,
    config: ServerConfig,
    plain: Option<SocketAddr>,
    secure: SocketAddr,
    admin: SocketAddr,
    dir: TempDir,
}

/// Writes certificates, from one authority for servers and another for clients.
fn write_files(dir: &TempDir) {
    let days = Validity::days(SystemTime::now(), 30);
    let [servers, clients] =
        ["CN=servers", "CN=clients"].map(|it| Authority::create(it, days).unwrap());
    let client = |authority: &Authority, name| authority.client(name, days).unwrap().key_store();
    let server = servers.server(&["localhost", "127.0.0.1"], days).unwrap();
    let jaas =
        "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"x\"; };";
    for (name, text) in [
        ("servers.pem", servers.certificate().to_owned()),
        ("clients.pem", clients.certificate().to_owned()),
        (
            "both.pem",
            [servers.certificate(), clients.certificate()].concat(),
        ),
        ("server.pem", server.key_store()),
        ("ann.pem", client(&clients, "CN=ann")),
        ("admin.pem", client(&clients, "CN=admin")),
        ("false-admin.pem", client(&servers, "CN=admin")),
        ("jaas.conf", jaas.to_owned()),
        ("myid", "1".to_owned()),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
}

impl Deployment {
    fn start(lines: &str, is_protected: bool) -> Self {
        roo_server::testing::show_log();
        let dir = tempfile::tempdir().unwrap();
        write_files(&dir);
        let [one, two, votes, plain, secure, admin] = free_ports(6).unwrap()[..] else {
            unreachable!()
        };
        let (at, digest) = (
            dir.path().display(),
            digest_id("super:x", DigestAlgorithm::Sha1),
        );
        let text = format!(
            "dataDir={at}\nforceSync=no\ntickTime=200\ninitLimit=300\nsyncLimit=150\n\
             maxSessionTimeout=60000\nstandaloneEnabled=false\n\
             server.1=127.0.0.1:{one}\nserver.2=127.0.0.1:{two}:{votes}:observer\nsslQuorum=true\n\
             ssl.quorum.keyStore.location={at}/server.pem\n\
             ssl.quorum.trustStore.location={at}/servers.pem\n\
             secureClientPort={secure}\nsecureClientPortAddress=127.0.0.1\n\
             ssl.keyStore.location={at}/server.pem\nssl.trustStore.location={at}/clients.pem\n\
             java.security.auth.login.config={at}/jaas.conf\n\
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
             DigestAuthenticationProvider.superDigest={digest}\n\
             X509AuthenticationProvider.superUser=CN=admin\n\
             admin.serverPort={admin}\nadmin.portUnification=true\nconsole=write\n\
             {}",
            lines.replace("PORT", &plain.to_string())
        );
        let file = dir.path().join("zoo.cfg");
        fs::write(&file, text).unwrap();
        let mut settings = Settings::default();
        settings.read_file(&file).unwrap();
        let mut config = settings.config().unwrap();
        config.admin.rate_limit = Duration::ZERO;
        config.pre_alloc_size = 0;
        // The worst case: the handshake lets everybody in.
        let tls = TlsSettings {
            key_store: Some(StoreSettings::at(dir.path().join("server.pem"))),
            trust_store: Some(StoreSettings::at(dir.path().join("both.pem"))),
            client_auth: ClientAuth::Want,
            ..TlsSettings::default()
        };
        config.admin.certificates = Some(Arc::new(ServerTls::load(tls).unwrap().0));
        let running = ServerWithHttp::start(config.clone(), Arc::default(), &false.into()).unwrap();
        let deployment = Self {
            plain: running.server.address(),
            secure: running.server.secure_address().unwrap(),
            admin: ([127, 0, 0, 1], admin).into(),
            _running: running.into(),
            config,
            dir,
        };
        deployment.create_node(is_protected);
        deployment
    }

    /// Creates `/node`. If it's protected, the JAAS user and the client certificate may only read it.
    fn create_node(&self, is_protected: bool) {
        let admin = Caller::new(self, Identity::Certificate("admin.pem"));
        await_true("the server leads", || {
            admin.http("GET", "/readyz", "", "").status == 200
        });
        let body = Encoder::new().text("/node").text("");
        let body = if is_protected {
            let body = body.int(2).int(1).text("sasl").text("bob");
            body.int(1).text("x509").text("CN=ann")
        } else {
            body.open_acl()
        };
        let creator = Caller::new(self, Identity::Jaas("bob", "x"));
        let creator = if self.plain.is_some() { creator } else { admin };
        assert!(creator.request(op_code::CREATE, &body.int(0).0));
    }
}

/// Compares what each identity can do with a table.
fn check(lines: &str, is_protected: bool, expected: &str) {
    let server = Deployment::start(lines, is_protected);
    let mut table = String::from("\n");
    for (name, identity) in IDENTITIES {
        let caller = Caller::new(&server, identity);
        let groups = caller.try_everything();
        let mark = |is_allowed: &bool| if *is_allowed { 'y' } else { '-' };
        let groups =
            groups.map(|group| format!("{:7}", group.iter().map(mark).collect::<String>()));
        table.push_str(format!("{name:25} {}", groups.concat()).trim_end());
        table.push('\n');
    }
    let head = format!("\n{:26}client admin  web    /v1    peer", "");
    assert!(head + &table == expected, "{table}");
}

const PLAIN: &str = "clientPort=PORT\nclientPortAddress=127.0.0.1\n";

#[test]
fn an_open_server() {
    let expected = "
                          client admin  web    /v1    peer
anonymous                 yy-    yy-yy  yyy    yy     -
invented digest user      yy-    yy-yy  yyy    yy     -
JAAS user                 yyy    yy-yy  yyy    yy     -
superDigest               yyy    yyyyy  yyy    yy     -
client certificate        yyy    yy-yy  yyy    yy     -
superuser's certificate   yyy    yyyyy  yyy    yy     -
same, servers' authority  ---    y---y  yyy    yy     -
server's certificate      ---    y---y  yyy    yy     y
admin token               yyy    yyyyy  yyy    --     -
behind a proxy            yy-    y----  ---    --     -
";
    check(PLAIN, false, expected);
}

#[test]
fn a_server_with_a_protected_node() {
    let expected = "
                          client admin  web    /v1    peer
anonymous                 ---    y--y-  ---    --     -
invented digest user      ---    y--y-  ---    --     -
JAAS user                 y--    yy-yy  y-y    y-     -
superDigest               yyy    yyyyy  ---    yy     -
client certificate        y--    yy-yy  y-y    y-     -
superuser's certificate   yyy    yyyyy  ---    yy     -
same, servers' authority  ---    y----  ---    --     -
server's certificate      ---    y----  ---    --     y
admin token               --y    yyyyy  ---    --     -
behind a proxy            ---    y----  ---    --     -
";
    check(PLAIN, true, expected);
}

#[test]
fn a_server_whose_clients_need_certificates() {
    let expected = "
                          client admin  web    /v1    peer
anonymous                 ---    y----  ---    --     -
invented digest user      ---    y----  ---    --     -
JAAS user                 ---    y----  ---    --     -
superDigest               ---    yyyyy  ---    --     -
client certificate        yyy    yy-yy  yyy    --     -
superuser's certificate   yyy    yyyyy  yyy    --     -
same, servers' authority  ---    y----  ---    --     -
server's certificate      ---    y----  ---    --     y
admin token               ---    yyyyy  ---    --     -
behind a proxy            ---    y----  ---    --     -
";
    check("", false, expected);
}

#[test]
fn a_server_whose_clients_must_log_in() {
    let expected = "
                          client admin  web    /v1    peer
anonymous                 ---    y----  ---    --     -
invented digest user      ---    y----  ---    --     -
JAAS user                 yyy    yy-yy  yyy    yy     -
superDigest               ---    yyyyy  ---    --     -
client certificate        ---    y----  ---    --     -
superuser's certificate   ---    yyyyy  ---    --     -
same, servers' authority  ---    y----  ---    --     -
server's certificate      ---    y----  ---    --     y
admin token               --y    yyyyy  ---    --     -
behind a proxy            ---    y----  ---    --     -
";
    check(
        &format!("{PLAIN}sessionRequireClientSASLAuth=true"),
        false,
        expected,
    );
}

#[test]
fn a_container_whose_admin_port_is_open_to_its_network() {
    let expected = "
                          client admin  web    /v1    peer
anonymous                 yy-    y----  ---    --     -
invented digest user      yy-    y----  ---    --     -
JAAS user                 yyy    y----  ---    --     -
superDigest               yyy    yyyyy  ---    --     -
client certificate        yyy    yy-yy  yyy    --     -
superuser's certificate   yyy    yyyyy  yyy    --     -
same, servers' authority  ---    y----  ---    --     -
server's certificate      ---    y----  ---    --     y
admin token               yyy    yyyyy  ---    --     -
behind a proxy            yy-    y----  ---    --     -
";
    check(
        &format!("{PLAIN}admin.serverAddress=0.0.0.0"),
        false,
        expected,
    );
}

/// The columns: as a four-letter word; on the admin port for anybody and for the superuser; on the
/// client port for the superuser and for a user who may read everything, but not change it.
const COMMANDS: [(&str, &str); 7] = [
    (
        "yyyy-",
        "conf cons crst dirs dump envi gtmk hash isro mntr peer ruok srst srvr stat stmk wchc wchp \
         wchs",
    ),
    (
        "-yyy-",
        "config configuration connection_stat_reset connections env environment get_trace_mask icfg \
         initial_configuration is_read_only last_snapshot lead leader lsnp monitor \
         observer_connection_stat_reset observers obsr orst server_stats set_trace_mask stat_reset \
         stats status sysp system_properties voting_view watch_summary watches watches_by_path \
         zabstate",
    ),
    ("y----", "apiv ftfl lgif"),
    ("--y--", "rest restore shed shed_connections snap snapshot"),
    (
        "---y-",
        "adopt client_kill client_list credentials diagnosis leader_transfer member_change \
         session_kill session_list tenant_list",
    ),
    (
        "---yy",
        "check_access events snapshot_begin snapshot_read undo",
    ),
    ("-----", "none samples"),
];

#[test]
fn each_command_is_offered_on_its_own_ports() {
    let server = Deployment::start(&format!("{PLAIN}4lw.commands.whitelist=*"), true);
    let [root, reader] = [Identity::Digest("super", "x"), Identity::Jaas("bob", "x")]
        .map(|identity| Caller::new(&server, identity));
    let word = |name: &str| {
        let mask = if name == "stmk" { 8 } else { 0 };
        let response = four_letter_word(
            server.plain.unwrap(),
            &(name.to_owned() + &"\0".repeat(mask)),
        );
        // A new server has no digests yet.
        response.is_ok_and(|text| !text.is_empty() || name == "hash")
    };
    let http = |name: &str, login| {
        let target = format!("/commands/{name}?streaming=false");
        let response = root.http("GET", &target, login, "");
        ![401, 403].contains(&response.status) && !response.text().contains("Unknown command")
    };
    let client = |caller: &Caller<'_>, name: &str| {
        let reply = caller.reply(op_code::ADMIN, &Encoder::new().text(name).int(0).0);
        let reply = reply.unwrap();
        reply.error == 0 && !String::from_utf8_lossy(&reply.body).contains("doesn't know")
    };
    for (expected, names) in COMMANDS {
        for name in names.split(' ') {
            let offered = [
                name.len() == 4 && word(name),
                http(name, ""),
                http(name, "Authorization: digest super:x\r\n"),
                client(&root, name),
                client(&reader, name),
            ];
            let marks = offered.map(|is_offered| if is_offered { "y" } else { "-" });
            assert_eq!(marks.concat(), expected, "{name}");
        }
    }
}
