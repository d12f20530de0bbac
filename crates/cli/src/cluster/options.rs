//! The command line of the cluster manager: `--cluster COMMAND [ARGUMENT ...]` and the options that
//! begin with `--cluster-`, in redis-cli's form, and our `--cluster-dry-run`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::vec::IntoIter;

/// What was said about the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterOptions {
    /// `--cluster`: the command and its arguments; empty if no cluster is meant.
    pub command: Vec<Vec<u8>>,
    /// `--cluster-replicas`
    pub replicas: usize,
    /// `--cluster-yes`
    pub yes: bool,
    /// `--cluster-from`
    pub from: Option<String>,
    /// `--cluster-to`
    pub to: Option<String>,
    /// `--cluster-slots`
    pub slots: Option<i64>,
    /// `--cluster-timeout`: milliseconds that a MIGRATE may take.
    pub timeout_ms: u64,
    /// `--cluster-pipeline`: keys of one MIGRATE.
    pub pipeline: usize,
    /// `--cluster-threshold`, in percent
    pub threshold: f64,
    /// `--cluster-weight`: beginnings of names and their weights.
    pub weights: Vec<(String, f64)>,
    /// `--cluster-use-empty-masters`
    pub use_empty_masters: bool,
    /// `--cluster-simulate`
    pub simulate: bool,
    /// `--cluster-replace`
    pub replace: bool,
    /// `--cluster-copy`
    pub copy: bool,
    /// `--cluster-search-multiple-owners`
    pub search_multiple_owners: bool,
    /// `--cluster-fix-with-unreachable-masters`
    pub fix_with_unreachable_masters: bool,
    /// `--cluster-only-masters`
    pub only_masters: bool,
    /// `--cluster-only-replicas`
    pub only_replicas: bool,
    /// `--cluster-slave`
    pub replica: bool,
    /// `--cluster-master-id`
    pub master_id: Option<String>,
    /// `--cluster-from-user`
    pub from_user: Option<Vec<u8>>,
    /// `--cluster-from-pass`
    pub from_password: Option<Vec<u8>>,
    /// `--cluster-from-askpass`
    pub from_askpass: bool,
    /// `--cluster-dry-run`
    pub dry_run: bool,
}

impl Default for ClusterOptions {
    fn default() -> ClusterOptions {
        ClusterOptions {
            command: Vec::new(),
            replicas: 0,
            yes: false,
            from: None,
            to: None,
            slots: None,
            timeout_ms: 60_000,
            pipeline: 10,
            threshold: 2.0,
            weights: Vec::new(),
            use_empty_masters: false,
            simulate: false,
            replace: false,
            copy: false,
            search_multiple_owners: false,
            fix_with_unreachable_masters: false,
            only_masters: false,
            only_replicas: false,
            replica: false,
            master_id: None,
            from_user: None,
            from_password: None,
            from_askpass: false,
            dry_run: false,
        }
    }
}

impl ClusterOptions {
    /// Takes the option `name` with its values from `args`. `Ok(false)` if it is none of these, or
    /// its value is missing; the error is what to print.
    pub fn take(&mut self, name: &str, args: &mut IntoIter<OsString>) -> Result<bool, String> {
        Ok(self.flag(name) || self.with_values(name, args) || self.with_value(name, args)?)
    }

    fn flag(&mut self, name: &str) -> bool {
        let flag = match name {
            "--cluster-yes" => &mut self.yes,
            "--cluster-use-empty-masters" => &mut self.use_empty_masters,
            "--cluster-simulate" => &mut self.simulate,
            "--cluster-replace" => &mut self.replace,
            "--cluster-copy" => &mut self.copy,
            "--cluster-search-multiple-owners" => &mut self.search_multiple_owners,
            "--cluster-fix-with-unreachable-masters" => &mut self.fix_with_unreachable_masters,
            "--cluster-only-masters" => &mut self.only_masters,
            "--cluster-only-replicas" => &mut self.only_replicas,
            "--cluster-slave" => &mut self.replica,
            "--cluster-from-askpass" => &mut self.from_askpass,
            "--cluster-dry-run" => &mut self.dry_run,
            _ => return false,
        };
        *flag = true;
        true
    }

