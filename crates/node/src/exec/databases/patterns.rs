//! What a key pattern such as `~{redoubt-db1}*` says about whole databases: its user may select that one without `+select`,
//! and flush no other.

use crate::UserCell;
use crate::exec::registry::CommandRef;
use acl::{Denied, Selector};
use keyspace::Database;
use resp::Args;

/// The part of a pattern that stands for the prefix of stored names, if it was written for those.
fn tag_of(pattern: &[u8]) -> Option<&[u8]> {
    let tag = pattern.split_inclusive(|&byte| byte == b'}').next()?;
    let has = |word: &[u8]| tag.windows(word.len()).any(|it| it == word);
    (has(b"{redoubt-db") || has(b"{redoubt-pin0")).then_some(tag)
}

fn names_any(selector: &Selector) -> bool {
    selector.key_patterns().iter().any(|key| tag_of(&key.pattern).is_some())
}

/// Whether the user's key patterns name databases.
pub(super) fn names_databases(user: &UserCell) -> bool {
    !user.is_free() && user.rules().all_selectors().any(names_any)
}

fn names(selector: &Selector, database: Database, must_write: bool) -> bool {
    let patterns = selector.key_patterns().iter().filter(|key| key.write || !must_write);
    let mut tags = patterns.filter_map(|key| tag_of(&key.pattern));
    tags.any(|tag| stdx::glob_match(tag, &database.stored(b""), false))
}

/// The verdict on a router's request, where it differs from that of the ordinary rules.
pub(super) fn judge(
    user: &UserCell,
    selected: Database,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<Result<(), Denied>> {
    let user = matches!(command.spec.name, "select" | "flushdb").then(|| user.rules())?;
    let check =
        |it: &Selector| it.check(selected.number().into(), command.spec, command.index, args);
    match command.spec.name {
        "select" => {
            let number = u16::try_from(stdx::parse_u64(args.get(1)?)?).ok()?;
            // Every connection begins in database 0, so it may return there.
            let is_named = |it| {
                if number == 0 { names_any(it) } else { names(it, Database::Pinned(number), false) }
            };
            user.all_selectors()
                .any(|it| is_named(it) && check(it) == Err(Denied::Command))
                .then_some(Ok(()))
        }
        "flushdb" if selected != Database::Spread && user.all_selectors().any(names_any) => {
            let owns = |it: &Selector| {
                names(it, selected, true) || it.allows_key(&selected.stored(b""), false, true)
            };
            (!user.all_selectors().any(owns)).then_some(Err(Denied::Database(0)))
        }
        _ => None,
    }
}
