//! Calls to the operating system that the safe crates don't cover, and a few that the simulator answers otherwise.

use crate::fs::File;
use crate::net::TcpStream;
#[cfg(feature = "sim")]
use crate::sim::{socket, task};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use socket2::{Domain, Protocol, Socket, Type};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// Opens a file for writes that go past the page cache (`O_DIRECT`).
pub fn open_direct(path: &std::path::Path) -> std::io::Result<File> {
    File::options().write(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Identifies the running kernel, and so is the same in all containers of a host. Simulated hosts have none.
pub fn boot_id() -> Option<String> {
    if_simulated!(None);
    Some(std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// Memory for direct writes. It is one huge page where the kernel has one to give, and so lies in one piece: a disk is
/// then handed one segment, not one for each 4 KiB. A virtual disk took 256 KiB in 95 us instead of 251 (December 2026).
pub struct DiskBuffer(memmap2::MmapMut);

impl DiskBuffer {
    /// Its size, and what its address is a multiple of.
    pub const BYTES: usize = 2 << 20;

    /// It takes no memory before it is written to.
    pub fn new() -> std::io::Result<DiskBuffer> {
        let map = memmap2::MmapMut::map_anon(2 * Self::BYTES)?;
        if_simulated!(Ok(DiskBuffer(map)));
        // Where the advice is not taken, small pages work too, only slower.
        let _ = map.advise(memmap2::Advice::HugePage);
        Ok(DiskBuffer(map))
    }

    /// All of it.
    pub fn bytes(&mut self) -> &mut [u8] {
        let start = self.0.as_ptr().addr().wrapping_neg() % Self::BYTES;
        &mut self.0[start..start + Self::BYTES]
    }
}

/// The page cache need not keep the first so many bytes of a file, which are on disk.
pub fn uncache(file: &File, bytes: u64) {
    if let (Some(file), Some(bytes)) = (file.real(), std::num::NonZeroU64::new(bytes)) {
        // Advice: where it is not taken, the pages stay.
        let _ = rustix::fs::fadvise(file, 0, Some(bytes), rustix::fs::Advice::DontNeed);
    }
}

/// The same file, open for writing, if it is certain that it has no name and that nobody else has it open.
pub fn reopen_if_ours_alone(file: File) -> Option<File> {
    use std::os::fd::AsRawFd;
    // Source: linux `include/uapi/asm-generic/fcntl.h`, `include/uapi/linux/magic.h` (ext4, xfs, btrfs). Others may be shared
    // with readers of whom this kernel knows nothing, or copy a file that is opened for writing (overlayfs).
    const F_SETSIG: libc::c_int = 10;
    const LOCAL: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
    let real = file.real()?;
    rustix::fs::fstatfs(real).ok().filter(|facts| LOCAL.contains(&(facts.f_type as u32)))?;
    rustix::fs::fstat(real).ok().filter(|facts| facts.st_nlink == 0)?;
    let path = format!("/proc/self/fd/{}", real.as_raw_fd());
    let again = std::fs::OpenOptions::new().write(true).open(path).ok()?;
    drop(file);
    let control = |command, value: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take a number.
        unsafe { libc::fcntl(again.as_raw_fd(), command, value) == 0 }
    };
    // Only who alone has a file open gets this lease. SIGIO, which tells that it is broken, would end the process.
    let is_alone = control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK);
    is_alone.then_some(File::Real(again))
}

/// Bytes that are free on the disk of the working directory.
pub fn free_bytes_here() -> std::io::Result<u64> {
    free_bytes_at(".".as_ref())
}

/// The same on the disk of this file or directory.
pub fn free_bytes_at(path: &std::path::Path) -> std::io::Result<u64> {
    if_simulated!(crate::sim::fs::inspect(|disk| Ok(disk.faults.free_bytes.unwrap_or(1 << 60))));
    let facts = rustix::fs::statvfs(&*crate::context::locate(path))?;
    Ok(facts.f_bavail.saturating_mul(facts.f_frsize))
}

/// Whether a directory is on tmpfs or ramfs, where no fsync keeps a file through a power cut.
pub fn is_in_memory(path: &std::path::Path) -> bool {
    if_simulated!(false);
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    let facts = rustix::fs::statfs(&*crate::context::locate(path));
    facts.is_ok_and(|it| [TMPFS, RAMFS].contains(&(it.f_type as u32)))
}

/// Random bytes from the system. It needs no file, so it works while all descriptors are in use.
pub fn fill_random(mut bytes: &mut [u8]) {
    if_simulated!(task::fill_random(bytes));
    while !bytes.is_empty() {
        let flags = rustix::rand::GetRandomFlags::empty();
        let filled = rustix::io::retry_on_intr(|| rustix::rand::getrandom(&mut *bytes, flags));
        // Run ids and passwords must not be guessable: no second best.
        bytes = &mut bytes[filled.expect("the system has random bytes")..];
    }
}

/// Broken-down local time.
#[derive(Clone, Copy, Debug)]
pub struct LocalTime {
    /// Year.
    pub year: i32,
    /// Month, 0 = January.
    pub month: u8,
    /// Day of the month.
    pub day: u8,
    /// Hour.
    pub hour: u8,
    /// Minute.
    pub minute: u8,
    /// Second.
    pub second: u8,
}

/// Local time of Unix seconds.
pub fn local_tm(secs: i64) -> LocalTime {
    let time: libc::time_t = secs;
    // SAFETY: `tm` is plain data; all zeroes is a valid value of it.
    let mut tm: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to live locals; localtime_r writes `tm` only.
    unsafe { libc::localtime_r(&raw const time, &raw mut tm) };
    LocalTime {
        year: tm.tm_year + 1900,
        month: tm.tm_mon as u8,
        day: tm.tm_mday as u8,
        hour: tm.tm_hour as u8,
        minute: tm.tm_min as u8,
        second: tm.tm_sec as u8,
    }
}

/// The system's monotonic clock, microseconds. `Instant` costs twice as much, and this is read
/// after every command.
#[inline]
pub fn monotonic_us() -> u64 {
    if_simulated!(task::monotonic_us());
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live local that clock_gettime fills; this clock always exists.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut now) };
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1000
}

