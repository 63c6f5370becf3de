//! Per-group settings, as set with `kafka-configs --entity-type groups`.

use crate::group::{Bounded, Limits};

/// How long a member of the consumer protocol may be silent.
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// How often it is told to send a heartbeat.
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

/// The values of both for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// See [`SESSION_TIMEOUT`].
    pub session_timeout_ms: u64,
    /// See [`HEARTBEAT_INTERVAL`].
    pub heartbeat_interval_ms: u64,
}

impl Timing {
    /// Takes the group's own settings, falling back to the node's.
    pub fn of(given: &[(String, String)], limits: &Limits) -> Self {
        let value = |wanted: &str, bounded: Bounded| {
            given
                .iter()
                .find(|(name, _)| name == wanted)
                .and_then(|(_, value)| value.trim().parse().ok())
                .unwrap_or(bounded.default)
        };
        Timing {
            session_timeout_ms: value(SESSION_TIMEOUT, limits.consumer_session_timeout_ms),
            heartbeat_interval_ms: value(HEARTBEAT_INTERVAL, limits.consumer_heartbeat_interval_ms),
        }
    }
}

/// Validates a group's settings.
pub fn check(given: &[(String, String)], limits: &Limits) -> Result<(), String> {
    for (name, value) in given {
        let Bounded { min, max, .. } = match name.as_str() {
            SESSION_TIMEOUT => limits.consumer_session_timeout_ms,
            HEARTBEAT_INTERVAL => limits.consumer_heartbeat_interval_ms,
            _ => {
                return Err(format!(
                    "unknown group setting {name}: there are {SESSION_TIMEOUT} and {HEARTBEAT_INTERVAL}"
                ));
            }
        };
        if !value.trim().parse::<u64>().is_ok_and(|value| (min..=max).contains(&value)) {
            return Err(format!(
                "{name} must be a number from {min} to {max}, as set by the node's group.consumer.min and max settings"
            ));
        }
    }
    let timing = Timing::of(given, limits);
    if timing.heartbeat_interval_ms >= timing.session_timeout_ms {
        return Err(format!("{HEARTBEAT_INTERVAL} must be less than {SESSION_TIMEOUT}"));
    }
    Ok(())
}
