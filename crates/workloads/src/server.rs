//! Server programs as child processes: which one, started where, ready when, ended always.
//!
//! Knows nothing about what is asked of a server. Every process started here dies with its handle.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::paths;
use crate::wire::Client;

/// A program that takes redis-server's arguments, for example `redis-server` or `target/release/redoubt server`.
#[derive(Clone, Debug)]
pub struct Program {
    /// What reports call it.
    pub name: String,
    words: Vec<String>,
}

impl Program {
    /// One of the newer servers by its name; anything else is taken for a command line.
    pub fn named(line: &str) -> Result<Program> {
        match crate::newer::program(line)? {
            Some(path) => Ok(Program::at(line, &path)),
            None => Program::parse(line),
        }
    }

    /// A program by its command line: words separated by blanks.
    pub fn parse(line: &str) -> Result<Program> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let first = words.first().context("an empty program")?;
        let stem = Path::new(first).file_name().map(|name| name.to_string_lossy().into_owned());
        Ok(Program { name: stem.unwrap_or_else(|| first.clone()), words })
    }

    /// The program in this file.
    pub fn at(name: &str, path: &Path) -> Program {
        Program { name: name.into(), words: vec![path.to_string_lossy().into_owned()] }
    }

    /// `redoubt node` from this binary.
    pub fn machine(binary: &Path) -> Program {
        let mut program = Program::at("redoubt node", binary);
        program.words.push("node".into());
        program
    }

    /// The same program, started by one that takes its command line after these words.
    pub fn under(mut self, words: &[&str]) -> Program {
        self.words.splice(..0, words.iter().map(|word| word.to_string()));
        self
    }

    /// The same program as a sentinel with this configuration file.
    pub fn sentinel(&self, file: &Path) -> Program {
        let mut program = self.clone();
        program.words.extend([file.display().to_string(), "--sentinel".into()]);
        program
    }

    /// Debian's redis-server.
    pub fn redis() -> Result<Program> {
        Program::parse("redis-server")
    }

    /// The product: `$REDOUBT_BIN server`, or the release build.
    pub fn redoubt() -> Result<Program> {
        let binary = paths::redoubt_binary();
        if !binary.exists() {
            bail!("{} does not exist: build it, or set REDOUBT_BIN", binary.display());
        }
        Ok(Program {
            name: "redoubt".into(),
            words: vec![binary.to_string_lossy().into_owned(), "server".into()],
        })
    }

    /// Its version line, as `--version` prints it.
    pub fn version(&self) -> Result<String> {
        let output = Command::new(&self.words[0]).args(&self.words[1..]).arg("--version").output();
        let output = output.with_context(|| format!("cannot run {:?}", self.words))?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

/// A running server in a folder of its own; killed and cleaned up when dropped.
pub struct Server {
    /// What reports call it.
    pub name: String,
    /// The TCP port on 127.0.0.1.
    pub port: u16,
    child: Child,
    dir: PathBuf,
}

impl Server {
    /// Starts `program` on a free port with `directives` (name, value), and waits until it answers PING.
    pub fn start(program: &Program, directives: &[(&str, &str)]) -> Result<Server> {
        let mut server = Server::launch(program, directives)?;
        server.wait_until_ready(Duration::from_secs(30))?;
        Ok(server)
    }

    /// The same without waiting.
    pub fn launch(program: &Program, directives: &[(&str, &str)]) -> Result<Server> {
        let dir = paths::scratch_dir("server")?;
        let port = free_port()?;
        let child = spawn(program, &dir, port, directives)?;
        Ok(Server { name: program.name.clone(), port, child, dir })
    }

    /// Kills it unless it has ended, and starts `program` with the same port and folder. Does not wait for it.
    pub fn restart(&mut self, program: &Program, directives: &[(&str, &str)]) -> Result<()> {
        self.kill();
        self.child = spawn(program, &self.dir, self.port, directives)?;
        Ok(())
    }

    /// SIGKILL, and waits for its end.
    pub fn kill(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// The folder of its files, and of its `log`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn wait_until_ready(&mut self, limit: Duration) -> Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} ended at start ({status}):\n{}", self.name, self.log_tail());
            }
            let answer = Client::connect(self.port, Duration::from_secs(1))
                .and_then(|mut client| client.call(&["PING"]));
            if answer.is_ok_and(|reply| reply.bytes() == Some(b"PONG")) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{} is not ready after {limit:?}:\n{}", self.name, self.log_tail());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// A new connection with a time-out of a minute.
    pub fn client(&self) -> Result<Client> {
        Client::connect(self.port, Duration::from_secs(60))
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// True while the process runs.
    pub fn alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The last lines that it wrote.
    pub fn log_tail(&self) -> String {
        let text = std::fs::read(self.dir.join("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// CPU time used so far, (user, system) in seconds, all threads.
    pub fn cpu_seconds(&self) -> Result<(f64, f64)> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid()))?;
        // The name in parentheses may hold blanks: count from behind it.
        let fields: Vec<&str> =
            stat.rsplit_once(')').context("stat without a name")?.1.split_whitespace().collect();
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        let user: f64 = fields.get(11).context("stat is short")?.parse()?;
        let system: f64 = fields.get(12).context("stat is short")?.parse()?;
        Ok((user / ticks, system / ticks))
    }

    /// Microseconds that its threads have run, which is finer than [`Server::cpu_seconds`].
    pub fn run_micros(&self) -> Result<f64> {
        run_micros(self.pid())
    }

    /// A size in bytes from the process's status: `VmRSS` is resident memory.
    pub fn memory(&self, field: &str) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()))?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
            .with_context(|| format!("status has no {field}"))?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
        Ok(kib * 1024)
    }
}

