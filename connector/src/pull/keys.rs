//! This module asks another connector for the keys of sealed batches.

use super::pieces::Pieces;
use super::{PullError, Puller, Setback, broken_off, setback_of};
use crate::sealing::messages::{KeyRequest, MESSAGE_BYTES_MAX};
use crate::wire::Route;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::header::HOST;
use tokio::time::timeout;
use waybill_types::{Codec, LedgerId, NodeId};

impl Puller {
    /// Sends one request for keys, without retrying. The keys in the response are still wrapped.
    pub async fn ask_for_keys(&self, node: NodeId, ledger: LedgerId, keys: &KeyRequest) -> Result<Bytes, PullError> {
        let pool = self.pools.of(node, &self.options);
        let wait_limit = self.options.silence_timeout;
        let cause = |(Setback::Transient(error) | Setback::Next(error) | Setback::All(error))| error;
        let asking = async {
            let _turn = pool.key_requests.acquire().await.map_err(|error| broken_off(node, error))?;
            let request = Request::post(Route::Keys(ledger).path()).header(HOST, format!("node-{node}"));
            let request =
                request.body(Pieces::from_iter([keys.to_bytes()])).map_err(|error| broken_off(node, error))?;
            let (connection, response) = self.send(&pool, request, wait_limit).await.map_err(cause)?;
            if let Some(setback) = setback_of(node, &response) {
                return Err(cause(setback));
            }
            let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await;
            let answer = body.map_err(|error| broken_off(node, error))?.to_bytes();
            pool.give_back(connection);
            Ok(answer)
        };
        timeout(wait_limit, asking).await.map_err(|_| broken_off(node, "it stopped responding"))?
    }
}
