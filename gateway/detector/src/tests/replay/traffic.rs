//! This module generates harmless traffic.
//!
//! Every alarm on this traffic counts as false, even if it is caused by a restart that reads a whole topic again.

use super::{DAY, Exchange, HOURS, LEARNING_HOURS, Random, WEEK};
use crate::{Series, Signal, Subject, Tally};
use waybill_types::{OrgId, TopicId};

const PARTNERS: [&str; 3] = ["globex", "initech", "umbrella"];

/// A topic, and the series that incidents change.
pub(super) struct Topic {
    pub id: TopicId,
    /// The user that consumes it.
    pub consumer: Subject,
    pub reads: usize,
    pub requests: usize,
    /// One for each partner that reads it.
    pub pulls: Vec<usize>,
    pub record_bytes: usize,
    /// Fuel and refusals, if it has a contract.
    pub contract: Option<(usize, usize)>,
    /// What it keeps: a week.
    pub size_bytes: f64,
}

#[derive(Clone, Copy, PartialEq)]
enum Rhythm {
    Office,
    RoundTheClock,
    NightlyJob,
    /// A few uploads in office hours.
    Sporadic,
}

/// What an organisation's people and machines have in common.
struct Calendar {
    holiday: usize,
    /// From this hour on, local time is an hour ahead.
    clocks_change: usize,
}

impl Calendar {
    fn local(&self, hour: usize) -> usize {
        hour + usize::from(hour >= self.clocks_change)
    }

    /// How busy the office is, around 1 at its peak.
    fn office(&self, hour: usize) -> f64 {
        let day = self.local(hour) / DAY;
        let time = self.local(hour) % DAY;
        let of_day = match time {
            _ if day % 7 >= 5 || day == self.holiday => return 0.01,
            9..=11 | 14..=16 => 1.0,
            8 | 12 | 13 | 17 => 0.6,
            7 | 18 | 19 => 0.15,
            _ => 0.01,
        };
        if day == self.holiday + 1 { 1.4 * of_day } else { of_day }
    }

    /// Bytes produced in each hour.
    fn produce(&self, rhythm: Rhythm, random: &mut Random) -> Vec<f64> {
        let peak = random.between(5e6, 2e9);
        let sigma = random.between(0.1, 0.35);
        let job_time = 1 + random.below(3);
        let month_end = random.below(30);
        let mut of_day = 1.0;
        let mut is_late = false;
        let of_hour = |hour| {
            let day = self.local(hour) / DAY;
            let time = self.local(hour) % DAY;
            if time == 0 {
                of_day = random.noise(0.12);
                is_late = random.chance(0.15);
            }
            let share = match rhythm {
                Rhythm::Office => self.office(hour),
                Rhythm::RoundTheClock => 0.6 + 0.4 * self.office(hour),
                Rhythm::NightlyJob if time != job_time + usize::from(is_late) => 0.0,
                Rhythm::NightlyJob if day % 30 == month_end => 2.5,
                Rhythm::NightlyJob => 1.0,
                Rhythm::Sporadic if random.chance(0.5 * self.office(hour)) => random.noise(0.6),
                Rhythm::Sporadic => 0.0,
            };
            peak * share * of_day * random.noise(sigma)
        };
        (0..HOURS).map(of_hour).collect()
    }
}

pub(super) fn generate(exchange: &mut Exchange, random: &mut Random) -> Vec<Topic> {
    let holiday = (2 + random.below(8)) * 7 + random.below(4);
    let calendar = Calendar { holiday, clocks_change: (1 + random.below(9)) * WEEK - DAY + 12 };
    let rhythms = [Rhythm::Office, Rhythm::RoundTheClock, Rhythm::NightlyJob, Rhythm::Sporadic];
    let topics: Vec<_> =
        (0..).zip(rhythms).map(|(number, rhythm)| topic(exchange, &calendar, number, rhythm, random)).collect();
    let admin = Subject::User("admin".into());
    for (signal, chance, most) in [(Signal::PermissionChanges, 0.05, 6.0), (Signal::KeyChanges, 0.02, 3.0)] {
        let changes =
            |hour| if random.chance(chance * calendar.office(hour)) { random.between(1.0, most) } else { 0.0 };
        sums(exchange, (&admin, None, signal), (0..HOURS).map(changes));
    }
    for _ in 0..2 {
        let topic = &topics[random.below(topics.len())];
        let reader = if random.chance(0.5) { topic.reads } else { topic.pulls[random.below(2)] };
        let restart = LEARNING_HOURS + random.below(HOURS - LEARNING_HOURS);
        exchange.harmless[reader][restart].sum += topic.size_bytes as u64;
    }
    topics
}

