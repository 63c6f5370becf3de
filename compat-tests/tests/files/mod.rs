//! Topics of files, through each way in and out.
mod commands;
mod failing_store;
mod folders;
mod partners;
mod receipts;
mod s3;
mod sftp;
