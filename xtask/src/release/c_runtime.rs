//! The C libraries in the static program. The compiler names them, because it may come from another
//! source than the system's packages.

use std::path::Path;

use anyhow::{Context, Result};

use super::platform;
use crate::output;

/// A static library that the compiler links.
pub(super) struct Library {
    pub(super) name: &'static str,
    pub(super) version: String,
    pub(super) licence: &'static str,
    /// Of the archive. It tells the builds of one version apart.
    pub(super) sha256: String,
}

/// None on macOS, where programs load the system's libraries.
pub(super) fn libraries() -> Result<Vec<Library>> {
    if !platform::IS_LINUX {
        return Ok(Vec::new());
    }
    let libc = output("cc", &["-print-file-name=libc.a"])?;
    let libgcc = output("cc", &["-print-libgcc-file-name"])?;
    Ok(vec![
        Library {
            name: "glibc",
            version: glibc_version()?,
            licence: "LGPL-2.1-or-later",
            sha256: sha256(&libc)?,
        },
        Library {
            name: "libgcc",
            version: gcc_version(&libgcc)?,
            licence: "GPL-3.0-or-later WITH GCC-exception-3.1",
            sha256: sha256(&libgcc)?,
        },
    ])
}

fn glibc_version() -> Result<String> {
    let list = [
        "-E",
        "-dM",
        "-include",
        "features.h",
        "-x",
        "c",
        "/dev/null",
    ];
    let macros = output("cc", &list)?;
    let value = |name: &str| {
        let start = format!("#define {name} ");
        let value = macros.lines().find_map(|line| line.strip_prefix(&start));
        value.context("the C compiler doesn't use glibc, which a release for Linux needs")
    };
    let (major, minor) = (value("__GLIBC__")?, value("__GLIBC_MINOR__")?);
    Ok(format!("{major}.{minor}"))
}

/// GCC names the directory of its library after its version. Clang uses that library, too, so the
/// compiler's own version won't do.
fn gcc_version(libgcc: &str) -> Result<String> {
    let directory = Path::new(libgcc).parent().and_then(Path::file_name);
    let directory = directory.with_context(|| format!("the C compiler has no {libgcc}"))?;
    Ok(directory.to_string_lossy().into_owned())
}

fn sha256(file: &str) -> Result<String> {
    let mut line = output("sha256sum", &[file])?;
    line.truncate(64);
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs glibc")]
    fn the_versions_are_those_of_this_system_and_its_compiler() {
        let [glibc, libgcc] = &libraries().unwrap()[..] else {
            panic!("expected two libraries");
        };
        let loaded = output("getconf", &["GNU_LIBC_VERSION"]).unwrap();
        assert_eq!(format!("glibc {}", glibc.version), loaded);
        assert_eq!(libgcc.version, output("cc", &["-dumpversion"]).unwrap());
    }
}
