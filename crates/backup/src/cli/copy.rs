//! The command line of `redoubt backup copy`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgGroup, Args};
use topology::args::{TlsArgs, secret};
use topology::{Address, Login, Options, Url, locate};

use super::{GroupArgs, MachineLogin};
use crate::restore::copy::Copy;
use crate::restore::{End, Filter, Mode, ReadSettings};
use crate::servers::Servers;

const FORMS: &str =
    "the source is HOST:PORT, redis://[[USER]:PASSWORD@]HOST[:PORT], or the same with rediss://";

#[derive(Args)]
#[command(group(ArgGroup::new("target").required(true).args(["to", "dir"])))]
#[command(
    after_help = "Stop the source's writers first. The copy only reads the source, and fails if that changes meanwhile.\n\
    REDISCLI_SOURCE_AUTH may hold the source's password. An interrupted copy can be run again."
)]
pub struct CopyArgs {
    /// The server, or any node of the cluster: HOST:PORT, or a redis:// or rediss:// URL
    source: String,
    /// Any sentinels or nodes of the target, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    to: Vec<Address>,
    /// Make the target equal to the source: also overwrite and delete keys [default: only add missing keys]
    #[arg(long)]
    replace: bool,
    /// Put jobs and other elements beside those that the target has, once
    #[arg(long, value_name = "END", num_args = 0..=1, require_equals = true, default_missing_value = "auto")]
    #[arg(conflicts_with = "replace")]
    merge: Option<End>,
    /// Add missing keys even if the target has had the source's keys, and may have deleted them
    #[arg(long, conflicts_with = "replace")]
    add_deleted: bool,
    /// Also copy the users and the shared directives. The target's password stays valid
    #[arg(long)]
    with_settings: bool,
    /// Only this database
    #[arg(long, value_name = "N")]
    db: Option<usize>,
    /// Copy that database into this one
    #[arg(long, value_name = "N", requires = "db")]
    into_db: Option<usize>,
    /// Only keys that match this glob pattern
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// Leave out keys whose type Redoubt lacks [default: refuse]
    #[arg(long)]
    skip_unsupported: bool,
    /// Copy even if the data seems not to fit
    #[arg(long)]
    skip_memory_check: bool,
    /// The target's routers will pin database 0 [default: as its keys or running routers show]
    #[arg(long)]
    pin_database_0: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    tls: SourceTls,
    #[command(flatten)]
    group: GroupArgs,
}

#[derive(Args)]
#[command(next_help_heading = "TLS to a rediss:// source")]
struct SourceTls {
    /// Trust these CA certificates [default: the system's]
    #[arg(long, value_name = "FILE")]
    from_ca_cert_file: Option<String>,
    /// Its certificate must have its name [default: yes with the system's CAs]
    #[arg(long, value_name = "yes|no", value_parser = ["yes", "no"], hide_possible_values = true)]
    from_check_name: Option<String>,
    /// The client certificate
    #[arg(long, value_name = "FILE", requires = "from_key_file")]
    from_cert_file: Option<String>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "from_cert_file")]
    from_key_file: Option<String>,
}

impl SourceTls {
    fn load(self, is_tls: bool, host: &str) -> Result<Option<topology::Tls>> {
        let checks_name = self.from_check_name.map(|it| it == "yes");
        let files = [
            ("--cacert", self.from_ca_cert_file),
            ("--cert", self.from_cert_file),
            ("--key", self.from_key_file),
        ];
        let mut words = Vec::from_iter(
            files.into_iter().filter_map(|(name, path)| Some(format!("{name}={}", path?))),
        );
        if !is_tls {
            ensure!(words.is_empty(), "certificates for the source need a rediss:// URL");
            return Ok(None);
        }
        words.extend(["--tls".into(), format!("--sni={host}")]);
        TlsArgs::parse(&words)
            .and_then(|it| it.load_checking(checks_name))
            .map_err(|why| anyhow!(why))
    }
}

/// No error repeats the text, which may hold a password.
fn source(text: &str, tls: SourceTls) -> Result<Servers> {
    let url = if text.contains("://") { text.into() } else { format!("redis://{text}") };
    let url = Url::parse(&url).context(FORMS)?;
    ensure!(
        ["", "0"].contains(&url.path) && !url.address.contains('?'),
        "the source's URL must end after its port; --db chooses a database. In a password, write / as %2F"
    );
    let address = url.address.parse().or_else(|_| format!("{}:6379", url.address).parse());
    let address: Address = address.ok().context(FORMS)?;
    let variable = secret("REDISCLI_SOURCE_AUTH").map_err(|why| anyhow!(why))?.map(Vec::from);
    // For redis-cli a lone word before the @ is the password. Beside the variable it can only be the user.
    let is_lone = variable.is_some() && url.user.is_none() && !text.contains("//:");
    let (user, password) = if is_lone { (url.password, None) } else { (url.user, url.password) };
    let user = user.map(String::from_utf8).transpose().ok().context(FORMS)?;
    let password = password.filter(|it| !it.is_empty()).or(variable);
    let options = Options {
        login: password.map(|password| Login { user, password }),
        is_strict: true,
        tls: tls.load(url.is_tls, &address.host)?,
        ..Options::default()
    };
    let seeds = locate::past_routers(vec![address], &options, true);
    Ok(Servers::new(seeds, None, Arc::new(move || options.clone())))
}

impl CopyArgs {
    pub fn run(self, machine_login: MachineLogin, read_settings: ReadSettings) -> Result<()> {
        let copy = Copy {
            source: source(&self.source, self.tls)?,
            target: self.group.servers(self.to, machine_login)?,
            filter: Filter {
                db: self.db.map(|db| (db, self.into_db.unwrap_or(db))),
                slots: None,
                pattern: self.pattern.map(OsString::into_vec),
            },
            mode: Mode::new(self.replace, self.merge),
            read_settings: self.with_settings.then_some(read_settings),
            skips_unsupported: self.skip_unsupported,
            adds_deleted: self.add_deleted,
            checks_memory: !self.skip_memory_check,
            pins_database_0: self.pin_database_0,
            is_confirmed: self.yes,
        };
        copy.run()
    }
}
