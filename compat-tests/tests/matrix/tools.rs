//! Tests Apache Kafka's unmodified command-line tools, as operators use them.
//!
//! Each story asserts on what a tool really prints, and that the tool makes no complaint that it would not also make
//! against Kafka itself. The stories share a network, and each has its own topics and groups.

mod alone;
mod apicurio;
mod beside_kafka;
mod cluster;
mod comparison;
mod configs;
mod connect;
mod console;
mod debezium;
mod flink;
mod groups;
mod leaders;
mod migration;
mod mirror;
mod offsets;
mod perf;
mod permissions;
mod service;
mod share_consumers;
mod share_groups;
mod streams;
mod topics;
mod transactions;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use waybill_compat_tests::client::{Installed, JAVA_OPTIONS, Toolchain, pinned_kafka};
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::librdkafka::{Record, produce};
use waybill_compat_tests::network::{Network, Secured};
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::LIMIT;

use super::{results, shared};

pub use permissions::USERS;

/// The folder of Kafka's own tools, which is their name in the results.
const TOOLS: &str = "java-tools";
/// The folder of Connect and MirrorMaker, which pins a release of its own.
const CONNECT: &str = "java-connect";

/// Makes a test of each story, by its name in the results.
macro_rules! stories {
    ($needs:literal, $($name:ident: $story:path,)*) => {
        $(#[test]
        #[ignore = $needs]
        fn $name() {
            run(stringify!($name), $story);
        })*
    };
}

stories! {
    "needs a JDK and Maven",
    streams_counts_exactly_once_through_kills_and_lost_state: streams::counts_exactly_through_kills_and_lost_state,
    connect_is_scaled_killed_and_restarted: connect::is_scaled_killed_and_restarted,
    groups_move_to_the_consumer_protocol_and_back: migration::groups_move_to_the_consumer_protocol_and_back,
    mirror_maker_copies_a_topic_and_opens_it_to_no_partner: mirror::copies_a_topic_and_opens_it_to_no_partner,
    two_organisations_run_connect_with_the_same_names: connect::two_organisations_run_it_with_the_same_names,
    two_organisations_run_streams_with_the_same_names: streams::two_organisations_run_it_with_the_same_names,
    kafka_acls_let_users_and_partners_in_and_audits_tell_when: permissions::users_and_partners_are_let_in_and_out,
    kafka_topics_creates_describes_and_deletes: topics::creates_describes_and_deletes,
    kafka_topics_shows_a_dead_replica: topics::shows_a_dead_replica,
    kafka_topics_adds_partitions: topics::adds_partitions,
    the_admin_client_moves_a_partition: topics::move_a_partition,
    consoles_carry_keys_headers_and_nulls_to_the_other_organisation: console::carry_everything_across,
    console_producer_compresses_with_every_codec: console::compress_with_every_codec,
    console_consumer_goes_on_where_its_group_committed: console::goes_on_where_its_group_committed,
    kafka_consumer_groups_shows_lag_members_and_state: groups::shows_lag_members_and_state,
    kafka_consumer_groups_resets_and_deletes: groups::resets_and_deletes,
    share_groups_are_watched_reset_and_deleted_at_a_partner: share_groups::are_watched_reset_and_deleted_at_a_partner,
    share_groups_follow_their_settings: share_groups::follow_their_settings,
    share_groups_divide_a_partners_files: share_groups::divide_a_partners_files,
    share_consumer_keeps_its_acknowledgements_through_a_kill: share_consumers::java_keeps_its_acknowledgements_through_a_kill,
    kafka_get_offsets_finds_ends_and_timestamps: offsets::finds_ends_and_timestamps,
    kafka_configs_describes_topics_and_brokers: configs::describes_topics_and_brokers,
    kafka_configs_changes_what_a_topic_takes: configs::changes_what_a_topic_takes,
    kafka_configs_makes_users_who_can_log_in: configs::makes_users_who_can_log_in,
    kafka_configs_sets_the_session_timeout_of_a_group: configs::sets_the_session_timeout_of_a_group,
    kafka_transactions_shows_and_terminates_an_open_one: transactions::shows_and_terminates_an_open_one,
    settings_quotas_patterns_and_batches_get_the_answers_of_kafka: comparison::kafka_answers_the_same,
    perf_tests_move_megabytes_across: perf::move_megabytes_across,
    cluster_tools_see_one_cluster: cluster::see_one_cluster,
}

