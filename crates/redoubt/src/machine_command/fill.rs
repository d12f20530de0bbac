//! `--from FILE` with shards. Once those are formed, the machine that has the file restores it into them, which gives each database
//! its layout. The client ports open only afterwards. A restore adds only missing keys, so it can be repeated.

use group::wire::login_name;
use machine::origin::Source;
use machine::{Options, Service};
use runtime::{Handle, log};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// Starts a thread for that, if the options call for one.
pub fn spawn(options: &Options, service: &Handle<Service>) -> Result<(), String> {
    let (Some(Source::File(path)), Some(_)) = (options.from.clone(), &options.sharding) else {
        return Ok(());
    };
    let (options, own) = (options.clone(), service.clone());
    service.instance().within(|| runtime::spawn("fill", move || run(&options, &path, own.role())))
}

fn run(options: &Options, path: &Path, service: &Service) {
    while !runtime::has_ended() {
        std::thread::sleep(POLL);
        let card = service.card();
        let Some(roster) = &card.roster else { continue };
        if roster.file_holder() != Some(card.me.id) {
            return;
        }
        if roster.sharding.as_ref().is_some_and(|it| it.goal.is_reached) {
            log::notice("Writing the file of --from into the shards");
            match restore(options, path) {
                Ok(()) => return service.note_filled(),
                Err(why) => log::warning(&format!(
                    "Cannot load the file of --from, and tries again: {}",
                    topology::printable(&why)
                )),
            }
            std::thread::sleep(RETRY);
        }
    }
}

/// It is a process of its own, so that its memory does not count toward `maxmemory`.
fn restore(options: &Options, path: &Path) -> Result<(), String> {
    let saved = machine::file::read(&options.dir())?.ok_or("the machine's file is missing")?;
    let path = machine::source_file(path, options).map_err(|it| it.to_string())?;
    let (program, target) = (cli::up::own_program(), options.local(options.data_port));
    let mut command = Command::new(&program);
    command.args([cli::up::CHILD_SUBCOMMAND, &std::process::id().to_string()]).arg(&program);
    command.args(["backup", "restore"]).arg(path).args(["--yes", "--to", &target.to_string()]);
    command.args(options.config.drop_module_data.then_some("--drop-module-data"));
    command.args(["--user", &login_name(saved.id)]).args(saved.local.tls_args);
    command
        .env("REDISCLI_AUTH", saved.secret)
        .env_remove("REDOUBT_PASSWORD")
        .env_remove("NOTIFY_SOCKET");
    let output = command.stdin(Stdio::null()).output().map_err(|error| error.to_string())?;
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .for_each(|line| log::notice(&topology::printable(line)));
    let why = || format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    output.status.success().then_some(()).ok_or_else(why)
}
