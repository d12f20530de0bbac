//! Which archived streams a server can continue, according to its INFO.

use topology::Info;

use crate::archive::Position;

pub fn loss_epoch(info: &Info) -> u64 {
    info.number("sync_possible_loss_epoch").unwrap_or(0)
}

/// The server's earlier histories, each with its end. Redis names only its predecessor, and Redoubt the masters before too.
pub fn histories(info: &Info) -> impl Iterator<Item = (&str, u64)> {
    let left_at = info
        .number::<u64>("second_repl_offset")
        .map(|next| (info.get("master_replid2"), next.saturating_sub(1)));
    let earlier = info.get("backup_histories").split(',').filter_map(|pair| pair.split_once('='));
    left_at.into_iter().chain(earlier.filter_map(|(id, end)| Some((id, end.parse().ok()?))))
}

/// Up to where the server's history equals an earlier one.
pub fn shared_with(info: &Info, position: &Position) -> Option<u64> {
    histories(info).find_map(|(id, end)| position.shared_with(id, end))
}

/// Whether the server's backlog has what follows a position.
pub fn continues(info: &Info, position: &Position) -> bool {
    let shared = if position.replid == info.get("master_replid") {
        Some(position.offset)
    } else {
        shared_with(info, position)
    };
    shared
        .zip(info.number::<u64>("repl_backlog_first_byte_offset"))
        .is_some_and(|(shared, first)| shared.min(position.offset) + 1 >= first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_continues_through_several_masters_while_the_backlog_has_it() {
        let info = Info::parse(
            "master_replid:c\r\nmaster_replid2:b\r\nsecond_repl_offset:91\r\nbackup_histories:b=90,a=50\r\nrepl_backlog_first_byte_offset:31\r\n",
        );
        for (replid, offset, shared, goes_on) in [
            ("c", 95, None, true),
            ("b", 70, Some(90), true),
            ("a", 30, Some(50), true),
            ("a", 29, Some(50), false),
            ("x", 70, None, false),
        ] {
            let position = Position { replid: replid.into(), offset, ..Position::default() };
            assert_eq!(
                (shared_with(&info, &position), continues(&info, &position)),
                (shared, goes_on),
                "{replid} {offset}"
            );
        }
    }
}
