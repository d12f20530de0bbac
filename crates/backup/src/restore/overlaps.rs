//! Keeps a restored password from outliving the overlap that `redoubt group password` gave it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use group::wire::{Request, Rotation};
use topology::{Master, Options, printable};

use crate::report::say;
use crate::settings::Settings;
use crate::{machine, time};

/// An overlap that ends sooner might end before its user is written.
const MARGIN: Duration = Duration::from_secs(10);

/// Returns the settings without the old passwords, except those that the target will remove in time.
pub fn limit(
    settings: &Settings,
    archived: &[Rotation],
    target: &Master,
    options: &Options,
) -> Settings {
    let roster = machine::ask(target, options, &Request::Status).ok();
    let known =
        Vec::from_iter(archived.iter().chain(roster.iter().flat_map(|it| it.rotations.all())));
    let mut settings = settings.clone();
    for (name, rules) in &mut settings.users {
        let words = Vec::from_iter(rules.split(|byte| *byte == b' '));
        let hash_in =
            |word: &[u8]| Some(String::from_utf8_lossy(word.strip_prefix(b"#")?).into_owned());
        let hashes = Vec::from_iter(words.iter().filter_map(|word| hash_in(word)));
        let changes = || known.iter().filter(|it| it.user.as_bytes() == name);
        let user = printable(&String::from_utf8_lossy(name));
        let Some(rotation) = changes().rfind(|it| it.expired(&hashes).next().is_some()) else {
            if changes().any(|it| it.old.iter().any(|old| hashes.contains(old))) {
                say!("Warning: '{user}' gets back a password that was replaced after this point.");
            }
            continue;
        };
        let until = time::show(rotation.until as i64);
        match schedule(rotation, target, options) {
            Ok(()) => say!("The old password of '{user}' stays valid until {until}."),
            Err(error) => {
                say!("The old password of '{user}' is left out: {error:#}.");
                let is_kept = |word: &&[u8]| {
                    hash_in(word).is_none_or(|hash| rotation.expired(&hashes).all(|it| *it != hash))
                };
                *rules = Vec::from_iter(words.into_iter().filter(is_kept)).join(&b' ');
            }
        }
    }
    settings
}

fn schedule(rotation: &Rotation, target: &Master, options: &Options) -> Result<()> {
    ensure!(
        !rotation.is_done && rotation.until as i64 > time::now() + MARGIN.as_millis() as i64,
        "its overlap is over, or ends within {} s",
        MARGIN.as_secs()
    );
    let ask = |request| {
        machine::ask(target, options, &request)
            .map_err(|error| error.context("the target cannot end its overlap"))
    };
    let begun = Instant::now();
    loop {
        let roster = ask(Request::Status)?;
        if roster
            .rotations
            .pending()
            .any(|it| *it == Rotation { serial: it.serial, ..rotation.clone() })
        {
            return Ok(());
        }
        ensure!(begun.elapsed() < MARGIN / 2, "the target does not save its overlap");
        let serial = roster.rotation.map_or(0, |it| it.serial).saturating_add(1);
        ask(Request::Rotate(Rotation { serial, ..rotation.clone() }))?;
        std::thread::sleep(Duration::from_millis(100));
    }
}