/// Microseconds since boot. Unlike [`monotonic_us`], it keeps counting while the machine is suspended.
#[inline]
pub fn boottime_us() -> u64 {
    if_simulated!(task::boottime_us());
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1000
}

/// True if this machine has the address.
pub fn is_local_address(address: IpAddr) -> bool {
    if_simulated!(socket::is_local_address(address));
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// CPU seconds (system, user) of the process, or of the calling thread.
pub fn cpu_seconds(thread: bool) -> (f64, f64) {
    if_simulated!((0.0, 0.0));
    // SAFETY: `rusage` is plain data; all zeroes is a valid value of it.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    let who = if thread { libc::RUSAGE_THREAD } else { libc::RUSAGE_SELF };
    // SAFETY: the pointer is to a live local that getrusage fills.
    unsafe { libc::getrusage(who, &raw mut usage) };
    let secs = |t: libc::timeval| t.tv_sec as f64 + t.tv_usec as f64 / 1e6;
    (secs(usage.ru_stime), secs(usage.ru_utime))
}

/// Raises the limit of open files to `wanted` as far as allowed; returns what is in force.
pub fn raise_open_files(wanted: u64) -> u64 {
    if_simulated!(wanted);
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live local that getrlimit fills.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return 1024;
    }
    if limit.rlim_cur >= wanted {
        return limit.rlim_cur;
    }
    let mut raised = libc::rlimit { rlim_cur: wanted, rlim_max: limit.rlim_max.max(wanted) };
    // SAFETY: the pointer is to a live local that setrlimit reads.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) } == 0 {
        return wanted;
    }
    raised = libc::rlimit { rlim_cur: limit.rlim_max.min(wanted), rlim_max: limit.rlim_max };
    // SAFETY: as above.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) } == 0 {
        raised.rlim_cur
    } else {
        limit.rlim_cur
    }
}

/// The signal of `abort`.
pub const SIGABRT: i32 = libc::SIGABRT;
/// What [`on_crash_signals`] runs.
static CRASH_REPORT: OnceLock<fn(i32, usize)> = OnceLock::new();
/// Seconds after which a report that got stuck is given up, and the process with it.
const REPORT_SECS: u32 = 5;

