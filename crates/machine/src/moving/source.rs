//! A machine's control connection to the source: the checks, the pause and the fence.
//!
//! The fence is REPLICAOF to a closed port on the source's own host. Its offset freezes, and it refuses writes and new syncs.

use super::access::Access;
use crate::Options;
use group::cutover::{Done, TIMEOUT_MS, Task};
use group::wire::{Attempt, Found, Id, KnownSource, Position, show_id};

use resp::Value;

use std::net::SocketAddr;
use std::sync::Arc;
use topology::{Cause, Failure, Info, Link, Record, Unsupported, items, printable, text};

const FENCE_PORT: u16 = 1;
/// The start of these connections' names.
const NAME: &str = "redoubt-move-";
/// How many keys are checked for their types. A full sync finds the rest.
const KEYS_CHECKED: u64 = 1_000_000;
const BY_FILE: &str =
    "Or stop the writers, and use `redoubt backup copy`, or --from FILE with an exported RDB.";

/// A loopback address that tells this attempt's fence from any other.
fn fence_host(attempt: &Attempt) -> String {
    let [a, b, c, ..] = attempt.ticket.to_le_bytes();
    format!("127.{}.{b}.{c}", a % 254 + 1)
}

fn fence_of(info: &Info) -> Option<String> {
    let master = info.upstream()?;
    (master.port == FENCE_PORT && master.host.starts_with("127.")).then_some(master.host)
}

pub fn position_of(info: &Info) -> Position {
    Position {
        replid: info.get("master_replid").into(),
        offset: info.number("master_repl_offset").unwrap_or(0),
    }
}

/// What the source says of itself.
#[derive(Clone, Debug)]
pub struct Report {
    pub peer: SocketAddr,
    pub info: Info,
    /// The addresses of its clients, without replicas and control connections.
    pub clients: Vec<SocketAddr>,
    /// Why the group cannot take its place.
    pub obstacle: Option<String>,
}

/// Whether a look has found no server that could take writes. One that refuses the login may well do so.
pub fn is_gone(report: &Result<Report, Failure>) -> bool {
    match report {
        Ok(report) => fence_of(&report.info).is_some() && !is_writable(&report.info),
        Err(Failure::Unreachable(cause)) => {
            !matches!(cause, Cause::Reply(_) | Cause::NotTls(_))
                && !cause.as_str().contains("certificate")
        }
        Err(_) => false,
    }
}

pub fn is_writable(info: &Info) -> bool {
    info.is_master() || info.get("slave_read_only") == "0"
}

fn has_wrong_name(failure: &Failure) -> bool {
    failure.to_string().contains(tls::WRONG_NAME)
}

pub struct Connection {
    options: Arc<Options>,
    access: Access,
    name: String,
    link: Option<Link>,
    /// The run ID of the process whose keys were checked.
    scanned: String,
    /// See [`Access::open`].
    has_group: bool,
    known: Option<KnownSource>,
}

impl Connection {
    pub fn new(options: Arc<Options>, access: Access, me: Id) -> Connection {
        let name = format!("{NAME}{}", show_id(me));
        Connection {
            options,
            access,
            name,
            link: None,
            scanned: String::new(),
            has_group: false,
            known: None,
        }
    }

    /// The same for a member of a group.
    pub fn of_member(self, known: Option<KnownSource>) -> Connection {
        Connection { has_group: true, known, ..self }
    }

    /// Fails if anything answers in the source's place, unless that is fenced.
    pub fn confirm_gone(&mut self) -> Result<Done, String> {
        self.link = None;
        if is_gone(&self.report()) {
            Ok(Done::default())
        } else {
            Err(format!("A machine reaches the source {}.", self.access.server))
        }
    }

    fn open(&self) -> Result<Link, Failure> {
        let mut link = self.access.open(&self.options, self.has_group, self.known.as_ref())?;
        // A command that timed out on an earlier connection must not run after those on this one.
        for client in clients(&mut link)?.iter().filter(|it| it.get("name") == self.name) {
            link.require(&["CLIENT", "KILL", "ID", client.get("id")])?;
        }
        link.require(&["CLIENT", "SETNAME", &self.name])?;
        Ok(link)
    }

    /// All of `work` reaches one process. A failure closes the connection.
    pub fn with_link<T>(
        &mut self,
        work: impl FnOnce(&mut Link) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut link = self.link.take().map_or_else(|| self.open(), Ok)?;
        let result = work(&mut link)?;
        self.link = Some(link);
        Ok(result)
    }

    pub fn explain(&self, failure: &Failure) -> String {
        let (server, why) = (&self.access.server, printable(&failure.to_string()));
        let why = why.trim_end_matches('.');
        match failure {
            _ if has_wrong_name(failure) => format!(
                "The source {server} cannot be used: {why}. Put the certificate's name in --from, or accept any with --from-check-name no."
            ),
            Failure::Denied(_) if why.starts_with("NOPERM") => {
                format!(
                    "The source {server} denies a command ({why}). Put a user with all rights in the URL. {BY_FILE}"
                )
            }
            Failure::Denied(_) => format!(
                "Wrong password for the source {server}. If it is not the group's, use --from redis://USER:PASSWORD@{server}."
            ),
            Failure::Unreachable(Cause::Closed) if !server.is_tls => {
                format!(
                    "The source {server} closes the connection. If it uses TLS, write rediss://{server}."
                )
            }
            _ => format!("The source {server} cannot be used: {why}."),
        }
    }

