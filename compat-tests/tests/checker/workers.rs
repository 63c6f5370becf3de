//! A share group at globex that processes acme's transactions while they are written.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, IncrementalAlterConfigsRequest, RequestHeader, ResponseHeader,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use waybill_checker::groups::{Delivery, SHARE_SETTINGS};
use waybill_checker::history::Log;
use waybill_compat_tests::wire::split;

use super::reading::records;
use super::workload::{lock, now};

/// The topic, and the group's name.
pub const TOPIC: &str = "payments";
const GROUP_RESOURCE: i8 = 32;
const ACCEPT: i8 = 1;
/// A node that hangs is left after this long.
const PATIENCE: Duration = Duration::from_secs(8);

/// A member that goes to the next gateway after any failure, whichever leads.
pub struct Worker<'a> {
    id: StrBytes,
    brokers: Vec<String>,
    /// The topic's history, whose only group this is.
    log: &'a Mutex<Log>,
    session: Option<Session>,
}

struct Session {
    gateway: Connection,
    epoch: i32,
    topic: FetchTopic,
}

impl<'a> Worker<'a> {
    /// Members with different numbers begin at different gateways.
    pub fn new(number: usize, brokers: &str, log: &'a Mutex<Log>) -> Self {
        let mut brokers: Vec<_> = brokers.split(',').map(String::from).collect();
        let first = number % brokers.len();
        brokers.rotate_left(first);
        Worker { id: format!("worker-{number}").into(), brokers, log, session: None }
    }

    /// Fetches once, and accepts what has come.
    pub fn step(&mut self) {
        let session = self.session.take().map_or_else(|| self.join(), Ok);
        self.session = session.and_then(|mut session| self.process(&mut session).map(|()| session)).ok();
        if self.session.is_none() {
            self.brokers.rotate_left(1);
        }
        sleep(Duration::from_millis(200));
    }

    /// It fetches from all partitions, so that it needs no further heartbeat.
    fn join(&self) -> io::Result<Session> {
        let mut gateway = Connection::to(&self.brokers[0])?;
        let settings = SHARE_SETTINGS
            .map(|(name, value)| AlterableConfig::default().with_name(name.into()).with_value(Some(value.into())));
        let group = AlterConfigsResource::default().with_resource_type(GROUP_RESOURCE).with_resource_name(TOPIC.into());
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![group.with_configs(settings.into())]);
        check(gateway.ask(1, &request)?.responses[0].error_code)?;
        let found = gateway.ask(3, &FindCoordinatorRequest::default().with_key(TOPIC.into()))?;
        check(found.error_code)?;
        let heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(TOPIC.into()))
            .with_member_id(self.id.clone())
            .with_subscribed_topic_names(Some(vec![TopicName(format!("acme.{TOPIC}").into())]));
        let told = Connection::to(&format!("{}:{}", found.host, found.port))?.ask(1, &heartbeat)?;
        let assigned = told.assignment.and_then(|mut it| it.topic_partitions.pop()).ok_or(io::ErrorKind::NotFound)?;
        let partitions = [0, 1].map(|index| FetchPartition::default().with_partition_index(index));
        let topic = FetchTopic::default().with_topic_id(assigned.topic_id).with_partitions(partitions.into());
        Ok(Session { gateway, epoch: 0, topic })
    }

    fn process(&self, session: &mut Session) -> io::Result<()> {
        let (group, member) = (Some(GroupId(TOPIC.into())), Some(self.id.clone()));
        let fetch = ShareFetchRequest::default()
            .with_group_id(group.clone())
            .with_member_id(member.clone())
            .with_share_session_epoch(session.next_epoch())
            .with_max_wait_ms(1_000)
            .with_max_records(4)
            .with_topics(vec![session.topic.clone()]);
        let asked_at = now();
        let fetched = session.gateway.ask(2, &fetch)?;
        let got_at = now();
        check(fetched.error_code)?;
        let partitions: Vec<_> = fetched.responses.into_iter().flat_map(|topic| topic.partitions).collect();
        for partition in partitions.iter().filter(|partition| !partition.acquired_records.is_empty()) {
            let (index, acquired) = (partition.partition_index, &partition.acquired_records);
            let batches = partition.records.clone().unwrap_or_default();
            let mut seen: Vec<_> = split(&batches).into_iter().flat_map(|batch| records(batch, index)).collect();
            seen.retain(|record| acquired.iter().any(|it| (it.first_offset..=it.last_offset).contains(&record.offset)));
            seen.iter().for_each(|&record| lock(self.log).groups[0].deliver(Delivery { record, asked_at, got_at }));

            let accepted = acquired.iter().map(|it| {
                let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![ACCEPT]);
                batch.with_first_offset(it.first_offset).with_last_offset(it.last_offset)
            });
            let accepted = AcknowledgePartition::default()
                .with_partition_index(index)
                .with_acknowledgement_batches(accepted.collect());
            let topic =
                AcknowledgeTopic::default().with_topic_id(session.topic.topic_id).with_partitions(vec![accepted]);
            let request = ShareAcknowledgeRequest::default()
                .with_group_id(group.clone())
                .with_member_id(member.clone())
                .with_share_session_epoch(session.next_epoch())
                .with_topics(vec![topic]);
            let answer = session.gateway.ask(2, &request)?;
            check(answer.error_code)?;
            check(answer.responses[0].partitions[0].error_code)?;
            seen.iter().for_each(|record| lock(self.log).groups[0].confirm(record.number, now()));
        }
        partitions.iter().try_for_each(|partition| check(partition.error_code))
    }
}

impl Session {
    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }
}

/// Unlike a `Wire`, it expects its node to fail.
struct Connection(TcpStream);

impl Connection {
    fn to(broker: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(broker)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Connection(stream))
    }

    fn ask<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = Vec::new();
        header.encode(&mut frame, R::header_version(version)).expect("a header");
        request.encode(&mut frame, version).expect("a request");
        self.0.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat())?;
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut response)?;
        let mut response = Bytes::from(response);
        ResponseHeader::decode(&mut response, R::Response::header_version(version)).expect("a header");
        Ok(R::Response::decode(&mut response, version).expect("a response"))
    }
}

fn check(code: i16) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::other(format!("error code {code}"))) }
}
