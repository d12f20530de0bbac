//! Collects the options from the file, the variables and the flags.

use super::{OWN, Read, line};
use config::{Directive, LoadError};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use textfile::TimeUnit;
use topology::printable;

/// Options whose value may come from a file that `NAME-file` names.
const SECRETS: [&str; 2] = ["password", "sentinel-password"];

#[derive(Default)]
pub struct Sources {
    /// The options of [`OWN`], each with where it was given and its value.
    own: BTreeMap<&'static str, (String, String)>,
    /// The others, as configuration lines. Those of the file keep their numbers.
    pub directives: Vec<u8>,
    /// Where each of these lines was given.
    origins: Vec<String>,
    /// What is wrong so far. Reading goes on, so that one message lists it all.
    pub problems: RefCell<Vec<String>>,
    pub warnings: Vec<String>,
}

fn own_name(name: &str) -> Option<&'static str> {
    OWN.iter().copied().find(|own| *own == name)
}

fn secret_in_file(name: &str) -> Option<&'static str> {
    SECRETS.into_iter().find(|secret| name.strip_suffix("-file") == Some(secret))
}

fn is_own(name: &str) -> bool {
    own_name(name).or(secret_in_file(name)).is_some()
}

/// Whether this names an option of the mode or a directive.
pub fn is_option(name: &str) -> bool {
    is_own(name) || Directive::find(name.as_bytes()).is_some()
}

/// The option that a wrong name probably means.
pub fn nearest_option(name: &str) -> Option<&'static str> {
    nearest_own(name).or(config::nearest_name(name.as_bytes())).filter(|it| *it != name)
}

fn nearest_own(name: &str) -> Option<&'static str> {
    config::nearest_of(name.as_bytes(), OWN.iter().copied().chain(["password-file"]))
}

/// `data-port` for `REDOUBT_DATA_PORT`.
pub fn option_of_variable(variable: &str) -> Option<String> {
    Some(variable.strip_prefix("REDOUBT_")?.to_ascii_lowercase().replace('_', "-"))
}

impl Sources {
    pub fn collect(
        args: &[String],
        variables: &[(String, String)],
        read: Read,
    ) -> Result<Sources, String> {
        let mut sources = Sources::default();
        let mut args = args.iter().peekable();
        if let Some(path) = args.next_if(|arg| !arg.starts_with('-')) {
            sources.add_file(path, read)?;
        }
        for (variable, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            sources.add_variable(variable, value, read)?;
        }
        while let Some(arg) = args.next() {
            let Some(flag) = arg.strip_prefix("--") else {
                return Err(
                    "Options begin with --, and only the first argument may be a file.".into()
                );
            };
            let (name, first) =
                flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            let mut values = Vec::from_iter(first.map(String::from));
            // A password may look like a flag.
            values.extend(args.next_if(|_| first.is_none() && SECRETS.contains(&name)).cloned());
            values
                .extend(std::iter::from_fn(|| args.next_if(|arg| !arg.starts_with("--")).cloned()));
            if values.is_empty() && ["open-sentinel", "adopt"].contains(&name) {
                values.push("yes".into());
            }
            let name = printable(&name.to_ascii_lowercase());
            if !is_option(&name) && !["user", "include", "loadmodule"].contains(&&*name) {
                let hint = nearest_option(&name)
                    .map_or("`redoubt node --help` lists them.".into(), |it| {
                        format!("Did you mean --{it}?")
                    });
                return Err(format!(
                    "There is no option --{}. {hint}",
                    name.split(' ').next().unwrap_or_default()
                ));
            }
            sources.add(&format!("--{name}"), &name, &values, read)?;
        }
        Ok(sources)
    }

    fn add_file(&mut self, path: &str, read: Read) -> Result<(), String> {
        let shown = printable(path);
        let text = read(path).map_err(|why| format!("Cannot read {shown}: {why}."))?;
        let text = config::normalize(&text, &mut self.warnings)
            .map_err(|error| format!("{shown}: {error}"))?;
        for (text, number) in text.split(|byte| *byte == b'\n').zip(1..) {
            let origin = format!("{shown}, line {number}");
            let first = text.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
            let name = String::from_utf8_lossy(first).to_ascii_lowercase();
            let directive = if is_own(&name) { &[] } else { text };
            self.directives.extend(directive.iter().chain(b"\n"));
            self.origins.push(origin.clone());
            if is_own(&name)
                && let Err(why) = self.add_line(&origin, &name, text, read)
            {
                self.refuse(why);
            }
        }
        Ok(())
    }

