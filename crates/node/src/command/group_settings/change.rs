//! ACL SETUSER, ACL DELUSER, ACL LOAD and CONFIG SET as changes of the group. A master commits them, and a replica forwards them.
//! In a cluster, every node forwards them to the master of the root shard.

use super::login::WAITING;
use super::{audit, shards};
use crate::access::set_password;
use crate::command::server::set_rules;
use crate::{After, ClientInfo, Message, Node, NodeCtx, UserCell};
use acl::User;
use commands::CommandError;
use config::{Directive, SetRules};
use replication::Position;
use resp::{Args, OwnedArgs, Reply};
use settings::{Committed, Image, Version, read_user};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

type Result<T = After> = std::result::Result<T, CommandError>;

/// The local part of a CONFIG SET as it was before, in case the shared part fails.
#[derive(Default)]
pub(super) struct Undo(Vec<Vec<u8>>);

impl Undo {
    fn run(&self, node: &Node) {
        let words: Vec<&[u8]> = self.0.iter().map(Vec::as_slice).collect();
        if !words.is_empty()
            && let Err(error) =
                node.set_directives(&words, SetRules { protected_allowed: true, loading: false })
        {
            node.base
                .host
                .log(3, &format!("A failed CONFIG SET could not be undone: {}", error.text()));
        }
    }
}

/// A change on its way from a replica's client to the master. It must end with [`Forward::finish`].
pub struct Forward {
    /// The master's host and port.
    pub master: (String, u16),
    /// The master's node ID, if it has told one.
    pub master_id: Option<String>,
    /// The AUTH of replication, as it was before this command.
    pub login: Option<Vec<Vec<u8>>>,
    /// To be run in order until one fails. The last reply is the client's. Passwords are hashes.
    pub commands: Vec<Vec<Vec<u8>>>,
    /// At a cluster's root there is nothing to run. The client gets this reply once every shard has this version.
    pub made: Option<(Version, Vec<u8>)>,
    request: (OwnedArgs, usize),
    client: Arc<ClientInfo>,
    user: Arc<UserCell>,
    ticket: u64,
    /// The client has deleted its own user.
    closes: bool,
    undo: Undo,
}

impl Forward {
    /// Blocks the client.
    fn new(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Forward {
        let ticket = cx.node.blocking.new_ticket();
        cx.session.await_forwarded(ticket);
        Forward {
            master: Default::default(),
            master_id: None,
            // The worker's settings are those from before the command.
            login: cx.worker.settings.config.login().map(owned),
            commands: Vec::new(),
            made: None,
            request: (args.to_owned_args(), cx.session.db),
            client: Arc::clone(&cx.session.info),
            user: Arc::clone(&cx.session.user),
            ticket,
            closes: false,
            undo: Undo::default(),
        }
    }

    /// Whether the client may still run its command. Ask once this node has caught up with the master's image.
    pub fn is_allowed(&self, node: &Node) -> bool {
        let (args, db) = (self.request.0.as_args(), self.request.1);
        let command = node.find_command(&args);
        !self.client.killed.load(Relaxed)
            && command.is_some_and(|command| {
                node.access.check_user(&self.user, db, command, &args).is_ok()
            })
    }

    /// Gives the client its encoded reply. If the outcome is unknown there is none, and the connection closes.
    pub fn finish(self, node: &Node, reply: Option<Vec<u8>>) {
        let (client, ticket) = (self.client.id, self.ticket);
        if reply
            .as_ref()
            .is_some_and(|bytes| bytes.starts_with(b"-") && !bytes.starts_with(b"-PARTIAL"))
        {
            self.undo.run(node);
        } else if self.made.is_none() && reply.is_some() {
            // The master knows only the login of this node.
            audit::log(node, &self.client, &self.user, &self.request.0.as_args());
        }
        let message = match reply {
            Some(bytes) => Message::Unblock {
                client,
                ticket,
                bytes,
                position: Position::START,
                refused: false,
            },
            None => Message::Close { client, flush: false },
        };
        node.base.tell_worker(self.client.worker(), message);
        if self.closes {
            node.base.tell_worker(self.client.worker(), Message::Close { client, flush: true });
        }
    }

    /// Ends it with an error, when nothing was changed.
    pub fn refuse(self, node: &Node, why: &str) {
        let mut reply = Reply::default();
        reply.error(&format!("ERR Nothing was changed: {}", why.replace(['\r', '\n'], " ")));
        self.finish(node, Some(reply.into_bytes()));
    }
}

fn is_shared(name: &[u8]) -> bool {
    Directive::find(name).is_some_and(Directive::is_shared)
}

fn is_password(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"requirepass")
}

fn owned<'a>(words: impl IntoIterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    words.into_iter().map(<[u8]>::to_vec).collect()
}

