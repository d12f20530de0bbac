//! Where the group is, and how to log in: from the options, the variables or a directory.

use super::{Target, Tls, secret, variable};
use clap::Parser;
use group::wire::Machine;
use service::operator::Access;
use service::options::parse_peer;
use std::path::PathBuf;
use std::time::Duration;
use topology::{Address, Login, Options, Resolve};

const SENTINEL_PORT: u16 = 26379;

/// The machines to ask first, and how.
pub fn seeds(target: &Target) -> Result<(Vec<Address>, Access), String> {
    let default_dir = || variable("REDOUBT_DIR").map_or(PathBuf::from("."), PathBuf::from);
    let saved = match &target.dir {
        Some(dir) => Some(
            service::file::read(dir)?
                .ok_or(format!("{} is not the directory of a machine.", dir.display()))?,
        ),
        None if target.host.is_empty() && target.pass.is_none() => {
            service::file::read(&default_dir()).ok().flatten()
        }
        None => None,
    };
    let cacert = target.cacert.clone().or(variable("REDOUBT_TLS_CA_CERT_FILE"));
    let mut tls_args = Vec::from_iter((target.tls || cacert.is_some()).then(|| "--tls".to_owned()));
    tls_args.extend(target.check_name.then(|| "--check-name".to_owned()));
    for (flag, path) in [("--cacert", &cacert), ("--cert", &target.cert), ("--key", &target.key)] {
        tls_args.extend(path.iter().map(|path| format!("{flag}={path}")));
    }
    let password = match &target.pass {
        Some(password) => Some(password.clone()),
        None => secret("REDOUBT_PASSWORD")?.or(variable("REDISCLI_AUTH")),
    };
    let user = target.user.clone().or(variable("REDOUBT_ADMIN_USER"));
    let password = password.map(|password| Login { user, password: password.into() });
    let (mut login, mut dir) = (password.clone(), None);
    let mut hosts = target.host.clone();
    let mut seeds = Vec::new();
    if let Some(saved) = saved {
        seeds.push(Address::new(&saved.local.host, saved.local.port));
        // A machine has its login once it has a group. The others know it too, in case this one is down.
        if let Some(roster) = &saved.roster {
            seeds.extend(roster.active().filter(|it| it.id != saved.id).map(Machine::address));
            login = Some(service::file::login(&saved));
            dir = Some(target.dir.clone().unwrap_or_else(default_dir));
        }
        tls_args = saved.local.tls_args;
    } else if hosts.is_empty() {
        hosts = variable("REDOUBT_PEERS")
            .unwrap_or("localhost".into())
            .split(',')
            .map(String::from)
            .collect();
    }
    for host in &hosts {
        seeds.extend(parse_address(host)?.expand());
    }
    let tls = Tls::try_parse_from(tls_args).map_err(|error| error.to_string())?.args.load()?;
    Ok((
        seeds,
        Access {
            options: Options { tls, timeout: Duration::from_secs(2), ..Options::default() },
            login,
            password,
            dir,
        },
    ))
}

pub fn parse_address(text: &str) -> Result<Address, String> {
    parse_peer(
        text,
        variable("REDOUBT_SENTINEL_PORT")
            .and_then(|port| port.parse().ok())
            .unwrap_or(SENTINEL_PORT),
    )
}
