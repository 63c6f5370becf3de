//! Starts and controls the node processes of one benchmark run.

use crate::protocol::{Answer, Command, Load, Measured, NodeSetup, Setup};
use crate::{Failure, network};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How long a node may take to answer, beyond the time of the load.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running cluster. Dropping it stops its processes and removes its directory.
pub struct Cluster {
    nodes: Vec<Process>,
    _dir: TempDir,
}

struct Process {
    child: Child,
    commands: Option<ChildStdin>,
    answers: mpsc::Receiver<String>,
}

impl Cluster {
    /// Starts the nodes and creates the topic. `dir` is where the run's directory is made.
    pub fn start(program: &Path, setup: &Setup, dir: Option<&Path>) -> Result<Self, Failure> {
        let dir = match dir {
            Some(dir) => tempfile::tempdir_in(dir)?,
            None => tempfile::tempdir()?,
        };
        network::make(dir.path(), setup.nodes)?;
        let node = |index| NodeSetup { setup: setup.clone(), index, dir: dir.path().to_path_buf() };
        let nodes = (0..setup.nodes).map(|index| Process::start(program, &node(index))).collect::<Result<_, _>>()?;
        let mut cluster = Cluster { nodes, _dir: dir };
        let listening = |node: &mut Process| match node.answer()? {
            Answer::Listening { address } => Ok(address),
            other => Err(Failure::from(format!("a node began with {other:?}"))),
        };
        let addresses = cluster.nodes.iter_mut().map(listening).collect::<Result<Vec<_>, _>>()?;
        cluster.all(|_| Command::Start { addresses: addresses.clone() })?;
        cluster.nodes[0].command(&Command::CreateTopic)?;
        cluster.nodes[0].answer()?;
        cluster.all(|_| Command::AwaitTopic)?;
        Ok(cluster)
    }

    /// Applies one load to each node, all at the same time.
    pub fn load(&mut self, loads: &[Load]) -> Result<Vec<Measured>, Failure> {
        let answers = self.all(|index| Command::Load(loads[index]))?;
        let measured = answers.into_iter().map(|answer| match answer {
            Answer::Measured(measured) => Ok(measured),
            other => Err(format!("a node answered to a load: {other:?}").into()),
        });
        measured.collect()
    }

    /// Stops the nodes in an orderly way.
    pub fn stop(mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            node.command(&Command::Stop)?;
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for node in &mut self.nodes {
            while node.child.try_wait()?.is_none() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(())
    }

    /// Gives every node a command, then waits for the answers.
    fn all(&mut self, command: impl Fn(usize) -> Command) -> Result<Vec<Answer>, Failure> {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            node.command(&command(index))?;
        }
        self.nodes.iter_mut().map(Process::answer).collect()
    }
}

impl Process {
    fn start(program: &Path, setup: &NodeSetup) -> Result<Self, Failure> {
        let mut child = std::process::Command::new(program)
            .arg(format!("--node={}", serde_json::to_string(setup)?))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let commands = child.stdin.take();
        let output = child.stdout.take().ok_or("a node has no output")?;
        let (sender, answers) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines() {
                if line.is_ok_and(|line| sender.send(line).is_err()) {
                    break;
                }
            }
        });
        Ok(Process { child, commands, answers })
    }

    fn command(&mut self, command: &Command) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(command)?;
        line.push(b'\n');
        let commands = self.commands.as_mut().ok_or("a node takes no commands")?;
        commands.write_all(&line)?;
        Ok(commands.flush()?)
    }

    fn answer(&mut self) -> Result<Answer, Failure> {
        let line = self.answers.recv_timeout(PATIENCE).map_err(|_| "a node ended, or does not answer")?;
        match serde_json::from_str(&line)? {
            Answer::Failed { reason } => Err(reason.into()),
            answer => Ok(answer),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may already have exited, in which case both calls fail.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
