//! Topics of files, through each way in and out.
mod commands;
mod folders;
mod partners;
mod receipts;
mod s3;
mod sftp;
