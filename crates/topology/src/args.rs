//! The TLS and login options that the tools share. Their names are those of `redis-cli`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Command-line tools read real files.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;

use crate::{Address, Login, Options, Tls, locate};

/// Where systems keep the certificates that they trust.
const SYSTEM_TRUST: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

// Doc comments on the structs would replace the description of each tool that includes them.
#[allow(missing_docs)]
#[derive(Clone, Default, clap::Args)]
#[command(next_help_heading = "TLS to the members")]
pub struct TlsArgs {
    /// Connect with TLS
    #[arg(long)]
    tls: bool,
    /// Trust these CA certificates [default: the system's]
    #[arg(long, value_name = "FILE", requires = "tls")]
    cacert: Option<String>,
    /// Trust the CA certificates in this directory
    #[arg(long, value_name = "DIR", requires = "tls")]
    cacertdir: Option<String>,
    /// Trust any certificate
    #[arg(long, requires = "tls")]
    insecure: bool,
    /// Check the host name with --cacert too
    #[arg(long, requires = "tls")]
    check_name: bool,
    /// The client certificate
    #[arg(long, value_name = "FILE", requires_all = ["tls", "key"])]
    cert: Option<String>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<String>,
    /// The server name for SNI
    #[arg(long, value_name = "HOST", requires = "tls")]
    sni: Option<String>,
    /// The ciphers to offer up to TLS 1.2
    #[arg(long, value_name = "LIST", requires = "tls")]
    tls_ciphers: Option<String>,
    /// The cipher suites to offer in TLS 1.3
    #[arg(long, value_name = "LIST", requires = "tls")]
    tls_ciphersuites: Option<String>,
}

impl TlsArgs {
    /// Parses such options, and loads them.
    pub fn from_words(words: &[String]) -> Result<Option<Tls>, String> {
        TlsArgs::parse(words)?.load()
    }

    /// Parses such options.
    pub fn parse(words: &[String]) -> Result<TlsArgs, String> {
        let command = <TlsArgs as clap::Args>::augment_args(
            clap::Command::new("redoubt").no_binary_name(true),
        );
        let args = command
            .try_get_matches_from(words)
            .and_then(|it| <TlsArgs as clap::FromArgMatches>::from_arg_matches(&it));
        args.map_err(|error| error.to_string())
    }

    /// Reads the certificates. `None` without `--tls`.
    pub fn load(self) -> Result<Option<Tls>, String> {
        let checks_name = self.check_name.then_some(true);
        self.load_checking(checks_name)
    }

    /// The same with a choice for [`tls::ClientOptions::checks_name`].
    pub fn load_checking(self, checks_name: Option<bool>) -> Result<Option<Tls>, String> {
        if !self.tls {
            return Ok(None);
        }
        let options = tls::ClientOptions {
            cacert: self.cacert.unwrap_or_default(),
            cacertdir: self.cacertdir.unwrap_or_default(),
            system_trust: system_trust(),
            insecure: self.insecure,
            checks_name,
            cert: self.cert.unwrap_or_default(),
            key: self.key.unwrap_or_default(),
            ciphers: self.tls_ciphers.unwrap_or_default(),
            ciphersuites: self.tls_ciphersuites.unwrap_or_default(),
            with_name: self.sni.is_some(),
        };
        let (settings, sni) = (tls::ClientSettings::new(&options, &Disk)?, self.sni);
        Ok(Some(Arc::new(move |host| {
            tls::Channel::connect(&settings, sni.as_deref().unwrap_or(host))
        })))
    }
}

#[allow(missing_docs)]
#[derive(Clone, Default, clap::Args)]
#[command(next_help_heading = "Login")]
pub struct ConnectArgs {
    /// Password of the data nodes; REDISCLI_AUTH or REDOUBT_PASSWORD is safer
    #[arg(short = 'a', long = "pass", value_name = "PASSWORD")]
    password: Option<OsString>,
    /// User of the data nodes
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Password of the sentinels; REDISCLI_SENTINEL_AUTH is safer [default: that of the data nodes]
    #[arg(long, value_name = "PASSWORD")]
    sentinel_pass: Option<OsString>,
    /// User of the sentinels
    #[arg(long, value_name = "USER")]
    sentinel_user: Option<String>,
    /// The directory of a machine of `redoubt node`, in place of the addresses, the login and the TLS options
    #[arg(long, conflicts_with_all = ["password", "user", "tls"])]
    dir: Option<std::path::PathBuf>,
    #[command(flatten)]
    tls: TlsArgs,
}

impl ConnectArgs {
    /// Takes the data nodes' password from elsewhere, if there is one.
    #[must_use]
    pub fn with_password(self, password: Option<OsString>) -> ConnectArgs {
        ConnectArgs { password: password.or(self.password), ..self }
    }

    /// The given addresses, or else those of the directory's group, or else the local Sentinel port. See [`locate::past_routers`] for `only_shards`.
    pub fn seeds(
        &self,
        given: Vec<Address>,
        options: &Options,
        only_shards: bool,
    ) -> Result<Vec<Address>, String> {
        match &self.dir {
            // The machine's secret is for its own group alone.
            Some(_) if !given.is_empty() => Err("give either addresses or --dir".into()),
            Some(dir) => Ok(locate::from_directory(dir)?.0),
            None if given.is_empty() => Ok(vec![Address::new("127.0.0.1", locate::SENTINEL_PORT)]),
            None => Ok(locate::past_routers(given, options, only_shards)),
        }
    }

