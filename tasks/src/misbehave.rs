//! Makes tasks panic when a test asks for it.

use std::sync::LazyLock;
use tokio::sync::watch;

static DOOMED: LazyLock<watch::Sender<String>> = LazyLock::new(watch::Sender::default);

/// Makes all tasks of this name that now run in this process panic. Those that start later are spared.
pub fn panic_in(name: &str) {
    DOOMED.send_replace(name.to_owned());
}

#[allow(clippy::panic)]
pub(crate) async fn panicking_on_demand<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let mut doomed = DOOMED.subscribe();
    let asked = async { while doomed.changed().await.is_ok() && *doomed.borrow() != name {} };
    tokio::select! {
        biased;
        result = work => result,
        () = asked => panic!("a test has asked for this panic"),
    }
}
