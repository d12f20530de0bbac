//! Finding the machine that an operator means.

use crate::options::parse_peer;
use group::wire::{Machine, Roster, show_id};
use stdx::printable;
use topology::Resolve;

/// The machine with this ID, the start of one, or this address. An address means an active machine before a replaced one, and
/// one of `former` last.
pub(super) fn resolve(roster: &Roster, former: &[Machine], text: &str) -> Result<Machine, String> {
    let all = roster.machines.values().chain(former);
    let mut found =
        Vec::from_iter(all.filter(|it| text.len() >= 6 && show_id(it.id).starts_with(text)));
    if found.is_empty() {
        let asked = parse_peer(text, 0)?;
        let hosts =
            Vec::from_iter(asked.resolve().into_iter().flatten().map(|addr| addr.ip().to_string()));
        let is_there = |it: &&Machine| {
            (it.host.eq_ignore_ascii_case(&asked.host) || hosts.contains(&it.host))
                && [0, it.port, it.data_port, it.sentinel_port].contains(&asked.port)
        };
        let choices: [Vec<&Machine>; 3] = [
            roster.active().filter(is_there).collect(),
            roster.machines.values().filter(is_there).collect(),
            former.iter().filter(is_there).take(1).collect(),
        ];
        found = choices.into_iter().find(|it| !it.is_empty()).unwrap_or_default();
    }
    match found[..] {
        [machine] => Ok(machine.clone()),
        [] => Err(format!(
            "The group has no machine '{}'. `redoubt group status` lists the addresses and IDs.",
            printable(text)
        )),
        _ => Err(format!(
            "'{}' fits several machines. Use an ID from `redoubt group status`.",
            printable(text)
        )),
    }
}
