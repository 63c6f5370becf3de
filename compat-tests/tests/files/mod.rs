//! Topics of files, through each way in and out.
mod commands;
mod folders;
mod receipts;
mod s3;

mod partners;
