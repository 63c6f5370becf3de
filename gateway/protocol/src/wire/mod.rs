//! Handles Kafka's protocol on the wire: frames, requests, responses, and the versions that are served.

pub mod frame;
pub mod request;
pub mod response;
pub mod versions;
