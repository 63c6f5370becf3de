//! This module defines the TLS connection and the message frames between a guest and its inviter.
//!
//! The TLS certificate authenticates nothing: the inviter generates a throw-away one, and the guest accepts any. Both
//! sides prove their identity inside the session instead. A renewed certificate or a wrong clock therefore cannot break
//! the handshake, and a stranger who connects learns no names.

use bytes::Bytes;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, Error, PeerIncompatible, ServerConfig, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use waybill_identity::tls_provider;
use waybill_transport::TcpStream;
use waybill_types::Codec;

/// The longest message of a guest.
pub(super) const GUEST_BYTES_MAX: u32 = 32 << 10;
/// The longest message of an inviter, which has the genesis with all its changes.
pub(super) const INVITER_BYTES_MAX: u32 = 64 << 20;

/// Creates the TLS configuration of the side that answers, with a certificate that it makes up.
pub fn server_config() -> Result<ServerConfig, Box<dyn std::error::Error>> {
    let key = crate::credentials::generate_key()?;
    let certificate = rcgen::CertificateParams::new(["join.waybill".to_owned()])?.self_signed(&key)?;
    let mut config = ServerConfig::builder_with_provider(tls_provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.into()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// The guest's side of the handshake.
pub async fn connect(alpn: &[u8], host: &str, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(tls_provider()).with_protocol_versions(&[&TLS13]);
    let config =
        config.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate));
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![alpn.into()];
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
    match stream.get_ref().1.alpn_protocol() {
        Some(agreed) if agreed == alpn => Ok(stream),
        _ => Err(io::Error::other("it does not know this protocol")),
    }
}

/// Sends a message, prefixed with its length.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Codec) -> io::Result<()> {
    let frame = message.to_bytes().to_bytes();
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Receives a length-prefixed message. The buffer grows as bytes arrive, so a peer cannot make us allocate memory
/// merely by announcing a length.
pub async fn receive<T: Codec>(stream: &mut (impl AsyncRead + Unpin), bytes_max: u32) -> io::Result<T> {
    let length = stream.read_u32().await?;
    let mut bytes = Vec::new();
    if length > bytes_max {
        return Err(io::Error::other("the message is too long"));
    }
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    T::from_bytes(&Bytes::from(bytes)).map_err(io::Error::other)
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        tls_provider().signature_verification_algorithms.supported_schemes()
    }

    fn verify_tls13_signature(
        &self,
        transcript: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(transcript, shown, signature, &tls_provider().signature_verification_algorithms)
    }

    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }
}