    pub fn report(&mut self) -> Result<Report, Failure> {
        let (options, server) = (Arc::clone(&self.options), self.access.server.clone());
        self.with_link(|link| {
            let (info, all) = (info(link)?, clients(link)?);
            let is_client = |it: &&Record| {
                !it.get("flags").contains(['S', 'M']) && !it.get("name").starts_with(NAME)
            };
            // A client on a Unix socket has no address.
            let address = |it: &Record| it.number("addr").unwrap_or(([127, 0, 0, 1], 0).into());
            let hellos = link.optional(&["PUBSUB", "NUMSUB", "__sentinel__:hello"])?;
            let is_watched = matches!(items(&hellos), [_, Value::Int(1..)]);
            let obstacle = why_unfit(&info, is_watched, &options)
                .map(|why| format!("The source {server} {why}"));
            Ok(Report {
                peer: link.peer,
                clients: all.iter().filter(is_client).map(address).collect(),
                info,
                obstacle,
            })
        })
        .inspect(|report| {
            self.known = Some(KnownSource {
                server,
                address: Some(report.peer),
                run_id: report.info.get("run_id").into(),
            })
        })
    }

    /// Everything that is checked before a group is founded.
    pub fn examine(&mut self) -> Found {
        self.try_examine().unwrap_or_else(|failure| match &failure {
            _ if has_wrong_name(&failure) => Found::Refused(self.explain(&failure)),
            Failure::Unreachable(why) if !why.as_str().starts_with("ERR unknown") => {
                Found::Pending(self.explain(&failure))
            }
            Failure::Unreachable(_) => {
                Found::Refused(format!("{} {BY_FILE}", self.explain(&failure)))
            }
            _ => Found::Refused(self.explain(&failure)),
        })
    }

    fn try_examine(&mut self) -> Result<Found, Failure> {
        let Report { info, obstacle, .. } = self.report()?;
        if let Some(why) = obstacle {
            return Ok(if fence_of(&info).is_some() {
                Found::Absent(why)
            } else {
                Found::Refused(why)
            });
        }
        if info.get("loading") == "1" {
            return Err(Failure::other("it is loading its data"));
        }
        let (options, server) = (Arc::clone(&self.options), self.access.server.clone());
        if self.scanned != info.get("run_id") {
            let user = self
                .access
                .login
                .as_ref()
                .and_then(|it| it.user.clone())
                .unwrap_or("default".into());
            let refusal = self.with_link(|link| {
                let users = super::settings::read(link, &options)?.err();
                let others = why_too_large(&info, &options).or(why_forbidden(link, &user)?);
                Ok(others
                    .or_else(|| why_unsupported(link, &info))
                    .map(|why| format!("The source {server} {why}"))
                    .or(users))
            })?;
            if let Some(why) = refusal {
                return Ok(Found::Refused(why));
            }
            self.scanned = info.get("run_id").into();
        }
        Ok(Found::Server(server, self.scanned.clone()))
    }

    /// The source's part of a task.
    pub fn run(&mut self, task: Task, attempt: &Attempt) -> Result<Done, Failure> {
        let host = fence_host(attempt);
        self.with_link(|link| {
            let before = info(link)?;
            let has_fence = |info: &Info| fence_of(info).as_ref() == Some(&host);
            let is_ours = before.get("run_id") == attempt.run_id
                && (before.is_master() || has_fence(&before));
            let changed =
                || Failure::other("it has restarted or changed its role during the cutover");
            match task {
                Task::Undo if is_ours => {
                    if has_fence(&before) {
                        link.require(&["REPLICAOF", "NO", "ONE"])?;
                        link.client.call(&["CONFIG", "REWRITE"])?;
                    }
                    link.client.call(&["CLIENT", "UNPAUSE"])?;
                }
                Task::Undo => {}
                _ if !is_ours => return Err(changed()),
                Task::Pause if before.is_master() => {
                    link.require(&["CLIENT", "PAUSE", &TIMEOUT_MS.to_string(), "WRITE"])?;
                    return Ok(Done { position: position_of(&info(link)?), ..Done::default() });
                }
                Task::Fence => {
// It has no effect on a master, so an abort need not undo it. If CONFIG is disabled, the check below decides.
link.client.call(&["CONFIG", "SET", "replica-read-only", "yes"])?;

                    // One write, so that a source that dies next has still told its offset.
                    let mut requests = Vec::new();
                    resp::encode_command(
                        &mut requests,
                        &["REPLICAOF", &host, &FENCE_PORT.to_string()],
                    );
                    resp::encode_command(&mut requests, &["INFO", "replication"]);
                    link.client.send_raw(&requests)?;
                    Failure::check(link.client.receive()?)?;
                    let after = Some(Info::parse(&text(&link.client.receive()?)))
                        .filter(has_fence)
                        .ok_or_else(changed)?;
// A refusal comes before the pause. Silence proves nothing, since a source that has died is fenced too.
let mut accepts = || link.client.call(&["DEL", &format!("{NAME}{host}")]).is_ok_and(|reply| !matches!(reply, Value::Error(_)));
if is_writable(&after) || accepts() { return Err(Failure::other("it still accepts writes behind the fence. Set its replica-read-only to yes")); }
                    return Ok(Done { position: position_of(&after), ..Done::default() });
                }
                Task::Prepare | Task::Pause | Task::Compare | Task::Flush | Task::ConfirmGone => {}
            }
            Ok(Done { position: position_of(&before), ..Done::default() })
        })
        .map(|done| Done { is_fence_saved: task == Task::Fence && self.save_fence(), ..done })
    }

