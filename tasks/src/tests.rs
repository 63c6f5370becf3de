use crate::{EXIT_CODE, Failed, Tasks, span};
use std::future::pending;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_shutdown_cancels_tasks_and_waits_for_graceful_ones_also_in_groups() {
    let tasks = Tasks::default();
    let held = Arc::new(());
    let finished = Arc::new(AtomicU32::new(0));
    let group = tasks.group();
    let copy = held.clone();
    let count = finished.clone();
    tasks.essential("holder", async move {
        let _held = copy;
        pending().await
    });
    group.clone().graceful("drainer", async move {
        group.stopping().await;
        sleep(Duration::from_secs(5)).await;
        count.fetch_add(1, Ordering::Relaxed);
    });
    tasks.shutdown().await;
    assert_eq!((Arc::strong_count(&held), finished.load(Ordering::Relaxed)), (1, 1));
    assert_eq!(tasks.job("late", async {}).await, Err(Failed::Cancelled));
}

#[tokio::test]
async fn a_group_stops_alone() {
    let tasks = Tasks::default();
    let group = tasks.group();
    let inner = group.job("inner", pending::<()>());
    let outer = tasks.job("outer", pending::<()>());
    group.shutdown().await;
    assert_eq!(inner.await, Err(Failed::Cancelled));
    assert!(!outer.is_finished() && !tasks.is_stopping());
}

#[tokio::test]
async fn a_panic_in_a_job_reaches_only_who_waits_for_it_and_shows_in_its_set() {
    let tasks = Tasks::default();
    assert_eq!(tasks.job("bad", async { panic!("on purpose") }).await, Err::<(), _>(Failed::Panicked));
    assert_eq!(tasks.job("blocking", crate::blocking(|| panic!("on purpose"))).await, Err::<(), _>(Failed::Panicked));
    let waiting = tasks.group().job("waiting", async { crate::spawn_blocking("disk", || panic!("on purpose")).await });
    assert_eq!(waiting.await, Ok(Err::<(), _>(Failed::Panicked)));
    assert_eq!(crate::spawn_blocking("good", || 7).await, Ok(7));
    assert_eq!(tasks.job("good", async { 7 }).await, Ok(7));
    assert_eq!(tasks.failed(), ["bad", "blocking", "disk"]);
    assert_eq!(Tasks::default().failed(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_restarting_task_starts_again_after_a_panic_or_an_end_and_shows_for_a_minute() {
    let tasks = Tasks::default();
    let starts = Arc::new(AtomicU32::new(0));
    tasks.group().restarting("flaky", starts.clone(), |starts| async move {
        match starts.fetch_add(1, Ordering::Relaxed) {
            0 => panic!("on purpose"),
            1 => (),
            _ => pending().await,
        }
    });
    sleep(Duration::from_secs(5)).await;
    assert_eq!((starts.load(Ordering::Relaxed), tasks.failed()), (3, vec!["flaky"]));
    sleep(Duration::from_secs(60)).await;
    assert_eq!((starts.load(Ordering::Relaxed), tasks.failed()), (3, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_restarting_job_starts_again_after_a_panic_and_may_end() {
    let tasks = Tasks::default();
    let job = tasks.restarting_job("flaky", Arc::new(AtomicU32::new(0)), |starts| async move {
        assert_eq!(starts.fetch_add(1, Ordering::Relaxed), 2);
    });
    assert_eq!((job.await, tasks.failed()), (Ok(()), vec!["flaky"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_worker_runs_other_tasks_while_one_blocks() {
    let tasks = Tasks::default();
    let (release, released) = std::sync::mpsc::channel();
    let inner = tasks.clone();
    let blocked = tasks.job("blocked", async move {
        inner.job("other", async move { release.send(()) });
        crate::off_worker(&mut || released.recv_timeout(Duration::from_secs(60)).unwrap());
    });
    assert_eq!(blocked.await, Ok(()));
}

/// Runs itself as a child process, since blocking threads see only a subscriber of the whole process.
#[tokio::test]
async fn a_line_names_the_node_and_the_partition_of_its_task_also_from_a_blocking_job() {
    const IS_CHILD: &str = "WAYBILL_TEST_TASKS_LOG";
    if std::env::var_os(IS_CHILD).is_some() {
        let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr);
        log.with_ansi(false).with_target(false).without_time().init();
        let node = Tasks::in_span(span::node(2, "globex"));
        let replica = node.group_in_span(span::partition(node.span(), "acme.orders", 7));
        let replicating = replica.job("replica", async move {
            tracing::warn!("a task");
            crate::spawn_blocking("disk", || tracing::warn!("a blocking job")).await.unwrap();
            crate::blocking(|| tracing::warn!("blocking work")).await;
            Tasks::default().job("inner", async { tracing::warn!("a new set") }).await.unwrap();
            node.group().job("upkeep", async { tracing::warn!("the node's set") }).await.unwrap();
        });
        return replicating.await.unwrap();
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    let output = child.args(["a_line_names_the_node", "--nocapture"]).env(IS_CHILD, "1").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        log.lines().map(str::trim).collect::<Vec<_>>(),
        [
            "WARN node{id=2 org=globex}:partition{topic=acme.orders partition=7}: a task",
            "WARN node{id=2 org=globex}:partition{topic=acme.orders partition=7}: a blocking job",
            "WARN node{id=2 org=globex}:partition{topic=acme.orders partition=7}: blocking work",
            "WARN node{id=2 org=globex}:partition{topic=acme.orders partition=7}: a new set",
            "WARN node{id=2 org=globex}: the node's set",
        ]
    );
}

/// Runs itself as a child process, which the variable tells how to fail.
#[tokio::test(start_paused = true)]
async fn an_essential_task_that_panics_or_ends_ends_the_process_with_its_name() {
    const HOW: &str = "WAYBILL_TEST_TASK_FAILS_BY";
    if let Ok(how) = std::env::var(HOW) {
        tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
        Tasks::default().essential("anchor", async move { assert_eq!(how, "ending") });
        return sleep(Duration::from_secs(60)).await;
    }
    for how in ["panicking", "ending"] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["an_essential_task", "--nocapture"]).env(HOW, how).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_CODE), "{how}: {log}");
        assert!(log.contains(r#"exits. Start it again task="anchor""#), "{how}: {log}");
    }
}