/// Each of these takes minutes. `just full` runs them, and `.ci/full` does not.
mod full_run {
    use super::*;

    stories! {
        "slow: takes minutes; needs a JDK and Maven, for Debezium also PostgreSQL, for schemas Python",
        mirror_maker_follows_kafka_through_two_networks: mirror::follows_kafka_through_two_networks,
        topics_reach_the_partners_kafka_exactly_once_across_kills: beside_kafka::topics_arrive_exactly_once_across_kills,
        flink_copies_exactly_once_across_a_failure: flink::copies_exactly_once_across_a_failure,
        debezium_streams_a_table_to_a_partner: debezium::streams_a_table_to_a_partner,
        streams_and_connect_run_while_all_others_have_been_off_for_a_day: alone::streams_and_connect_run,
        leaders_move_by_hand_under_a_transactional_producer: leaders::move_by_hand,
        apicurio_keeps_its_schemas_in_a_topic: apicurio::keeps_its_schemas_in_a_topic,
    }
}

fn run(name: &str, story: fn(&Tools, &Network)) {
    results::record(TOOLS, pinned_kafka(TOOLS), name, || {
        let tools = installed_tools();
        shared::with_partners(shared::Setup::Dev, |partners| story(tools, partners.dev()));
    });
}

/// Kafka's tools, which are installed on first use.
pub fn installed_tools() -> &'static Tools {
    static INSTALLED: OnceLock<Result<Tools, String>> = OnceLock::new();
    let install = || {
        let jars =
            |name| Installed::new(name, name, Toolchain::Java, None).map(|it| it.folder().join("target/dependency"));
        Ok(Tools { jars: jars(TOOLS)?, connect_jars: jars(CONNECT)? })
    };
    let installed = INSTALLED.get_or_init(install).as_ref();
    installed.unwrap_or_else(|error| panic!("Kafka's tools could not be installed: {error}"))
}

