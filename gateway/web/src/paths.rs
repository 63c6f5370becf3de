//! This module defines the paths of the sign-in. Pages link to them, and `secure` serves them.

pub(crate) const SIGN_IN: &str = "/ui/sign-in";
pub(crate) const SIGN_OUT: &str = "/ui/sign-out";
/// Sends the browser to the OpenID Connect provider.
pub(crate) const TO_PROVIDER: &str = "/ui/sign-in/provider";
/// The provider sends the browser back to this path.
pub(crate) const FROM_PROVIDER: &str = "/ui/sign-in/callback";
