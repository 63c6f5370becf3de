//! This module parses the operator's choice of payload store, and opens that store.

use super::disk::{DiskOptions, DiskStore, OpenError};
use super::object::{BucketAddress, ObjectOptions, ObjectStore};
use super::postgres::{DatabaseAddress, PostgresStore};
use super::{Store, closed};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use waybill_storage::table::Resources;
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_types::{NetworkId, NodeId};

/// Where a connector keeps payloads.
#[derive(Clone, Debug, Default)]
pub enum Choice {
    /// On the local disk.
    #[default]
    Disk,
    /// In a bucket, staged on the local disk.
    Bucket(ObjectOptions),
    /// In a database.
    Database(DatabaseAddress),
}

impl Choice {
    /// Parses `disk`, or the address of a bucket or database together with its environment variables. The error is a
    /// message for the operator. Makes no network requests.
    pub fn parse(text: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        match text.split_once("://").map(|(scheme, _)| scheme) {
            None if text == "disk" => Ok(Choice::Disk),
            Some("s3" | "gs" | "az") => {
                BucketAddress::new(text, environment).map(|address| Choice::Bucket(ObjectOptions::new(address)))
            }
            Some("postgresql" | "postgres") => DatabaseAddress::new(text, environment).map(Choice::Database),
            _ => Err("neither disk nor an address that begins with s3://, gs://, az:// or postgresql://".into()),
        }
    }

    /// Returns this choice, restricted to the network's own part of the bucket or database.
    pub(crate) fn of_network(&self, network: &NetworkId) -> Self {
        match self {
            Choice::Bucket(options) => Choice::Bucket(options.of_network(network)),
            Choice::Database(address) => Choice::Database(address.of_network(network)),
            Choice::Disk => Choice::Disk,
        }
    }

    /// Whether what the store has accepted survives the loss of this machine.
    pub(crate) fn outlives_the_disk(&self) -> bool {
        match self {
            Choice::Disk => false,
            Choice::Bucket(options) => options.wait_for_bucket,
            Choice::Database(_) => true,
        }
    }

    /// Returns this choice as it applies to received payloads. Writes do not wait for the bucket, because the sender
    /// has the payloads too and so we need not keep two copies.
    pub(crate) fn for_received(&self) -> Self {
        match self {
            Choice::Bucket(options) => Choice::Bucket(ObjectOptions { wait_for_bucket: false, ..options.clone() }),
            other => other.clone(),
        }
    }

    /// Fails unless the bucket or database of a node's store `name` can be used now.
    pub(crate) async fn check(&self, name: &str, node: NodeId, tasks: &Tasks) -> Result<(), OpenError> {
        match self {
            Choice::Disk => Ok(()),
            Choice::Bucket(options) => {
                options.check(name, node).await.map_err(|error| refused(&options.address, error))
            }
            Choice::Database(address) => {
                PostgresStore::open(name, node, address, tasks)
                    .await
                    .map_err(|error| refused(address, error))?
                    .close()
                    .await;
                Ok(())
            }
        }
    }

    /// Opens a node's store `name`, with its local files in `dir`.
    pub(crate) async fn open(
        &self,
        name: &str,
        node: NodeId,
        dir: &Path,
        resources: &Resources,
        disk: &DiskOptions,
        tasks: &Tasks,
    ) -> Result<Arc<dyn Store>, OpenError> {
        match self {
            Choice::Disk => {
                let name = name.to_owned();
                let dir = dir.to_owned();
                let resources = resources.clone();
                let disk = disk.clone();
                let opening = spawn_blocking("payload-store", move || DiskStore::open(&name, &dir, &resources, &disk));
                let opened = opening.await.map_err(|_| OpenError::Refused(closed().to_string()))?;
                Ok(Arc::new(opened?))
            }
            Choice::Bucket(options) => {
                Ok(Arc::new(ObjectStore::open(name, node, dir, resources, disk, options, tasks).await?))
            }
            Choice::Database(address) => {
                let opened = PostgresStore::open(name, node, address, tasks).await;
                Ok(Arc::new(opened.map_err(|error| refused(address, error))?))
            }
        }
    }
}

pub(super) fn refused(address: impl Display, error: impl Display) -> OpenError {
    OpenError::Refused(format!("payloads cannot be stored in {address}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_chosen_by_its_address() {
        let environment = |name: &str| name.starts_with("AWS_").then(|| "x".to_owned());
        let parse = |text| Choice::parse(text, &environment);
        assert!(matches!(parse("disk"), Ok(Choice::Disk)));
        assert!(matches!(parse("s3://payloads/acme"), Ok(Choice::Bucket(_))));
        assert!(matches!(parse("postgresql://waybill@localhost/payloads"), Ok(Choice::Database(_))));
        for wrong in ["", "Disk", "payloads", "http://payloads"] {
            assert!(parse(wrong).unwrap_err().starts_with("neither disk nor"), "{wrong}");
        }
    }
}
