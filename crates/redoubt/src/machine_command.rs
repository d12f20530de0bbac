//! `redoubt node`: the process around the crate `machine`, and its backup.

mod fill;

use crate::container::{env, privileges};
use group::wire::Saved;
use machine::{EXIT_BAD_INPUT, Options, Service};
use runtime::{Handle, log};
use rustix::{fs::Mode, process::umask};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The pause before a backup process that has ended is started again. It doubles up to the second value.
const RESTART: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(60)];
/// How long that process gets for its last commit: half of the time that `docker stop` gives the machine.
const LAST_COMMIT: Duration = Duration::from_secs(5);

/// How long an address of `bind` may take to appear, as at a boot with DHCP or a VPN.
const BIND_WAIT: Duration = Duration::from_secs(120);

/// Reads a file that an option names.
pub fn read(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| os::sys::reason(&error))
}

/// The options of these arguments and this process's variables.
pub fn options(args: Vec<OsString>) -> Result<Options, String> {
    let args = args.into_iter().map(OsString::into_string).collect::<Result<Vec<_>, _>>();
    let args = args.map_err(|_| "An argument is not UTF-8.")?;
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        match (name.to_string_lossy().into_owned(), value.into_string()) {
            (name, Ok(value)) => variables.push((name, value)),
            (name, Err(_)) if name.starts_with("REDOUBT_") => {
                return Err(format!("{name} is not UTF-8."));
            }
            _ => {}
        }
    }
    let warnings = env::machine::warnings(&variables);
    let mut options = Options::parse(&args, &variables, &read)
        .map_err(|why| machine::options::refusal(&[why], &warnings))?;
    options.warnings.extend(warnings);
    if options.backup_to.is_some() {
        backup::check_follow(&options.backup_args)
            .map_err(|why| format!("The backup's options are wrong: {why}"))?;
    }
    Ok(options)
}

/// The same, once this machine has every address of `bind`. An error comes with its exit status.
fn wait_for_addresses(args: &[OsString]) -> Result<Options, (String, u8)> {
    let bad_input = |why| (why, EXIT_BAD_INPUT);
    let (begun, mut options) = (Instant::now(), options(args.to_vec()).map_err(bad_input)?);
    if let Err(why) = options.resolve_bind() {
        eprintln!("redoubt node: {why} Waiting up to {} s for it.", BIND_WAIT.as_secs());
    }
    while let Err(why) = options.resolve_bind() {
        if begun.elapsed() > BIND_WAIT {
            let status =
                std::env::var("REDOUBT_BIND_EXIT_STATUS").ok().and_then(|it| it.parse().ok());
            return Err((why, status.unwrap_or(EXIT_BAD_INPUT)));
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    options.check().map(|()| options).map_err(bad_input)
}

/// Runs the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let fail = |why: String, code: u8| {
        log::flush();
        eprintln!("redoubt node: {why}");
        ExitCode::from(code)
    };
    // Tables of names are made from here on; all must hash alike.
    structures::hash::set_seed(server::data::random_seed());
    let mut options = match wait_for_addresses(&args) {
        Ok(options) => options,
        Err((why, status)) => return fail(why, status),
    };
    options.doctor = Some(cli::diagnose);
    options.holds_backup = Some(backup::holds_backup);
    if let Ok(user) = std::env::var("REDOUBT_RUN_AS")
        && let Err(why) = privileges::drop_to(&user, &options.dir(), &options.config)
    {
        return fail(why, EXIT_BAD_INPUT);
    }
    let given_umask = umask(Mode::RWXG | Mode::RWXO);
    crate::program::begin_serving();
    let ((stop, stopped), mut backup) = (channel::<()>(), None);
    let mut started = None;
    let result = runtime::process::run(|| {
        let service = machine::start(options.clone())?;
        service.instance().within(|| options.warnings.iter().for_each(|line| log::warning(line)));
        fill::spawn(&options, &service)?;
        if options.backup_to.is_some() {
            let (options, service) = (options.clone(), service.clone());
            backup = Some(std::thread::spawn(move || {
                keep_backup(&options, &service, given_umask, &stopped)
            }));
        }
        started = Some(service.clone());
        Ok::<_, String>(service)
    });
    drop(stop);
    backup.into_iter().for_each(|thread| _ = thread.join());
    match (result, started.and_then(|service| service.role().failure())) {
        (Err(why), _) => fail(why, 1),
        // Without a log file, the reason is already the last line of the output.
        (Ok(code), Some(why)) if !options.config.logfile.is_empty() => fail(why, code),
        (Ok(code), _) => ExitCode::from(code),
    }
}

/// Runs `redoubt backup`. The follower of a machine reads its login from the directory, where the machine renews it.
pub fn backup_main(args: Vec<OsString>) -> ExitCode {
    let open_log = || {
        log::write_in_background().unwrap_or_else(|why| log::warning(&why));
        log::raw as fn(&[u8])
    };
    let login = |dir: &std::path::Path| {
        let saved = Saved::parse(&std::fs::read(dir.join(machine::file::NAME)).ok()?).ok()?;
        static HAIRPIN: std::sync::Once = std::sync::Once::new();
        if let Some(me) = saved.roster.as_ref()?.machines.get(&saved.id) {
            HAIRPIN.call_once(|| {
                _ = machine::hairpin::watch(&me.host, [me.port, me.data_port], &saved.local)
            });
        }
        // The servers of a group that is moving in know only the login with which the follower was started.
        (!saved.roster.as_ref()?.has_guests).then(|| machine::file::login(&saved))
    };
    backup::main(args, open_log, login, |link, admin, hashes| {
        machine::settings_to_copy(link, admin, hashes)
            .map(|it| (it.users, it.directives, it.warnings))
    })
}