/// Runs `report` with the signal and the address when the processor or `abort` ends this process;
/// then the signal takes its usual course.
pub fn on_crash_signals(report: fn(i32, usize)) {
    if CRASH_REPORT.set(report).is_err() {
        return;
    }
    // SAFETY: `sigaction` is plain data; all zeroes is a valid value of it.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    let handler: extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void) = handle_crash;
    action.sa_sigaction = handler as usize;
    // The usual course is back before the handler runs, so a second signal ends the process.
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESETHAND | libc::SA_NODEFER | libc::SA_ONSTACK;
    for signal in [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGABRT] {
        // SAFETY: `action` is whole, and its handler has the form that SA_SIGINFO promises.
        unsafe { libc::sigaction(signal, &raw const action, std::ptr::null_mut()) };
    }
}

extern "C" fn handle_crash(signal: i32, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: neither call has memory effects. With its default action the alarm ends the process.
    unsafe {
        libc::signal(libc::SIGALRM, libc::SIG_DFL);
        libc::alarm(REPORT_SECS);
    }
    // SAFETY: the kernel gives a handler of this form a whole `siginfo_t`.
    let address = if info.is_null() { 0 } else { unsafe { (*info).si_addr() as usize } };
    if let Some(report) = CRASH_REPORT.get() {
        report(signal, address);
    }
    // SAFETY: raise may be called in a handler; the signal's usual course is to end the process.
    unsafe { libc::raise(signal) };
}

/// Gives the calling thread a stack for signal handlers that a report fits on. It is never freed. It comes from the system,
/// not from the allocator, so that it counts as memory in use only when it is.
pub fn large_signal_stack() {
    if_simulated!();
    const BYTES: usize = 256 * 1024;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: the system chooses a place where nothing is.
    let stack = unsafe { libc::mmap(std::ptr::null_mut(), BYTES, access, kind, -1, 0) };
    if stack == libc::MAP_FAILED {
        return;
    }
    let stack = libc::stack_t { ss_sp: stack, ss_flags: 0, ss_size: BYTES };
    // SAFETY: the memory is this thread's for ever, and nothing else uses it.
    unsafe { libc::sigaltstack(&raw const stack, std::ptr::null_mut()) };
}

/// Ends the calling thread as a wild pointer would.
pub fn segfault() {
    if crate::process::is_simulated() {
        crate::process::exit(128 + libc::SIGSEGV);
    }
    // SAFETY: raise has no memory effects.
    unsafe { libc::raise(libc::SIGSEGV) };
}

/// Goes into the background: the parent process ends here. Call it before any thread exists.
pub fn daemonize() -> std::io::Result<()> {
    // SAFETY: no other thread exists yet, so the child may go on as if nothing had happened.
    match unsafe { libc::fork() } {
        -1 => return Err(std::io::Error::last_os_error()),
        0 => {}
        // SAFETY: ends the parent without running its exit handlers, which are the child's now.
        _ => unsafe { libc::_exit(0) },
    }
    // SAFETY: setsid has no memory effects.
    unsafe { libc::setsid() };
    let null = std::fs::OpenOptions::new().read(true).write(true).open("/dev/null")?;
    for fd in 0..3 {
        // SAFETY: `null` is open for the whole loop; dup2 replaces descriptors 0 to 2 with it.
        unsafe { libc::dup2(std::os::fd::AsRawFd::as_raw_fd(&null), fd) };
    }
    Ok(())
}

/// Whether a thread of this process with this name is running or waiting for a core. False where the system does not tell.
pub fn is_thread_runnable(name: &str) -> bool {
    if_simulated!(false);
    let runnable = format!(" ({name}) R ");
    let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut stats = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("stat")).ok());
    stats.any(|stat| stat.contains(&runnable))
}

/// The slice of each thread that a request waits for: workers, routers' loops and a replica's link.
pub const SERVING_SLICE_US: u64 = 300;

/// Asks the scheduler for short slices for the calling thread, so that it gets a core at once when a
/// request arrives, also from a thread that computes (a snapshot, a replica that loads on the same
/// machine). Kernels before 6.12 take no notice.
pub fn ask_for_slices_of(us: u64) {
    if_simulated!();
    // `struct sched_attr` of version 0, policy SCHED_OTHER; nice stays as it is.
    #[repr(C)]
    #[derive(Default)]
    struct SchedAttr {
        size: u32,
        policy: u32,
        flags: u64,
        nice: i32,
        priority: u32,
        runtime_ns: u64,
        deadline_ns: u64,
        period_ns: u64,
    }
    let mut attr = SchedAttr::default();
    let size = std::mem::size_of::<SchedAttr>() as u32;
    // SAFETY: both calls get a live structure of the size that they are told; thread 0 is the
    // caller. A failure leaves the thread as it was.
    unsafe {
        let got = libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attr, size, 0);
        if got == 0 && attr.policy == 0 {
            attr.runtime_ns = us * 1000;
            libc::syscall(libc::SYS_sched_setattr, 0, &raw const attr, 0);
        }
    }
}

