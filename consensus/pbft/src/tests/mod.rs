//! Tests the protocol on a cluster whose links and disks each test controls. The simulator's fixed seeds are in
//! `tests/pbft/simulation.rs`.
//!
//! | file | what it shows |
//! |---|---|
//! | `normal` | what counts towards a quorum, what must be durable first, what a backup refuses, equivocation |
//! | `checkpoints` | coverage, catch-up, lost last messages, divergence, certificates |
//! | `catch_up` | which peers are asked for blocks, how often, and what a replica does with the blocks |
//! | `opening` | the pure functions that decide what a view change proves and what a new view must propose |
//! | `view_changes` | replaced primaries, batches that are carried over, null requests, timeouts, censorship |
//! | `hand_over` | a primary that gives up its view |
//! | `primaries` | equivocation to every split of the backups, slow primaries, holes, invalid bodies, proposals and openings |
//! | `timers` | when timers run, and what gives a primary more time |
//! | `recovery` | restarts: identical votes, no second vote, what the journal must hold |
//! | `restarts` | why each record is needed, and what replaying it must not cause |
//! | `crashes` | a crash before any output of any replica |
//! | `silence` | votes that are sent before they are durable, and silence on them after a machine crash |
//! | `memory` | a replica that has forgotten its votes |
//! | `forgotten` | a replica that is shown its own forgotten signatures, and messages that cross epochs |
//! | `epochs` | the end of an epoch and the beginning of the next |
//! | `requests` | each envelope executes once, and what peers and origins can make us hold is bounded |
//! | `queues` | `Submissions` in isolation |
//! | `answers` | what a peer is sent, and what it is not sent |
//! | `floods` | the bounds on what one peer can make us hold and send |
//! | `replay` | signatures that are reused outside their context |
//! | `votes` | which of two votes counts, what certificates and decisions need, and what is requested from peers |
//! | `units` | slots, watermarks and the signature cache in isolation |
//! | `shell` | a shell that breaks its contract |
//! | `encoding` | golden vectors |
//! | `model` | an exhaustive model of the view change with four replicas, one of them faulty, over three views |
//! | `scripts` | the hard cases as readable scripts with recorded logs |
//! | `unsaid` | minimal regression tests for bugs that seeds have found |
//!
//! # The Byzantine test plan
//! Each numbered row is a property, with the tests that show it. Test files refer to these numbers.
//!
//! | row | tests |
//! |---|---|
//! | 1 quorums: distinct members of this epoch; never a primary's own prepare, never duplicates | `normal::a_prepare_of_the_primary_or_a_repeated_one_does_not_count`, `normal::commits_count_once_per_replica_and_only_of_one_view`, `checkpoints::a_certificate_needs_a_quorum_of_distinct_members_and_their_signatures`, `catch_up::a_checkpoint_vote_that_another_has_signed_or_that_comes_twice_counts_for_nobody`, `shell::our_own_messages_and_those_of_strangers_count_for_nobody`, `epochs::no_vote_crosses_an_epoch`; the sizes of quorums: `quorums_of_one_to_ten` in waybill-types |
//! | 2 certificates: valid, distinct, same view, epoch, sequence, digest | `opening::a_prepared_certificate_holds_with_a_quorum_of_one_view_sequence_and_digest`, `checkpoints::a_certificate_needs_a_quorum_of_distinct_members_and_their_signatures`, `replay::no_message_is_taken_for_another_networks_clusters_epochs_views_sequences_or_types` |
//! | 3 the P-set is proved: forged, stripped, view-mixed, stale ones are rejected | `opening::a_view_change_proves_its_checkpoint_and_certificates_above_it`, `opening::every_replica_recomputes_what_a_new_view_proposes`, `opening::a_prepared_certificate_holds_with_a_quorum_of_one_view_sequence_and_digest` |
//! | 4 new view: min-s, the highest certificate, else null; recomputed; golden | `opening::a_new_view_starts_at_the_highest_proven_checkpoint_and_fills_gaps_with_null_requests`, `opening::every_replica_recomputes_what_a_new_view_proposes`, `opening::golden_opening`, `view_changes::the_first_body_is_never_replaced_by_a_null_request` |
//! | 5 one executes, all others change view, three times and more | `view_changes::a_batch_that_one_replica_executed_comes_back_in_every_later_view`, `recovery::what_one_replica_executed_survives_the_restart_of_all_others`, `scripts::one_executes_and_all_others_change_view`, `model::no_two_values_are_committed_whoever_is_faulty_and_whatever_it_says` |
//! | 6 a null request between two prepared sequences | `view_changes::a_gap_between_two_prepared_sequences_becomes_a_null_request_and_nothing_is_lost`, `scripts::a_null_request_between_two_prepared_sequences` |
//! | 7 joining on f + 1; one alone forces nothing; two faulty primaries; invalid or silent new ones | `view_changes::more_than_f_wishes_are_joined_and_the_faulty_ones_cannot_choose_the_view`, `view_changes::one_replica_alone_forces_nothing_and_goes_on_voting`, `view_changes::two_faulty_primaries_in_a_row_are_replaced_with_seven_replicas`, `primaries::an_invalid_new_primary_is_named_and_replaced`, `primaries::an_opening_counts_once_and_none_of_an_earlier_view_counts`, `scripts::a_silent_new_primary`, `scripts::an_invalid_new_primary`, `scripts::two_faulty_primaries_in_a_row` |
//! | 8 timers: from receipt, doubled, reset by progress only, saturated | `timers::the_time_of_a_proposal_runs_from_its_receipt`, `timers::nothing_but_progress_gives_a_primary_more_time`, `timers::what_follows_progress_has_its_full_time`, `timers::a_censored_origins_time_runs_from_the_complaint_and_only_its_own_progress_stops_it`, `timers::progress_of_a_view_that_is_over_does_not_shorten_the_time_of_the_next`, `timers::a_view_that_begins_has_its_full_time_whatever_ran_in_the_one_before`, `view_changes::the_timeout_doubles_with_each_failed_view_saturates_and_is_reset_by_progress` |
//! | 9 equivocation to every two-way split; evidence | `primaries::an_equivocation_to_any_two_way_split_of_the_backups_divides_nobody_and_is_proved`, `normal::an_equivocating_primary_is_caught_by_those_whom_it_tells_different_things`, `scripts::equivocation_to_every_split_of_the_backups` |
//! | 10 censorship | `view_changes::a_primary_that_censors_one_origin_loses_its_view_although_all_else_goes_on`, `timers::a_censored_origins_time_runs_from_the_complaint_and_only_its_own_progress_stops_it` |
//! | 10 a slow primary | `primaries::a_primary_just_quicker_than_the_timeout_cannot_bring_throughput_below_a_floor` |
//! | 10 oversized, duplicate, invalid batches | `primaries::a_body_beyond_the_limit_is_not_held_and_its_primary_is_named`, `primaries::an_envelope_that_was_executed_is_not_agreed_to_again`, `primaries::a_configuration_outside_an_envelope_is_refused_after_the_first_body`, `primaries::a_proposal_is_its_primarys_and_its_digest_is_its_bodys`, `normal::a_backup_refuses_what_no_correct_primary_proposes` |
//! | 10 holes, and sequences outside the watermarks | `primaries::a_primary_that_leaves_a_hole_loses_its_view_and_the_hole_becomes_null`, `primaries::proposals_for_what_is_stable_or_beyond_the_watermarks_count_for_nothing`, `requests::what_lies_beyond_the_watermarks_or_the_window_is_not_held` |
//! | 11 one backup is left out | `checkpoints::a_backup_that_the_primary_leaves_out_of_everything_follows_the_others_all_the_same`, `normal::a_backup_that_the_primary_omits_fetches_the_body_by_its_digest`, `timers::a_body_that_a_peer_withholds_is_asked_of_the_next`, `scripts::the_primary_omits_one_backup` |
//! | 12 crashes at every boundary, identical bytes | `crashes::a_primary_may_crash_before_any_of_its_outputs`, `crashes::a_backup_may_crash_before_any_of_its_outputs`, `crashes::a_new_primary_may_crash_before_any_of_its_outputs`, `crashes::a_backup_may_crash_before_any_of_its_outputs_in_a_view_change`, `recovery::a_restarted_replica_sends_identical_votes`, `scripts::the_primary_crashes_at_every_boundary`, `scripts::a_backup_crashes_at_every_boundary` |
//! | 12 amnesia | `memory::a_replica_that_meets_its_own_checkpoint_signature_above_what_it_remembers_stops`, `memory::a_primary_that_is_shown_its_own_forgotten_proposal_stops`, `memory::a_backup_that_knows_nothing_where_it_has_agreed_is_shown_that_and_stops`, `memory::a_backup_that_has_forgotten_its_prepare_and_agrees_to_another_body_is_shown_the_first_and_stops`, `memory::a_replica_that_remembers_is_never_taken_for_one_that_has_forgotten`, `epochs::a_replica_is_replaced_and_the_new_one_votes` |
//! | 13 torn tail, corrupt middle, failing disk | in waybill-storage, `journal::tests`: `torn_tail_the_last_group_ends_at_any_byte`, `torn_tail_any_piece_of_the_last_group_is_missing`, `torn_tail_a_leftover_behind_the_tear_never_comes_back`, `corrupt_middle_any_bit_of_a_record_with_a_synced_one_behind_it`, `corrupt_middle_zeroed_blocks`, `corrupt_middle_the_only_proof_lies_across_two_reads`, `a_write_or_a_sync_that_fails_ends_the_process_before_anybody_is_told`, `a_segment_that_cannot_be_created_ends_the_process`; and here `recovery::a_corrupt_record_or_certificate_refuses_to_start` |
//! | 14 catch-up | in waybill-ledger, `partition::tests::verifying`: `blocks_must_follow_each_other`, `a_header_names_the_one_before`, `the_right_certificate_with_a_wrong_body`, `an_altered_outcome`, `another_clusters_or_epochs_certificate`, `the_beginning_is_the_one_that_the_cluster_is_named_after`, `signatures_of_a_quorum`; in waybill-consensus, `replica::catch_up::tests`: `a_peer_that_goes_back_leaves_out_or_stands_still_is_given_up`, `a_height_that_no_quorum_has_certified_is_not_asked_for`; and here `catch_up::blocks_that_are_withheld_are_asked_for_again_and_first_of_those_who_signed_for_them`, `checkpoints::a_replica_beyond_the_reach_of_votes_asks_for_blocks_and_goes_on_after_them` |
//! | 15 divergence | `checkpoints::a_replica_that_computed_something_else_than_a_quorum_stops_and_says_so`, `shell::a_replica_that_has_diverged_says_nothing_in_that_very_step` |
//! | 16 replay | `replay::no_message_is_taken_for_another_networks_clusters_epochs_views_sequences_or_types`, `epochs::no_vote_crosses_an_epoch` |
//! | 17 floods | `floods::no_flood_of_one_peer_takes_more_memory_than_the_limits_allow`, `floods::no_flood_of_one_peer_makes_a_replica_talk_without_end`, `floods::no_message_that_comes_a_thousand_times_is_worked_on_a_thousand_times`, `floods::after_a_flood_the_others_go_on_without_its_sender`, `floods::votes_of_one_peer_displace_only_its_own`, `floods::an_origin_may_fill_its_own_quota_and_nobody_elses`, `floods::an_origin_whose_entries_are_rejected_waits_and_the_others_go_on_in_the_same_view`, `requests::a_peer_that_floods_with_questions_is_answered_at_a_limited_rate` |
//! | 18 commit before prepare, s + 1 before s | `normal::commits_may_come_before_prepares_and_later_sequences_before_earlier_ones` |
//! | 19 generators | `tests/pbft/simulation.rs`, and the module `simulator` |
//! | 20 the harness is itself proved | `guards/` beside the sources: a table of guards, and `just guards`, which takes each away in turn |

mod answers;
mod catch_up;
mod checkpoints;
mod cluster;
mod crashes;
mod encoding;
mod epochs;
mod failure_detector;
mod floods;
mod forgotten;
mod hand_over;
mod machines;
mod memory;
mod model;
mod normal;
mod opening;
mod primaries;
mod queues;
mod reclaim;
mod recovery;
mod replay;
mod requests;
mod restarts;
mod scripts;
mod shell;
mod silence;
mod three;
mod timers;
mod units;
mod unsaid;
mod view_changes;
mod votes;
