//! Warnings about the variables of `redoubt node`. None stops the start, because released versions start with all of them.

use super::table::{Becomes, all_variables};
use super::values::{redis_name, warning_about};
use super::{is_known, is_service_link};
use machine::options::{is_option, nearest_option, option_of_variable};

/// Prefixes of the variables that this process or a tool beside it reads elsewhere.
const READ_ELSEWHERE: [&str; 6] = [
    "REDOUBT_RUN_AS",
    "REDOUBT_BIND_EXIT_STATUS",
    "REDOUBT_NEW_PASSWORD",
    "REDOUBT_ROUTER_",
    "REDOUBT_CONSOLE_",
    "REDOUBT_UP_",
];

/// One line for each variable that is ignored or looks mistyped. No line shows a value.
pub fn warnings(variables: &[(String, String)]) -> Vec<String> {
    let warning = |(name, value): &(String, String)| {
        if value.is_empty()
            || is_service_link(name, value)
            || READ_ELSEWHERE.iter().any(|prefix| name.starts_with(prefix))
            || name == "ALLOW_EMPTY_PASSWORD"
        {
            return None;
        }
        let remedy = match option_of_variable(name) {
            Some(option) if is_option(&option) => return warning_about(name, value),
            Some(option) => {
                nearest_option(&option).map(|it| format!("Did you mean {}?", variable(it)))
            }
            // Others, such as REDIS_URL, are an application's.
            None if !is_known(name) => return None,
            None => match replacement(&redis_name(name)).map(variable) {
                Some(ours) if variables.contains(&(ours.clone(), value.clone())) => return None,
                ours => ours.map(|ours| format!("Set {ours} instead.")),
            },
        };
        let remedy = remedy.unwrap_or("Remove it; `redoubt node --help` lists the options.".into());
        Some(format!("The variable {} is ignored. {remedy}", topology::printable(name)))
    };
    variables.iter().filter_map(warning).collect()
}

fn variable(option: &str) -> String {
    format!("REDOUBT_{}", option.to_ascii_uppercase().replace('-', "_"))
}

/// The option that does what a variable of other images does.
fn replacement(name: &str) -> Option<&'static str> {
    Some(match name {
        "REDIS_PASSWORD" | "REDIS_REQUIREPASS" => "password",
        "REDIS_PASSWORD_FILE" => "password-file",
        "REDIS_SENTINEL_PASSWORD" => "sentinel-password",
        "REDIS_SENTINEL_PORT_NUMBER" => "sentinel-port",
        "REDIS_MASTER_SET" => "name",
        "REDIS_REPLICA_IP" => "announce",
        "REDIS_REPLICA_PORT" => "data-port",
        "REDIS_TLS_ENABLED" | "REDIS_TLS_CERT_FILE" => "tls-cert-file",
        "REDIS_TLS_KEY_FILE" => "tls-key-file",
        "REDIS_TLS_CA_FILE" => "tls-ca-cert-file",
        _ => match all_variables().find(|row| row.name == name)?.becomes {
            Becomes::Data(it) | Becomes::Both(it) | Becomes::OfMaster(it) if is_option(it) => it,
            _ => return None,
        },
    })
}
