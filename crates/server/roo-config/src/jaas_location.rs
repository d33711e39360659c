//! Finds a JAAS file as Java does, for servers and clients.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use roo_sasl::jaas::{Property, expand};

/// The file that a value of `java.security.auth.login.config` names: a path or a `file:` URL, which
/// may contain `${property}`. A leading `=` only tells Java to read no other files.
///
/// # Errors
/// When a property is unknown, or the file isn't on this machine.
pub fn path(location: &str, property: Property<'_>) -> Result<PathBuf, String> {
    let location = expand(location.strip_prefix('=').unwrap_or(location), property)?;
    let (scheme, rest) = location.split_once(':').unwrap_or_default();
    let remote = || "only files on this machine are supported: copy it, and name its path".into();
    match scheme.to_ascii_lowercase().as_str() {
        "file" => {}
        "http" | "https" | "ftp" | "jar" => return Err(remote()),
        _ => return Ok(location.into()),
    }
    let path = match rest.strip_prefix("//") {
        Some(rest) => Some(rest.strip_prefix("localhost").unwrap_or(rest))
            .filter(|path| path.starts_with('/'))
            .ok_or_else(remote)?,
        None => rest,
    };
    let decoded = PathBuf::from(&*percent_decode_str(path).decode_utf8_lossy());
    // If no file has the percent-decoded name, use the name as it's written, as Java does.
    Ok(if decoded.exists() {
        decoded
    } else {
        path.into()
    })
}

/// The file that the option `keyTab` names. It may begin with the keytab's type, or be a URL.
#[must_use]
pub fn keytab_path(name: &str) -> &str {
    let is_file = |kind: &str| {
        ["FILE", "WRFILE", "ANY"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(kind))
    };
    match name.split_once(':') {
        Some((kind, path)) if is_file(kind) => path
            .strip_prefix("//")
            .filter(|it| it.starts_with('/'))
            .unwrap_or(path),
        _ => name,
    }
}

/// The value of a standard Java system property such as `user.home`; `None` for those that aren't
/// emulated. `variable` looks up an environment variable.
#[must_use]
pub fn system_property(name: &str, variable: Property<'_>) -> Option<String> {
    match name {
        "file.separator" => Some("/".into()),
        "path.separator" => Some(":".into()),
        "java.io.tmpdir" => Some("/tmp".into()),
        "user.dir" => Some(std::env::current_dir().ok()?.to_str()?.into()),
        "user.home" => variable("HOME"),
        "user.name" => variable("USER"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_have_the_forms_that_java_accepts() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("my jaas.conf");
        std::fs::write(&file, "").unwrap();
        let variable = |_: &str| Some(home.path().display().to_string());
        let property = |name: &str| system_property(name, &variable);
        for location in [
            "${user.home}${file.separator}my jaas.conf",
            "=${user.home}${/}my jaas.conf",
            "file:${user.home}/my jaas.conf",
            "=FILE://${user.home}/my%20jaas.conf",
            "file://localhost${user.home}/my%20jaas.conf",
        ] {
            assert_eq!(path(location, &property), Ok(file.clone()), "{location}");
        }
        assert_eq!(path("file:a%20b", &property), Ok("a%20b".into()));
        assert_eq!(path("a:b", &property), Ok("a:b".into()));
        for location in ["https://host/jaas.conf", "file://host/jaas.conf", "${none}"] {
            assert!(path(location, &property).is_err(), "{location}");
        }
    }
}