/// The calling thread gets a core only while no other wants it (`SCHED_IDLE`). Without privileges there is no way back.
pub fn take_lowest_priority() {
    if_simulated!();
    // SAFETY: `sched_param` is plain data; all zeroes is what this policy asks for.
    let none: libc::sched_param = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a live local that the call reads. A failure leaves the thread as it was.
    unsafe { libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_IDLE, &raw const none) };
}

/// Sleeps of the calling thread last as long as they are to; by default they may take 50 us more.
pub fn ask_for_exact_timers() {
    if_simulated!();
    const SLACK_NS: libc::c_ulong = 1000;
    // SAFETY: changes one number of the calling thread, which concerns its sleeps only.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, SLACK_NS) };
}

/// Keeps the calling thread to these CPUs; none means all that the process was started with. Numbers that this
/// machine lacks count for nothing.
pub fn run_on(cpus: &[usize]) {
    if_simulated!();
    static ALL: OnceLock<Option<CpuSet>> = OnceLock::new();
    let all = *ALL.get_or_init(|| sched_getaffinity(None).ok());
    let mut wanted = CpuSet::new();
    for &cpu in cpus.iter().filter(|&&cpu| cpu < CpuSet::MAX_CPU) {
        wanted.set(cpu);
    }
    if let Some(set) = if cpus.is_empty() { all } else { Some(wanted) } {
        // A list of CPUs that are not here leaves the thread where it is, as in Redis.
        let _ = sched_setaffinity(None, &set);
    }
}

/// The kernel gives this process no huge pages that it has not asked for.
pub fn disable_huge_pages() -> std::io::Result<()> {
    if_simulated!(Ok(()));
    // `PR_THP_DISABLE_EXCEPT_ADVISED`, since Linux 6.18.
    const EXCEPT_ADVISED: libc::c_ulong = 1 << 1;
    let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: this option takes numbers only.
    if unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, on, EXCEPT_ADVISED, unused, unused) } == 0 {
        return Ok(());
    }
    // Older kernels have all or none. Source: redis 7.0 `server.c:THPIsEnabled`, which asks the same.
    match std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled") {
        Ok(mode) if !mode.contains("[always]") => Ok(()),
        _ => Ok(rustix::thread::disable_transparent_huge_pages(true)?),
    }
}

/// How this program was called: its first word, and the second where that says which program it is.
pub fn program_name() -> &'static str {
    if_simulated!("redoubt");
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let words: Vec<String> =
            std::env::args_os().take(2).map(|word| word.to_string_lossy().into_owned()).collect();
        match words.as_slice() {
            [own, second] if second == "server" || second == "sentinel" => {
                format!("{own} {second}")
            }
            [own, ..] => own.clone(),
            [] => String::new(),
        }
    })
}

/// Writes a text over the command line, as `ps` shows it. False if that is too short for it: what lies behind it is the
/// environment, which is read at any time. Whoever wants to know the arguments must have read them before.
pub fn set_command_line(text: &[u8]) -> bool {
    if_simulated!(false);
    static AREA: OnceLock<Option<(usize, usize)>> = OnceLock::new();
    static WRITING: Mutex<()> = Mutex::new(());
    let Some((start, end)) = *AREA.get_or_init(command_line_area) else { return false };
    let room = end - start;
    if text.len() >= room {
        return false;
    }
    let _alone = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    let area = std::ptr::with_exposed_provenance_mut::<u8>(start);
    // SAFETY: the kernel has put the arguments there, on the main thread's stack above its first frame, writable and
    // mapped as long as the process lives. Only `std::env::args` refers to them: it is called by `program_name`, once and
    // before the first write, and by `main` before that. A later reader would still find texts that end, for the last
    // byte stays 0.
    unsafe {
        std::ptr::copy_nonoverlapping(text.as_ptr(), area, text.len());
        std::ptr::write_bytes(area.add(text.len()), 0, room - text.len());
    }
    true
}

