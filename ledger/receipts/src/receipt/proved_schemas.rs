//! This module takes schemas from the receipts of a schema topic, so that a receipt's records can be decoded offline.

use super::{Content, ReadBatch, Story, VerifyError, stories_with};
use std::collections::BTreeMap;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::state_machine::{Topic, described_by, registry_in};
use waybill_reading::Schemas;
use waybill_types::content::Record;
use waybill_types::{NetworkChange, OrgId, TopicId};

/// Schemas that the organisation of a topic's registry has signed. The default has none.
#[derive(Default)]
pub struct ProvedSchemas {
    /// The schemas of each topic, by its owner and its id.
    by_topic: BTreeMap<(OrgId, TopicId), Schemas>,
    none: Schemas,
}

impl ProvedSchemas {
    /// Verifies receipts of schema topics, and keeps their schemas. It fails for a receipt of any other topic. A batch
    /// that readers would not take for a schema is passed over.
    pub fn verify<'a>(
        receipts: impl IntoIterator<Item = &'a [u8]>,
        genesis: &Genesis,
        changes: &[NetworkChange],
        read: ReadBatch,
    ) -> Result<Self, VerifyError> {
        let mut found = BTreeMap::new();
        for receipt in receipts {
            let stories = stories_with(receipt, genesis, changes)?.reading(read);
            let topic = stories.topic().filter(|topic| topic.founders(0, &genesis.founders()).rules.know_schemas());
            let about = topic.and_then(|it| Some((described_by(&it.name)?, registry_in(&it.created_with.settings)?)));
            let (described, registry) = about.ok_or_else(|| VerifyError::Evidence {
                section: "the schemas".to_owned(),
                reason: "this is not a receipt of a schema topic",
            })?;
            for story in stories {
                let story = story?;
                let is_alone = story.partition == 0 && story.batch() == (story.offset..=story.offset);
                if let Some(Content::Sent(records)) = &story.content
                    && let [Record { value: Some(json), .. }] = &records[..]
                    && is_alone
                    && story.events.first().is_some_and(|sent| sent.org == registry)
                {
                    found.insert((story.owner, described, story.offset), json.clone());
                }
            }
        }
        // The earlier schema counts if two have one id, in whatever order their receipts were given.
        let mut proved = ProvedSchemas::default();
        for ((owner, described, _), json) in found {
            // A record that is no schema decodes nothing. Records that name it are then shown as not understood.
            let _ = proved.by_topic.entry((owner, described)).or_default().add(&json);
        }
        Ok(proved)
    }

    /// Whether there is no schema of any topic.
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    /// Keeps only the schemas of one topic.
    pub fn into_those_of(mut self, topic: &Topic) -> Schemas {
        self.by_topic.remove(&(topic.owner.clone(), topic.id)).unwrap_or_default()
    }

    /// The schemas of a story's topic. Those of other topics never decode its records.
    pub fn of(&self, story: &Story) -> &Schemas {
        self.by_topic.get(&(story.owner.clone(), story.topic_id)).unwrap_or(&self.none)
    }
}
