//! INFO: chooses sections of the node's [`Status`] and renders them.

use crate::base::hot_keys::moment;
use crate::command::status::{KeyspaceWalk, Source, Status};
use crate::{After, NodeCtx, NodeFn};
use commands::{AclCategories, Command, CommandSpec, Flags, Group};
use resp::Args;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&INFO];

/// INFO [section [section ...]]
pub const INFO: Command<NodeFn> = Command::new(
    CommandSpec::new("info", -1, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE).union(Flags::SENTINEL).union(Flags::WALKS))
        .acl(AclCategories::DANGEROUS)
        .doc("O(1)", "Describes the server, in sections.")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    |cx, args| {
        let text = text(cx, args);
        cx.reply.verbatim("txt", text.as_bytes());
        Ok(After::Done)
    },
);

/// Source: redis 7.0 `server.c:genInfoSectionDict`, `sentinel.c:sentinelInfoCommand`.
fn text(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> String {
    let (node, sentinel) = (cx.node, cx.node.sentinel());
    let asked = |word: &str| (1..args.len()).any(|at| args.is(at, word));
    // A sentinel chooses among its sections itself.
    let all = sentinel.is_some() || asked("all") || asked("everything");
    let default = args.len() == 1 || asked("default");
    let wanted = |name: &str| {
        all || asked(name) || (default && !matches!(name, "Commandstats" | "Latencystats"))
    };
    let (settings, client) = (cx.worker.settings.clone(), cx.session.info.clone());
    let source = Source {
        node,
        config: &settings.config,
        now: cx.worker.now,
        client: Some(&client),
        walk: KeyspaceWalk::default(),
        used_memory: node.base.host.used_memory(),
    };
    let mut status = Status::collect(source, wanted, || KeyspaceWalk::new(cx));
    if sentinel.is_none() && asked("keysizes") {
        status.sections.push(("Keysizes", crate::command::status::keysizes(cx)));
    }
    if sentinel.is_none() && asked("hotkeys") {
        let mut fields = resp::info::Fields::default();
        if let Some(measured) = &*node.base.hot_keys.at(moment(&*node.base.host)) {
            fields.add("hotkeys-tracking-active", measured.ended.is_none());
        }
        status.sections.push(("Hotkeys", fields));
    }
    let texts = status.sections.iter().map(|(name, fields)| format!("# {name}\r\n{fields}"));
    let Some(sentinel) = sentinel else { return texts.collect::<Vec<_>>().join("\r\n") };
    let names: Vec<_> = status.sections.iter().map(|(name, _)| name.to_ascii_lowercase()).collect();
    let sections: Vec<_> = names.iter().map(String::as_str).zip(texts).collect();
    sentinel.info(&client, &args.iter().skip(1).collect::<Vec<_>>(), &sections)
}
