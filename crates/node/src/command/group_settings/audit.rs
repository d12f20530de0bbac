//! The log line that says who has changed the group's users or settings. It has no password, hash or secret value.

use crate::{ClientInfo, Node, UserCell};
use config::Directive;
use resp::Args;

/// Longer descriptions are cut.
const CHARS_MAX: usize = 500;

/// What a change shows of its words.
fn describe(args: &Args<'_>) -> String {
    let shown = |at: usize| -> &[u8] {
        let word = args.at(at);
        let is_shown = match () {
            () if at < 2 => true,
            // A password takes the place of a name that was forgotten.
            () if args.is(1, "setuser") || args.is(1, "deluser") => {
                !matches!(word, [b'>' | b'<' | b'#' | b'!', ..])
            }
            () if args.is(0, "config") => {
                at.is_multiple_of(2)
                    || Directive::find(args.at(at - 1)).is_some_and(|it| !it.is_secret())
            }
            () => false,
        };
        if is_shown { word } else { b"(hidden)" }
    };
    let words = Vec::from_iter((0..args.len().min(CHARS_MAX)).map(shown)).join(&b' ');
    String::from_utf8_lossy(&words).chars().take(CHARS_MAX).collect()
}

/// Logs a change that has been made.
pub(super) fn log(node: &Node, client: &ClientInfo, user: &UserCell, args: &Args<'_>) {
    let (user, change) = (String::from_utf8_lossy(user.name()), describe(args));
    node.base
        .host
        .log(2, &format!("User {user} at {} has changed the group: {change}", client.addr));
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_secret_is_shown() {
        for (sent, shown) in [
            ("ACL SETUSER a on >x <y #ab !cd ~k* +get", "ACL SETUSER a on H H H H ~k* +get"),
            ("ACL SETUSER >x on", "ACL SETUSER H on"),
            ("acl deluser a b", "acl deluser a b"),
            (
                "CONFIG SET requirepass x hz 20 masterauth y",
                "CONFIG SET requirepass H hz 20 masterauth H",
            ),
            ("FUNCTION LOAD code", "FUNCTION LOAD H"),
        ] {
            let args = resp::OwnedArgs::from_parts(&Vec::from_iter(sent.split(' ')));
            assert_eq!(super::describe(&args.as_args()).replace("(hidden)", "H"), shown);
        }
    }
}
