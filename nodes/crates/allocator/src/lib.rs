//! The global allocator: mimalloc, with a cache of small blocks for each thread. A program gets it with
//! `use cloudlysis_allocator as _`.
//!
//! ```text
//! allocate ─► the block of this size that the thread freed last ─ none ─► mimalloc
//! free     ─► the list of this size ─ full ─► mimalloc
//! ```
//!
//! mimalloc hands out all free blocks of a page before it reuses one, so most of its blocks are in no cache of the CPU. The
//! block that was freed last usually is. Rows, messages and JSON trees are small and short-lived, so that matters.
//!
//! Invariant: every block in a list came from mimalloc with the layout of its size class, and nobody else refers to it.
//!
//! Limits: blocks of up to 1 KiB are cached, and 16 KiB of each size class. So a thread keeps at most 1 MiB, until it ends.

#![expect(unsafe_code, reason = "an allocator works with raw memory")]

#[cfg(test)]
mod tests;

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The alignment of cached blocks, and the distance between two size classes.
const STEP_BYTES: usize = 16;
const CLASSES: usize = 64;
const LIST_BYTES_MAX: usize = 16 << 10;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

static IS_COUNTING: AtomicBool = AtomicBool::new(false);
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

/// From now on, all threads count their allocations and reallocations. That makes them slower.
pub fn start_counting() {
    IS_COUNTING.store(true, Ordering::Relaxed);
}

/// The number since [`start_counting`].
pub fn allocations() -> u64 {
    ALLOCATIONS.load(Ordering::Relaxed)
}

#[inline]
fn count() {
    if IS_COUNTING.load(Ordering::Relaxed) {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    }
}

/// The index of a list. It is below [`CLASSES`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct SizeClass(usize);

impl SizeClass {
    /// `None` if such a block is not cached.
    #[inline]
    fn of(layout: Layout) -> Option<Self> {
        let index = layout.size().wrapping_sub(1) / STEP_BYTES;
        (index < CLASSES && layout.align() <= STEP_BYTES).then_some(Self(index))
    }

    #[inline]
    const fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is small.
        unsafe { Layout::from_size_align_unchecked((self.0 + 1) * STEP_BYTES, STEP_BYTES) }
    }
}

/// Free blocks of one size class. Each begins with the address of the next one.
struct List {
    first: Cell<*mut u8>,
    /// How many more bytes it takes. It is zero before the thread has opened its cache, and after it has closed it.
    room: Cell<usize>,
}

struct Cache {
    lists: [List; CLASSES],
    was_opened: Cell<bool>,
}

/// Closes the cache when its thread ends.
struct CloseOnExit;

thread_local! {
    // It has no destructor. So it needs no check of its state, and other destructors can still use it.
    static CACHE: Cache = const {
        Cache {
            lists: [const { List { first: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; CLASSES],
            was_opened: Cell::new(false),
        }
    };
    static CLOSE_ON_EXIT: CloseOnExit = const { CloseOnExit };
}

impl Cache {
    #[inline]
    fn pop(&self, class: SizeClass) -> Option<*mut u8> {
        let list = &self.lists[class.0];
        let block = list.first.get();
        if block.is_null() {
            return None;
        }

        // SAFETY: `push` has written the address, and the list owns the block.
        list.first.set(unsafe { block.cast::<*mut u8>().read() });
        list.room.set(list.room.get() + class.layout().size());
        Some(block)
    }

    /// Returns `false` if the list has no room.
    ///
    /// # Safety
    /// The block has the layout of this class, and is not used any more.
    #[inline]
    unsafe fn push(&self, class: SizeClass, block: *mut u8) -> bool {
        let list = &self.lists[class.0];
        let Some(room) = list.room.get().checked_sub(class.layout().size()) else {
            if !self.was_opened.get() {
                self.open();
            }
            return false;
        };

        // SAFETY: the smallest block is large enough for an address, and aligned for it.
        unsafe { block.cast::<*mut u8>().write(list.first.get()) };
        list.first.set(block);
        list.room.set(room);
        true
    }

    #[cold]
    fn open(&self) {
        self.was_opened.set(true);

        // The first access registers the destructor.
        if CLOSE_ON_EXIT.try_with(|_| ()).is_ok() {
            self.lists.iter().for_each(|list| list.room.set(LIST_BYTES_MAX));
        }
    }

    /// Returns all blocks to mimalloc, and takes no more.
    fn close(&self) {
        for class in (0..CLASSES).map(SizeClass) {
            while let Some(block) = self.pop(class) {
                // SAFETY: the invariant of the module.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
            self.lists[class.0].room.set(0);
        }
    }
}

impl Drop for CloseOnExit {
    fn drop(&mut self) {
        CACHE.with(Cache::close);
    }
}

struct Allocator;

// SAFETY: a layout always has the same class, so each block returns to mimalloc with the layout with which it came.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        let Some(class) = SizeClass::of(layout) else { return unsafe { MiMalloc.alloc(layout) } };
        CACHE.with(|cache| cache.pop(class)).unwrap_or_else(|| unsafe { MiMalloc.alloc(class.layout()) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { MiMalloc.alloc_zeroed(SizeClass::of(layout).map_or(layout, SizeClass::layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = SizeClass::of(layout) else { return unsafe { MiMalloc.dealloc(block, layout) } };
        if !CACHE.with(|cache| unsafe { cache.push(class, block) }) {
            unsafe { MiMalloc.dealloc(block, class.layout()) };
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this layout is valid.
        let new_layout = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };

        match (SizeClass::of(layout), SizeClass::of(new_layout)) {
            (None, None) => {
                count();
                unsafe { MiMalloc.realloc(block, layout, new_size) }
            }
            (old, new) if old == new => {
                count();
                block
            }
            (Some(_), _) | (_, Some(_)) => unsafe {
                let moved = self.alloc(new_layout);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, layout.size().min(new_size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}
