//! Tests the Kafka API over real sockets, against one network of four organisations in this process, with clients that
//! write raw frames.
//!
//! [`table`] sends every advertised version of every API and checks the responses. It does not compile until a new API
//! has its case. The other modules test what does not depend on the version: ordering, limits, waiting, groups and
//! permissions. [`http`] tests the HTTP port, the web page and the command line's client.
//!
//! # Where each trap is tested
//! These are pitfalls for any Kafka-compatible broker. `unit` is the crates below `gateway`, `ledger` is `ledger/src`,
//! `clients` is `compat-tests/tests/clients`, the rest is here.
//!
//! | trap | test |
//! |---|---|
//! | Produce from 0, or librdkafka 2.0 does not compress | unit `versions::old_clients_find_the_minima_they_need`, `table::data::old_produce`, clients `kcat::every_codec_passes_untouched_and_none_is_silently_dropped` |
//! | JoinGroup from 0 | unit `versions::old_clients_find_the_minima_they_need`, `table::groups::join_group` |
//! | zstd needs Produce 7 and Fetch 10 | `table::data::produce`, [`fetch`]`::a_topic_of_zstd_is_kept_from_clients_that_may_not_know_it` |
//! | a too new ApiVersions is answered in version 0, with the list | [`connection`]`::a_too_new_api_versions_is_answered_with_the_list_in_version_0`, unit `versions::api_versions_is_always_answered_with_header_0` |
//! | flexible headers | unit `versions::header_versions_agree_with_the_specification`, [`table`] |
//! | topic ids and new groups work, since they are listed | [`table`], [`consumer_groups`], [`connection`]`::unknown_apis_and_versions_end_the_connection_as_in_kafka` |
//! | cluster and node ids are stable | [`restart`], clients `rdkafka::each_gateway_names_itself_alone_and_the_cluster_keeps_its_name` |
//! | answers in order, behind long polls too; no connection holds up another | [`connection`]`::answers_leave_in_the_order_of_requests_behind_a_long_poll_too`, `…::pipelined_batches_get_offsets_in_the_order_they_were_sent`, clients `wire::a_long_poll_is_never_overtaken_and_holds_nobody_else` |
//! | acks=0 gets no bytes, its failure ends the connection | [`connection`]`::acks_0_gets_no_bytes_and_its_failure_ends_the_connection` |
//! | OffsetFetch of an unknown group; notes round-trip | `table::offsets::offset_fetch`, `…::offset_commit`, [`restart`] |
//! | every request in every state | unit `group::tests::states` |
//! | metadata and assignments are opaque, Connect | [`groups`]`::metadata_and_assignments_are_opaque_and_groups_need_not_be_consumers` |
//! | static members | unit `group::tests::static_members`, [`groups`]`::a_static_member_comes_back_to_its_assignment_and_fences_its_former_self`, [`restart`] |
//! | concurrent rebalances | [`groups`]`::members_that_come_and_go_at_once_settle_on_one_generation`, unit `group::tests::random` |
//! | rejoin with an unchanged subscription | unit `group::tests::rejoin`, [`groups`]`::two_members_share_rebalance_and_commit` |
//! | a member lost in mid-rebalance | unit `group::tests::timeouts`, [`groups`]`::a_member_that_falls_silent_is_dropped_and_the_other_goes_on` |
//! | a restart loses no offset and no generation | [`restart`], unit `api::offsets::an_answer_before_groups_are_loaded_is_an_error_…`, unit `group::tests::upkeep`, clients `groups::offsets_and_their_notes_are_kept_…` |
//! | ids first (KIP-394), protocols, sizes, session bounds | unit `group::tests::start`, `table::groups::join_group`, [`groups`]`::a_member_of_another_kind_or_without_a_common_protocol_is_kept_out` |
//! | OffsetCommit with generation -1 | unit `group::tests::states::committing`, [`groups`]`::offsets_without_members_make_a_group_that_can_be_deleted` |
//! | the first non-empty partition gives a whole batch | [`fetch`]`::the_first_partition_that_has_something_gives_a_whole_batch_whatever_the_limits`, `…::limits_cut_between_batches_and_never_the_first_one` |
//! | an offset inside a batch returns the batch | `table::data::fetch` |
//! | fetch sessions | [`fetch_sessions`], `table::data::fetch` |
//! | repetitions, unknown producers, epochs | [`idempotence`], [`txns`], [`restart`], ledger `state_machine::tests::idempotence` |
//! | max.message.bytes of topic and broker, compressed size counts | [`produce`]`::the_limit_of_a_topic_is_exact`, `…::the_default_limit_is_exact_and_counts_what_is_compressed` |
//! | no record without a key on a compacted topic | [`produce`]`::a_compacted_topic_refuses_a_batch_with_a_record_without_a_key_and_names_the_record`, unit `batch::rules` |
//! | LogAppendTime: bit, maximum, checksum | [`list_offsets`]`::append_time_counts_where_the_topic_says_so_at_both_organisations`, unit `batch::tests::log_append_time_…` |
//! | by time the first record; -1 to -4, each since its version | [`list_offsets`], `table::data::list_offsets`, unit `batch::search` |
//! | leader, controller and coordinator are in `brokers` | `table::topics::metadata`, `table::cluster::find_coordinator`, `table::cluster::describe_cluster` |
//! | brokers have the addresses of the listener that was asked | [`security`]`::login::who_asks_at_a_listener_is_told_its_addresses` |
//! | every key with source and synonyms | [`configs`], unit `topics::settings::the_keys_are_those_of_kafka_4`, `table::topics::describe_configs` |
//! | no request costs much more than its size | [`limits`] |
//! | unknown topics, auto-creation | `table::topics::metadata_creates`, [`metadata`]`::a_topic_that_many_ask_for_at_once_is_one_to_all_clients_of_an_organisation` |
//! | sessions last; bare tokens after handshake 0, SaslAuthenticate after 1 | [`security`]`::login`, `table::security` |

mod audit;
mod both_names;
mod compaction;
mod configs;
mod connection;
mod consumer_groups;
mod early_groups;
mod early_producers;
mod erasures;
mod events;
mod fetch;
mod fetch_sessions;
mod files;
mod groups;
mod http;
mod idempotence;
mod idle;
mod limits;
mod list_offsets;
mod metadata;
mod names;
mod network;
mod offset_delete;
mod permissions;
mod produce;
mod quotas;
mod registry;
mod requests;
mod restart;
mod retention;
mod security;
mod shares;
mod table;
mod topics;
mod txns;
mod withdrawn;