    /// Options that take all words up to the next option.
    fn with_values(&mut self, name: &str, args: &mut IntoIter<OsString>) -> bool {
        if !matches!(name, "--cluster" | "--cluster-weight") {
            return false;
        }
        let is_option = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
        let mut words = Vec::new();
        while args.as_slice().first().is_some_and(|word| !is_option(word)) {
            words.extend(args.next());
        }
        if words.is_empty() {
            return false;
        }
        if name == "--cluster" {
            self.command = words.into_iter().map(OsString::into_vec).collect();
            return true;
        }
        for word in words {
            let word = word.to_string_lossy().into_owned();
            // A name without a weight has no effect, as in redis-cli.
            if let Some((node, weight)) = word.split_once('=') {
                self.weights.push((node.to_owned(), weight.parse().unwrap_or(0.0)));
            }
        }
        true
    }

    fn with_value(&mut self, name: &str, args: &mut IntoIter<OsString>) -> Result<bool, String> {
        let Some(value) = args.as_slice().first() else { return Ok(false) };
        let text = value.to_string_lossy().into_owned();
        let number = || text.trim().parse::<i64>().unwrap_or(0);
        match name {
            "--cluster-replicas" => self.replicas = number().clamp(0, 16384) as usize,
            "--cluster-from" => self.from = Some(text),
            "--cluster-to" => self.to = Some(text),
            "--cluster-slots" => self.slots = Some(number()),
            "--cluster-timeout" => self.timeout_ms = number().max(1).unsigned_abs(),
            "--cluster-pipeline" => self.pipeline = number().clamp(1, 100_000) as usize,
            "--cluster-threshold" => self.threshold = text.parse().unwrap_or(0.0),
            "--cluster-master-id" => self.master_id = Some(text),
            "--cluster-from-user" => self.from_user = Some(value.clone().into_vec()),
            "--cluster-from-pass" => self.from_password = Some(value.clone().into_vec()),
            _ => return Ok(false),
        }
        args.next();
        Ok(true)
    }
}

/// Where a cluster's node is: one word `host:port`, or host and port as two words.
pub fn address(words: &[Vec<u8>]) -> Option<(String, u16)> {
    let word = |index: usize| words.get(index).and_then(|word| std::str::from_utf8(word).ok());
    match words.len() {
        0 => None,
        1 => host_and_port(word(0)?),
        _ => Some((word(0)?.to_owned(), word(1)?.parse().ok().filter(|port| *port > 0)?)),
    }
}

/// `host:port`; a bus port behind an `@` is of no interest here.
pub fn host_and_port(text: &str) -> Option<(String, u16)> {
    let text = text.split('@').next().filter(|_| !topology::args::may_hold_password(text))?;
    text.parse().ok().map(|topology::Address { host, port }| (host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &[&str]) -> Result<ClusterOptions, String> {
        let mut options = ClusterOptions::default();
        let mut args = line.iter().map(OsString::from).collect::<Vec<_>>().into_iter();
        while let Some(name) = args.next() {
            let name = name.into_string().unwrap();
            if !options.take(&name, &mut args)? {
                return Err(name);
            }
        }
        Ok(options)
    }

    #[test]
    fn commands_and_weights_go_on_to_the_next_option() {
        let options = parse(&[
            "--cluster",
            "rebalance",
            "h:1",
            "--cluster-weight",
            "a=2",
            "b",
            "c=0.5",
            "--cluster-simulate",
            "--cluster-threshold",
            "5",
        ])
        .unwrap();
        assert_eq!(options.command, [&b"rebalance"[..], b"h:1"]);
        assert_eq!(options.weights, [("a".to_owned(), 2.0), ("c".to_owned(), 0.5)]);
        assert!(options.simulate && options.threshold == 5.0);
    }

    #[test]
    fn mistakes() {
        for line in
            [&["--cluster"][..], &["--cluster", "--x"], &["--cluster-slots"], &["--cluster-x", "1"]]
        {
            assert_eq!(parse(line).unwrap_err(), line[0]);
        }
    }

    #[test]
    fn addresses() {
        let words = |line: &str| -> Vec<Vec<u8>> { line.split(' ').map(|w| w.into()).collect() };
        assert_eq!(address(&words("h:7000")), Some(("h".into(), 7000)));
        assert_eq!(address(&words("h 7000")), Some(("h".into(), 7000)));
        assert_eq!(address(&words("[::1]:7000@17000")), Some(("::1".into(), 7000)));
        for wrong in ["h", "h:", ":1", "a:b:c", "h x", "h:70000", "h:0"] {
            assert_eq!(address(&words(wrong)), None, "{wrong}");
        }
    }
}
