//! Tests what a new user and their clients see of a healthy network.

mod as_typed;
mod certificates;
mod command_line;
mod contract_examples;
mod documents;
mod erasures;
mod events;
mod evidence;
mod find;
mod groups;
mod holds;
mod kcat;
mod rdkafka;
mod receipts;
mod retention;
mod sender_header;
mod topic_commands;
mod web;
mod wire;