/// A rule of ACL SETUSER, with the hash in place of a password.
fn hashed(rule: &[u8]) -> Vec<u8> {
    match rule {
        [b'>', password @ ..] => format!("#{}", acl::hash(password)).into_bytes(),
        [b'<', password @ ..] => format!("!{}", acl::hash(password)).into_bytes(),
        _ => rule.to_vec(),
    }
}

impl Node {
    /// Whether a command changes the group's users or settings.
    #[inline]
    pub(crate) fn changes_group(&self, command: &crate::CommandEntry, args: &Args<'_>) -> bool {
        self.access.group_settings.is_on()
            && match command.spec.name {
                "acl|setuser" | "acl|deluser" | "acl|load" => true,
                "function|load" | "function|delete" | "function|flush" | "function|restore" => {
                    self.slots.cluster.is_on()
                }
                "config|set" => {
                    args.iter().skip(2).step_by(2).any(|name| is_shared(name) || is_password(name))
                }
                _ => false,
            }
    }
}

/// Whether another node makes the changes.
pub(super) fn is_forwarded(node: &Node) -> bool {
    node.ha.is_replica() || (node.slots.cluster.is_on() && !shards::is_root(node))
}

/// A copy of the image to edit, if this node may change it or forward the change.
pub(super) fn begin(cx: &NodeCtx<'_, '_>) -> Result<Image> {
    let node = cx.node;
    if node.slots.cluster.is_on() && cx.in_exec {
        return Err(CommandError::new(
            "ERR A cluster's users, settings and functions cannot change in a transaction.",
        ));
    }
    if node.ha.is_replica() && cx.in_exec {
        return Err(CommandError::new(
            "READONLY A replica cannot change the group's settings in a transaction.",
        ));
    }
    let image = node.access.group_settings.image().filter(|_| node.has_group_settings());
    image.map(Arc::unwrap_or_clone).ok_or(WAITING)
}

/// Saves, applies and logs an edited image, and answers with `reply`. All stripes are held.
pub(super) fn commit(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    image: Image,
    reply: impl FnOnce(&mut Reply),
) -> Result {
    let (node, settings) = (cx.node, &cx.node.access.group_settings);
    let change =
        settings.commit(node, image, shards::ballot(node), node.log.offset(), cx.session.id());
    let change = change.map_err(|why| {
        // The client may have asked any node.
        let names_root = node.slots.cluster.is_on() && why.starts_with("MISCONF");
        let root = names_root.then(|| shards::root_master(node)).flatten();
        CommandError::owned(match root.map(|root| root.address) {
            Some((host, port)) => format!("{why}, on the root shard's master {host}:{port}"),
            None => why,
        })
    })?;
    match &change {
        None => cx.session.last_write = node.log.position(),
        Some(Committed { record, .. }) if node.log.wants_stream() => {
            let ping = OwnedArgs::from_parts(&[b"PING", &record[..]]);
            cx.worker.record.push_message(&ping.as_args(), false);
        }
        Some(_) => {}
    }
    if change.is_some() {
        audit::log(node, &cx.session.info, &cx.session.user, args);
    }
    let closes = change.is_some_and(|it| it.ends_own);
    if !node.slots.cluster.is_on() {
        reply(cx.reply);
        return Ok(if closes { After::Close } else { After::Done });
    }
    if closes {
        // It stays for its reply. Its user has no permission left.
        cx.session.info.killed.store(false, Relaxed);
    }
    let mut later = Reply::default();
    reply(&mut later);
    let made = Some((settings.image().unwrap_or_default().version(), later.into_bytes()));
    node.data_host().forward_change(Forward { made, closes, ..Forward::new(cx, args) });
    Ok(After::Blocked)
}

/// Blocks the client until the master has run `commands`.
pub(super) fn forward(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    commands: Vec<Vec<Vec<u8>>>,
    undo: Undo,
) -> Result {
    let node = cx.node;
    let (master, master_id) = if node.slots.cluster.is_on() {
        // Two nodes that take each other for the root's master must not pass a change back and forth.
        let Some(root) =
            shards::root_master(node).filter(|_| cx.session.handshake.greeted_with.is_none())
        else {
            undo.run(node);
            return Err(CommandError::new(
                "TRYAGAIN Nothing was changed: the root shard is changing its master.",
            ));
        };
        (root.address, None)
    } else {
        let (master, introduction) = node.ha.repl().link().introduced_master();
        (master.unwrap_or_default(), introduction.map(|it| it.node))
    };
    node.data_host().forward_change(Forward {
        master,
        master_id,
        commands,
        undo,
        ..Forward::new(cx, args)
    });
    Ok(After::Blocked)
}

/// Stores a user, unless its text would be read as another one.
fn put_user(node: &Node, image: &mut Image, name: &[u8], user: &User) -> Result<()> {
    let rules = user.show();
    if read_user(node, name, &rules).show() != rules {
        return Err(CommandError::new(
            "ERR These rules cannot be stored: a pattern has quotes or parentheses that would be misread",
        ));
    }
    image.users.insert(name.to_vec(), rules);
    Ok(())
}

