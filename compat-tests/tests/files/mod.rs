//! Topics of files, through each way in and out.
mod receipts;
mod s3;
