//! This module chooses and verifies the schemas that a certificate carries.
//!
//! They travel as receipts of the topic's schema topic, in a block of their own. There can be several, since a receipt
//! archive writes each schema on the day on which it is first used. `assets/schemas.js` makes the same checks.

use super::{CertificateError, Mark};
use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_admin::operations::receipts::{CARRIED_BYTES_MAX, CARRIED_SCHEMAS_MAX};
use waybill_broker::schemas::{Catalogue, Named, Schema, parse_record};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::state_machine::{Topic, registry_in, schema_topic_name};
use waybill_protocol::batch::{RecordPart, schemas_named_by};
use waybill_reading::Schemas;
use waybill_receipts::receipt::{self, Content, Page, ParseError, ReadBatch, Story, VerifyError};
use waybill_types::content::Record;
use waybill_types::{ClusterId, Codec, OrgId, codec_struct};

/// The block with the schemas.
pub(super) struct Block {
    /// The system ledger's cluster. A browser needs it to check the owner's signature on a schema topic's creation.
    system_cluster: ClusterId,
    /// Each receipt, after the first body of its ledger.
    receipts: Vec<(Bytes, Bytes)>,
}
codec_struct!(Block { system_cluster, receipts });

/// The schemas that a certificate's marked records name.
#[derive(Debug)]
pub struct WantedSchemas {
    /// The topic of those records.
    pub topic: Topic,
    /// The schemas. A key that is a number may name one by chance.
    pub named: BTreeSet<Named>,
}

/// The schemas that were found for a certificate.
#[derive(Debug, Default)]
pub struct FoundSchemas {
    /// The receipts of those schemas, for [`write`](super::write).
    pub receipts: Vec<Bytes>,
    /// The wanted schemas that these receipts lack.
    pub missing: Vec<Named>,
}

/// A schema that the organisation of the topic's registry has signed.
pub(super) struct SignedSchema {
    /// The story of its batch, without content.
    pub story: Story,
    pub part: Option<RecordPart>,
    pub schema: Schema,
    /// The schema as it is stored.
    json: Bytes,
}

impl SignedSchema {
    /// The organisation that has signed it.
    pub fn org(&self) -> &OrgId {
        &self.story.events[0].org
    }
}

/// Returns the schemas by which a sender's records are read, as the script reads them. Only a record's own sender can
/// say what its bytes mean.
pub(super) fn of_sender(schemas: &[SignedSchema], sender: &OrgId) -> Result<Schemas, VerifyError> {
    let mut own = Schemas::default().with_protobuf_by_numbers();
    for signed in schemas.iter().filter(|signed| signed.org() == sender) {
        own.add(&signed.json).map_err(|_| error("a schema is malformed"))?;
    }
    Ok(own)
}

impl WantedSchemas {
    /// Verifies a receipt, and collects what its marked records name.
    pub fn of(receipt: &[u8], genesis: &Genesis, marks: &[Mark], read: ReadBatch) -> Result<Self, CertificateError> {
        super::check_size(receipt, marks)?;
        let stories = receipt::stories(receipt, genesis)?.reading(read);
        let topic = stories.topic().ok_or(CertificateError::InText)?.clone();
        let mut named = BTreeSet::new();
        for story in stories {
            let story = story?;
            let Some(Content::Sent(records) | Content::Rewritten(records)) = &story.content else { continue };
            let marked = records.iter().filter(|record| Mark::any_covers(marks, story.partition, record.offset));
            for schema in marked.flat_map(schemas_named_by) {
                // Keys that are large numbers can each seem to name another schema. They must not crowd out the values.
                if named.iter().filter(|(part, _)| *part == schema.0).count() < CARRIED_SCHEMAS_MAX {
                    named.insert(schema);
                }
            }
        }
        Ok(WantedSchemas { topic, named })
    }

