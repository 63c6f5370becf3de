//! Builds links by hand, so that tests can do what no correct node does.

use rustls::{ClientConfig, ServerConfig};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use waybill_identity::{Directory, Identity};
use waybill_types::{ClusterId, NodeId};

/// What comes on a link when the peer begins to read it.
const WELCOME: u8 = 1;

/// A link that `me` has dialled, which it writes on.
pub async fn dial(directory: &Directory, me: &Identity, to: NodeId) -> io::Result<client::TlsStream<TcpStream>> {
    dial_with_alpn(directory, me, to, &[]).await
}

/// The same, by a node that offers these application protocols.
pub async fn dial_with_alpn(
    directory: &Directory,
    me: &Identity,
    to: NodeId,
    alpn: &[&str],
) -> io::Result<client::TlsStream<TcpStream>> {
    let address = directory.node(to).unwrap().peer_address;
    let mut config = ClientConfig::clone(&directory.client_config(me, to).unwrap().config);
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    let stream = TcpStream::connect(address).await?;
    let mut link = TlsConnector::from(Arc::new(config)).connect(directory.server_name(to).unwrap(), stream).await?;
    assert_eq!(link.read_u8().await?, WELCOME);
    Ok(link)
}

/// A listener whose connections take in next to nothing that is not read.
pub fn narrow_listener() -> TcpListener {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket.listen(64).unwrap()
}

/// The next link that somebody dials to `me`, which it reads from.
pub async fn accept(
    directory: &Directory,
    me: &Arc<Identity>,
    listener: &TcpListener,
) -> io::Result<server::TlsStream<TcpStream>> {
    accept_with_alpn(directory, me, listener, &[]).await
}

/// The same, by a node that accepts these application protocols.
pub async fn accept_with_alpn(
    directory: &Directory,
    me: &Arc<Identity>,
    listener: &TcpListener,
    alpn: &[&str],
) -> io::Result<server::TlsStream<TcpStream>> {
    let (stream, _) = listener.accept().await?;
    let mut config = ServerConfig::clone(&directory.server_config(me).unwrap().config);
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    let mut link = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    link.write_all(&[WELCOME]).await?;
    link.flush().await?;
    Ok(link)
}

/// A frame of any kind: its length, its kind, its content.
pub fn frame(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len() as u32 + 1;
    [&length.to_be_bytes()[..], &[kind], &content].concat()
}

/// The next frame on a link that `me` has accepted: its kind, its content.
pub async fn next_frame(link: &mut server::TlsStream<TcpStream>) -> io::Result<(u8, Vec<u8>)> {
    let length = link.read_u32().await? as usize;
    let kind = link.read_u8().await?;
    let mut content = vec![0; length - 1];
    link.read_exact(&mut content).await?;
    Ok((kind, content))
}

/// A PBFT message.
pub fn message(cluster: ClusterId, bytes: &[u8]) -> Vec<u8> {
    frame(1, &[&cluster.0.0, bytes])
}

/// A call for certified blocks.
pub fn call(id: u64, request: &[u8]) -> Vec<u8> {
    const BLOCKS: u8 = 3;
    frame(2, &[&id.to_be_bytes(), &[BLOCKS], request])
}

/// An answer to a call.
pub fn answer(id: u64, bytes: &[u8]) -> Vec<u8> {
    frame(3, &[&id.to_be_bytes(), bytes])
}
