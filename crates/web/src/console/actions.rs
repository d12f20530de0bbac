//! Switchovers and process control, within the user's rights.

use resp::Value;
use serde::Deserialize;
use topology::{Address, Failure, Kind, Record, is_denial, text};

use super::overview::{Group, Layout, Overview};
use super::session::Session;
use super::watch::{Members, Watch};
use super::{Action, Error, lock};

#[derive(Deserialize)]
pub struct Switchover {
    group: String,
    /// The master that the user saw when confirming.
    master: String,
    /// The replica to promote. Separate sentinels choose it themselves.
    replica: Option<String>,
}

#[derive(Deserialize)]
pub struct ProcessOrder {
    action: Action,
    name: String,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Denied(why) => Error::Forbidden(why),
            other => Error::Conflict(other.to_string()),
        }
    }
}

/// Asks a node whether the user may run a command, by sending it with invalid arguments.
///
/// ACLs are checked before syntax. ACL DRYRUN would itself need an administrator.
fn may_run(watch: &Watch, node: &str, command: &str) -> Result<bool, Failure> {
    let mut link = watch.connect(node)?;
    let reply = link.client.call(&[command, "PERMISSION-CHECK"])?;
    if is_denial(&reply) {
        return Ok(false);
    }
    let reply = text(&reply);
    if reply.starts_with("ERR syntax") { Ok(true) } else { Err(Failure::other(reply)) }
}

fn master_changed() -> Error {
    Error::Conflict("The master has changed since you confirmed. Nothing was done.".into())
}

pub fn switch_over(watch: &Watch, members: &Members, order: &Switchover) -> Result<String, Error> {
    let overview = Overview::new(members);
    let is_meant = |group: &&Group| group.name == order.group && group.master == order.master;
    let group = overview.groups.iter().find(is_meant).ok_or_else(master_changed)?;
    let is_replica = |it: &&String| group.nodes.contains(*it) && **it != group.master;
    let replica = order.replica.as_ref().filter(is_replica);
    let no_replica = || Error::Conflict("That is not a replica of this master.".into());
    if overview.layout == Layout::Cluster {
        watch.connect(replica.ok_or_else(no_replica)?)?.require(&["CLUSTER", "FAILOVER"])?;
    } else if group.status.is_some() && order.replica.is_some() {
        // A machine's Sentinel port obeys only administrators, but `+failover` can be given to anybody.
        let to: Address = replica.and_then(|it| it.parse().ok()).ok_or_else(no_replica)?;
        let words = ["FAILOVER", "TO", &to.host, &to.port.to_string(), "TIMEOUT", "5000"];
        watch.connect(&group.master)?.require(&words)?;
    } else {
        ask_sentinels(watch, members, group)?;
    }
    Ok("The switchover has started.".into())
}

fn ask_sentinels(watch: &Watch, members: &Members, group: &Group) -> Result<(), Error> {
    let mut is_protected = false;
    for view in group.views.iter().filter(|view| view.is_up && view.master == group.master) {
        let mut link = watch.connect(&view.sentinel)?;
        // A sentinel without a password would obey a read-only user.
        if !link.needs_login && !may_run(watch, &group.master, "FAILOVER")? {
            return Err(Error::Forbidden("This user needs the ACL permission +failover.".into()));
        }
        let now = Record::from_pairs(&link.require(&["SENTINEL", "MASTER", &group.name])?);
        let polled = members.get(&view.sentinel).and_then(|member| member.report.view(&group.name));
        if polled.is_none_or(|polled| polled.master.address() != now.address()) {
            return Err(master_changed());
        }
        match link.change_sentinel(&["SENTINEL", "FAILOVER", &group.name, "COORDINATED"])? {
            reply if reply.is_error("DENIED") => is_protected = true,
            // Redis lacks COORDINATED, and its plain failover can lose writes.
            Value::Error(why) if why.starts_with(b"ERR wrong number") => {}
            reply => return Ok(Failure::check(reply).map(drop)?),
        }
    }
    Err(match is_protected {
        true => Error::Forbidden(
            "The sentinels take changes only with the password of their `auth-pass`.".into(),
        ),
        false => {
            Error::Conflict("No reachable sentinel can lead a switchover without data loss.".into())
        }
    })
}

/// Whether the user may run SHUTDOWN on every running node.
pub fn check_control(session: &Session, members: &Members) -> bool {
    let running = members.iter().filter(|(_, member)| {
        let is_paused = member.process.as_ref().is_some_and(|process| process.state == "paused");
        let is_down = matches!(member.failure, Some(Failure::Unreachable(_) | Failure::Protected));
        member.who.kind == Some(Kind::Node) && !is_down && !is_paused
    });
    let answers =
        running.filter_map(|(address, _)| match may_run(&session.watch, address, "SHUTDOWN") {
            Err(Failure::Denied(_)) => Some(false),
            answer => answer.ok(),
        });
    let answer = answers.min();
    let mut known = lock(&session.may_control);
    *known = answer.or(*known);
    known.unwrap_or(session.watch.is_anonymous())
}

pub fn control(
    session: &Session,
    members: &Members,
    order: &ProcessOrder,
) -> Result<String, Error> {
    let Some(control) = &session.watch.target.control else {
        return Err(Error::Conflict("Only `redoubt up --console` controls processes.".into()));
    };
    if !check_control(session, members) {
        return Err(Error::Forbidden("This user needs the ACL permission +shutdown.".into()));
    }
    control.act(order.action, &order.name).map_err(Error::Conflict)
}
