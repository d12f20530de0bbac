//! What a master that is a machine of `redoubt node` knows beyond its data: the verdict, and the changes of passwords.

use anyhow::{Context, Result, anyhow};
use group::verdict::Status;
use group::wire::{Card, PASSWORD_USER, PORT_FIELD, Request, Roster};
use topology::{Address, Failure, Info, Login, Master, Options};

/// `None` from any other server.
pub fn verdict(info: &Info) -> Option<Status> {
    Status::from_fields(&info.0.0)
}

/// Sends a request to the master's machine. Returns the roster that the machine had saved before.
pub fn ask(master: &Master, options: &Options, request: &Request) -> Result<Roster> {
    card(master, options, request)?.roster.context("it has no group")
}

/// The same, with the machine's whole card.
pub fn card(master: &Master, options: &Options, request: &Request) -> Result<Card> {
    let port =
        master.report.info.number(PORT_FIELD).context("it is no machine of `redoubt node`")?;
    let (mut client, _) = options.connect(&Address::new(&master.address.host, port))?;
    if let Some(login) = options.login.clone() {
        let user = login.user.filter(|user| user != "default").or(Some(PASSWORD_USER.into()));
        Failure::check(options.authenticate(&mut client, &Login { user, ..login })?)?;
    }
    let reply =
        Failure::check(client.call(&["SENTINEL", "GROUP", &serde_json::to_string(request)?])?)?;
    Card::parse(reply.as_bytes().unwrap_or_default()).map_err(|why| anyhow!(why))
}
