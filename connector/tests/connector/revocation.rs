//! This test revokes a partner's permission in the middle of a pull. The server must write nothing more from then on.

use crate::network::raw::{RawClient, signed_get, signed_post};
use crate::network::*;
use std::io::{ErrorKind, Read};
use std::net::SocketAddr;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;

/// Moments at which permission is taken back.
const MOMENTS: u64 = 40;
const BATCH_BYTES: usize = 100_000;
const BATCHES: usize = 20;
/// Small, so that much of an answer is still to be written at any moment: the system doubles it.
const SOCKET_BYTES: u32 = 32 << 10;

/// On the test's one thread nothing else runs while it looks at the sockets.
#[tokio::test]
async fn not_one_byte_is_written_after_a_revocation_whenever_it_comes() {
    let members = network(["acme", "globex"]);
    let payload = bytes(0, BATCHES * BATCH_BYTES);
    for seed in 1..=MOMENTS {
        revoke_in_the_middle(&members, &payload, seed).await;
    }
}

async fn revoke_in_the_middle([acme, globex]: &[Member; 2], payload: &[u8], seed: u64) {
    let mut choices = bytes(seed, 8 * 1024).into_iter().map(usize::from);
    let mut choose = |from: usize, to: usize| {
        let number = choices.next().unwrap() << 16 | choices.next().unwrap() << 8 | choices.next().unwrap();
        from + number % (to - from)
    };
    let mut options = quick();
    options.serve.chunk_bytes = [4 << 10, 64 << 10, 256 << 10][choose(0, 3)];
    let sender = Site::start(acme, &["globex"], options);
    let (listener, address) = listener();
    sender.connector.serve(listener, sender.view.clone());
    // One large batch, or many.
    let many = choose(0, 2) == 1;
    let size = if many { BATCH_BYTES } else { payload.len() };
    for (offset, batch) in (0..).zip(payload.chunks(size)) {
        sender.send(offset, 1, batch.to_vec(), &[]).await;
    }

    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
    let tcp = socket.connect(address).await.unwrap().into_std().unwrap();
    tcp.set_nodelay(true).unwrap();
    let mut below_tls = tcp.try_clone().unwrap();
    let client = tcp.local_addr().unwrap();
    let mut receiver = RawClient::over(tcp.try_into().unwrap(), globex, acme).await.unwrap();
    let (head, body) = if many {
        signed_post(globex, acme, &(0..BATCHES as i64).collect::<Vec<_>>())
    } else {
        (signed_get(globex, acme, 0, ""), Vec::new())
    };
    receiver.write(&head, &body).await;
    let mut read = 0;
    let until = choose(1, payload.len() / 3);
    while read < until {
        let mut buffer = vec![0; choose(1, 60_000)];
        read += timeout(PATIENCE, receiver.0.read(&mut buffer)).await.unwrap().unwrap();
    }

    sender.view.revoke("globex");
    // Bytes written earlier are still in the kernel's buffers, on either side.
    let mut written = read;
    loop {
        let nothing_to_come = unacknowledged_bytes(address, client) == 0;
        written += read_what_is_there(&mut below_tls);
        if nothing_to_come {
            break;
        }
    }
    let (below_tls, _) = receiver.0.get_ref();
    let mut late = 0;
    let end = async {
        loop {
            below_tls.readable().await.unwrap();
            match below_tls.try_read(&mut [0; 64 << 10]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return,
                Ok(more) => late += more,
            }
        }
    };
    timeout(PATIENCE, end).await.expect("the server ends the connection");
    assert_eq!(late, 0, "bytes were written after the revocation; seed {seed}, after {written}");
    assert!(written < payload.len(), "it came too late; seed {seed}");
    sender.connector.shutdown().await;
}

fn listener() -> (TcpListener, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(SOCKET_BYTES).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(8).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn read_what_is_there(socket: &mut std::net::TcpStream) -> usize {
    let mut count = 0;
    loop {
        match socket.read(&mut [0; 64 << 10]) {
            Ok(0) => panic!("the server has ended the connection before it could know"),
            Ok(more) => count += more,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return count,
            Err(error) => panic!("{error}"),
        }
    }
}

/// What a process has written to a connection and the other side's system has not confirmed: `tx_queue` in
/// proc_net_tcp(5).
fn unacknowledged_bytes(from: SocketAddr, to: SocketAddr) -> usize {
    let from = format!(":{:04X}", from.port());
    let to = format!(":{:04X}", to.port());
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut connections = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let connection = connections.find(|fields| fields[1].ends_with(&from) && fields[2].ends_with(&to));
    let queues = connection.expect("an open connection")[4];
    usize::from_str_radix(queues.split_once(':').unwrap().0, 16).unwrap()
}
