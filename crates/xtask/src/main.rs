//! Starts `cargo xtask`.

fn main() -> std::process::ExitCode {
    xtask::exit_code(xtask::run_task())
}
