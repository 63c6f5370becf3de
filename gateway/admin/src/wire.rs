//! Carries binary values through JSON in their canonical encoding, so that their signatures stay valid.

use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use waybill_types::{Codec, hex};

/// A value in its canonical encoding, as hexadecimal text.
#[derive(Clone, Debug)]
pub struct Hex<T>(pub T);

impl<T: Codec> Serialize for Hex<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(&self.0.to_bytes()))
    }
}

impl<'de, T: Codec> Deserialize<'de> for Hex<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes =
            hex::decode(String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("not hexadecimal"))?;
        T::from_bytes(&Bytes::from(bytes)).map(Hex).map_err(D::Error::custom)
    }
}
