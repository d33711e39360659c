//! A Kerberos KDC with its own database and configuration, from Debian's packages `krb5-kdc`,
//! `krb5-admin-server` and `krb5-user`.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::Process;
use crate::servers::{free_port, output_of};
use crate::wait::wait_until;

/// The realm of [`Kdc::start`].
pub const REALM: &str = "EXAMPLE.COM";

/// A running KDC. Dropping it kills the process.
#[derive(Debug)]
pub struct Kdc {
    directory: PathBuf,
    port: u16,
    child: Process,
}

impl Kdc {
    /// Creates a realm in an empty directory and starts its KDC on a free port.
    pub fn start(directory: &Path) -> Result<Self> {
        Self::start_realm(directory, REALM)
    }

    /// Like [`Kdc::start`], for a realm with this name.
    pub fn start_realm(directory: &Path, realm: &str) -> Result<Self> {
        let port = free_port()?;
        fs::create_dir_all(directory)?;
        let place = directory.display();
        let client = format!(
            "[libdefaults]\ndefault_realm = {realm}\ndns_lookup_realm = false\n\
             dns_lookup_kdc = false\nrdns = false\ndns_canonicalize_hostname = false\n\
             [realms]\n{realm} = {{\n kdc = 127.0.0.1:{port}\n}}\n\
             [domain_realm]\nlocalhost = {realm}\n"
        );
        fs::write(directory.join("krb5.conf"), client)?;
        let server = format!(
            "[realms]\n{realm} = {{\n database_name = {place}/principal\n\
             key_stash_file = {place}/stash\n acl_file = {place}/acl\n\
             default_principal_flags = +preauth\n\
             kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n}}\n\
             [logging]\nkdc = FILE:{place}/kdc.log\n"
        );
        fs::write(directory.join("kdc.conf"), server)?;
        let mut create = command(directory, "/usr/sbin/kdb5_util");
        output_of(create.args(["create", "-s", "-r", realm, "-P", "master"]))?;
        let mut kdc = Self {
            directory: directory.to_owned(),
            port,
            child: launch(directory)?,
        };
        kdc.await_port()?;
        Ok(kdc)
    }

    /// Kills the KDC.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()
    }

    /// Starts it again after [`Kdc::kill`].
    pub fn restart(&mut self) -> Result<()> {
        self.child = launch(&self.directory)?;
        self.await_port()
    }

    fn await_port(&mut self) -> Result<()> {
        let waited = wait_until("the KDC listens", || {
            ensure!(self.child.try_wait()?.is_none(), "the KDC has ended");
            Ok(TcpStream::connect(("127.0.0.1", self.port)).is_ok())
        });
        waited
            .with_context(|| fs::read_to_string(self.directory.join("kdc.log")).unwrap_or_default())
    }

    /// The `krb5.conf` for clients.
    pub fn krb5_conf(&self) -> PathBuf {
        self.directory.join("krb5.conf")
    }

    /// Runs commands of `kadmin.local`, one per line.
    pub fn admin(&self, commands: &str) -> Result<()> {
        let file = self.directory.join("commands");
        fs::write(&file, commands)?;
        let mut admin = command(&self.directory, "/usr/sbin/kadmin.local");
        output_of(admin.stdin(File::open(file)?)).map(drop)
    }

    /// Creates principals with random keys. Returns a keytab with all of these.
    pub fn keytab(&self, name: &str, principals: &[&str]) -> Result<PathBuf> {
        let path = self.directory.join(name);
        let mut commands = String::new();
        for principal in principals {
            commands += &format!("addprinc -randkey {principal}\n");
            commands += &format!("ktadd -norandkey -k {} {principal}\n", path.display());
        }
        self.admin(&commands)?;
        ensure!(
            path.exists(),
            "kadmin.local hasn't written {}",
            path.display()
        );
        Ok(path)
    }

    /// Logs in with a keytab, and stores the ticket in a credential cache.
    pub fn kinit(&self, principal: &str, keytab: &Path, cache: &str) -> Result<PathBuf> {
        let cache = self.directory.join(cache);
        let mut kinit = command(&self.directory, "/usr/bin/kinit");
        let kinit = kinit.arg("-k").arg("-t").arg(keytab).arg("-c").arg(&cache);
        output_of(kinit.arg(principal))?;
        Ok(cache)
    }
}

fn launch(directory: &Path) -> Result<Process> {
    let mut kdc = command(directory, "/usr/sbin/krb5kdc");
    Process::spawn_logged(kdc.arg("-n"), &directory.join("kdc.out"))
}

fn command(directory: &Path, program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("KRB5_CONFIG", directory.join("krb5.conf"));
    command.env("KRB5_KDC_PROFILE", directory.join("kdc.conf"));
    command
}
