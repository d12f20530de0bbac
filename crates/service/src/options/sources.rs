//! Collects the options from the file, the variables and the flags.

use super::{OWN, Read, line};
use config::{Directive, LoadError};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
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
}

fn own_name(name: &str) -> Option<&'static str> {
    OWN.into_iter().find(|own| *own == name)
}

fn secret_in_file(name: &str) -> Option<&'static str> {
    SECRETS.into_iter().find(|secret| name.strip_suffix("-file") == Some(secret))
}

fn is_own(name: &str) -> bool {
    own_name(name).or(secret_in_file(name)).is_some()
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
            if values.is_empty() && name == "open-sentinel" {
                values.push("yes".into());
            }
            let name = printable(&name.to_ascii_lowercase());
            if !is_own(&name)
                && Directive::find(name.as_bytes()).is_none()
                && !["user", "include"].contains(&&*name)
            {
                let nearest = config::nearest_of(name.as_bytes(), OWN.into_iter())
                    .or(config::nearest_name(name.as_bytes()));
                let hint = nearest.map_or("`redoubt node --help` lists them.".into(), |it| {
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
        let text = config::normalize(&text, &mut Vec::new())
            .map_err(|error| format!("{shown}: {error}"))?;
        for (text, number) in text.split(|byte| *byte == b'\n').zip(1..) {
            let origin = format!("{shown}, line {number}");
            let first = text.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
            let name = String::from_utf8_lossy(first).to_ascii_lowercase();
            if !is_own(&name) {
                self.directives.extend(text.iter().chain(b"\n"));
                self.origins.push(origin);
                continue;
            }
            let words = config::split_words(text.trim_ascii());
            let words = words.ok_or_else(|| format!("{origin}: its quotes are unbalanced."))?;
            let words = words.into_iter().enumerate().skip(1);
            let words = words.take_while(|(at, word)| *at == 1 || !word.starts_with(b"#"));
            let values: Result<Vec<String>, _> =
                words.map(|(_, word)| String::from_utf8(word)).collect();
            self.add(
                &origin,
                &name,
                &values.map_err(|_| format!("{origin}: it is not UTF-8."))?,
                read,
            )?;
        }
        Ok(())
    }

    fn add_variable(&mut self, variable: &str, value: &str, read: Read) -> Result<(), String> {
        if variable == "ALLOW_EMPTY_PASSWORD"
            && ["yes", "true", "1"].contains(&&*value.to_ascii_lowercase())
        {
            return self.add(variable, "protected-mode", &["no".into()], read);
        }
        let name = variable.strip_prefix("REDOUBT_").unwrap_or_default();
        let name = name.to_ascii_lowercase().replace('_', "-");
        // Kubernetes describes each service in variables, and one may be named redoubt.
        if (is_own(&name) || Directive::find(name.as_bytes()).is_some())
            && !value.starts_with("tcp://")
        {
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
            (Some("peers"), _, [_, ..]) => ("peers", values.join(",")),
            (Some(name), _, [value]) => (name, value.clone()),
            (_, Some(name), [path]) => {
                (name, read_secret(path, read).map_err(|why| format!("{origin}: {why}."))?)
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

    pub fn number<T: FromStr + PartialOrd + Display>(
        &self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, String> {
        let Some((origin, value)) = self.own.get(name) else { return Ok(None) };
        let number = value.parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| {
            format!("{origin}: expected a number from {} to {}.", range.start(), range.end())
        })
    }

    pub fn is_yes(&self, name: &str) -> Result<bool, String> {
        let Some((origin, value)) = self.own.get(name) else { return Ok(false) };
        match &*value.to_ascii_lowercase() {
            "yes" => Ok(true),
            "no" => Ok(false),
            _ => Err(format!("{origin}: expected yes or no.")),
        }
    }

    /// Says where a wrong directive was given.
    pub fn explain(&self, error: &LoadError) -> String {
        let LoadError::Line { number, line, reason, .. } = error else { return error.to_string() };
        let index = number.saturating_sub(1);
        let given = self.directives.split(|byte| *byte == b'\n').nth(index).unwrap_or_default();
        // The line may be one of an included file.
        match self
            .origins
            .get(index)
            .filter(|_| config::redact(given.trim_ascii()) == line.as_bytes())
        {
            Some(origin) => format!(
                "{origin}: {reason}{}",
                error.advice().map(|it| format!("; {it}")).unwrap_or_default()
            ),
            None => error.to_string(),
        }
    }
}

/// The one line of a file.
pub fn read_secret(path: &str, read: Read) -> Result<String, String> {
    let bytes = read(path).map_err(|why| format!("cannot read {}: {why}", printable(path)))?;
    let text = textfile::decode(&bytes).map_err(|why| why.to_string())?;
    let text = String::from_utf8(text).map_err(|_| "the file is not UTF-8")?;
    match text.lines().filter(|line| !line.trim().is_empty()).collect::<Vec<_>>()[..] {
        [line] => Ok(line.to_owned()),
        _ => Err("the file must have exactly one line".into()),
    }
}
