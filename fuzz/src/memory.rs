//! Measures the memory that a piece of work allocates.

/// Does `work`. Panics if this thread held more than `limit_bytes` at once for it.
pub fn within<T>(limit_bytes: usize, work: impl FnOnce() -> T) -> T {
    let mut result = None;
    let held = allocation_counter::measure(|| result = Some(work())).bytes_max;
    assert!(held <= limit_bytes as u64, "{held} bytes of memory, at most {limit_bytes} are allowed");
    result.expect("the work is done")
}
