//! `redoubt console`: the command line of the web console.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Parser;
use topology::args::{ConnectArgs, Disk, TlsArgs, group_login, variable};
use topology::{Address, Login, locate};
use web::console::{DEFAULT_PORT, Distant, History, Router, Target};

use crate::doctor::diagnose;

/// Serve a web console for a running Sentinel group, cluster or replication group.
///
/// Pass any member; the others are discovered. If the nodes need a login, the page asks for it.
/// To record charts and failovers while nobody is logged in, set REDOUBT_CONSOLE_PASSWORD and, if needed, REDOUBT_CONSOLE_USER. REDOUBT_PASSWORD works too.
#[derive(Parser)]
#[command(name = "redoubt console", bin_name = "redoubt console")]
pub(crate) struct Options {
    /// Sentinels, data nodes or any port of a machine [default: 127.0.0.1:26379]
    #[arg(value_name = "HOST:PORT")]
    addresses: Vec<Address>,
    /// Routers to show, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    router: Vec<Address>,
    /// Keep charts and failovers in this directory, so that they survive a restart. A machine's directory, without addresses, names the group instead
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The console's port; 0 picks a free one
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Addresses to listen on, separated by commas
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1", value_delimiter = ',')]
    bind: Vec<String>,
    /// Domain names under which the console may be opened: NAME or *.SUFFIX, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    allowed_hosts: Vec<String>,
    /// Admit only local browsers while the nodes have no password
    #[arg(long, default_value = "yes", value_parser = ["yes", "no"])]
    protected_mode: String,
    /// Serve HTTPS with this certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "https_key")]
    https_cert: Option<String>,
    /// The private key of --https-cert
    #[arg(long, value_name = "FILE", requires = "https_cert")]
    https_key: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs `redoubt console` until SIGINT or SIGTERM.
pub fn main(args: Vec<OsString>) -> ExitCode {
    match run(topology::args::parse(std::iter::once("redoubt console".into()).chain(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("redoubt console: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(mut options: Options) -> Result<(), String> {
    // The first process of a container ignores signals that it does not handle.
    let signals = signal_hook::iterator::Signals::new(signal_hook::consts::TERM_SIGNALS);
    let mut signals = signals.map_err(|error| error.to_string())?;
    let machine = options
        .dir
        .take_if(|dir| options.addresses.is_empty() && dir.join(group::wire::FILE_NAME).exists());
    let given = topology::Options { tls: options.tls.load()?, ..Default::default() };
    let (seeds, connection) = match &machine {
        Some(dir) => locate::from_directory(dir)?,
        None => (ConnectArgs::default().seeds(options.addresses, &given, false)?, given),
    };
    let history = match &options.dir {
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
            History::open(dir)
        }
        None => Arc::default(),
    };
    history.problem().iter().for_each(|problem| eprintln!("Warning: {problem}"));
    let (login, routers) =
        (own_login()?.or_else(|| machine.is_none().then(group_login)?), options.router);
    let router = |address: &Address| Router { name: None, address: address.clone() };
    let target = Target {
        seeds,
        tls: connection.tls,
        protected_mode: options.protected_mode == "yes",
        doctor: diagnose,
        control: None,
        history: Arc::clone(&history),
        // A machine renews its secret.
        own_login: Box::new(move || {
            login.clone().or_else(|| locate::from_directory(machine.as_ref()?).ok()?.1.login)
        }),
        routers: Box::new(move || routers.iter().map(router).collect()),
        distant: Distant::default(),
    };
    let tls = options.https_cert.zip(options.https_key).map(https).transpose()?;
    let is_local = |host: &String| host.starts_with("127.") || host == "::1" || host == "localhost";
    if tls.is_none() && !options.bind.iter().all(is_local) {
        eprintln!("Warning: without --https-cert, passwords cross the network unencrypted.");
    }
    let Options { bind, port, allowed_hosts, .. } = options;
    let url = web::console::start(web::Listen { bind, port, allowed_hosts, tls }, target)?;
    println!("Console: {url}");
    signals.forever().next();
    history.save();
    Ok(())
}

fn own_login() -> Result<Option<Login>, String> {
    match (variable("REDOUBT_CONSOLE_USER"), variable("REDOUBT_CONSOLE_PASSWORD")) {
        (Some(_), None) => Err("REDOUBT_CONSOLE_USER needs REDOUBT_CONSOLE_PASSWORD".into()),
        (user, password) => Ok(password.map(|password| Login { user, password: password.into() })),
    }
}

fn https((cert_file, key_file): (String, String)) -> Result<web::TlsSource, String> {
    let auth_clients = tls::ClientAuth::No;
    let options = tls::ServerOptions { cert_file, key_file, auth_clients, ..Default::default() };
    let seconds = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let settings = tls::Settings::new(&options, &Disk, seconds)?.server;
    Ok(Arc::new(move || Some(settings.clone())))
}
