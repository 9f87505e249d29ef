//! Tests of the allocator. They also run on it, with their whole harness.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::sync::mpsc;
use std::{slice, thread};

/// A block that is filled with one byte. It checks its content at every change.
struct Filled {
    block: *mut u8,
    layout: Layout,
    byte: u8,
}

// SAFETY: it owns its block.
unsafe impl Send for Filled {}

impl Filled {
    fn zeroed(layout: Layout) -> Self {
        let filled = Self { block: unsafe { Allocator.alloc_zeroed(layout) }, layout, byte: 0 };
        filled.check(layout.size());
        filled
    }

    fn new(layout: Layout, byte: u8) -> Self {
        let block = unsafe { Allocator.alloc(layout) };
        unsafe { block.write_bytes(byte, layout.size()) };
        Self { block, layout, byte }
    }

    fn resize(&mut self, size: usize) {
        self.block = unsafe { Allocator.realloc(self.block, self.layout, size) };
        self.check(size.min(self.layout.size()));

        self.layout = Layout::from_size_align(size, self.layout.align()).expect("a layout");
        unsafe { self.block.write_bytes(self.byte, size) };
    }

    fn check(&self, size: usize) {
        assert!(self.block.addr().is_multiple_of(self.layout.align()));
        assert!(unsafe { slice::from_raw_parts(self.block, size) }.iter().all(|byte| *byte == self.byte));
    }
}

impl Drop for Filled {
    fn drop(&mut self) {
        self.check(self.layout.size());
        unsafe { Allocator.dealloc(self.block, self.layout) };
    }
}

fn cached_bytes(class: SizeClass) -> usize {
    let mut block = CACHE.with(|cache| cache.lists[class.0].first.get());
    let mut bytes = 0;
    while !block.is_null() {
        bytes += class.layout().size();
        block = unsafe { block.cast::<*mut u8>().read() };
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn blocks_are_aligned_and_keep_their_content(
        steps in vec((0..5, prop_oneof![1..50_usize, 1_000..1_050_usize, 1..5_000_usize], 0..7_u32, 1..=255_u8), 0..300),
    ) {
        let (to_other_thread, received) = mpsc::channel::<Filled>();
        let other_thread = thread::spawn(move || received.iter().map(|filled| Filled::new(filled.layout, 7)).collect());

        let mut blocks = Vec::new();
        for (action, size, alignment, byte) in steps {
            let layout = Layout::from_size_align(size, 1 << alignment).expect("a layout");
            let any = usize::from(byte).checked_rem(blocks.len());
            match (action, any) {
                (0, Some(any)) => drop(blocks.swap_remove(any)),
                (1, Some(any)) => to_other_thread.send(blocks.swap_remove(any)).expect("it runs"),
                (2, Some(any)) => blocks[any].resize(size),
                (3, _) => blocks.push(Filled::zeroed(layout)),
                (_, _) => blocks.push(Filled::new(layout, byte)),
            }
        }

        drop(to_other_thread);
        let _: Vec<Filled> = other_thread.join().expect("no panic");
    }
}

#[test]
fn the_last_freed_block_is_reused_and_the_cache_is_limited() {
    let class = SizeClass(CLASSES - 1);
    drop(Vec::from_iter((0..1_000).map(|_| Filled::new(class.layout(), 1))));
    assert_eq!(cached_bytes(class), LIST_BYTES_MAX);

    let freed = Filled::new(class.layout(), 1).block;
    assert_eq!(Filled::new(class.layout(), 2).block, freed);

    CACHE.with(Cache::close);
    drop(Filled::new(class.layout(), 3));
    assert_eq!(cached_bytes(class), 0, "a closed cache takes no block");
}

#[test]
fn allocations_are_counted() {
    start_counting();
    let before = allocations();
    drop(Filled::new(Layout::new::<u64>(), 1));
    assert!(allocations() > before);
}
