//! A `Link` is one database connection, which is opened on demand and reopened when it is lost.

use super::DatabaseAddress;
use crate::store::StoreError;
use metrics::{Counter, counter};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};
use waybill_tasks::Tasks;

/// Timeout for a statement. A group of payloads is several megabytes.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The values for `$1` and so on, with their types. Giving the types avoids a prepared statement, which would outlast
/// its transaction.
pub(super) type Parameters<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

/// Why a statement failed.
#[derive(Debug)]
pub(super) enum AskError {
    /// The database denies access or lacks something we need. An operator must fix that.
    Refused(String),
    /// The database is unreachable or temporarily unable to respond.
    Unavailable(String),
}

impl From<AskError> for StoreError {
    fn from(error: AskError) -> Self {
        let (AskError::Refused(what) | AskError::Unavailable(what)) = error;
        StoreError::Unavailable(format!("a database statement failed: {what}"))
    }
}

#[derive(Debug)]
pub(super) struct Link {
    address: DatabaseAddress,
    client: Mutex<Option<Arc<Client>>>,
    failures: Counter,
    tasks: Tasks,
}

impl Link {
    pub fn new(store: &str, address: DatabaseAddress, tasks: Tasks) -> Self {
        let failures = counter!("waybill_connector_store_failures_total", "store" => store.to_owned());
        Link { address, client: Mutex::default(), failures, tasks }
    }

    /// Runs a statement and returns its rows. It must be idempotent: if the connection turns out to be dead, or its
    /// server has become read-only, it is retried on a new one.
    pub async fn ask(&self, statement: &str, parameters: Parameters<'_>) -> Result<Vec<Row>, AskError> {
        self.attempt(ANSWER_TIMEOUT, true, |client| async move { client.query_typed(statement, parameters).await })
            .await
    }

    /// Like `ask`, but never retries. It is for a statement whose first attempt must not reach the server after its
    /// retry.
    pub async fn ask_once(&self, statement: &str, parameters: Parameters<'_>) -> Result<Vec<Row>, AskError> {
        self.attempt(ANSWER_TIMEOUT, false, |client| async move { client.query_typed(statement, parameters).await })
            .await
    }

    /// Runs statements without parameters, as one transaction. They must be idempotent too.
    pub async fn run(&self, statements: &str, limit: Duration) -> Result<(), AskError> {
        self.attempt(limit, true, |client| async move { client.batch_execute(statements).await }).await
    }

    async fn attempt<T, F: Future<Output = Result<T, tokio_postgres::Error>>>(
        &self,
        limit: Duration,
        mut may_repeat: bool,
        ask: impl Fn(Arc<Client>) -> F,
    ) -> Result<T, AskError> {
        let asking = async {
            loop {
                let (client, was_open) = self.client().await?;
                let answer = ask(client.clone()).await;
                let is_read_only =
                    |error: &tokio_postgres::Error| error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION);
                if !answer.as_ref().is_err_and(|error| client.is_closed() || is_read_only(error)) {
                    return answer;
                }
                self.client.lock().await.take_if(|held| Arc::ptr_eq(held, &client));
                if !(was_open && std::mem::take(&mut may_repeat)) {
                    return answer;
                }
            }
        };
        let error = match tokio::time::timeout(limit, asking).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) if is_refusal(&error) => AskError::Refused(explain(&error)),
            Ok(Err(error)) => AskError::Unavailable(explain(&error)),
            Err(_) => {
                // Drop the connection, so that the next statement does not queue behind the stuck one.
                self.client.lock().await.take();
                AskError::Unavailable(format!("no answer within {} s", limit.as_secs()))
            }
        };
        self.failures.increment(1);
        Err(error)
    }

    /// A client, and whether it was reused.
    async fn client(&self) -> Result<(Arc<Client>, bool), tokio_postgres::Error> {
        let mut held = self.client.lock().await;
        if let Some(client) = held.as_ref().filter(|client| !client.is_closed()) {
            return Ok((client.clone(), true));
        }
        let (config, tls) = self.address.parts();
        let (client, connection) = config.connect(tls).await?;
        // The task ends with the client, and callers get any error from the client.
        self.tasks.job("database-connection", async move { drop(connection.await) });
        let client = Arc::new(client);
        *held = Some(client.clone());
        Ok((client, false))
    }
}

/// Recognises permanent errors: a bad certificate, or PostgreSQL's error classes for authentication, database name,
/// privileges and unknown objects.
fn is_refusal(error: &tokio_postgres::Error) -> bool {
    let has_code =
        error.code().is_some_and(|code| ["28", "3D", "42"].iter().any(|class| code.code().starts_with(class)));
    let tls = std::error::Error::source(error).and_then(|source| source.downcast_ref::<std::io::Error>());
    has_code || tls.and_then(std::io::Error::get_ref).is_some_and(|error| error.is::<rustls::Error>())
}

/// The error with its causes: the outermost alone says `db error`.
fn explain(error: &tokio_postgres::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
