//! Runs code that may block, without giving it a thread. Such a coroutine runs on a stack of its own, inside a task of
//! its machine, until it has to wait.
//!
//! A coroutine of a machine that has crashed is never resumed, and never unwound: a killed process runs no destructors
//! either.

use super::has_aborted;
use corosensei::stack::DefaultStack;
use corosensei::{CoroutineResult, Yielder};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::pin::pin;
use std::ptr::NonNull;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// As a program's main thread has. Only the pages in use take memory.
const STACK_BYTES: usize = 8 << 20;

/// What a coroutine stands in for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A job on tokio's blocking threads.
    Job,
    /// The thread of a journal or an archive.
    Thread,
    /// An operator's command.
    Command,
    /// One poll of an async task, which may be paused but must not block.
    Poll,
}

/// Names a coroutine. Unlike the coroutine, it is `Send`, as tokio's tasks must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coroutine(pub u64);

struct State {
    kind: Kind,
    /// Borrowed while it runs.
    body: RefCell<Option<corosensei::Coroutine<(), (), ()>>>,
    yielder: Cell<Option<NonNull<Yielder<(), ()>>>>,
    /// Wakes the task that drives it.
    waker: RefCell<Waker>,
    /// What a command has written to standard output and standard error.
    output: RefCell<[Vec<u8>; 2]>,
}

thread_local! {
    static ALL: RefCell<BTreeMap<Coroutine, Rc<State>>> = const { RefCell::new(BTreeMap::new()) };
    static CREATED: Cell<u64> = const { Cell::new(0) };
    static RUNNING: RefCell<Option<Rc<State>>> = const { RefCell::new(None) };
    static SPARE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

impl Coroutine {
    /// It begins when it is first resumed.
    pub fn new(kind: Kind, work: impl FnOnce() + 'static) -> Self {
        let stack = SPARE_STACKS.with_borrow_mut(Vec::pop);
        let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("memory for a stack"));
        let body = corosensei::Coroutine::with_stack(stack, |yielder: &Yielder<(), ()>, ()| {
            running().yielder.set(Some(yielder.into()));
            work();
        });
        let state = State {
            kind,
            body: RefCell::new(Some(body)),
            yielder: Cell::new(None),
            waker: RefCell::new(Waker::noop().clone()),
            output: RefCell::default(),
        };
        let coroutine = Coroutine(CREATED.replace(CREATED.get() + 1));
        ALL.with_borrow_mut(|all| all.insert(coroutine, Rc::new(state)));
        coroutine
    }

    /// Resumes it whenever it is woken, until it ends.
    pub async fn run(self) {
        std::future::poll_fn(|context| {
            if let Some(state) = self.state() {
                state.waker.borrow_mut().clone_from(context.waker());
            }
            if !has_aborted() {
                self.resume();
            }
            if self.is_suspended() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Runs it until it waits or ends. Does nothing unless it is suspended.
    pub fn resume(self) {
        let Some(state) = self.state().filter(|_| self.is_suspended()) else { return };
        let mut body = state.body.borrow_mut();
        let outer = RUNNING.replace(Some(state.clone()));
        let result = body.as_mut().map(|body| body.resume(()));
        RUNNING.set(outer);
        if let Some(ended) = body.take_if(|_| matches!(result, Some(CoroutineResult::Return(())))) {
            SPARE_STACKS.with_borrow_mut(|spare| spare.push(ended.into_stack()));
            ALL.with_borrow_mut(|all| all.remove(&self));
            state.waker.borrow().wake_by_ref();
        }
    }

    /// False while it runs, and once it has ended.
    pub fn is_suspended(self) -> bool {
        self.state().is_some_and(|state| state.body.try_borrow().is_ok())
    }

    fn state(self) -> Option<Rc<State>> {
        ALL.with_borrow(|all| all.get(&self).cloned())
    }
}

/// `None` outside a coroutine.
pub fn current_kind() -> Option<Kind> {
    RUNNING.with_borrow(|running| running.as_ref().map(|state| state.kind))
}

/// Has the running coroutine resumed.
pub fn waker() -> Waker {
    running().waker.borrow().clone()
}

/// Returns to whoever has resumed the running coroutine.
#[expect(unsafe_code, reason = "the yielder cannot be passed through the product's code")]
pub fn suspend() {
    let yielder = running().yielder.get().expect("a coroutine notes its yielder first");
    // SAFETY: the yielder lives on the stack of the running coroutine, until that ends.
    unsafe { yielder.as_ref() }.suspend(());
}

/// Suspends the running coroutine for good.
pub fn halt() -> ! {
    loop {
        suspend();
    }
}

/// Suspends the running coroutine until the future is ready.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    assert_ne!(current_kind(), Some(Kind::Poll), "an async task must not block");
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker())) {
            Poll::Ready(output) => return output,
            Poll::Pending => suspend(),
        }
    }
}

/// Keeps the bytes if a command is writing to its standard output or standard error.
pub fn captures<'a>(fd: c_int, bytes: impl FnOnce() -> &'a [u8]) -> bool {
    let is_captured = [1, 2].contains(&fd) && current_kind() == Some(Kind::Command);
    if is_captured {
        running().output.borrow_mut()[fd as usize - 1].extend_from_slice(bytes());
    }
    is_captured
}

/// What the running command has written to standard output and standard error.
pub fn take_output() -> [String; 2] {
    running().output.take().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn running() -> Rc<State> {
    RUNNING.with_borrow(Clone::clone).expect("an async task must not block")
}