    /// Reads the environment and the certificates.
    pub fn load(mut self) -> Result<Options, String> {
        if let Some(dir) = &self.dir {
            return Ok(locate::from_directory(dir)?.1);
        }
        let mut password = self.password.or_else(password_from_env);
        if password.is_none()
            && let Some(login) = group_login()
        {
            (password, self.user) =
                (Some(OsString::from_vec(login.password)), self.user.or(login.user));
        }
        let sentinel_pass = (self.sentinel_pass)
            .or_else(|| std::env::var_os("REDISCLI_SENTINEL_AUTH"))
            .or_else(|| password.clone().filter(|_| self.sentinel_user.is_some()));
        let login = |user, password: OsString| Login { user, password: password.into_vec() };
        Ok(Options {
            login: password.map(|password| login(self.user, password)),
            sentinel_login: sentinel_pass.map(|password| login(self.sentinel_user, password)),
            tls: self.tls.load()?,
            ..Options::default()
        })
    }
}

/// The password of the data nodes, if a variable has it.
pub fn password_from_env() -> Option<OsString> {
    ["REDISCLI_AUTH", "VALKEYCLI_AUTH"].into_iter().find_map(std::env::var_os)
}

/// An environment variable that is not empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The same, or else the contents of the file that `NAME_FILE` names.
pub fn secret(name: &str) -> Result<Option<String>, String> {
    let read = |path: String| {
        secret_in(
            &tls::Files::read(&Disk, &path)
                .map_err(|why| format!("cannot read {}: {why}", crate::printable(&path)))?,
        )
    };
    let from_file = || variable(&format!("{name}_FILE")).map(read).transpose();
    variable(name)
        .map_or_else(from_file, |value| Ok(Some(value)))
        .map_err(|why| format!("{name}_FILE: {why}"))
}

/// The one line of a file that holds a secret.
pub fn secret_in(bytes: &[u8]) -> Result<String, String> {
    let text = textfile::decode(bytes).map_err(|why| why.to_string())?;
    let text = String::from_utf8(text).map_err(|_| "the file is not UTF-8")?;
    match text.lines().filter(|line| !line.trim().is_empty()).collect::<Vec<_>>()[..] {
        [line] => Ok(line.to_owned()),
        _ => Err("the file must have exactly one line".into()),
    }
}

/// The login from the variables of `redoubt node`. The tool may need none, so an unreadable file only causes a warning.
pub fn group_login() -> Option<Login> {
    let password =
        secret("REDOUBT_PASSWORD").inspect_err(|why| eprintln!("Warning: {why}")).ok()??;
    Some(Login { user: variable("REDOUBT_ADMIN_USER"), password: password.into() })
}

/// Whether the answer to a tool's question agrees.
pub fn is_yes(answer: &str) -> bool {
    ["y", "yes"].iter().any(|word| answer.trim().eq_ignore_ascii_case(word))
}

/// Whether a text that should be a host or an address is a URL or has a login, and so must not be shown.
pub fn may_hold_password(text: &str) -> bool {
    // CLUSTER NODES shows a bus port after the @.
    let is_host =
        |rest: &str| rest.split(',').next().is_none_or(|port| port.parse::<u16>().is_err());
    text.contains("://") || text.rsplit_once('@').is_some_and(|(_, rest)| is_host(rest))
}

/// As [`clap::Parser::parse_from`], but an error never repeats a URL.
pub fn parse<T: clap::Parser>(args: impl IntoIterator<Item = OsString>) -> T {
    let args: Vec<_> = args.into_iter().collect();
    T::try_parse_from(&args).unwrap_or_else(|error| {
        use clap::error::{ContextKind, ErrorKind};
        let cited = match error.kind() {
            ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
            ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
            _ => error.get(ContextKind::InvalidValue),
        };
        // A list is split at its commas, so the cited value may be only a part of the URL.
        let has_cited = |arg: &str| cited.is_some_and(|value| arg.contains(&value.to_string()));
        let mut texts = args.iter().map(|arg| arg.to_string_lossy());
        if texts.any(|arg| may_hold_password(&arg) && has_cited(&arg)) {
            let text = "expected HOST:PORT, not a URL. --help shows how to pass a password.\n";
            clap::Error::raw(ErrorKind::ValueValidation, text).exit();
        }
        error.exit()
    })
}

/// The files in which the system may keep its trusted certificates.
pub fn system_trust() -> Vec<String> {
    let named = std::env::var("SSL_CERT_FILE").ok();
    named.into_iter().chain(SYSTEM_TRUST.map(str::to_owned)).collect()
}

/// Reads certificates from the file system.
pub struct Disk;

impl tls::Files for Disk {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        std::fs::read(path).map_err(|error| os::sys::reason(&error))
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, String> {
        let entries = std::fs::read_dir(directory).map_err(|error| os::sys::reason(&error))?;
        Ok(entries.flatten().map(|entry| entry.path().to_string_lossy().into_owned()).collect())
    }
}
