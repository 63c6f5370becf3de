//! Kafka's protocol as bytes: frames, requests, responses, and the versions in which they are served.

pub mod frame;
pub mod request;
pub mod response;
pub mod versions;