    fn add_line(
        &mut self,
        origin: &str,
        name: &str,
        text: &[u8],
        read: Read,
    ) -> Result<(), String> {
        let words = config::split_words(text.trim_ascii());
        let words = words.ok_or_else(|| format!("{origin}: its quotes are unbalanced."))?;
        let words = words.into_iter().enumerate().skip(1);
        let words = words.take_while(|(at, word)| *at == 1 || !word.starts_with(b"#"));
        let values: Result<Vec<String>, _> =
            words.map(|(_, word)| String::from_utf8(word)).collect();
        if let Some(found) =
            textfile::lookalike(text.split(|byte| *byte == b'#').next().unwrap_or(text))
        {
            self.warnings.push(format!("{origin}: {found} is taken as part of the value. Retype it if that is not intended."));
        }
        self.add(origin, name, &values.map_err(|_| format!("{origin}: it is not UTF-8."))?, read)
    }

    fn add_variable(&mut self, variable: &str, value: &str, read: Read) -> Result<(), String> {
        if variable == "ALLOW_EMPTY_PASSWORD"
            && ["yes", "true", "1"].contains(&&*value.to_ascii_lowercase())
        {
            return self.add(variable, "protected-mode", &["no".into()], read);
        }
        let name = option_of_variable(variable).unwrap_or_default();
        // Kubernetes describes each service in variables, and one may be named redoubt.
        if is_option(&name) && !value.starts_with("tcp://") {
            self.add(variable, &name, &[value.into()], read)?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        origin: &str,
        name: &str,
        values: &[String],
        read: Read,
    ) -> Result<(), String> {
        let (name, value) = match (own_name(name), secret_in_file(name), values) {
            (None, None, _) => {
                let takes_words =
                    Directive::find(name.as_bytes()).is_none_or(Directive::takes_words);
                let words = match values {
                    [value] if takes_words && name != "include" && !value.is_empty() => {
                        value.split_whitespace().map(String::from).collect()
                    }
                    _ => values.to_vec(),
                };
                self.directives.extend(line(name, words));
                self.origins.push(origin.into());
                return Ok(());
            }
            (Some(name @ ("peers" | "spread")), _, [_, ..]) => (name, values.join(",")),
            (Some(name), _, [value]) => (name, value.clone()),
            (Some(name), None, _)
                if !SECRETS.contains(&name)
                    && TimeUnit::Micros.convert(&values.join(" ")).is_some() =>
            {
                (name, values.concat())
            }
            (_, Some(name), [path]) => {
                let secret = read_secret(path, read).map_err(|why| format!("{origin}: {why}."))?;
                if secret.trim() != secret {
                    self.warnings.push(format!("{origin}: the line begins or ends with spaces, which count as part of the password."));
                }
                (name, secret)
            }
            _ => return Err(format!("{origin} takes one value.")),
        };
        self.own.insert(name, (origin.into(), value));
        Ok(())
    }

    /// An empty value counts as none.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.own.get(name).map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Notes why the machine cannot start.
    pub fn refuse(&self, why: impl Into<String>) {
        self.problems.borrow_mut().push(why.into());
    }

    /// The value of an option. A wrong one is refused and counts as none.
    pub fn value<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let (origin, value) = self.own.get(name)?;
        parse(value).map_err(|why| self.refuse(format!("{origin}: {why}."))).ok()
    }

    pub fn number<T: FromStr + PartialOrd + Display>(
        &self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Option<T> {
        self.value(name, |value| {
            let number = value.parse().ok().filter(|number| range.contains(number));
            number.ok_or_else(|| {
                format!("expected a number from {} to {}", range.start(), range.end())
            })
        })
    }

    /// A number of `unit`, which may be written as a duration.
    pub fn time(&self, name: &str, unit: TimeUnit, min: u64) -> Option<u64> {
        self.value(name, |value| unit.parse(value, min..=u32::MAX.into()))
    }

    pub fn yes_or_no(&self, name: &str) -> Option<bool> {
        let parse = |value: &str| match &*value.to_ascii_lowercase() {
            "yes" => Ok(true),
            "no" => Ok(false),
            _ => Err("expected yes or no".into()),
        };
        self.value(name, parse)
    }

    /// Says where a wrong directive was given.
    pub fn explain(&self, error: &LoadError) -> String {
        let LoadError::Line { number, line, reason, .. } = error else { return error.to_string() };
        let index = number.saturating_sub(1);
        let given = self.directives.split(|byte| *byte == b'\n').nth(index).unwrap_or_default();
        let name = line.to_str().split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
        let meant = nearest_own(&name)
            .filter(|_| !is_option(&name))
            .map(|it| format!("did you mean '{it}'?"));
        // The line may be one of an included file.
        match self
            .origins
            .get(index)
            .filter(|_| config::redact(given.trim_ascii()) == line.as_bytes())
        {
            Some(origin) => format!(
                "{origin}: {reason}{}",
                error.advice().or(meant).map(|it| format!("; {it}")).unwrap_or_default()
            ),
            None => error.to_string(),
        }
    }
}

/// The one line of a file.
pub fn read_secret(path: &str, read: Read) -> Result<String, String> {
    let bytes = read(path).map_err(|why| format!("cannot read {}: {why}", printable(path)))?;
    topology::args::secret_in(&bytes)
}
