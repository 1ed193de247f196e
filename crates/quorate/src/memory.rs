//! Transparent huge pages, which only a large image gains from.
//!
//! With mimalloc they add 10 MiB to an idle node. At a million partitions they shorten bulk
//! operations, which wait mostly for address translation and cache misses.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_server::Statistics;
use tokio::sync::watch;

/// The number of partitions from which huge pages are used.
const LARGE_IMAGE: usize = 200_000;

/// Whether this process has disabled huge pages. If its parent has, they stay disabled.
static IS_SUSPENDED: AtomicBool = AtomicBool::new(false);

/// Makes mimalloc return small free ranges to the system.
///
/// On a system with huge pages, mimalloc otherwise returns only free ranges of 2 MiB, even if this
/// process uses no huge pages. The smaller ranges then add 20 to 30 MiB to a busy node over time.
pub(crate) fn release_small_ranges() {
    #[cfg(feature = "mimalloc")]
    {
        use mimalloc::sys::mi_option_arena_purge_min_size as MIN_RANGE_KIB;
        // Any other value comes from the environment.
        if mimalloc::option_get(MIN_RANGE_KIB) == 0 {
            // This is the unit in which mimalloc manages its memory.
            mimalloc::option_set(MIN_RANGE_KIB, 64);
        }
    }
}

/// Disables huge pages. Call it before anything is allocated.
pub(crate) fn suspend_huge_pages() {
    IS_SUSPENDED.store(set_disabled(true), Relaxed);
}

/// Undoes [`suspend_huge_pages`], because a program that this process executes would inherit it.
pub(crate) fn restore_huge_pages() {
    if IS_SUSPENDED.swap(false, Relaxed) {
        set_disabled(false);
    }
}

/// Enables huge pages again once the image is large.
pub(crate) async fn resume_huge_pages(mut statistics: watch::Receiver<Statistics>) {
    while IS_SUSPENDED.load(Relaxed) && statistics.changed().await.is_ok() {
        if statistics.borrow_and_update().partitions >= LARGE_IMAGE {
            set_disabled(false);
            return;
        }
        // Otherwise every new topic would wake this thread.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Returns whether the setting has changed. A failure costs only memory or speed.
fn set_disabled(is_disabled: bool) -> bool {
    #[cfg(all(feature = "mimalloc", target_os = "linux"))]
    {
        use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
        transparent_huge_pages_are_disabled() == Ok(!is_disabled)
            && disable_transparent_huge_pages(is_disabled).is_ok()
    }
    #[cfg(not(all(feature = "mimalloc", target_os = "linux")))]
    {
        let _ = is_disabled;
        false
    }
}

#[cfg(all(test, feature = "mimalloc", target_os = "linux"))]
mod tests {
    use rustix::thread::transparent_huge_pages_are_disabled;

    use super::*;

    /// Returns whether huge pages are disabled once the image has had this many partitions.
    async fn is_disabled_at(partitions: usize) -> bool {
        let (sender, statistics) = watch::channel(Statistics::default());
        sender.send_modify(|statistics| statistics.partitions = partitions);
        drop(sender);
        resume_huge_pages(statistics).await;
        transparent_huge_pages_are_disabled().unwrap()
    }

    #[tokio::test]
    async fn only_a_large_image_gets_huge_pages_and_only_if_the_parent_allows_them() {
        set_disabled(true);
        suspend_huge_pages();
        assert!(is_disabled_at(LARGE_IMAGE).await);

        set_disabled(false);
        suspend_huge_pages();
        assert!(is_disabled_at(LARGE_IMAGE - 1).await);
        assert!(!is_disabled_at(LARGE_IMAGE).await);
    }
}
