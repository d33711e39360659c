//! Parses the section of a JAAS file for Kerberos: the server's principal, and the keytab with its
//! keys. Java: `com.sun.security.auth.module.Krb5LoginModule`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use roo_kerberos::keytab::Keytab;
use roo_kerberos::principal::Principal;

use super::login::JAAS_FILE;
use super::{ConfigResult, Settings};
use crate::auth::KerberosLogin;

/// Stands for the name of this host in a principal, so that all servers can use the same file.
const HOST_PLACEHOLDER: &str = "_HOST";
/// The keytab that is used if the option `keyTab` isn't set.
const DEFAULT_KEYTAB: &str = "/etc/krb5.keytab";

impl Settings {
    /// Reads the options of the login module, and checks that the keytab has the server's keys.
    pub(super) fn kerberos(
        &self,
        section: &str,
        options: &BTreeMap<String, String>,
    ) -> ConfigResult<KerberosLogin> {
        self.kerberos_login(options).map_err(|problem| {
            let problem = format!("Kerberos in the section {section}: {problem}");
            self.jaas_error(JAAS_FILE, problem)
        })
    }

    fn kerberos_login(&self, options: &BTreeMap<String, String>) -> Result<KerberosLogin, String> {
        let option = |name: &str| options.get(name).filter(|value| !value.is_empty());
        if !option("useKeyTab").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Err("a server needs a keytab: set useKeyTab=true and keyTab".into());
        }
        let name = option("principal").ok_or("set principal=\"zookeeper/HOST@REALM\"")?;
        let Ok(mut principal) = Principal::parse(name) else {
            return Err(format!("{name:?} isn't a valid principal"));
        };
        let path = option("keyTab").map_or(DEFAULT_KEYTAB, String::as_str);
        let path = crate::jaas_location::keytab_path(path);
        let keytab = PathBuf::from(path);
        let file = (self.env.read)(&keytab);
        let file = file.map_err(|error| format!("cannot read the keytab {path}: {error}"))?;
        let keys = Keytab::parse(&file).map_err(|error| format!("{path}: {error}"))?;
        if principal.host() == Some(HOST_PLACEHOLDER) {
            principal = resolve_host_placeholder(&keys, &principal)
                .map_err(|error| format!("{path}: {error}"))?;
        }
        let keys = keys
            .for_principal(&principal)
            .map_err(|it| format!("{path}: {it}"))?;
        // Use the principal from the keytab, which includes the realm even if the option omits it.
        let principal = keys.principals().into_iter().next().unwrap_or(principal);
        Ok(KerberosLogin { principal, keytab })
    }
}

/// Resolves `_HOST` in `wanted`: finds the keytab's only principal with the same service, and the
/// same realm if one is given.
fn resolve_host_placeholder(keys: &Keytab, wanted: &Principal) -> Result<Principal, String> {
    let mut candidates = keys.principals();
    candidates.retain(|candidate| {
        let is_service = candidate.components().len() == 2
            && candidate.components().first() == wanted.components().first();
        is_service && (wanted.realm().is_empty() || wanted.realm() == candidate.realm())
    });
    match candidates.as_slice() {
        [candidate] => Ok(candidate.clone()),
        [] => Err(format!("the keytab has no key of {wanted} for any host")),
        several => {
            let several: Vec<String> = several.iter().map(Principal::to_string).collect();
            let several = several.join(", ");
            Err(format!(
                "the keytab has several keys for {wanted}, so name one: {several}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use roo_kerberos::issuer::Issuer;
    use roo_kerberos::key::EncryptionType;
    use roo_kerberos::random::Random;

    use super::*;
    use crate::parse::Environment;

    /// A file system with keytabs. The name of each is its service.
    fn read(path: &Path) -> io::Result<Vec<u8>> {
        let name = path.to_str().unwrap_or_default().trim_start_matches('/');
        let keytab = |name: &str| {
            let name = Principal::parse(name).unwrap();
            Issuer::new(name, EncryptionType::Aes256Sha1, &mut Random::new([1; 32])).keytab()
        };
        match name {
            "none" => Err(io::ErrorKind::NotFound.into()),
            "text" => Ok(b"text".to_vec()),
            "two" => Ok([keytab("zk/a@X"), keytab("zk/b@X").split_off(2)].concat()),
            _ => Ok(keytab(&name.replace(' ', "/"))),
        }
    }

    fn login(options: &[(&str, &str)]) -> Result<KerberosLogin, String> {
        let env = Environment {
            read,
            ..Environment::default()
        };
        let options = options
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()));
        let login = Settings::with_environment(env).kerberos("Server", &options.collect());
        login.map_err(|error| error.problem)
    }

    #[test]
    fn the_server_is_the_service_in_the_keytab() {
        let from = |keytab, principal| {
            let options = [
                ("useKeyTab", "true"),
                ("keyTab", keytab),
                ("principal", principal),
            ];
            login(&options).map(|login| login.principal.to_string())
        };
        for name in ["zk/a@X", "zk/a", "zk/_HOST@X", "zk/_HOST"] {
            for keytab in ["FILE:/zk a@X", "file:///zk a@X", "WRFILE:/zk a@X"] {
                assert_eq!(from(keytab, name).unwrap(), "zk/a@X");
            }
        }
        let fails = |keytab, principal, expected: &str| {
            let error = from(keytab, principal).unwrap_err();
            let expected = format!("Kerberos in the section Server: {expected}");
            assert_eq!(error, expected);
        };
        fails(
            "/none",
            "zk/a",
            "cannot read the keytab /none: entity not found",
        );
        fails("/text", "zk/a", "/text: not a keytab, or damaged at byte 0");
        fails("/zk a@X", "zk//a", "\"zk//a\" isn't a valid principal");
        let expected = "/zk a@X: the keytab has no key of zk/b@X, only of zk/a@X";
        fails("/zk a@X", "zk/b@X", expected);
        let expected = "/zk a@X: the keytab has no key of zk/_HOST@Y for any host";
        fails("/zk a@X", "zk/_HOST@Y", expected);
        let expected =
            "/two: the keytab has several keys for zk/_HOST, so name one: zk/a@X, zk/b@X";
        fails("/two", "zk/_HOST", expected);
    }

    #[test]
    fn missing_options_are_named() {
        let error = login(&[("useTicketCache", "true")]).unwrap_err();
        assert!(error.contains("set useKeyTab=true"), "{error}");
        let error = login(&[("useKeyTab", "true"), ("keyTab", "/two")]).unwrap_err();
        assert!(error.contains("set principal="), "{error}");
    }
}
