//! Records what machines receive over TLS, after decryption.

use super::Machine;
use rustls::crypto::CryptoProvider;
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, MessageDecrypter, MessageEncrypter, Tls13AeadAlgorithm,
    UnsupportedOperationError,
};
use rustls::{CipherSuiteCommon, ConnectionTrafficSecrets, SupportedCipherSuite, Tls13CipherSuite};

/// Makes the process's TLS 1.3 add all that it decrypts to [`Machine::decrypted`].
#[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, which ring lacks")]
pub fn install() {
    let ring = rustls::crypto::ring::default_provider();
    let suites = ring.cipher_suites.iter().map(|suite| suite.tls13().map_or(*suite, recording));
    let provider = CryptoProvider { cipher_suites: suites.collect(), ..ring };
    provider.install_default().expect("no other provider");
}

fn recording(suite: &'static Tls13CipherSuite) -> SupportedCipherSuite {
    let common = CipherSuiteCommon { ..suite.common };
    let aead_alg = Box::leak(Box::new(Recording(suite.aead_alg)));
    SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite { common, aead_alg, ..*suite })))
}

struct Recording<T>(T);

impl Tls13AeadAlgorithm for Recording<&'static dyn Tls13AeadAlgorithm> {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        self.0.encrypter(key, iv)
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Recording(self.0.decrypter(key, iv)))
    }

    fn key_len(&self) -> usize {
        self.0.key_len()
    }

    fn extract_keys(&self, key: AeadKey, iv: Iv) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        self.0.extract_keys(key, iv)
    }
}

impl MessageDecrypter for Recording<Box<dyn MessageDecrypter>> {
    fn decrypt<'a>(
        &mut self,
        message: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, rustls::Error> {
        let plain = self.0.decrypt(message, sequence)?;
        if let Some(machine) = Machine::current() {
            machine.decrypted.lock().iter_mut().for_each(|all| all.extend_from_slice(plain.payload));
        }
        Ok(plain)
    }
}
