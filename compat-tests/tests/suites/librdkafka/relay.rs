//! Provides a TCP relay that delays the start of each connection.
//!
//! Over loopback, the broker's certificate can arrive within librdkafka's first call of `SSL_connect`. If the client
//! rejects it there, it reports `_TRANSPORT` instead of the `_SSL` that test 0097 expects.

use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

/// Longer than a busy machine keeps a thread waiting, and well below the second that 0097 waits for metadata.
const DELAY: Duration = Duration::from_millis(200);

/// Stops when dropped.
#[derive(Debug)]
pub struct Relay {
    pub address: String,
    _runtime: Runtime,
}

impl Relay {
    pub fn to(broker: String) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port");
        let address = listener.local_addr().expect("a bound socket").to_string();
        runtime.spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let broker = broker.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(DELAY).await;
                    copy_bidirectional(&mut client, &mut TcpStream::connect(broker).await?).await
                });
            }
        });
        Self { address, _runtime: runtime }
    }
}
