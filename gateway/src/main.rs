//! The `waybill` binary, with a subcommand for each task.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(target_env = "gnu")]
    limit_arenas();
    waybill_gateway::cli::run(std::env::args_os())
}

/// glibc gives threads up to eight arenas for each processor, and each arena keeps what it has once used. Tasks move between many
/// threads, so a node would take several times the memory that it needs. With less than one for each processor, running threads
/// wait for each other. An operator's `MALLOC_ARENA_MAX` takes precedence.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator has no safe interface")]
fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        let arenas = std::thread::available_parallelism().map_or(1, usize::from);
        // SAFETY: the call takes two numbers, and no other thread exists yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas as libc::c_int) };
    }
}
