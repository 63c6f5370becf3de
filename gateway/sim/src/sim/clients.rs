//! Lets a scenario create topics, and write and read records. Writers and admin clients use all nodes of an
//! organisation, and a reader stays with one machine.

use super::Sim;
use crate::kafka::{Batch, Client, Consumed, Fetched, KafkaError, NewTopic, Producer};
use kafka_protocol::protocol::Request;

type Settings<'a> = &'a [(&'a str, &'a str)];

impl Sim {
    /// Creates a topic of one partition, and lets these organisations read it.
    #[track_caller]
    pub fn share(&mut self, owner: &str, topic: &str, settings: Settings<'_>, readers: &[&str]) {
        self.create(owner, topic, settings);
        readers.iter().for_each(|reader| self.grant(owner, reader, topic));
    }

    /// Creates a topic of one partition.
    #[track_caller]
    pub fn create(&mut self, owner: &str, topic: &str, settings: Settings<'_>) {
        self.create_with_partitions(owner, topic, 1, settings);
    }

    /// Creates a topic.
    #[track_caller]
    pub fn create_with_partitions(&mut self, owner: &str, topic: &str, partitions: i32, settings: Settings<'_>) {
        self.note(format_args!("{owner} creates {topic} with {settings:?}"));
        let mut client = self.client(owner);
        let topic = NewTopic::new(topic, partitions, settings);
        self.run(async move { client.create_topic(topic).await }).expect("a new topic");
    }

    /// Creates a topic, with the machines that sequence each partition.
    pub fn create_on(
        &mut self,
        owner: &str,
        topic: &str,
        replicas: &[&[&str]],
        settings: Settings<'_>,
    ) -> Result<(), KafkaError> {
        self.note(format_args!("{owner} creates {topic} on {replicas:?}"));
        let numbers = replicas.iter().map(|machines| machines.iter().map(|name| self.number(name)).collect()).collect();
        let mut client = self.client(owner);
        let topic = NewTopic::new(topic, -1, settings).on(numbers);
        self.run(async move { client.create_topic(topic).await })
    }

    /// Changes some of a topic's settings.
    pub fn alter(&mut self, owner: &str, topic: &str, settings: Settings<'_>) -> Result<(), KafkaError> {
        self.note(format_args!("{owner} sets {settings:?} for {topic}"));
        let settings: Vec<_> = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let mut client = self.client(owner);
        let topic = topic.to_owned();
        self.run(async move { client.alter_topic(&topic, &settings).await })
    }

    /// Gives a topic so many partitions.
    #[track_caller]
    pub fn grow_topic(&mut self, owner: &str, topic: &'static str, partitions: i32) {
        self.note(format_args!("{owner} gives {topic} {partitions} partitions"));
        let mut client = self.client(owner);
        self.run(async move { client.grow_topic(topic, partitions).await }).expect("further partitions");
    }

    /// Like [`Sim::grow_topic`], but does not wait for the answer.
    pub fn begin_growing_topic(&mut self, owner: &str, topic: &'static str, partitions: i32) {
        self.note(format_args!("{owner} is asked to give {topic} {partitions} partitions"));
        let mut client = self.client(owner);
        self.clients.spawn(async move { client.grow_topic(topic, partitions).await });
    }

    /// Asks for the deletion of a topic, and does not wait for the answer.
    pub fn begin_deleting_topic(&mut self, owner: &str, topic: &'static str) {
        self.note(format_args!("{owner} is asked to delete {topic}"));
        let mut client = self.client(owner);
        self.clients.spawn(async move { client.delete_topic(topic).await });
    }

    /// Moves the log start of partition 0.
    #[track_caller]
    pub fn delete_records(&mut self, owner: &str, topic: &'static str, before: i64) {
        self.note(format_args!("{owner} deletes the records of {topic} before {before}"));
        let mut client = self.client(owner);
        self.run(async move { client.try_delete_records(topic, before).await }).expect("a new log start");
    }