    /// Cuts receipts of the topic's schema topic down to the wanted schemas and their references, each of them once.
    /// If those are more than a certificate carries, all count as missing.
    pub fn among(&self, receipts: &[Bytes], genesis: &Genesis, read: ReadBatch) -> Result<FoundSchemas, VerifyError> {
        let mut catalogue = Catalogue::default();
        for receipt in receipts {
            let (schema_topic, stories) = stories_of(receipt, &self.topic, genesis, read)?;
            for SignedSchema { story, part, schema, .. } in
                stories.into_iter().filter_map(|it| signed(it, &schema_topic))
            {
                catalogue.add(story.offset, part, &schema);
            }
        }
        let mut needed = catalogue.needed_for(&self.named);
        let is_too_many = needed.len() > CARRIED_SCHEMAS_MAX;
        let mut found = FoundSchemas::default();
        for receipt in receipts {
            let needed_before = needed.len();
            let is_kept = |batch: &[Story]| batch[0].content.is_some() && needed.remove(&batch[0].offset);
            let part = receipt::narrow(&receipt[..], genesis, &[], read, is_kept)?;
            found.receipts.extend((needed.len() < needed_before).then(|| part.into()));
        }
        if is_too_many || found.receipts.iter().map(Bytes::len).sum::<usize>() > CARRIED_BYTES_MAX {
            return Ok(FoundSchemas { receipts: Vec::new(), missing: self.named.iter().copied().collect() });
        }
        found.missing.extend(self.named.iter().filter(|named| !catalogue.has(named)));
        Ok(found)
    }
}

/// Returns the receipts of the schemas that a certificate carries, unverified. Release 0.4 wrote none.
pub fn schemas_in(page: &Page) -> Result<Vec<Bytes>, VerifyError> {
    if !page.has_block(Block::NAME) {
        return Ok(Vec::new());
    }
    let block = Block::from_bytes(&page.block(Block::NAME)?).map_err(ParseError::Encoding)?;
    Ok(block.receipts.into_iter().map(|(_, receipt)| receipt).collect())
}

impl Block {
    pub const NAME: &str = "waybill-schemas";

    /// Verifies that the receipts show nothing but schemas of this topic, and returns their block with the schemas.
    pub fn verified(
        receipts: &[Bytes],
        topic: &Topic,
        genesis: &Genesis,
        read: ReadBatch,
    ) -> Result<(Self, Vec<SignedSchema>), VerifyError> {
        const TOO_MANY: &str = "they are more than a certificate carries";
        if receipts.iter().map(Bytes::len).sum::<usize>() > CARRIED_BYTES_MAX {
            return Err(error(TOO_MANY));
        }
        let mut block = Block { system_cluster: genesis.system_cluster(), receipts: Vec::new() };
        let mut schemas = Vec::new();
        for receipt in receipts {
            let (schema_topic, stories) = stories_of(receipt, topic, genesis, read)?;
            for story in stories {
                let not_schema = || error("a batch is not a schema from the organisation of the topic's registry");
                schemas.push(signed(story, &schema_topic).ok_or_else(not_schema)?);
            }
            if schemas.len() > CARRIED_SCHEMAS_MAX {
                return Err(error(TOO_MANY));
            }
            block.receipts.push((schema_topic.first_body(0, &genesis.founders()).to_bytes(), receipt.clone()));
        }
        schemas.sort_by_key(|signed| signed.story.offset);
        Ok((block, schemas))
    }
}

/// Verifies a receipt of the schema topic of `described`, and returns that schema topic with the receipt's stories.
fn stories_of(
    receipt: &[u8],
    described: &Topic,
    genesis: &Genesis,
    read: ReadBatch,
) -> Result<(Topic, Vec<Story>), VerifyError> {
    let stories = receipt::stories(receipt, genesis)?.reading(read);
    let is_ours = |topic: &&Topic| {
        topic.owner == described.owner
            && topic.name == schema_topic_name(described.id)
            && topic.founders(0, &genesis.founders()).rules.know_schemas()
    };
    let topic = stories.topic().filter(is_ours).ok_or_else(|| error("they belong to another topic"))?.clone();
    Ok((topic, stories.collect::<Result<_, _>>()?))
}

/// Returns the schema that a story of a schema topic shows, if readers would take it for one.
fn signed(mut story: Story, schema_topic: &Topic) -> Option<SignedSchema> {
    let Some(Content::Sent(records)) = story.content.take() else { return None };
    let [Record { key: Some(key), value: Some(json), .. }] = &records[..] else { return None };
    let (part, schema) = parse_record(key, json)?;
    let is_from_registry = registry_in(&schema_topic.created_with.settings)? == story.events[0].org;
    let is_alone = story.partition == 0 && story.batch() == (story.offset..=story.offset);
    (is_from_registry && is_alone).then(|| SignedSchema { story, part, schema, json: json.clone() })
}

fn error(reason: &'static str) -> VerifyError {
    VerifyError::Evidence { section: "the certificate's schemas".to_owned(), reason }
}
