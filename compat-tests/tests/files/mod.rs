//! Tests topics of files, through every interface that sends or receives files.
mod commands;
mod failing_store;
mod folders;
mod partners;
mod receipts;
mod s3;
mod sftp;
