//! Delivers engine events to JavaScript, one buffer per event-loop wake-up.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use napi::{
    Env, Status,
    bindgen_prelude::{BufferSlice, FnArgs, Function, ToNapiValue},
    sys,
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode, UnknownReturnValue},
};
use parking_lot::{Mutex, RwLock};
use raft_kv_engine::{Engine, StateMachineHost};

use crate::{
    errors::{Result, closed, from_napi},
    limits::SPARE_BYTES_MAX,
};

/// The arguments of `onEvents`: the events, if any, and whether more are queued.
pub type EventArguments = FnArgs<(Option<EventBytes>, bool)>;

/// The JavaScript event callback.
pub type OnEvents<'env> = Function<'env, EventArguments, UnknownReturnValue>;

/// Weak, so it does not keep the process alive by itself.
type Wake = ThreadsafeFunction<(), UnknownReturnValue, EventArguments, Status, false, true, 0>;

/// Whole events, to be copied into a JavaScript buffer. External buffers are no faster than
/// copies and cause GC stalls. The copy starts its own ArrayBuffer and its length is a multiple of
/// 4, so it can be viewed as an `Int32Array`.
pub struct EventBytes {
    bytes: Vec<u8>,
    /// Receives the allocation for reuse on drop.
    spare: Arc<Mutex<Vec<u8>>>,
}

impl ToNapiValue for EventBytes {
    // SAFETY: the trait requires the caller to pass a valid `env`; nothing else is assumed.
    unsafe fn to_napi_value(env: sys::napi_env, value: Self) -> napi::Result<sys::napi_value> {
        // SAFETY: as above.
        unsafe { Copied::to_napi_value(env, Copied(&value.bytes)) }
    }
}

/// Bytes that are copied into a JavaScript buffer, which needs no finalizer.
pub struct Copied<T>(pub T);

impl<T: AsRef<[u8]>> ToNapiValue for Copied<T> {
    // SAFETY: the trait requires the caller to pass a valid `env`; nothing else is assumed.
    unsafe fn to_napi_value(env: sys::napi_env, value: Self) -> napi::Result<sys::napi_value> {
        let buffer = BufferSlice::copy_from(&Env::from_raw(env), value.0)?;
        // SAFETY: as above.
        unsafe { BufferSlice::to_napi_value(env, buffer) }
    }
}

impl Drop for EventBytes {
    fn drop(&mut self) {
        if self.bytes.capacity() <= SPARE_BYTES_MAX {
            self.bytes.clear();
            *self.spare.lock() = std::mem::take(&mut self.bytes);
        }
    }
}

/// Connects one engine to JavaScript, acting as its `StateMachineHost`.
///
/// The engine requests a wake-up when its queue becomes non-empty. The wake-up runs on the
/// JavaScript thread, drains up to a byte limit and calls `onEvents`. JavaScript pulls any
/// remainder by calling `drain` until it returns null. Wake-ups deliver nothing meanwhile, so
/// events arrive once and in order.
///
/// No wake-up is lost: `drain` clears `pulling` before it reads the queue and sets it again only if
/// it found events. A new event is therefore either read or triggers a wake-up.
pub struct Delivery {
    engine: RwLock<Option<Engine>>,
    wake: RwLock<Option<Wake>>,
    pulling: AtomicBool,
    batch_bytes_max: usize,
    spare: Arc<Mutex<Vec<u8>>>,
}

impl StateMachineHost for Delivery {
    fn wake(&self) {
        if self.pulling.load(Ordering::SeqCst) {
            return;
        }
        if let Some(wake) = &*self.wake.read() {
            // This fails only during JavaScript teardown, when there is no one to notify.
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }
}

impl Delivery {
    /// Creates a delivery that is inactive until `attach`.
    pub fn new(batch_bytes_max: usize) -> Self {
        Self {
            engine: RwLock::new(None),
            wake: RwLock::new(None),
            pulling: AtomicBool::new(false),
            batch_bytes_max,
            spare: Arc::default(),
        }
    }

    /// Sets the callback for wake-ups.
    pub fn listen(self: &Arc<Self>, on_events: &OnEvents<'_>) -> Result<()> {
        let delivery = self.clone();
        let wake = on_events
            .build_threadsafe_function::<()>()
            .weak::<true>()
            .build_callback(move |_| Ok(delivery.next_batch().into()))
            .map_err(from_napi)?;
        *self.wake.write() = Some(wake);
        Ok(())
    }

    /// Starts delivering the events of `engine`.
    pub fn attach(&self, engine: Engine) {
        *self.engine.write() = Some(engine);
        // Earlier wake-ups had no engine to drain.
        self.wake();
    }

    /// Returns the engine, or `CLOSED` after `detach`.
    pub fn engine(&self) -> Result<Engine> {
        self.engine.read().clone().ok_or_else(closed)
    }

    /// Runs `call` on the engine without touching its reference count.
    pub fn with_engine<T>(&self, call: impl FnOnce(&Engine) -> Result<T>) -> Result<T> {
        self.engine
            .read()
            .as_ref()
            .ok_or_else(closed)
            .and_then(call)
    }

    /// Releases the engine and the JavaScript callback.
    pub fn detach(&self) {
        // Taken out under the lock, dropped outside it.
        let (engine, wake) = (self.engine.write().take(), self.wake.write().take());
        drop((engine, wake));
    }

    /// Sets whether the callback keeps the process alive.
    #[expect(
        deprecated,
        reason = "the replacement that the note names cannot ref or unref"
    )]
    pub fn keep_alive(&self, env: &Env, keep: bool) -> Result<()> {
        match &mut *self.wake.write() {
            None => Ok(()),
            Some(wake) if keep => wake.refer(env).map_err(from_napi),
            Some(wake) => wake.unref(env).map_err(from_napi),
        }
    }

    /// Suspends calls to `onEvents` until `drain` has returned `None`.
    pub fn hold(&self) {
        self.pulling.store(true, Ordering::SeqCst);
    }

    /// Pulls the next events. Returning `None` switches back to push delivery.
    pub fn drain(&self, bytes_max: usize) -> Option<EventBytes> {
        self.pulling.store(false, Ordering::SeqCst);
        let (events, _) = self.take(bytes_max);
        if events.is_some() {
            self.pulling.store(true, Ordering::SeqCst);
        }
        events
    }

    /// Returns the events for one wake-up.
    fn next_batch(&self) -> (Option<EventBytes>, bool) {
        if self.pulling.load(Ordering::SeqCst) {
            return (None, false);
        }
        // A panic must not unwind into the event loop; the engine has reported it to its log.
        let (events, more) = catch_unwind(AssertUnwindSafe(|| self.take(self.batch_bytes_max)))
            .unwrap_or((None, false));
        if more {
            self.pulling.store(true, Ordering::SeqCst);
        }
        (events, more)
    }

    fn take(&self, bytes_max: usize) -> (Option<EventBytes>, bool) {
        let bytes = std::mem::take(&mut *self.spare.lock());
        let mut events = EventBytes {
            bytes,
            spare: self.spare.clone(),
        };
        let more = match &*self.engine.read() {
            Some(engine) => engine.drain(&mut events.bytes, bytes_max),
            None => false,
        };
        debug_assert!(
            events.bytes.len().is_multiple_of(4),
            "events are whole words"
        );
        ((!events.bytes.is_empty()).then_some(events), more)
    }
}
