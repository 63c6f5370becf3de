//! Reads the settings of the HTTP port. Commands read only these settings to find a node, so they need none of the
//! secrets that other settings name.

use super::values::{Mistakes, Origins, Values, address, remedy_for};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use waybill_node::listener::Address;
use waybill_storage::text_file;

/// The setting with the token of the HTTP port.
pub const TOKEN_FILE: &str = "http.token.file";
/// The shortest token allowed. A shorter one could be guessed, because the port does not slow down failed attempts.
const TOKEN_LENGTH_MIN: usize = 16;

/// Where health, metrics, receipts and commands are served.
#[derive(Clone, Debug)]
pub struct HttpPort {
    /// `http.listener`.
    pub listener: Address,
    /// The file with the token that the port requires, if any.
    pub token_file: Option<PathBuf>,
}

impl HttpPort {
    /// Reads a node's or connector's configuration, and returns the address at which this machine reaches its HTTP
    /// port, with the port's token.
    pub fn find(file: &Path) -> Result<(Address, Option<String>), Mistakes> {
        let mut values = Values::load(file)?;
        let port = Self::read(&mut values, file.parent().unwrap_or(Path::new(""))).ok_or_else(|| values.mistakes())?;
        let token = port.token(values.origins())?;
        let mut address = port.listener;
        if address.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
            address.host = Ipv4Addr::LOCALHOST.to_string();
        }
        Ok((address, token))
    }

    /// Returns `None` if a setting is invalid. `values` records which one.
    pub(super) fn read(values: &mut Values, dir: &Path) -> Option<Self> {
        let listener = values.read("http.listener", "127.0.0.1:9096", address);
        let token_file = values.read(TOKEN_FILE, "", |text| Ok((!text.is_empty()).then(|| dir.join(text))));
        Some(HttpPort { listener: listener?, token_file: token_file? })
    }

    pub(super) fn token(&self, origins: &Origins) -> Result<Option<String>, Mistakes> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let wrong = |what: String| origins.locate(TOKEN_FILE, format!("{}: {what}", file.display()));
        let text = text_file::read(file).map_err(|error| wrong(format!("{error}{}", remedy_for(&error))))?;
        let token = text.trim();
        if token.len() < TOKEN_LENGTH_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(wrong(format!("it must have one word of at least {TOKEN_LENGTH_MIN} ASCII characters")));
        }
        Ok(Some(token.to_owned()))
    }
}