/// [`Server::run_micros`] of any child process.
pub fn run_micros(pid: u32) -> Result<f64> {
    let time =
        nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.try_into()?))?.now()?;
    Ok(Duration::from(time).as_secs_f64() * 1e6)
}

/// The same for the present threads whose directory in /proc `is_counted`.
pub fn thread_micros(pid: u32, is_counted: impl Fn(&Path) -> bool) -> Result<f64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?;
    let nanos = threads.filter_map(|thread| {
        let thread = Some(thread.ok()?.path()).filter(|path| is_counted(path))?;
        let text = std::fs::read_to_string(thread.join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<f64>().ok()
    });
    Ok(nanos.reduce(|a, b| a + b).context("this kernel has no schedstat")? / 1e3)
}

impl Drop for Server {
    fn drop(&mut self) {
        // An instrumented server writes its profile only at a normal exit, which closes the connection.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some()
            && self.alive()
            && let Ok(mut client) = self.client()
            && client.call(&["SHUTDOWN", "NOSAVE", "NOW", "FORCE"]).is_err()
        {
            let _ = self.child.wait();
        }
        self.kill();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn spawn(program: &Program, dir: &Path, port: u16, directives: &[(&str, &str)]) -> Result<Child> {
    let log = File::options().create(true).append(true).open(dir.join("log"))?;
    let mut command = Command::new(&program.words[0]);
    command.args(&program.words[1..]);
    let port = port.to_string();
    for (name, value) in
        [("port", &*port), ("bind", "127.0.0.1"), ("save", "")].iter().chain(directives)
    {
        command.arg(format!("--{name}")).arg(value);
    }
    command
        .current_dir(dir)
        .env_remove("REDOUBT_PASSWORD")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("cannot start {:?}", program.words))
}

/// A TCP port on 127.0.0.1 that nobody listens on, below the range that outgoing connections use.
pub fn free_port() -> Result<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Start at a place that follows from the process id, so that two runs at once rarely meet.
    for _ in 0..2000 {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let at = 20_000 + (std::process::id().wrapping_mul(97) + step) % 10_000;
        let port = u16::try_from(at)?;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("no free port between 20000 and 30000")
}
