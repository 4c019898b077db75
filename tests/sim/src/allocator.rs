//! The allocator of the program. A seed makes and drops millions of small things. mimalloc goes through a whole page before
//! it reuses a block, and so misses the processor's cache. This one first hands out the block that was freed last.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

/// The size and alignment of each small block are multiples of this.
const STEP_BYTES: usize = 16;
const CLASSES: usize = 64;
/// So many free blocks of each size are kept.
const KEPT: usize = 64;

/// The free blocks of one size. Each begins with the address of the next.
struct Stack {
    top: Cell<*mut u8>,
    room: Cell<usize>,
}

thread_local! {
    static FREE: [Stack; CLASSES] =
        const { [const { Stack { top: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; CLASSES] };
}

/// Other threads keep no blocks, which they would leak at their end.
pub fn recycle_on_this_thread() {
    FREE.with(|free| free.iter().for_each(|stack| stack.room.set(KEPT)));
}

/// The class of a small block, and the layout of all blocks in it.
fn class_of(layout: Layout) -> Option<(usize, Layout)> {
    let class = (layout.size() - 1) / STEP_BYTES;
    if class >= CLASSES || layout.align() > STEP_BYTES {
        return None;
    }
    Some((class, Layout::from_size_align((class + 1) * STEP_BYTES, STEP_BYTES).ok()?))
}

pub struct Recycling;

// SAFETY: each block comes from mimalloc, and returns there with the same layout. A small one has the layout of its class, so
// it fits each request of that class, and an address. Only its thread knows of a block on a stack.
unsafe impl GlobalAlloc for Recycling {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((class, layout)) = class_of(layout) else { return MiMalloc.alloc(layout) };
        FREE.with(|free| {
            let Stack { top, room } = &free[class];
            if top.get().is_null() {
                return MiMalloc.alloc(layout);
            }
            room.set(room.get() + 1);
            top.replace(top.get().cast::<*mut u8>().read())
        })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some((class, layout)) = class_of(layout) else { return MiMalloc.dealloc(block, layout) };
        FREE.with(|free| {
            let Stack { top, room } = &free[class];
            if room.get() == 0 {
                return MiMalloc.dealloc(block, layout);
            }
            room.set(room.get() - 1);
            block.cast::<*mut u8>().write(top.replace(block));
        })
    }
}