/// ACL SETUSER. `edit` applies its rules to this node's copy of the user.
pub(crate) fn change_users(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    edit: impl FnOnce(&Node) -> Result<User>,
) -> Result {
    let mut image = begin(cx)?;
    if is_forwarded(cx.node) {
        let mut words = owned([b"ACL", b"SETUSER".as_slice(), args.at(2)]);
        words.extend(args.iter().skip(3).map(hashed));
        return forward(cx, args, vec![words], Undo::default());
    }
    put_user(cx.node, &mut image, args.at(2), &edit(cx.node)?)?;
    commit(cx, args, image, Reply::ok)
}

/// ACL DELUSER
pub(crate) fn delete_users(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let mut image = begin(cx)?;
    if is_forwarded(cx.node) {
        let words = [b"ACL", b"DELUSER".as_slice()].into_iter().chain(args.iter().skip(2));
        return forward(cx, args, vec![owned(words)], Undo::default());
    }
    let deleted = args.iter().skip(2).filter(|name| image.users.remove(*name).is_some()).count();
    commit(cx, args, image, |reply| reply.count(deleted))
}

/// ACL LOAD
pub(crate) fn load_users(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    users: &BTreeMap<Vec<u8>, User>,
) -> Result {
    if cx.node.slots.cluster.is_on() && is_forwarded(cx.node) {
        let (host, port) = shards::root_master(cx.node).ok_or(shards::NO_ROOT)?.address;
        return Err(CommandError::owned(format!(
            "ERR The users belong to the cluster: run ACL LOAD on {host}:{port}."
        )));
    }
    if cx.node.ha.is_replica() {
        return Err(CommandError::new(
            "READONLY The users belong to the group: run ACL LOAD on the master.",
        ));
    }
    let mut image = Image { users: BTreeMap::new(), ..begin(cx)? };
    users.iter().try_for_each(|(name, user)| put_user(cx.node, &mut image, name, user))?;
    commit(cx, args, image, Reply::ok)
}

/// Refuses a CONFIG SET from a router's client that would change only one node of a cluster.
pub(crate) fn check_routed_directives(cx: &NodeCtx<'_, '_>, args: &Args<'_>) -> Result<()> {
    let is_routed =
        cx.node.access.group_settings.is_on() && cx.session.info.databases.database().is_some();
    let names = args.iter().skip(2).step_by(2).filter(|name| is_routed && !is_password(name));
    match names.filter_map(Directive::find).find(|row| !row.is_shared()) {
        Some(row) => Err(CommandError::owned(format!(
            "ERR The cluster does not share {}: set it on each node, not through the router",
            row.name
        ))),
        None => Ok(()),
    }
}

/// CONFIG SET with a shared directive. Local ones go first, because only they can be refused for their values once these parse.
pub(crate) fn change_directives(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let (node, rules, mut image) = (cx.node, set_rules(cx), begin(cx)?);
    let words: Vec<&[u8]> = args.iter().skip(2).collect();
    let prepared = node.base.settings().config.prepare_set(&words, rules);
    let prepared = prepared.map_err(|error| CommandError::owned(error.to_string()))?;
    let (shared, local): (Vec<_>, Vec<_>) = words.chunks(2).partition(|pair| is_shared(pair[0]));
    let password = local.iter().find(|pair| is_password(pair[0])).map(|pair| pair[1]);
    for row in shared.iter().filter_map(|pair| Directive::find(pair[0])) {
        image.directives.insert(row.name.into(), row.show_portable(&prepared.config));
    }
    if let Some(password) = password {
        let mut user = User::clone(&node.access.default_user().rules());
        set_password(&mut user, password);
        put_user(node, &mut image, b"default", &user)?;
    }
    if !local.is_empty() {
        node.set_directives(&local.concat(), rules)?;
    }
    let changed = prepared.changes.into_iter().filter(|change| !change.directive.is_shared());
    let undo =
        Undo(changed.flat_map(|change| [change.directive.name.into(), change.old]).collect());
    if !is_forwarded(node) {
        return commit(cx, args, image, Reply::ok).inspect_err(|_| undo.run(node));
    }
    let set_shared = owned([b"CONFIG", b"SET".as_slice()].into_iter().chain(shared.concat()));
    let set_user = password.map(|password| {
        let rule = if password.is_empty() {
            b"nopass".to_vec()
        } else {
            hashed(&[b">", password].concat())
        };
        owned([b"ACL".as_slice(), b"SETUSER", b"default", b"resetpass", &rule])
    });
    let commands = (!shared.is_empty()).then_some(set_shared).into_iter().chain(set_user);
    forward(cx, args, commands.collect(), undo)
}
