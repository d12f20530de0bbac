//! Starts the command that `cargo xtask` has handed on.

fn main() -> std::process::ExitCode {
    xtask::exit_code(workloads::run_task())
}