/// From where to where the arguments lie. Source: proc(5), `arg_start` and `arg_end` of /proc/PID/stat.
fn command_line_area() -> Option<(usize, usize)> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The second field, a name in brackets, may hold anything.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(45);
    let mut next = || fields.next()?.parse::<usize>().ok();
    let (start, end) = (next()?, next()?);
    (start != 0 && start < end).then_some((start, end))
}

/// Nanoseconds that the calling thread has run, and that it wanted to run and no core was free.
/// Zeroes where the kernel keeps no such account.
pub fn time_on_and_off_cores() -> (u64, u64) {
    if_simulated!((0, 0));
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let mut words = text.split_ascii_whitespace().map(|word| word.parse().unwrap_or(0));
    (words.next().unwrap_or(0), words.next().unwrap_or(0))
}

/// Whether this kernel counts [`time_on_and_off_cores`].
pub fn tells_time_on_cores() -> bool {
    if_simulated!(false);
    // The last figure counts time slices, so it is positive even in a thread's first one.
    std::fs::read_to_string("/proc/thread-self/schedstat")
        .is_ok_and(|text| text.split_ascii_whitespace().any(|word| word != "0"))
}

/// Milliseconds, to the hundredth of a second, in which cores of the machine had nothing to do, summed over
/// all cores. In a container it counts cores that this process may not use, too.
pub fn idle_time_of_all_cores() -> u64 {
    if_simulated!(0);
    let text = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
    let idle = text.split_ascii_whitespace().nth(1).and_then(|word| word.parse().ok());
    (idle.unwrap_or(0.0_f64) * 1e3) as u64
}

/// The operating system's words for an error, without the number that Rust adds.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.find(" (os error ") {
        Some(at) => text[..at].to_string(),
        None => text,
    }
}

/// Bytes of a memory page.
pub fn page_size() -> u64 {
    // SAFETY: sysconf has no memory effects.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Words of `uname`: system, release, machine.
pub fn uname() -> String {
    if_simulated!("Simulated 1 none".into());
    let name = rustix::system::uname();
    format!(
        "{} {} {}",
        name.sysname().to_string_lossy(),
        name.release().to_string_lossy(),
        name.machine().to_string_lossy()
    )
}

/// Closes on exec whatever descriptors this process was started with, besides the three standard
/// ones; those that it opens itself are so from the start.
pub fn keep_descriptors_private() {
    if_simulated!();
    let Ok(entries) = std::fs::read_dir("/proc/self/fd") else { return };
    let names =
        entries.filter_map(Result::ok).filter_map(|entry| entry.file_name().into_string().ok());
    for fd in names.filter_map(|name| name.parse::<i32>().ok()).filter(|&fd| fd > 2) {
        // SAFETY: F_SETFD has no memory effects; on a descriptor that is closed by now it just fails.
        unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// A connection that comes from this address of ours, or from whichever the system takes.
pub fn connect(
    addr: &SocketAddr,
    source: Option<IpAddr>,
    patience: Duration,
) -> std::io::Result<TcpStream> {
    if_simulated!(socket::Stream::connect_timeout(*addr, source, patience).map(TcpStream::Sim));
    let addr = &crate::alias::follow(*addr);
    let Some(ip) = source.filter(|ip| ip.is_ipv4() == addr.is_ipv4()) else {
        return TcpStream::connect_timeout(addr, patience);
    };
    let socket = Socket::new(Domain::for_address(*addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.bind(&SocketAddr::new(ip, 0).into())?;
    socket.connect_timeout(&(*addr).into(), patience)?;
    Ok(TcpStream::Real(socket.into()))
}

const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// How the kernel rates this process when memory runs out: from -1000, never ended, to 1000, ended first.
pub fn oom_score() -> std::io::Result<i32> {
    if_simulated!(Ok(0));
    let text = std::fs::read_to_string(OOM_SCORE)?;
    text.trim().parse().map_err(|_| std::io::Error::other(format!("{OOM_SCORE} is not a number")))
}

/// Changes that.
pub fn set_oom_score(score: i32) -> std::io::Result<()> {
    if_simulated!(Ok(()));
    std::fs::write(OOM_SCORE, score.to_string())
}
