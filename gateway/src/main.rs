//! This is the entry point of the `waybill` binary, which tunes the allocator and then runs the command line.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(target_env = "gnu")]
    limit_arenas();
    waybill_gateway::cli::run(std::env::args_os())
}

/// Limits glibc's allocator to one arena for each processor.
///
/// By default glibc creates up to eight arenas per processor, and each arena keeps the memory that it has once used.
/// Tasks move between many threads, so a node would take several times the memory that it needs. With fewer arenas than
/// processors, running threads would wait for each other. An operator's `MALLOC_ARENA_MAX` takes precedence.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator has no safe interface")]
fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        let arenas = std::thread::available_parallelism().map_or(1, usize::from);
        // SAFETY: the call takes two numbers, and no other thread exists yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas as libc::c_int) };
    }
}
