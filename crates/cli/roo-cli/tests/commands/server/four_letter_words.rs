//! Four-letter words of a server without a leader.

use roo_testkit::servers::four_letter_word;

use super::origins::list;
use super::slow_disk::prepare;
use crate::support::process::Server;

#[test]
fn a_server_without_a_leader_fails_readiness_probes() {
    let dir = tempfile::tempdir().unwrap();
    prepare(dir.path(), 1, &list());
    let server = Server::of(dir.path());
    let run = |word| four_letter_word(server.address, word).unwrap();
    let not_serving = "This ZooKeeper instance is not currently serving requests\n";
    let rest = |word| {
        let response = run(word);
        let rest = response.strip_prefix(not_serving);
        rest.unwrap_or_else(|| panic!("{word}: {response}"))
            .to_owned()
    };
    assert!(rest("srvr").starts_with("Server version: 3.10.0-rookeeper-"));
    assert!(rest("mntr").lines().all(|it| it.starts_with("zk_roo_")));
    // Scripts check these words to see whether a server serves.
    for word in ["stat", "conf", "dirs"] {
        assert_eq!(run(word), not_serving);
    }
}
