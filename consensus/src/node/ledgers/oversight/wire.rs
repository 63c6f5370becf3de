//! Defines the requests and answers for countersigning, forks and takeovers.
//!
//! | service | request | answer |
//! |---|---|---|
//! | `Countersign` | a list of [`Offer`] | a [`Verdict`] for each |
//! | `Countersigned` | a list of `Countersigned`, to be kept | `true` |
//! | `Witnessed` | a ledger | the highest `Countersigned` that the node has signed itself, if any |
//! | `Headers` | a ledger and a height | a [`Stretch`] that includes the height |
//! | `Fork` | a `Fork` | `true` |
//! | `Standing` | an [`Enquiry`] | a [`TakeoverStatus`] |

use waybill_ledger::witness::{Countersignature, Extension};
use waybill_types::{Certificate, Epoch, Header, Height, LedgerId, Takeover, codec_enum, codec_struct};

/// The most ledgers in one call. At one call a second, this bounds how much a sequencer can make each witness sign.
pub(super) const LEDGERS_PER_CALL_MAX: usize = 256;

/// A checkpoint to be countersigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub certificate: Certificate,
    /// An earlier height, normally the last that the witness has signed, and the proof that the checkpoint extends it.
    pub extends: Option<(Height, Extension)>,
}
codec_struct!(Offer { certificate, extends });

/// A witness's answer to an offer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Signed(Countersignature),
    /// The witness signed this checkpoint last, and the offer has no proof from a tree that the witness knows.
    HasSigned(Box<Certificate>),
    /// The witness does not know the ledger or the epoch yet, or the offer conflicts with what it knows.
    Refused,
}
codec_enum!(Verdict { 1 => Signed(it), 2 => HasSigned(it), 3 => Refused });

/// Consecutive headers, and the certificate of the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub headers: Vec<Header>,
    pub certificate: Certificate,
}
codec_struct!(Stretch { headers, certificate });

/// Asks about a ledger whose replicas are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Enquiry {
    pub ledger: LedgerId,
    /// The epoch of the lost replicas.
    pub epoch: Epoch,
    /// The caller's last certified block.
    pub reached: Option<(Header, Certificate)>,
}
codec_struct!(Enquiry { ledger, epoch, reached });

/// What a node knows of a ledger whose replicas are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TakeoverStatus {
    /// The last certified height that the answering node has.
    pub height: Height,
    /// The takeover that ended the epoch.
    pub takeover: Option<Takeover>,
}
codec_struct!(TakeoverStatus { height, takeover });

/// A byte that chooses the type, and a value of it.
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing {
    use super::*;
    use crate::node::accidents::history::Exchange;
    use waybill_ledger::fork::Fork;
    use waybill_ledger::witness::Countersigned;
    use waybill_types::fuzzing::{
        DECODER_MEMORY_BYTES, Target, canonical, sample_certificate, sample_membership, sample_takeover,
    };
    use waybill_types::{Codec, Digest, Signature};

    pub(crate) const OVERSIGHT: Target =
        Target { name: "consensus_oversight", run, seeds, memory_bytes: DECODER_MEMORY_BYTES };

    fn run(input: &[u8]) -> bool {
        let check = |Offer { certificate, extends }: &Offer| {
            let proves = |(size, proof): &(u64, Extension)| proof.proves(*size, Digest::ZERO, &certificate.checkpoint);
            assert!(!extends.as_ref().is_some_and(proves) || certificate.checkpoint.tree_size > 0);
        };
        match input.split_first() {
            Some((0, bytes)) => canonical::<Vec<Offer>>(bytes).inspect(|all| all.iter().for_each(check)).is_some(),
            Some((1, bytes)) => canonical::<Vec<Verdict>>(bytes).is_some(),
            Some((2, bytes)) => canonical::<Vec<Countersigned>>(bytes).is_some(),
            Some((3, bytes)) => canonical::<Stretch>(bytes).is_some(),
            Some((4, bytes)) => canonical::<Fork>(bytes)
                .inspect(|fork| assert!(!fork.conflicts() || fork.earlier != fork.later))
                .is_some(),
            Some((5, bytes)) => canonical::<Enquiry>(bytes).is_some(),
            Some((6, bytes)) => canonical::<TakeoverStatus>(bytes).is_some(),
            Some((7, bytes)) => canonical::<Exchange>(bytes).is_some(),
            _ => false,
        }
    }

    fn seeds() -> Vec<Vec<u8>> {
        let certificate = sample_certificate();
        let witness = &sample_membership().members[0];
        let signed = Countersignature::new(&certificate.checkpoint, witness, 7, |_| Signature([7; 64]));
        let ledger = certificate.checkpoint.ledger;
        let zero = Digest::ZERO;
        let headers = vec![Header {
            ledger,
            height: 2,
            previous: zero,
            body: zero,
            time_ms: 1,
            next_offset: 1,
            tree_size: 2,
            tree_root: zero,
        }];
        let extends = Some((1, Extension { leaf: zero, path: vec![zero] }));
        let statement = Some((7u64, (zero, Signature([7; 64]))));
        let values = [
            vec![Offer { certificate: certificate.clone(), extends }].to_bytes(),
            vec![Verdict::Signed(signed.clone()), Verdict::HasSigned(certificate.clone().into()), Verdict::Refused]
                .to_bytes(),
            vec![Countersigned { certificate: certificate.clone(), countersignatures: vec![signed] }].to_bytes(),
            Stretch { headers: headers.clone(), certificate: certificate.clone() }.to_bytes(),
            Fork { earlier: certificate.clone(), headers, later: certificate.clone() }.to_bytes(),
            Enquiry { ledger, epoch: 1, reached: Some((sample_takeover().last, certificate)) }.to_bytes(),
            TakeoverStatus { height: 3, takeover: Some(sample_takeover()) }.to_bytes(),
            // An `Exchange` of two statements.
            (statement, statement).to_bytes(),
        ];
        (0u8..).zip(values).map(|(kind, value)| [&[kind], &value[..]].concat()).collect()
    }
}
