//! This module defines the paths that one module links to and another serves.

pub(crate) const SIGN_IN: &str = "/ui/sign-in";
pub(crate) const SIGN_OUT: &str = "/ui/sign-out";
/// Sends the browser to the OpenID Connect provider.
pub(crate) const TO_PROVIDER: &str = "/ui/sign-in/provider";
/// The provider sends the browser back to this path.
pub(crate) const FROM_PROVIDER: &str = "/ui/sign-in/callback";
/// The page on which an operator confirms that a requested topic is shared although it exists.
pub(crate) const CONFIRM_SHARING: &str = "/ui/request";
/// The download of a monthly statement.
pub(crate) const STATEMENT: &str = "/ui/statement";