/// The names under which Kafka installs its tools, and the classes that those scripts run.
const MAIN_CLASSES: [(&str, &str); 19] = [
    ("kafka-acls", "org.apache.kafka.tools.AclCommand"),
    ("kafka-broker-api-versions", "org.apache.kafka.tools.BrokerApiVersionsCommand"),
    ("kafka-cluster", "org.apache.kafka.tools.ClusterTool"),
    ("kafka-configs", "org.apache.kafka.tools.ConfigCommand"),
    ("kafka-console-consumer", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
    ("kafka-console-producer", "org.apache.kafka.tools.ConsoleProducer"),
    ("kafka-console-share-consumer", "org.apache.kafka.tools.consumer.ConsoleShareConsumer"),
    ("kafka-consumer-groups", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    ("kafka-consumer-perf-test", "org.apache.kafka.tools.ConsumerPerformance"),
    ("kafka-features", "org.apache.kafka.tools.FeatureCommand"),
    ("kafka-get-offsets", "org.apache.kafka.tools.GetOffsetShell"),
    ("kafka-groups", "org.apache.kafka.tools.GroupsCommand"),
    ("kafka-leader-election", "org.apache.kafka.tools.LeaderElectionCommand"),
    ("kafka-metadata-quorum", "org.apache.kafka.tools.MetadataQuorumCommand"),
    ("kafka-producer-perf-test", "org.apache.kafka.tools.ProducerPerformance"),
    ("kafka-reassign-partitions", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"),
    ("kafka-share-groups", "org.apache.kafka.tools.consumer.group.ShareGroupCommand"),
    ("kafka-topics", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-transactions", "org.apache.kafka.tools.TransactionsCommand"),
];

/// Words of a line that tells of trouble: levels of the log, stack traces, and what the tools print by themselves.
const COMPLAINTS: [&str; 6] = ["WARN", "ERROR", "Error", "Exception", "Failed", "deprecated"];

/// The console consumer ends in this way, and successfully, when it has waited long enough.
const TIMED_OUT: [&str; 2] =
    ["Error processing message, terminating consumer process", "org.apache.kafka.common.errors.TimeoutException"];

/// The tools, as jars.
#[derive(Debug)]
pub struct Tools {
    jars: PathBuf,
    connect_jars: PathBuf,
}

impl Tools {
    /// The tools whose jars, with all that they need, lie in this folder.
    pub fn new(jars: &Path) -> Self {
        Self { jars: jars.to_path_buf(), connect_jars: jars.to_path_buf() }
    }

    /// The jars of Connect and MirrorMaker.
    fn connect(&self) -> Self {
        Self::new(&self.connect_jars)
    }

    /// Runs a tool against a broker, expects success without a complaint, and returns what it printed. The options
    /// stand as they are typed, divided by spaces.
    #[track_caller]
    fn run(&self, tool: &str, broker: &str, options: &str) -> String {
        self.feed(tool, broker, options, "")
    }

    /// The same, with lines for the tool to read.
    #[track_caller]
    fn feed(&self, tool: &str, broker: &str, options: &str, lines: &str) -> String {
        self.finish(tool, broker, options, lines, &[]).text()
    }

    /// Runs a tool that succeeds with complaints of these kinds at most.
    #[track_caller]
    fn finish(&self, tool: &str, broker: &str, options: &str, lines: &str, allowed: &[&str]) -> Finished {
        let what = format!("{tool} {options}");
        let finished = self.try_run(tool, broker, options, lines).expect_success(&what);
        let complaints = complaints(&finished, allowed);
        assert!(complaints.is_empty(), "{what} complains: {complaints:#?}\nof\n{}", finished.text());
        finished
    }

    /// Runs a tool that is to fail, and returns what it printed.
    #[track_caller]
    fn run_refused(&self, tool: &str, broker: &str, options: &str) -> String {
        let finished = self.try_run(tool, broker, options, "");
        assert!(!finished.status.success(), "{tool} {options} is to fail, and said {}", finished.text());
        finished.text()
    }

    fn try_run(&self, tool: &str, broker: &str, options: &str, lines: &str) -> Finished {
        command::run(&mut self.command(tool, broker, options), lines.as_bytes(), LIMIT)
    }

    fn command(&self, tool: &str, broker: &str, options: &str) -> Command {
        let class = MAIN_CLASSES.iter().find(|(name, _)| *name == tool).expect("a tool of the table").1;
        let mut command = self.java();
        command.arg(class);
        // The only one that takes its command first.
        let (verb, options) = if tool == "kafka-cluster" { (Some(options), "") } else { (None, options) };
        command.args(verb).args(["--bootstrap-server", broker]).args(options.split_whitespace());
        if tool == "kafka-console-producer" {
            // A busy machine exceeds the tool's default of 1.5 s, so use the Java producer's default.
            command.args(["--request-timeout-ms", "30000"]);
        }
        command.env_remove("LD_LIBRARY_PATH");
        command
    }

    /// Runs a program in one file, with Kafka's classes.
    #[track_caller]
    fn run_source(&self, source: &Path, arguments: &[&str]) -> String {
        let mut command = self.java();
        command.arg(source).args(arguments).env_remove("LD_LIBRARY_PATH");
        command::run(&mut command, &[], LIMIT).expect_success(&source.display().to_string()).text()
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        command.args(JAVA_OPTIONS).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        command.arg("-cp").arg(self.jars.join("*"));
        command
    }
}

/// The options with which a tool logs in as a user, whose settings are written to this folder.
fn logged_in(folder: &Path, secured: &Secured, name: &str, password: &str) -> String {
    let file = folder.join(format!("{name}.properties"));
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let settings = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} required username=\"{name}\" password=\"{password}\";\n",
        secured.ca.display()
    );
    fs::write(&file, settings).expect("a file of settings");
    format!("--command-config {}", file.display())
}

/// The lines that tell of trouble, but for what is allowed.
fn complaints(finished: &Finished, allowed: &[&str]) -> Vec<String> {
    let said = finished.text();
    let complains = |line: &&str| COMPLAINTS.iter().any(|word| line.contains(word));
    let unexpected = |line: &&str| !allowed.iter().any(|words| line.contains(words));
    said.lines().chain(finished.stderr.lines()).filter(complains).filter(unexpected).map(str::to_owned).collect()
}

/// The words of every line of a table that begins with these ones.
fn rows<'a>(table: &'a str, first: &[&str]) -> Vec<Vec<&'a str>> {
    let words = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    words.filter(|row| row.starts_with(first)).collect()
}

/// Text in lines, sorted: partitions are read in no particular order.
fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

fn numbers(range: Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// The numbers go round so many partitions.
fn produce_numbers(broker: &str, topic: &str, partitions: usize, range: Range<usize>) {
    let record = |number: usize| Record {
        partition: i32::try_from(number % partitions).expect("few partitions"),
        value: Some(number.to_string().into()),
        ..Record::default()
    };
    produce(broker, topic, &[("enable.idempotence", "true")], &range.map(record).collect::<Vec<_>>());
}
