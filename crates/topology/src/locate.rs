//! How the tools find a group of `redoubt node`: from a machine's directory, or from its client port.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Command-line tools read real files.

use crate::args::TlsArgs;
use crate::{Address, Login, Options, items};
use group::wire::{FILE_NAME, Machine, Saved, login_name};
use resp::Value;
use std::path::Path;

/// The default Sentinel port.
pub const SENTINEL_PORT: u16 = 26379;

/// A machine's own login, which every machine of its group accepts.
pub fn login(saved: &Saved) -> Login {
    Login { user: Some(login_name(saved.id)), password: saved.secret.clone().into_bytes() }
}

/// The Sentinel ports of the group that a machine's directory belongs to, and how to connect to them.
pub fn from_directory(dir: &Path) -> Result<(Vec<Address>, Options), String> {
    let path = dir.join(FILE_NAME);
    let saved = std::fs::read(&path)
        .map_err(|error| os::sys::reason(&error))
        .and_then(|text| Saved::parse(&text));
    let saved = saved.map_err(|why| {
        format!(
            "--dir needs the directory of a machine, but {} cannot be read: {why}",
            path.display()
        )
    })?;
    let roster = saved
        .roster
        .as_ref()
        .ok_or("that machine has no group yet; `redoubt group status` says why")?;
    // A single machine may not know its own address.
    let address = |it: &Machine| {
        if it.host.is_empty() {
            Address::new(&saved.local.host, saved.local.port)
        } else {
            it.address()
        }
    };
    let options = Options {
        login: Some(login(&saved)),
        tls: TlsArgs::from_words(&saved.local.tls_args)?,
        ..Options::default()
    };
    if roster.needs_proofs {
        options.proofs.require();
    }
    Ok((roster.active().map(address).collect(), options))
}

/// Replaces each client port of a machine with its Sentinel port, or with `only_shards` each of a group with shards. It sends no
/// login, and works while the group is blocked. A forwarded client port stays, because the other ports may lead elsewhere.
pub fn past_routers(addresses: Vec<Address>, options: &Options, only_shards: bool) -> Vec<Address> {
    let ask = |at: &Address| {
        let reply = options
            .connect(Some(at).filter(|at| at.port != SENTINEL_PORT)?)
            .ok()?
            .0
            .call(&["ROUTER", "MACHINE"])
            .ok()?;
        let [Value::Int(client), Value::Int(sentinel), Value::Int(has_shards), ..] = *items(&reply)
        else {
            return None;
        };
        let other = Address::new(&at.host, sentinel.try_into().ok()?);
        (client == i64::from(at.port)
            && (has_shards == 1 || !only_shards)
            && options.connect(&other).is_ok())
        .then_some(other)
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(addresses.iter().map(|at| (at, scope.spawn(|| ask(at)))));
        threads
            .into_iter()
            .map(|(at, thread)| thread.join().ok().flatten().unwrap_or(at.clone()))
            .collect()
    })
}
