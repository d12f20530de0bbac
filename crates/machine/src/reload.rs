//! SIGHUP on a machine: its roles take new certificates only if the other machines will accept them.

use group::verdict::reload_objection;
use group::wire::{Card, Trust, Vitals};
use runtime::tls::{Disk, report_reload};
use tls::ServerOptions;

/// The digits of a hash that tell public keys apart.
const DIGITS: usize = 16;

fn read(options: &ServerOptions) -> Result<Trust, String> {
    let trust = Disk::default()
        .settings(options)
        .map_err(|why| format!("{}.", why.trim_end_matches('.')))?
        .trust;
    let trust = trust.map_err(|why| {
        format!("The new certificate fails the check that other machines make: {why}.")
    })?;
    let hashes = |keys: &Vec<Vec<u8>>| {
        keys.iter().map(|key| crate::hash(key)[..DIGITS].to_owned()).collect()
    };
    Ok(Trust { roots: hashes(&trust.roots), chains: trust.chains.iter().map(hashes).collect() })
}

/// Fails unless the machine's own CA file accepts its certificate.
pub fn check(options: &ServerOptions) -> Result<(), String> {
    read(options).map(drop)
}

/// See the module's documentation.
pub struct Reload {
    options: ServerOptions,
    trust: Option<Trust>,
    /// The certificates that wait for other machines.
    next: Option<Trust>,
    refusal: Option<String>,
    is_requested: bool,
}

impl Reload {
    /// For a machine that has just loaded these files.
    pub fn new(options: ServerOptions) -> Reload {
        Reload {
            trust: read(&options).ok(),
            options,
            next: None,
            refusal: None,
            is_requested: false,
        }
    }

    /// SIGHUP has come.
    pub fn request(&mut self) {
        self.is_requested = true;
    }

    /// True if the roles should read the files now. `others` are the cards of the machines that answer.
    pub fn step(&mut self, others: &[&Card]) -> bool {
        let objection =
            |new: &Trust| reload_objection(self.trust.as_ref(), new, others.iter().copied());
        let may_pass = self.next.as_ref().is_some_and(|next| objection(next).is_none());
        if !std::mem::take(&mut self.is_requested) && !may_pass {
            return false;
        }
        let new = read(&self.options);
        self.refusal = new.as_ref().map_or_else(|why| Some(why.clone()), objection);
        match &self.refusal {
            Some(why) => {
                report_reload(Err(why.clone()));
                self.next = new.ok();
            }
            None => (self.trust, self.next) = (new.ok(), None),
        }
        self.refusal.is_none()
    }

    pub fn describe(&self, vitals: &mut Vitals) {
        (vitals.trust, vitals.next_trust, vitals.refused_reload) =
            (self.trust.clone(), self.next.clone(), self.refusal.clone());
    }
}
