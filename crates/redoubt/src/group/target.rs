//! Where the group is, and how to log in: from the options, the variables or a directory.

use super::{Target, secret, variable};
use group::wire::{Machine, PORT_FIELD};
use machine::operator::Access;
use machine::options::parse_peer;
use std::path::PathBuf;
use std::time::Duration;
use topology::args::TlsArgs;
use topology::locate::{SENTINEL_PORT, past_routers};
use topology::{Address, Login, Options, Proofs, Resolve};

/// The machines to ask first, and how.
pub fn seeds(target: &Target) -> Result<(Vec<Address>, Access), String> {
    let default_dir = || variable("REDOUBT_DIR").map_or(PathBuf::from("."), PathBuf::from);
    let saved = match &target.dir {
        Some(dir) => Some(
            machine::file::read(dir)?
                .ok_or(format!("{} is not the directory of a machine.", dir.display()))?,
        ),
        None if target.host.is_empty() && target.pass.is_none() => {
            machine::file::read(&default_dir()).ok().flatten()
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
    let (mut seeds, proofs) = (Vec::new(), Proofs::default());
    if let Some(saved) = saved {
        if saved.needs_proofs() {
            proofs.require();
        }
        seeds.push(Address::new(&saved.local.host, saved.local.port));
        // A machine has its login once it has a group. The others know it too, in case this one is down.
        if let Some(roster) = &saved.roster {
            seeds.extend(roster.active().filter(|it| it.id != saved.id).map(Machine::address));
            login = Some(machine::file::login(&saved));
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
    let options = Options {
        tls: TlsArgs::from_words(&tls_args)?,
        timeout: Duration::from_secs(2),
        proofs,
        ..Options::default()
    };
    let given = hosts.iter().map(|host| parse_address(host)).collect::<Result<_, _>>()?;
    seeds.extend(past_routers(given, &options, false).iter().flat_map(Address::expand));
    let access = Access { options, login, password, dir };
    access.ask_seeds(&seeds);
    Ok((seeds, access))
}

/// The Sentinel port of the first seed that proves to be a machine's data port.
pub fn past_data_nodes(seeds: &[Address], access: &Access) -> Option<Vec<Address>> {
    let proofs = Proofs::default();
    proofs.require();
    let options = Options { login: access.password.clone(), proofs, ..access.options.clone() };
    seeds.iter().filter(|at| access.dir.is_none() && at.port != SENTINEL_PORT).find_map(|at| {
        let mut link = topology::Link::open(&topology::Member::seed(at.clone()), &options).ok()?;
        let info = topology::Info::parse(&topology::text(&link.require(&["INFO", "server"]).ok()?));
        let port = info.number(PORT_FIELD).filter(|_| info.number("tcp_port") == Some(at.port))?;
        Some(vec![Address::new(&at.host, port)])
    })
}

pub fn parse_address(text: &str) -> Result<Address, String> {
    parse_peer(
        text,
        variable("REDOUBT_SENTINEL_PORT")
            .and_then(|port| port.parse().ok())
            .unwrap_or(SENTINEL_PORT),
    )
}