/// The follower's default buffer: a sixth of the memory that `maxmemory` leaves, since the server's own buffers need it too.
fn backup_buffer_mib(limit: u64, maxmemory: u64) -> u64 {
    let spare = match (limit, maxmemory) {
        (0, _) => u64::MAX,
        (_, 0) => limit / 4,
        _ => limit.saturating_sub(maxmemory),
    };
    ((spare / 6) >> 20).clamp(4, 256)
}

/// Keeps `redoubt backup follow` running until `stopped` closes. It is a process of its own, so that its buffers do not count
/// toward `maxmemory`. Every machine of the active site runs one, and the archive lets one of them write.
fn keep_backup(options: &Options, service: &Handle<Service>, mask: Mode, stopped: &Receiver<()>) {
    service.instance().enter();
    let (mut child, mut due, mut pause) = (None::<Child>, Instant::now(), RESTART[0]);
    let mut last_local = None;
    while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
        if let Some(mut ended) = child.take_if(|child| !matches!(child.try_wait(), Ok(None))) {
            let status =
                ended.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
            pause = if due.elapsed() > RESTART[1] { RESTART[0] } else { pause };
            log::warning(&format!(
                "The backup has ended ({status}), and starts again in {} s.",
                pause.as_secs()
            ));
            (due, pause) = (Instant::now() + pause, (2 * pause).min(RESTART[1]));
        }
        let is_wanted = service.role().wants_follower(child.is_some());
        // The arguments for TLS change once every machine has it.
        let local = service.role().access().map(|(local, _)| local);
        let has_moved = std::mem::replace(&mut last_local, local) != last_local;
        child.take_if(|_| !is_wanted || has_moved).into_iter().for_each(stop_backup);
        if child.is_none() && Instant::now() >= due && is_wanted {
            child = start_backup(options, service, mask).unwrap_or_else(|error| {
                log::warning(&format!("Cannot start the backup: {error}"));
                due = Instant::now() + RESTART[1];
                None
            });
        }
    }
    child.into_iter().for_each(stop_backup);
}

fn stop_backup(mut child: Child) {
    let pid = rustix::process::Pid::from_child(&child);
    let (_, begun) =
        (rustix::process::kill_process(pid, rustix::process::Signal::TERM), Instant::now());
    while matches!(child.try_wait(), Ok(None)) && begun.elapsed() < LAST_COMMIT {
        std::thread::sleep(Duration::from_millis(10));
    }
    // The signal itself ends a process that has only just started.
    if !matches!(child.try_wait(), Ok(Some(status)) if status.code().unwrap_or(0) == 0) {
        log::warning(
            "The backup could not finish its last write to the archive. `redoubt backup list` shows the newest point.",
        );
    }
    // No wait follows, because a process that writes to a hung file system cannot end.
    _ = child.kill();
}

/// The follower gets the umask that the machine was given, because other machines and users share its archive.
fn start_backup(
    options: &Options,
    service: &Handle<Service>,
    mask: Mode,
) -> io::Result<Option<Child>> {
    let Some((local, login)) = service.role().access() else { return Ok(None) };
    let (output, input) = io::pipe()?;
    let mut command = Command::new(cli::up::own_program());
    // Started this way, it ends with this thread.
    command
        .args([cli::up::CHILD_SUBCOMMAND, &std::process::id().to_string()])
        .arg(cli::up::own_program());
    command.args([
        "backup",
        "follow",
        &stdx::show_host_port(&local.host, local.port),
        "--master",
        &options.name,
    ]);
    let user = login.as_ref().and_then(|login| login.user.clone());
    command.args(user.map(|user| format!("--user={user}"))).args(&options.backup_args);
    command.arg("--machine-dir").arg(options.dir());
    if let Some(node) = service.role().node()
        && !options.backup_args.iter().any(|arg| arg.starts_with("--buffer="))
    {
        let budget = node.base.settings().memory;
        command.arg(format!("--buffer={}", backup_buffer_mib(budget.hard, budget.data)));
    }
    command.args(local.tls_args).env_remove("REDOUBT_PASSWORD").env_remove("NOTIFY_SOCKET");
    command.envs(login.map(|login| ("REDISCLI_AUTH", OsString::from_vec(login.password))));
    let restore_umask = move || {
        umask(mask);
        Ok(())
    };
    // SAFETY: between fork and exec the closure makes one system call, which is async-signal-safe, and touches no memory.
    unsafe { command.pre_exec(restore_umask) };
    let child = command.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input).spawn()?;
    let relay = move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            let is_time =
                |word: &str| word.starts_with(|c: char| c.is_ascii_digit()) && word.contains(':');
            let text =
                line.split_once(' ').filter(|(first, _)| is_time(first)).map_or(&*line, |it| it.1);
            log::notice(&format!("Backup: {text}"));
        }
    };
    runtime::spawn("backup-log", relay).map_err(io::Error::other)?;
    Ok(Some(child))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_followers_buffer_fits_beside_the_data() {
        let buffer = |(limit, data): (u64, u64)| super::backup_buffer_mib(limit << 20, data << 20);
        assert_eq!(
            [(512, 384), (512, 0), (64, 60), (16_384, 12_288), (0, 0)].map(buffer),
            [21, 21, 4, 256, 256]
        );
    }
}
