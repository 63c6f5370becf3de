//! Injects crashes, partitions, corrupt journals and old copies of disks, and heals them at the end.

use super::byzantine::Behaviour;
use super::disk::Loss;
use super::world::{Event, World};

impl World {
    pub(super) fn schedule_faults(&mut self) {
        let faulty_us = self.plan.faulty_ms * 1000;
        let last = self.nodes.len() as u64 - 1;
        for _ in 0..self.plan.requests {
            let at = self.random.between(0, faulty_us);
            self.waiting_requests += 1;
            self.at(at, Event::Submit);
        }
        for _ in 0..self.plan.crashes {
            let at = self.random.between(0, faulty_us);
            let node = self.random.between(0, last) as usize;
            self.schedule_crash(at, node);
        }
        for _ in 0..self.plan.partitions {
            let at = self.random.between(0, faulty_us);
            let cut = self.random.between(1, (1 << self.plan.nodes.len()) - 1);
            self.at(at, Event::Part { cut });
            let down = self.random.one_of(&[20_000, 300_000, 1_500_000, 4_000_000]);
            self.at(at + down, Event::Join);
        }
        for number in 0..self.plan.nodes.len() as u8 {
            let amnesiac = self.plan.behaves(number, Behaviour::Amnesiac);
            let corruptible = self.plan.nodes[usize::from(number)].corruptible;
            for _ in 0..if amnesiac { self.random.between(1, 4) } else { u64::from(corruptible) } {
                let at = self.random.between(0, faulty_us);
                let early = self.random.between(0, at);
                self.at(early, Event::Backup { node: usize::from(number) });
                self.schedule_crash(at, usize::from(number));
            }
        }
        for (change, epoch) in self.plan.changes.clone().iter().zip(2..) {
            self.at(change.at_ms * 1000, Event::Vote { epoch });
        }
        self.at(faulty_us + 5_000_000, Event::Heal);
    }

    fn schedule_crash(&mut self, at_us: u64, node: usize) {
        self.at(at_us, Event::Crash { node });
        let down = self.random.one_of(&[1, 50_000, 3_000_000]);
        self.at(at_us + down, Event::Restart { node });
    }

    pub(super) fn crash(&mut self, node: usize) {
        if !self.nodes[node].up {
            return;
        }
        self.note(|| format!("{node} crashes"));
        self.ticks[node] = None;
        let loss = self.nodes[node].crash(&mut self.random);
        self.count(match loss {
            Loss::Unsynced => "fault: crashes that lose everything unsynced",
            Loss::Part => "fault: crashes that tear the tail",
            Loss::Unwritten => "fault: crashes of the process alone",
            Loss::Nothing => "fault: orderly stops",
        });
        let number = self.nodes[node].number;
        if self.plan.nodes[usize::from(number)].corruptible && self.nodes[node].disk.corrupt(&mut self.random) {
            self.nodes[node].refused = true;
        }
        if self.plan.behaves(number, Behaviour::Amnesiac)
            && self.random.permille(700)
            && let Some(copy) = self.backups.get(&node)
        {
            self.nodes[node].restore(copy);
            self.note(|| format!("{node} has an old copy of its disk"));
            self.count("attack: amnesia");
            if self.plan.has_three() {
                self.disconnect(number);
            }
        }
    }

    pub(super) fn restart(&mut self, node: usize) -> Result<(), String> {
        if self.nodes[node].crash_after.is_some() {
            self.crash(node);
        }
        if self.nodes[node].up {
            return Ok(());
        }
        let corrupt = self.nodes[node].refused;
        let outputs = match self.nodes[node].start(&self.plan, self.now_us) {
            // One that is no member reads its journal all the same.
            Ok(_) if corrupt && self.nodes[node].replica.is_some() => {
                return Err(format!("node {node} starts with a corrupt journal"));
            }
            Ok(_) | Err(_) if corrupt => {
                self.nodes[node].up = false;
                self.count("fault: corrupt journals refused");
                return Ok(());
            }
            Ok(outputs) => outputs,
            Err(error) => return Err(format!("node {node}: {error}")),
        };
        let height = self.nodes[node].ledger.height();
        let number = self.nodes[node].number;
        self.note(|| format!("{node} starts at {height}"));
        self.perform(node, outputs)?;
        for peer in (0..self.plan.nodes.len() as u8).filter(|peer| *peer != number) {
            self.lose(number, peer);
            let delay = self.random.between(1_000, 50_000);
            self.after(delay, Event::Reconnect { one: number.min(peer), other: number.max(peer) });
        }
        self.learn_membership(node);
        Ok(())
    }

    pub(super) fn join(&mut self) -> Result<(), String> {
        self.note(|| "the network joins".into());
        self.cut = 0;
        self.reconnect_all()
    }

    /// The second phase: no more faults but the faulty nodes, and new requests.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.note(|| "everything heals".into());
        self.healed_at_us = Some(self.now_us);
        self.cut = 0;
        self.nodes.iter_mut().for_each(|node| node.crash_after = None);
        for node in 0..self.nodes.len() {
            self.restart(node)?;
        }
        self.reconnect_all()?;
        for number in 0..self.plan.nodes.len() as u8 {
            for _ in 0..3 {
                let delay = self.random.between(0, 2_000_000);
                self.waiting_requests += 1;
                self.after(delay, Event::SubmitAt { number });
            }
        }
        Ok(())
    }
}