fn topic(exchange: &mut Exchange, calendar: &Calendar, number: u8, rhythm: Rhythm, random: &mut Random) -> Topic {
    let id = TopicId([number; 16]);
    let produced = calendar.produce(rhythm, random);
    let user = |role: &str| Subject::User(format!("{role}-{number}").into());
    let consumer = user("consumer");
    let topic = Some(id);
    let written = sums(exchange, (&user("producer"), topic, Signal::WrittenBytes), produced.iter().copied());
    let read = follow(&produced, 1.0, random);
    let polls = read.iter().map(|bytes| (7200.0 + bytes / 50e3) * random.noise(0.03));
    let requests = sums(exchange, (&consumer, None, Signal::Requests), polls);
    let denied = (0..HOURS).map(|_| if random.chance(0.003) { random.between(1.0, 20.0) } else { 0.0 });
    sums(exchange, (&consumer, None, Signal::DeniedRequests), denied);
    let reads = sums(exchange, (&consumer, topic, Signal::ReadBytes), read.into_iter());
    let mut pulls = Vec::new();
    for partner in (0..2).map(|next| (usize::from(number) + next) % PARTNERS.len()) {
        let Ok(subject) = OrgId::new(PARTNERS[partner]).map(Subject::Partner) else { continue };
        let weekly_growth = if partner == 0 { random.between(1.03, 1.08) } else { 1.0 };
        pulls.push(sums(
            exchange,
            (&subject, topic, Signal::PulledBytes),
            follow(&produced, weekly_growth, random).into_iter(),
        ));
        if pulls.len() == 1 {
            let usual_ms = random.between(100.0, 3000.0);
            let delay = |_| usual_ms * random.noise(0.4) * if random.chance(0.003) { 10.0 } else { 1.0 };
            means(exchange, (&subject, topic, Signal::ReceiveDelay), &produced, delay);
        }
    }
    let size = random.between(100.0, 2000.0);
    let sigma = random.between(0.02, 0.1);
    let record_bytes =
        means(exchange, (&Subject::Topic, topic, Signal::RecordBytes), &produced, |_| size * random.noise(sigma));
    let contract = matches!(rhythm, Rhythm::Office | Rhythm::RoundTheClock).then(|| {
        let fuel = |_| 20.0 * size * random.noise(sigma);
        let fuel = means(exchange, (&Subject::Topic, topic, Signal::RecordFuel), &produced, fuel);
        let refusals = (0..HOURS).map(|hour| 3.0 * calendar.office(hour) * random.noise(0.7));
        (fuel, sums(exchange, (&Subject::Topic, topic, Signal::ContractRefusals), refusals))
    });
    let size_bytes = exchange.hourly_mean(written) * WEEK as f64;
    Topic { id, consumer, reads, requests, pulls, record_bytes, contract, size_bytes }
}

/// What a reader reads of what is produced. About once in ten weeks it is down for some hours, and then catches up.
fn follow(produced: &[f64], weekly_growth: f64, random: &mut Random) -> Vec<f64> {
    let mut backlog = 0.0;
    let mut down_until = 0;
    let read = |(hour, bytes): (usize, &f64)| {
        backlog += bytes * weekly_growth.powf(hour as f64 / WEEK as f64);
        if random.chance(1.0 / HOURS as f64) {
            down_until = hour + 1 + random.below(4);
        }
        if hour < down_until { 0.0 } else { std::mem::take(&mut backlog) }
    };
    produced.iter().enumerate().map(read).collect()
}

type Name<'a> = (&'a Subject, Option<TopicId>, Signal);

fn sums(exchange: &mut Exchange, name: Name, values: impl Iterator<Item = f64>) -> usize {
    put(exchange, name, values.map(|value| Tally::of(value as u64)).collect())
}

/// A mean has a value in the hours in which something is produced.
fn means(exchange: &mut Exchange, name: Name, produced: &[f64], mut mean: impl FnMut(usize) -> f64) -> usize {
    let tally = |(hour, bytes): (usize, &f64)| {
        let count = (bytes / 10e3) as u64;
        Tally { sum: (mean(hour) * count as f64) as u64, count }
    };
    put(exchange, name, produced.iter().enumerate().map(tally).collect())
}

fn put(exchange: &mut Exchange, (subject, topic, signal): Name, hours: Vec<Tally>) -> usize {
    let index = exchange.index(Series { subject: subject.clone(), topic, signal });
    exchange.harmless[index] = hours;
    index
}