    /// Waits until a node describes a topic with this setting.
    #[track_caller]
    pub fn has_setting(&mut self, name: &str, topic: &'static str, (setting, value): (&'static str, &str)) {
        self.eventually(&format!("{name} knows that {setting} of {topic} is {value}"), |sim| {
            let mut client = Client::new([name]);
            match sim.run(async move { client.try_describe_setting(topic, setting).await }) {
                Ok(Some(found)) if found == value => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// `waybill access grant`, for reading.
    #[track_caller]
    pub fn grant(&mut self, owner: &str, reader: &str, topic: &str) {
        self.waybill(owner, &format!("access grant {reader} {topic}"));
    }

    /// Deletes a topic through its owner's node.
    #[track_caller]
    pub fn delete_topic(&mut self, owner: &str, topic: &'static str) {
        self.note(format_args!("{owner} deletes {topic}"));
        let mut client = self.client(owner);
        self.run(async move { client.delete_topic(topic).await }).expect("a deleted topic");
    }

    /// `waybill access revoke`. Returns when the reader's clients no longer see the topic, if its node runs.
    #[track_caller]
    pub fn revoke(&mut self, owner: &str, reader: &str, topic: &str) {
        self.waybill(owner, &format!("access revoke {reader} {topic}"));
        if self.is_running(reader) {
            self.eventually(&format!("{reader} no longer sees {topic}"), |sim| match sim.topics(reader) {
                topics if topics.iter().any(|name| name.ends_with(topic)) => Err(format!("{topics:?}")),
                _ => Ok(()),
            });
        }
    }

    /// The topics that a node shows.
    #[track_caller]
    pub fn topics(&mut self, name: &str) -> Vec<String> {
        let mut client = Client::new([name]);
        let metadata = self.run(async move { client.metadata(None).await }).expect("the node answers");
        metadata.topics.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect()
    }

    /// The leader of a topic's first partition as a node shows it, and its replicas and those that are in sync.
    pub fn placement(&mut self, name: &str, topic: &str) -> Option<(i32, Vec<i32>, Vec<i32>)> {
        let mut client = Client::new([name]);
        let topic = topic.to_owned();
        let metadata = self.run(async move { client.metadata(Some(&topic)).await }).ok()?;
        let partition = metadata.topics.first()?.partitions.first()?;
        let [replicas, in_sync] =
            [&partition.replica_nodes, &partition.isr_nodes].map(|all| all.iter().map(|id| id.0).collect());
        Some((partition.leader_id.0, replicas, in_sync))
    }

    /// Waits until a topic's first partition is sequenced by the nodes on exactly these machines.
    #[track_caller]
    pub fn is_ordered_by(&mut self, name: &str, topic: &str, machines: &[&str]) {
        let mut wanted: Vec<_> = machines.iter().map(|machine| self.number(machine)).collect();
        wanted.sort_unstable();
        self.eventually(&format!("{topic} is on {machines:?}"), |sim| {
            let (_, mut replicas, _) = sim.placement(name, topic).ok_or("the topic is unknown")?;
            replicas.sort_unstable();
            if replicas == wanted { Ok(()) } else { Err(format!("{replicas:?} are not {wanted:?}")) }
        });
    }

    /// Waits until each partition of a topic has at least three replicas that are in sync, unless the topic is deleted.
    #[track_caller]
    pub fn wait_for_spare_replicas(&mut self, name: &str, topic: &'static str) {
        self.eventually(&format!("{topic} can lose a replica"), |sim| {
            let mut client = Client::new([name]);
            let metadata = sim.run(async move { client.metadata(Some(topic)).await }).map_err(|it| it.to_string())?;
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.find(|partition| partition.isr_nodes.len() < 3).map_or(Ok(()), |weak| Err(format!("{weak:?}")))
        });
    }

    /// Sends [one batch](Batch::parse) with a new idempotent producer, and waits for the acknowledgement.
    #[track_caller]
    pub fn send(&mut self, sender: &str, topic: &str, records: &str) {
        let producer = self.producer(sender, None);
        self.send_with(producer, topic, records);
    }

    /// Sends a batch for any partition with a new idempotent producer, and waits for the acknowledgement.
    #[track_caller]
    pub fn send_batch(&mut self, sender: &str, batch: Batch) {
        let mut producer = self.producer(sender, None);
        let place = format!("{}/{}", batch.topic, batch.partition);
        let sent = self.run(async move { producer.send(&batch).await });
        self.note(format_args!("a batch is sent to {place}: {sent:?}"));
        sent.expect("an acknowledgement");
    }

    /// One attempt at one machine, without idempotence. Returns the first offset.
    pub fn try_send(&mut self, name: &str, batch: Batch, acks: i16) -> Result<i64, KafkaError> {
        let mut client = Client::new([name]);
        let sent = self.run(async move { client.try_send(&batch, acks, None).await });
        self.note(format_args!("a batch is offered to {name}: {sent:?}"));
        sent
    }

    /// The same with `acks=all`, and with a producer's id and this sequence number.
    pub fn try_send_as(
        &mut self,
        name: &str,
        producer: &Producer,
        sequence: i32,
        batch: Batch,
    ) -> Result<i64, KafkaError> {
        let mut client = Client::new([name]);
        let numbering = producer.numbering(sequence);
        let sent = self.run(async move { client.try_send(&batch, -1, Some(numbering)).await });
        self.note(format_args!("batch {sequence} is offered to {name}: {sent:?}"));
        sent
    }

    /// A new producer, with a transactional id or without.
    #[track_caller]
    pub fn producer(&mut self, sender: &str, transactional_id: Option<&'static str>) -> Producer {
        let client = self.client(sender);
        self.run(Producer::new(client, transactional_id)).expect("a producer id")
    }

    /// Sends one batch. For a transactional producer, that begins or continues a transaction.
    #[track_caller]
    pub fn send_with(&mut self, mut producer: Producer, topic: &str, records: &str) -> Producer {
        let batch = Batch::parse(topic, records);
        let (sent, producer) = self.run(async move { (producer.send(&batch).await, producer) });
        self.note(format_args!("{records} is sent to {topic}: {sent:?}"));
        sent.expect("an acknowledgement");
        producer
    }

    /// Commits a producer's transaction, or aborts it.
    pub fn end_transaction(&mut self, mut producer: Producer, commits: bool) -> Result<Producer, KafkaError> {
        self.note(if commits { "a transaction is committed" } else { "a transaction is aborted" });
        self.run(async move { producer.end_transaction(commits).await.map(|()| producer) })
    }

    /// Asks once for a commit, and drops the producer whatever the answer, so that no retry can finish the transaction.
    pub fn commit_and_vanish(&mut self, mut producer: Producer) {
        let answer = self.run(async move { producer.try_end_transaction(true).await });
        self.note(format_args!("a producer asks for a commit, and vanishes: {answer:?}"));
    }

    /// Waits until a transaction is in a state such as `Ongoing`, and returns the machine of its coordinator.
    #[track_caller]
    pub fn coordinator_in(&mut self, organisation: &str, transactional_id: &'static str, state: &str) -> &'static str {
        self.eventually(&format!("{transactional_id} is in state {state}"), |sim| {
            let running: Vec<_> =
                sim.machines_of(organisation).into_iter().filter(|name| sim.is_running(name)).collect();
            let mut client = Client::new(running.iter().copied());
            let found = sim.run(async move { client.try_describe_transaction(transactional_id).await });
            let (address, found) = found.map_err(|error| error.to_string())?;
            let coordinator = running.into_iter().find(|name| address.starts_with(&format!("{name}:")));
            coordinator.filter(|_| found == state).ok_or(format!("{found} at {address}"))
        })
    }

    /// One fetch of partition 0 at one machine, in version 10 and with `read_uncommitted`. Returns how many bytes of
    /// batches it has got.
    pub fn try_fetch(&mut self, name: &str, topic: &str, offset: i64) -> Result<usize, KafkaError> {
        let mut client = Client::new([name]);
        let topic = topic.to_owned();
        self.run(async move { client.try_fetch(&topic, offset).await })
    }

    /// What a consumer gets of partition 0 at this moment, like `0:tea=1 2:rye`: each committed record behind its
    /// offset.
    pub fn read(&mut self, name: &str, topic: &str) -> Result<String, KafkaError> {
        self.read_partition(name, topic, 0)
    }

    /// The same for any partition.
    pub fn read_partition(&mut self, name: &str, topic: &str, partition: i32) -> Result<String, KafkaError> {
        let mut client = Client::new([name]);
        let topic = topic.to_owned();
        let mut fetched = Fetched::default();
        let records =
            self.run(async move { client.read(&topic, partition, &mut fetched).await.map(|()| fetched.records) })?;
        let text = |Consumed { offset, key, value, .. }| match value {
            Some(value) => format!("{offset}:{key}={value}"),
            None => format!("{offset}:{key}"),
        };
        Ok(records.into_iter().map(text).collect::<Vec<_>>().join(" "))
    }

    /// Waits until that is exactly this.
    #[track_caller]
    pub fn reads(&mut self, name: &str, topic: &str, expected: &str) {
        self.reads_partition(name, topic, 0, expected);
    }

    /// The same for any partition.
    #[track_caller]
    pub fn reads_partition(&mut self, name: &str, topic: &str, partition: i32, expected: &str) {
        let what = format!("{name} reads {expected:?} in {topic}/{partition}");
        self.eventually(&what, |sim| match sim.read_partition(name, topic, partition) {
            Ok(read) if read == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
        self.note(what);
    }

    /// The first offset of partition 0 whose record has this timestamp or a later one.
    pub fn offset_at(&mut self, name: &str, topic: &str, timestamp_ms: i64) -> Result<i64, KafkaError> {
        let mut client = Client::new([name]);
        let topic = topic.to_owned();
        self.run(async move { client.offset_at(&topic, 0, timestamp_ms).await })
    }

    /// Commits a group's offset of partition 0.
    #[track_caller]
    pub fn commit(&mut self, organisation: &str, group: &'static str, topic: &'static str, offset: i64) {
        let mut client = self.client(organisation);
        self.run(async move { client.commit(group, topic, offset).await }).expect("a commit");
    }

    /// What a group has committed there.
    #[track_caller]
    pub fn committed(&mut self, organisation: &str, group: &'static str, topic: &'static str) -> Option<i64> {
        let mut client = self.client(organisation);
        self.run(async move { client.committed(group, topic).await }).expect("a coordinator")
    }

    /// Sends any other request to one machine, and returns the response.
    #[track_caller]
    pub fn ask<R>(&mut self, name: &str, version: i16, request: R) -> R::Response
    where
        R: Request<Response: Send> + Send + Sync + 'static,
    {
        let mut client = Client::new([name]);
        self.run(async move { client.ask_any(version, &request).await }).expect("the node answers")
    }

    /// For all machines of an organisation, or for one further machine alone.
    fn client(&self, name: &str) -> Client {
        Client::new(if name.contains('-') { vec![name] } else { self.machines_of(name) })
    }
}
