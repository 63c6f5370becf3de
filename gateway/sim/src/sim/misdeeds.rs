//! Lets a scenario make nodes dishonest. `gateway/node/src/misbehave.rs` lists what they can do.

use super::Sim;
use std::fs;

impl Sim {
    /// Lets the nodes on these machines be told to misbehave, from their next start on.
    pub fn make_corruptible(&mut self, machines: &[&str]) {
        machines.iter().for_each(|name| write_instructions(name, ""));
    }

    /// Has a corruptible node do these misdeeds from now on, and no others.
    #[track_caller]
    pub fn misbehave(&mut self, name: &str, misdeeds: &str) {
        self.instruct(name, misdeeds, &format!("misdeeds={misdeeds:?}"));
    }

    /// Has a corruptible node make one attempt, such as `pull orders 1`, and returns its outcome. The node is honest
    /// afterwards.
    #[track_caller]
    pub fn attempt(&mut self, name: &str, attempt: &str) -> String {
        let outcome = self.instruct(name, &format!("once {attempt}"), &format!("attempt [{attempt}]: "));
        self.misbehave(name, "");
        outcome
    }

    /// Returns the rest of the line in which the node logs `reply`.
    #[track_caller]
    fn instruct(&mut self, name: &str, instructions: &str, reply: &str) -> String {
        let before = self.log(name).len();
        write_instructions(name, instructions);
        self.eventually(&format!("{name} logs {reply}"), |sim| {
            let log = sim.log(name).split_off(before);
            let (_, rest) = log.split_once(reply).ok_or("it is not corruptible, or had these instructions already")?;
            Ok(rest.lines().next().unwrap_or_default().to_owned())
        })
    }
}

fn write_instructions(name: &str, instructions: &str) {
    fs::write(format!("{name}.misdeeds"), instructions).expect("a file of the run");
}