    /// Also lets the paused clients have their refusals.
    fn save_fence(&mut self) -> bool {
        let saved = self.with_link(|link| {
            link.client.call(&["CLIENT", "UNPAUSE"])?;
            let reply = link.client.call(&["CONFIG", "REWRITE"])?;
            // Without a file, Redoubt may answer OK too.
            Ok(!matches!(reply, Value::Error(_)) && !info(link)?.get("config_file").is_empty())
        });
        saved == Ok(true)
    }
}

fn info(link: &mut Link) -> Result<Info, Failure> {
    Ok(Info::parse(&text(&link.require(&["INFO"])?)))
}

fn clients(link: &mut Link) -> Result<Vec<Record>, Failure> {
    let list = text(&link.require(&["CLIENT", "LIST"])?);
    Ok(list
        .lines()
        .map(|line| line.split(' ').filter_map(|pair| pair.split_once('=')).collect())
        .collect())
}

fn why_unfit(info: &Info, is_watched: bool, options: &Options) -> Option<String> {
    let version: Vec<u32> =
        info.get("redis_version").split('.').map_while(|it| it.parse().ok()).collect();
    let last_db =
        info.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse::<u64>().ok()).max();
    Some(if info.is_sentinel() || is_watched {
        "belongs to a Sentinel group, whose sentinels would undo the fence. Move in without --from: put the sentinels in --peers, \
         and replace one machine at a time (\"Move a Sentinel group in\" in the manual)."
            .into()
    } else if info.get("cluster_enabled") == "1" {
        "is a node of a cluster, and --from takes a single server. See \"Move a cluster\" in the manual.".into()
    } else if fence_of(info).is_some() {
        "was fenced by a cutover, so its data may be outdated. Remove --from, or restore a backup. To use it all the same, send it \
         REPLICAOF NO ONE."
            .into()
    } else if let Some(master) = info.upstream() {
        format!("is a replica. Name its master, {}.", printable(&master.to_string()))
    } else if version < vec![6, 2] {
        format!("is older than Redis 6.2, and cannot pause its writes. Upgrade it. {BY_FILE}")
    } else {
        let db = last_db.filter(|db| *db >= u64::from(options.config.databases))?;
        format!(
            "has keys in database {db}. Start the machines with --databases {} or more.",
            db.saturating_add(1)
        )
    })
}

fn why_too_large(info: &Info, options: &Options) -> Option<String> {
    let number = |name| info.number::<u64>(name).unwrap_or(0);
    let buffers = [
        "used_memory_startup",
        "mem_clients_normal",
        "mem_clients_slaves",
        "mem_replication_backlog",
    ];
    let data = buffers.into_iter().map(number).fold(number("used_memory"), u64::saturating_sub);
    super::memory_shortage(data, options)
}

fn why_forbidden(link: &mut Link, user: &str) -> Result<Option<String>, Failure> {
    for command in [
        "PSYNC ? -1",
        "REPLCONF",
        "REPLICAOF NO ONE",
        "CLIENT PAUSE 0",
        "CLIENT UNPAUSE",
        "CLIENT KILL ID 1",
    ] {
        let words: Vec<&str> =
            ["ACL", "DRYRUN", user].into_iter().chain(command.split(' ')).collect();
        let reply = link.client.call(&words)?;
        // Redis 6.2 cannot tell.
        let is_forbidden = match reply {
            Value::Error(_) => text(&reply).contains("not found"),
            _ => text(&reply) != "OK",
        };
        if is_forbidden {
            return Ok(Some(format!(
                "forbids {} ({}). Allow it. {BY_FILE}",
                words[3],
                printable(&text(&reply))
            )));
        }
    }
    Ok(None)
}

fn why_unsupported(link: &mut Link, info: &Info) -> Option<String> {
    let found = Unsupported::inspect(link, info, KEYS_CHECKED);
    let risks: Vec<String> = found.risks().into_iter().chain(found.doubts()).collect();
    (!risks.is_empty()).then(|| printable(&risks.join(" It ")))
}
