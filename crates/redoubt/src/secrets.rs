//! Removes passwords from the command line that `ps` shows. Other users can still read them during the first moments of the process.
//!
//! Each argument keeps its length and stays valid, because `redoubt healthcheck` reads the container's command from there.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// Endings of the options and directives whose value is secret.
const SECRET_NAMES: [&str; 4] = ["pass", "password", "masterauth", "primaryauth"];

/// Overwrites the passwords. The caller must have read its arguments.
pub fn hide() {
    let args: Vec<_> = std::env::args_os().map(OsString::into_vec).collect();
    let masked = mask(args.clone());
    if masked != args {
        // It reads the arguments when it is first called.
        os::sys::program_name();
        os::sys::set_command_line(&masked.join(&0));
    }
}

/// Where the secret begins, if the words before this one announce none. Also returns how many of the next arguments may hold one.
fn secret_in(arg: &[u8]) -> (Option<usize>, usize) {
    let lower = arg.to_ascii_lowercase();
    let name_end = lower.iter().position(|byte| b" \t=".contains(byte)).unwrap_or(lower.len());
    let (name, value) = (&lower[..name_end], (name_end < arg.len()).then_some(name_end + 1));
    let is_secret = SECRET_NAMES.iter().any(|ending| name.ends_with(ending.as_bytes()));
    let after =
        |part: &[u8]| Some(lower.windows(part.len()).position(|at| at == part)? + part.len());
    match name {
        b"--askpass" | b"--cluster-from-askpass" => (None, 0),
        // The group's name comes first.
        b"auth-pass" => (value, if value.is_none() { 2 } else { 0 }),
        b"-a" | b"sentinel-pass" => (value, usize::from(value.is_none())),
        [b'-', b'-', ..] if is_secret => (value, usize::from(value.is_none())),
        [b'-', b'a', ..] => (Some(2), 0),
        // An ACL rule.
        [b'>' | b'<', ..] => (Some(1), 0),
        _ => {
            let in_url = after(b"://").filter(|_| arg.contains(&b'@'));
            ([in_url, after(b" >"), after(b"-pass ")].into_iter().flatten().min(), 0)
        }
    }
}

fn mask(mut args: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut announced = 0;
    for arg in args.iter_mut().skip(1) {
        let start = if announced > 0 {
            announced -= 1;
            (announced == 0).then_some(0)
        } else {
            let start;
            (start, announced) = secret_in(arg);
            start
        };
        let Some(start) = start else { continue };
        if arg[..start].ends_with(b"://")
            && let Some(end) = arg.iter().rposition(|byte| *byte == b'@').filter(|at| {
                *at >= start && !arg[*at..].contains(&b' ') && !arg[*at..].contains(&b'?')
            })
        {
            arg[start..end].fill(b'*');
            continue;
        }
        let is_rule_list = arg[..start].ends_with(b" >");
        let is_pair = arg[..start].ends_with(b"auth-pass ");
        // One argument may hold a whole line, whose other words must stay.
        let mut words = arg[start..].split_mut(|byte| (is_rule_list || is_pair) && *byte == b' ');
        if is_pair {
            words.next();
        }
        words.next().into_iter().for_each(|word| word.fill(b'*'));
        for word in words {
            match word {
                [b'>' | b'<', password @ ..] => password.fill(b'*'),
                _ if is_pair => word.fill(b'*'),
                _ => {}
            }
        }
    }
    args
}

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_are_masked_in_place() {
        for line in [
            "container|redis-server|--requirepass|@@@|--port|1|--MASTERAUTH|@@",
            "server|--requirepass @@@|--tls-key-file-pass|@|--save|",
            "server|--user|app|on|>@@|~*|--user b on >@@ +get >@ ~*",
            "sentinel|--sentinel|auth-pass|group|@@|--sentinel|sentinel-pass|@",
            "sentinel|--sentinel auth-pass group @@|--sentinel|auth-pass group @@",
            "doctor|host:1|-a|@@|-a@@|--pass=@@|--sentinel-pass|@@",
            "up|--password|@@|--password-file|path",
            "cli|--askpass|ping|-u|redis://host",
        ] {
            let words = |fill| -> Vec<Vec<u8>> {
                format!("redoubt|{line}").replace('@', fill).split('|').map(Into::into).collect()
            };
            assert_eq!(super::mask(words("s")), words("*"), "{line}");
        }
        let masked = super::mask(vec![vec![], b"redis://me:s@host".to_vec()]);
        assert_eq!(masked[1], b"redis://****@host");
    }
}
