//! Has a row for each rule: what differs from a healthy node, and the whole decision.

use super::*;

/// The answers to all enquiries.
struct World {
    options: Options,
    subject: Subject,
    status: Status,
    standing: Standing,
    validity: Validity,
    /// Why no part of the journal can be used.
    journal_lost: Option<String>,
    examined: Examined,
    upkeep: Upkeep,
    comparison: Comparison,
}

type Row = (&'static str, fn(&mut World), Decision);

impl World {
    /// A stopped node with one partner, no other node and no backup.
    fn healthy() -> Self {
        World {
            options: Options::default(),
            subject: Subject::Stopped,
            status: Status::default(),
            standing: standing(),
            validity: Validity::Good,
            journal_lost: None,
            examined: Examined { peers: vec![(partner(), Answer::Agrees)], ..Examined::default() },
            upkeep: Upkeep { allows_gap: true, now_ms: 7, ..Upkeep::default() },
            comparison: Comparison::default(),
        }
    }

    fn runs_with(&mut self, kinds: &[Kind]) -> &mut Self {
        self.subject = Subject::Running;
        self.status = status(kinds);
        self
    }

    fn with_backup(&mut self) -> &mut Self {
        self.standing.last_backup = Ok(Some(LAST.into()));
        self
    }

    fn with_sibling(&mut self, answer: Answer) -> &mut Self {
        self.examined.peers.push((sibling(), answer));
        self.upkeep.siblings.insert(SIBLING);
        self
    }

    fn was_reset(&mut self) -> &mut Self {
        self.options.was_reset = true;
        self
    }

    fn with_damaged_journal(&mut self) -> &mut Self {
        self.examined.journal_damage = Some("damage".into());
        self
    }

    fn with_lost_journal(&mut self) -> &mut Self {
        self.journal_lost = Some("damage".into());
        self
    }

    fn with_lost_blocks(&mut self, first: Height, height_at_peers: Height) -> &mut Self {
        self.examined.incomplete.push(lost_blocks(first, height_at_peers));
        self
    }

    fn with_copies(&mut self, copies: Copies) {
        self.was_reset().with_backup().comparison.ledgers.push(copies);
    }

    /// Answers enquiries until there is a decision. Also returns the enquiries.
    fn decide(&self) -> (Decision, Vec<Enquiry>) {
        let mut facts = Facts::new(self.options.clone(), self.subject.clone());
        let mut asked = Vec::new();
        loop {
            let enquiry = match decide(&facts) {
                Decision::Needs(enquiry) => enquiry,
                decision => return (decision, asked),
            };
            match &enquiry {
                Enquiry::Status => facts.status = Some(self.status.clone()),
                Enquiry::Standing => facts.standing = Some(self.standing.clone()),
                Enquiry::Certificate => facts.certificate = Some(Certificate { end_ms: 5, validity: self.validity }),
                Enquiry::Examination { .. } => {
                    let started = Examination::Started(self.examined.clone());
                    facts.examination = Some(self.journal_lost.clone().map_or(started, Examination::JournalLost));
                }
                Enquiry::Upkeep => facts.upkeep = Some(self.upkeep.clone()),
                Enquiry::Siblings { .. } => facts.siblings = Some(self.upkeep.siblings.clone()),
                Enquiry::Comparison { .. } => facts.comparison = Some(self.comparison.clone()),
            }
            assert!(!asked.contains(&enquiry), "{enquiry:?} is made twice");
            asked.push(enquiry);
        }
    }
}

#[track_caller]
fn check(rows: &[Row]) {
    for (name, change, expected) in rows {
        let mut world = World::healthy();
        change(&mut world);
        assert_eq!(world.decide().0, *expected, "{name}");
    }
}

fn plan(found: &[Finding], steps: &[Step], lost: &[Loss]) -> Decision {
    advised(found, steps, lost, &[])
}

fn advised(found: &[Finding], steps: &[Step], lost: &[Loss], advice: &[Advice]) -> Decision {
    Decision::Plan(Plan { found: found.into(), steps: steps.into(), lost: lost.into(), advice: advice.into() })
}

fn refused(found: &[Finding], refusal: Refusal) -> Decision {
    Decision::Refusal(Plan { found: found.into(), ..Plan::default() }, refusal)
}

/// The successor of the only node, with the state of its disk and no backup.
fn successor() -> Succession {
    Succession {
        predecessor: ME,
        kept: BTreeSet::new(),
        dismisses_others: false,
        state_from: Keeper::Disk,
        backup: None,
        gap: GAP,
        branches: Vec::new(),
        rewinds: Default::default(),
        unusable: BTreeSet::new(),
        regained: Vec::new(),
    }
}

fn with_backup(state_from: Keeper) -> Succession {
    Succession { backup: Some(LAST.into()), state_from, ..successor() }
}

/// The plan for a succession that loses nothing but `lost`, and what only the node knew if no other node stays.
fn replaced(found: &[Finding], succession: Succession, lost: &[Loss]) -> Decision {
    let own = succession.kept.is_empty().then_some(Loss::OnlyThisNodeKnew { has_backup: succession.backup.is_some() });
    plan(found, &[Step::Replace(succession)], &Vec::from_iter(own.into_iter().chain(lost.iter().cloned())))
}

const BY_OPERATOR: Finding = Finding::Reset(Witness::Operator);

#[test]
fn a_running_node_gets_requests_and_a_list_of_what_needs_a_stop() {
    let reported = |kinds: &[Kind]| Vec::from_iter(kinds.iter().map(|kind| Finding::Reported(kind.to_string())));
    let later = |kind, repair| plan(&reported(&[kind]), &[Step::AfterStop(repair)], &[]);
    check(&[
        ("healthy", |it| _ = it.runs_with(&[]), plan(&[], &[], &[])),
        (
            "healthy, with a backup",
            |it| it.runs_with(&[]).status.has_backup = true,
            advised(&[], &[], &[], &[Advice::BackupNotCompared]),
        ),
        ("--was-reset", |it| _ = it.runs_with(&[]).was_reset(), refused(&[], Refusal::ResetOfRunningNode)),
        (
            "--trust-clock does nothing else",
            |it| it.runs_with(&[Kind::LeftOut]).options.trusts_clock = true,
            plan(&[], &[Step::Request(Request::TrustClock)], &[]),
        ),
        (
            "restored",
            |it| _ = it.runs_with(&[Kind::Restored]),
            plan(&reported(&[Kind::Restored]), &[Step::Request(Request::Serve)], &[]),
        ),
        (
            "restored, with a grant that waits",
            |it| it.runs_with(&[Kind::Restored]).status.reopened_grants.push("a grant".into()),
            advised(
                &[reported(&[Kind::Restored]), vec![Finding::GrantToReopen("a grant".into())]].concat(),
                &[Step::Request(Request::Serve)],
                &[],
                &[Advice::LeaveOutGrants],
            ),
        ),
        (
            "a branch without records costs nothing",
            |it| it.runs_with(&[Kind::LeftOut]).status.branches.has_no_records = true,
            plan(&reported(&[Kind::LeftOut]), &[Step::Request(Request::LeaveBranches)], &[]),
        ),
        (
            "a branch with a partition that the rules cannot publish again",
            |it| it.runs_with(&[Kind::LeftOut]).status.branches.unpublishable.push("orders".into()),
            plan(
                &reported(&[Kind::LeftOut]),
                &[Step::Request(Request::LeaveBranches)],
                &[Loss::UnpublishablePartition("orders".into()), Loss::RecordsOfBranches],
            ),
        ),
        (
            "a branch, which explains the other problems",
            |it| _ = it.runs_with(&[Kind::LeftOut, Kind::SystemHalted, Kind::NoQuorum]),
            plan(
                &reported(&[Kind::LeftOut, Kind::SystemHalted, Kind::NoQuorum]),
                &[Step::Request(Request::LeaveBranches)],
                &[Loss::RecordsOfBranches],
            ),
        ),
        (
            "a node that is rejoining neither serves early nor has to stop",
            |it| _ = it.runs_with(&[Kind::Alone, Kind::Restored, Kind::NeedsTakeover]),
            plan(
                &reported(&[Kind::Alone, Kind::Restored, Kind::NeedsTakeover]),
                &[Step::Request(Request::Rejoin)],
                &[],
            ),
        ),
        ("time ahead", |it| _ = it.runs_with(&[Kind::LedgerTime]), later(Kind::LedgerTime, Repair::Time)),
        ("lost blocks", |it| _ = it.runs_with(&[Kind::BlocksLost]), later(Kind::BlocksLost, Repair::Blocks)),
        ("lost replicas", |it| _ = it.runs_with(&[Kind::NeedsTakeover]), later(Kind::NeedsTakeover, Repair::Takeover)),
        ("lost batches", |it| _ = it.runs_with(&[Kind::PayloadsLost]), later(Kind::PayloadsLost, Repair::Batches)),
        (
            "an expiring certificate",
            |it| _ = it.runs_with(&[Kind::CertificateExpires]),
            later(Kind::CertificateExpires, Repair::Certificate),
        ),
        (
            "halted partitions",
            |it| _ = it.runs_with(&[Kind::PartitionsHalted]),
            later(Kind::PartitionsHalted, Repair::Examination),
        ),
        (
            "a halted system ledger",
            |it| _ = it.runs_with(&[Kind::SystemHalted]),
            later(Kind::SystemHalted, Repair::Examination),
        ),
        (
            "no quorum",
            |it| _ = it.runs_with(&[Kind::NoQuorum]),
            advised(&reported(&[Kind::NoQuorum]), &[], &[], &[Advice::RunAgainWhenConnected]),
        ),
        (
            "no other node of ours is connected",
            |it| it.runs_with(&[]).status.siblings = 2,
            plan(&[Finding::NoSiblingConnected], &[], &[]),
        ),
        (
            "one of them is",
            |it| it.runs_with(&[]).status = Status { siblings: 2, connected_siblings: 1, ..Status::default() },
            plan(&[], &[], &[]),
        ),
    ]);
}

#[test]
fn a_directory_without_a_usable_node_is_not_examined() {
    let ends = || [Finding::CertificateEnds { end_ms: 5 }];
    check(&[
        (
            "no node",
            |it| it.subject = Subject::NoNode("/n".into()),
            refused(&[], Refusal::NoNodeNorBackup("/n".into())),
        ),
        (
            "no node, and a backup",
            |it| (it.subject, it.options.backup) = (Subject::NoNode("/n".into()), Some(NAMED.into())),
            plan(&[Finding::NoNode("/n".into())], &[Step::Restore(NAMED.into())], &[Loss::SinceBackup]),
        ),
        (
            "a journal without keys, and a backup",
            |it| {
                it.subject = Subject::Remains { journal: "/j".into(), missing: "/k".into() };
                it.options.backup = Some(NAMED.into());
            },
            refused(&[], Refusal::Remains { journal: "/j".into(), missing: "/k".into() }),
        ),
        (
            "an unfinished run",
            |it| it.subject = Subject::HalfReplaced { lost: vec!["this".into()] },
            plan(&[Finding::Unfinished], &[Step::Continue], &[Loss::NamedEarlier("this".into())]),
        ),
        (
            "told of its dismissal",
            |it| it.was_reset().standing.superseded = Some(Superseded::Dismissed),
            plan(&[Finding::Dismissed], &[], &[]),
        ),
        ("no longer listed", |it| it.was_reset().standing.is_listed = false, plan(&[Finding::Dismissed], &[], &[])),
        ("never run", |it| it.was_reset().standing.has_run = false, plan(&[Finding::NeverRun], &[], &[])),
        (
            "an invalid certificate",
            |it| it.was_reset().validity = Validity::Invalid,
            plan(&ends(), &[Step::RenewCertificate, Step::ExamineAgain], &[]),
        ),
        (
            "an unreadable note of the last backup",
            |it| it.standing.last_backup = Err(fault(Cause::FileDamaged)),
            refused(&[], Refusal::LastBackupUnknown(fault(Cause::FileDamaged))),
        ),
    ]);
}

#[test]
fn the_operator_chooses_the_backup_before_the_nodes_note_does() {
    let unreadable = || Err(fault(Cause::System));
    for (named, ignores_backup, noted, expected) in [
        (None, false, Ok(None), None),
        (None, false, Ok(Some(LAST)), Some(LAST)),
        (None, true, Ok(Some(LAST)), None),
        (None, true, unreadable(), None),
        (Some(NAMED), false, Ok(Some(LAST)), Some(NAMED)),
        (Some(NAMED), false, unreadable(), Some(NAMED)),
    ] {
        let mut world = World::healthy();
        world.options = Options { backup: named.map(String::from), ignores_backup, ..Options::default() };
        world.standing.last_backup = noted.map(|noted| noted.map(String::from));
        let asked = world.decide().1;
        assert!(asked.contains(&Enquiry::Examination { backup: expected.map(String::from) }), "{asked:?}");
    }
}

#[test]
fn a_node_that_has_lost_no_votes_and_no_blocks_for_good_keeps_its_key() {
    let missing = |first| Finding::BlocksMissing(orders(), first..=9);
    let silent_sibling = || Finding::Silent(vec![sibling()]);
    let take_over = |dismissed: &[NodeId], gap| {
        [Step::TakeOver { dismissed: dismissed.iter().copied().collect(), kept: BTreeSet::new(), gap }]
    };
    let writes = || [Loss::WritesOfLostNodes];
    check(&[
        ("healthy", |_| {}, plan(&[], &[], &[])),
        (
            "a silent partner",
            |it| it.examined.peers[0].1 = Answer::Silent,
            plan(&[Finding::Silent(vec![partner()])], &[], &[]),
        ),
        (
            "a partner that falls silent",
            |it| it.examined.interrupted = [PARTNER].into(),
            plan(&[Finding::Silent(vec![partner()])], &[], &[]),
        ),
        (
            "a certificate that is due",
            |it| it.validity = Validity::Due,
            plan(&[Finding::CertificateEnds { end_ms: 5 }], &[Step::RenewCertificate], &[]),
        ),
        (
            "batches and blocks in the backup",
            |it| (it.upkeep.missing_batches, it.examined.completed_by_backup) = (2, vec![orders()]),
            plan(
                &[Finding::BatchesInBackup(2), Finding::BlocksInBackup(orders())],
                &[Step::TakeBatchesFromBackup, Step::TakeBlocksFromBackup(vec![orders()])],
                &[],
            ),
        ),
        (
            "blocks at a partner",
            |it| _ = it.with_lost_blocks(5, 9),
            plan(&[missing(5), Finding::BlocksAtPartner(orders())], &[], &[]),
        ),
        (
            "no block to continue from",
            |it| _ = it.with_lost_blocks(1, 0),
            plan(&[missing(1)], &[], &[Loss::WholeLedger(orders())]),
        ),
        (
            "time ahead",
            |it| it.upkeep.ahead = vec![(orders(), Ok(99))],
            plan(
                &[Finding::TimeAhead { ledger: orders(), time_ms: 99 }],
                &[Step::SetTimeBack { ledgers: vec![orders()], now_ms: 7 }],
                &[],
            ),
        ),
        (
            "time that cannot be set back",
            |it| it.upkeep.ahead = vec![(orders(), Err(Obstacle::NotAlone))],
            plan(&[Finding::TimeStaysAhead(orders(), Obstacle::NotAlone)], &[], &[]),
        ),
        (
            "replicas that are dismissed already",
            |it| it.upkeep.quorumless = 3,
            plan(&[Finding::Quorumless(3)], &take_over(&[], GAP), &writes()),
        ),
        (
            "the same with --gap",
            |it| (it.upkeep.quorumless, it.options.gap) = (3, Some(10)),
            advised(&[Finding::Quorumless(3)], &take_over(&[], 10), &writes(), &[Advice::Gap(10)]),
        ),
        (
            "the same under older rules",
            |it| (it.upkeep.quorumless, it.options.gap, it.upkeep.allows_gap) = (3, Some(10), false),
            refused(&[Finding::Quorumless(3)], Refusal::GapNeedsNewerRules),
        ),
        (
            "a silent sibling",
            |it| it.with_sibling(Answer::Silent).upkeep.quorumless_alone = 3,
            plan(&[silent_sibling(), Finding::SiblingsSilent], &[], &[]),
        ),
        (
            "the same with --dismiss-all",
            |it| {
                it.with_sibling(Answer::Silent).upkeep.quorumless_alone = 3;
                it.options.dismisses_all = true;
            },
            plan(&[silent_sibling(), Finding::Quorumless(3)], &take_over(&[SIBLING], GAP), &writes()),
        ),
        (
            "--dismiss-all while a sibling runs",
            |it| it.with_sibling(Answer::Agrees).options.dismisses_all = true,
            refused(&[], Refusal::SiblingRuns(SIBLING)),
        ),
    ]);
}

#[test]
fn a_node_that_was_reset_gets_a_successor() {
    let by_backup = || [Finding::Reset(Witness::Backup)];
    let by_partner = || [Finding::Reset(Witness::Peer(partner()))];
    check(&[
        ("by its operator's word", |it| _ = it.was_reset(), replaced(&[BY_OPERATOR], successor(), &[])),
        ("by a statement", |it| it.examined.peers[0].1 = Answer::ShowsReset, replaced(&by_partner(), successor(), &[])),
        (
            "by forgotten blocks",
            |it| it.examined.keeper_of_forgotten_blocks = Some(partner()),
            replaced(&by_partner(), successor(), &[]),
        ),
        (
            "by its own note",
            |it| it.standing.superseded = Some(Superseded::Reset(ShownBy::Peer("a peer".into()))),
            replaced(&[Finding::Reset(Witness::Noted("a peer".into()))], successor(), &[]),
        ),
        (
            "by its backup, which then has the newer state",
            |it| it.with_backup().examined.backup_shows_reset = true,
            replaced(&by_backup(), with_backup(Keeper::Backup), &[]),
        ),
        (
            "by a backup that is not at hand",
            |it| it.with_backup().standing.superseded = Some(Superseded::Reset(ShownBy::Backup)),
            refused(&[], Refusal::NewerBackupNotNamed),
        ),
        (
            "by a backup that is given up",
            |it| {
                it.with_backup().standing.superseded = Some(Superseded::Reset(ShownBy::Backup));
                it.options.ignores_backup = true;
            },
            replaced(&by_backup(), successor(), &[]),
        ),
        (
            "with an older backup",
            |it| _ = it.was_reset().with_backup(),
            replaced(&[BY_OPERATOR], with_backup(Keeper::Disk), &[]),
        ),
        (
            "with a certificate that is due, and is not renewed",
            |it| it.was_reset().validity = Validity::Due,
            replaced(&[Finding::CertificateEnds { end_ms: 5 }, BY_OPERATOR], successor(), &[]),
        ),
        (
            "with a sibling",
            |it| _ = it.was_reset().with_sibling(Answer::Agrees),
            replaced(&[BY_OPERATOR], Succession { kept: [SIBLING].into(), ..successor() }, &[]),
        ),
        (
            "with a silent sibling",
            |it| _ = it.was_reset().with_sibling(Answer::Silent),
            refused(&[BY_OPERATOR, Finding::Silent(vec![sibling()])], Refusal::SiblingSilent(SIBLING)),
        ),
        (
            "the same with --dismiss-all",
            |it| it.was_reset().with_sibling(Answer::Silent).options.dismisses_all = true,
            replaced(
                &[BY_OPERATOR, Finding::Silent(vec![sibling()])],
                Succession { dismisses_others: true, ..successor() },
                &[],
            ),
        ),
    ]);
}

#[test]
fn a_node_that_has_lost_votes_or_blocks_gets_a_successor_with_the_newest_state() {
    let damage = || [Finding::JournalDamaged("damage".into())];
    let missing = || Finding::BlocksMissing(orders(), 5..=9);
    let silent = || Finding::Silent(vec![partner()]);
    let without_blocks = |found: &[Finding]| {
        plan(
            found,
            &[Step::Replace(Succession { rewinds: [(orders().id, 4)].into(), ..successor() })],
            &[Loss::RecordsFrom(orders(), 100), Loss::OnlyThisNodeKnew { has_backup: false }],
        )
    };
    check(&[
        ("a damaged journal", |it| _ = it.with_damaged_journal(), replaced(&damage(), successor(), &[])),
        (
            "the same with a backup",
            |it| _ = it.with_damaged_journal().with_backup(),
            replaced(&damage(), with_backup(Keeper::Backup), &[]),
        ),
        (
            "the same with a backup that is older than what is left",
            |it| it.with_damaged_journal().with_backup().examined.is_beyond_backup = true,
            replaced(&damage(), with_backup(Keeper::Disk), &[]),
        ),
        ("a lost journal", |it| _ = it.with_lost_journal(), refused(&damage(), Refusal::StateLost)),
        (
            "a lost journal and a backup",
            |it| _ = it.with_lost_journal().with_backup(),
            replaced(&damage(), with_backup(Keeper::Backup), &[]),
        ),
        (
            "a lost journal and a sibling",
            |it| _ = it.with_lost_journal().with_sibling(Answer::Agrees),
            replaced(
                &damage(),
                Succession { kept: [SIBLING].into(), state_from: Keeper::OtherNodes, ..successor() },
                &[],
            ),
        ),
        ("blocks that nobody has", |it| _ = it.with_lost_blocks(5, 8), without_blocks(&[missing()])),
        (
            "the same with a gap that is too small",
            |it| it.with_lost_blocks(5, 8).options.gap = Some(49),
            refused(&[missing()], Refusal::GapBelowLostBlocks(orders(), 49)),
        ),
        (
            "the same with a partner that has stopped answering",
            |it| it.with_lost_blocks(5, 0).examined.interrupted = [PARTNER].into(),
            refused(&[silent(), missing()], Refusal::PeerInterrupted(partner())),
        ),
        (
            "the same without that partner",
            |it| {
                it.with_lost_blocks(5, 0).examined.interrupted = [PARTNER].into();
                it.options.without = [partner().org].into();
            },
            without_blocks(&[silent(), missing()]),
        ),
    ]);
}

#[test]
fn a_successor_continues_from_the_longest_copy_and_never_rolls_a_partner_back() {
    let expect = |succession, lost: &[Loss]| replaced(&[BY_OPERATOR], succession, lost);
    let regains =
        |blocks, keeper| Succession { regained: vec![(orders(), blocks, keeper)], ..with_backup(Keeper::Disk) };
    let leaves_branch =
        |succession| Succession { branches: vec![branch(6)], rewinds: [(orders().id, 6)].into(), ..succession };
    let kept = |shared| Loss::Branch { branch: branch(shared), kept_in: "/data/branches".into() };
    check(&[
        (
            "the disk is longest",
            |it| it.with_copies(Copies { height_at_peers: Some(10), height_in_backup: 8, ..copies() }),
            expect(with_backup(Keeper::Disk), &[]),
        ),
        (
            "a peer is",
            |it| it.with_copies(Copies { height_at_peers: Some(13), height_in_backup: 12, ..copies() }),
            expect(regains(3, Keeper::OtherNodes), &[]),
        ),
        (
            "the backup is",
            |it| it.with_copies(Copies { height_at_peers: Some(11), height_in_backup: 12, ..copies() }),
            expect(regains(2, Keeper::Backup), &[]),
        ),
        (
            "the backup contradicts the disk",
            |it| {
                let contradicted = vec![branch(6)];
                it.with_copies(Copies { height_in_backup: 8, backup_parts_after: Some(6), contradicted, ..copies() });
            },
            expect(leaves_branch(regains(2, Keeper::Backup)), &[kept(6)]),
        ),
        (
            "a peer contradicts the disk and the backup",
            |it| {
                let contradicted = vec![branch(6)];
                it.with_copies(Copies { height_at_peers: Some(7), height_in_backup: 9, contradicted, ..copies() });
            },
            expect(
                Succession { unusable: [orders().id].into(), ..leaves_branch(regains(1, Keeper::OtherNodes)) },
                &[kept(6)],
            ),
        ),
        (
            "the branch has more offsets than --gap",
            |it| {
                it.with_copies(Copies { contradicted: vec![branch(6)], ..copies() });
                it.options.gap = Some(49);
            },
            refused(&[BY_OPERATOR], Refusal::GapBelowBranch(branch(6), 49)),
        ),
        (
            "the newer backup does not know a private topic",
            |it| {
                it.with_backup().examined.backup_shows_reset = true;
                it.comparison.unknown_to_backup = vec![branch(0)];
            },
            replaced(
                &[Finding::Reset(Witness::Backup)],
                Succession { branches: vec![branch(0)], ..with_backup(Keeper::Backup) },
                &[Loss::TopicUnknownToBackup(orders()), kept(0)],
            ),
        ),
    ]);
}

#[test]
fn a_newer_backup_decides_on_private_topics_only_if_no_other_node_stays() {
    let mut world = World::healthy();
    world.with_backup().examined.backup_shows_reset = true;
    let last_enquiries = |world: &World| world.decide().1.split_off(3);
    let expected =
        |with_backups_topics| [Enquiry::Siblings { with_backup: true }, Enquiry::Comparison { with_backups_topics }];
    assert_eq!(last_enquiries(&world), expected(true));
    world.with_sibling(Answer::Agrees);
    assert_eq!(last_enquiries(&world), expected(false));
}
