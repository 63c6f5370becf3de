//! Asks an authority for a time stamp on each closed day's checksums (RFC 3161).
//!
//! This runs beside the writing of receipts, and finds its work by listing the archive, so an authority that is down
//! delays nothing else. The response is stored unchanged. A stored time stamp cannot be replaced, so one that fails its
//! check is not stored, and the authority is asked again.
//!
//! | module | holds |
//! |---|---|
//! | `query` | the request, and whether a response grants it |
//! | `trust` | whether a trusted authority has signed the time stamp |
//! | `ber` | reading the elements of a response |

mod ber;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod query;
#[cfg(test)]
mod tests;
mod trust;

use super::Archive;
use super::days::{CHECKSUMS, is_ours};
use crate::medium::bucket::is_offline;
use crate::settings::TimeStampSettings;
use query::Query;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_ledger::findings::Check;
use waybill_tasks::{Backoff, blocking};
use waybill_transport::http::client::{Proxies, Settings, Url};

pub use trust::check_authorities;

const TIME_STAMP: &str = ".tsr";
const CHAIN: &str = ".pem";
/// The pause between two requests. Sectigo asks scripts for this much, and other free authorities limit the rate too.
const REQUEST_PAUSE: Duration = Duration::from_secs(15);
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
const ALERT_EVERY: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a response, which contains only a few certificates.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Gets time stamps for days as they are closed, and retries after failures. Runs until it is cancelled.
pub(super) async fn run(archive: &Archive) {
    let Some(settings) = &archive.settings.time_stamps else { return std::future::pending().await };
    let mut stamper = Stamper { archive, settings, next_request_at: Instant::now() };
    let mut _stamped = None;
    loop {
        archive.day_closed.notified().await;
        let mut alerted_at = None::<Instant>;
        let mut pauses = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        while let Err(error) = stamper.stamp_closed_days().await {
            _stamped = None;
            if alerted_at.is_none_or(|at| at.elapsed() >= ALERT_EVERY) {
                archive.status.alert(Check::TimeStampDelayed, &error, None);
                alerted_at = Some(Instant::now());
            }
            sleep(pauses.pause()).await;
        }
        _stamped = Some(archive.status.watch(Check::TimeStampDelayed, |_| true));
    }
}

struct Stamper<'a> {
    archive: &'a Archive,
    settings: &'a TimeStampSettings,
    next_request_at: Instant,
}

impl Stamper<'_> {
    /// Gets the missing time stamps. A day whose checksums are in an offline tier does not hold up later days.
    async fn stamp_closed_days(&mut self) -> io::Result<()> {
        let destination = &self.archive.destination;
        let names = destination.list("").await?;
        let lacks = |day: &str, ending: &str| names.binary_search(&format!("{day}{ending}")).is_err();
        let days = names.iter().filter_map(|name| name.strip_suffix(CHECKSUMS));
        let (unstamped, mut stamped): (Vec<_>, Vec<_>) =
            days.filter(|day| is_ours(self.archive, day)).partition(|day| lacks(day, TIME_STAMP));
        let mut outcome = Ok(());
        for day in unstamped {
            let sha256 = match destination.sha256(&format!("{day}{CHECKSUMS}")).await {
                Err(error) if is_offline(&error) => {
                    outcome = Err(io::Error::other(format!("{day}{CHECKSUMS}: {error}")));
                    continue;
                }
                sha256 => sha256?,
            };
            let asked = self.ask_and_check(Query::new(sha256)?).await;
            let (answer, chain) =
                asked.map_err(|reason| io::Error::other(format!("the authority, asked for {day}: {reason}")))?;
            // The configured chain has now proved complete, so days that were stamped without it get it too.
            if let Some(chain) = chain {
                stamped.push(day);
                for day in std::mem::take(&mut stamped).into_iter().filter(|day| lacks(day, CHAIN)) {
                    destination.put(&format!("{day}{CHAIN}"), chain.clone().into()).await?;
                }
            }
            destination.put(&format!("{day}{TIME_STAMP}"), answer.into()).await?;
            tracing::info!(day, "a day of the receipt archive has its time stamp");
        }
        outcome
    }

    /// Returns the response that grants a query and, if the authority's certificates are configured, its chain as PEM.
    async fn ask_and_check(&mut self, query: Query) -> Result<(Vec<u8>, Option<String>), String> {
        sleep_until(self.next_request_at).await;
        let answer = ask(&self.settings.url, &query).await;
        self.next_request_at = Instant::now() + REQUEST_PAUSE;
        let answer = answer?;
        let authorities = self.settings.authorities.clone();
        let checking = blocking(move || {
            let token = query.check(&answer)?;
            let chain = (!authorities.is_empty()).then(|| trust::verify(&token, &authorities)).transpose()?;
            Ok((answer, chain))
        });
        checking.await
    }
}

/// Sends the query over HTTP (RFC 3161, section 3.4). Authorities differ in the media type of their responses, so we
/// ignore it.
async fn ask(authority: &Url, query: &Query) -> Result<Vec<u8>, String> {
    let settings = Settings::new(std::slice::from_ref(authority), Proxies::of_process(), TIMEOUT);
    let client = blocking(move || settings.build()).await?;
    let request = client.post(authority, query.to_der().map_err(|error| error.to_string())?);
    let request =
        request.header("content-type", "application/timestamp-query").header("accept", "application/timestamp-reply");
    let response = request.send().await?;
    if !response.status().is_success() {
        return Err(format!("it answered {}", response.status()));
    }
    let answer = response.body(ANSWER_BYTES_MAX).await?;
    answer.ok_or_else(|| format!("its answer has more than {ANSWER_BYTES_MAX} bytes"))
}
