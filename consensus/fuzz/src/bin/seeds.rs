//! Writes the seeds from which fuzzing starts. Each target gets its own directory below the given one.

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs, io};
use waybill_types::fuzzing::Target;

fn main() -> ExitCode {
    let Some(directory) = env::args().nth(1) else {
        eprintln!("usage: seeds DIRECTORY");
        return ExitCode::FAILURE;
    };
    for target in waybill_fuzz::targets() {
        if let Err(error) = write(&target, Path::new(&directory)) {
            eprintln!("{}: {error}", target.name);
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn write(target: &Target, directory: &Path) -> io::Result<()> {
    let directory = directory.join(target.name);
    fs::create_dir_all(&directory)?;
    for (number, seed) in (target.seeds)().iter().enumerate() {
        fs::write(directory.join(format!("seed-{number:03}")), seed)?;
    }
    println!("{}: {}", target.name, directory.display());
    Ok(())
}
