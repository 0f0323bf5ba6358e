//! Lets the removal of a segment wait for the reads that began before it. Unlike with a lock, later
//! reads neither wait for the removal nor delay it.

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct RunningReads {
    tickets: Mutex<Tickets>,
    ended: Condvar,
}

#[derive(Default)]
struct Tickets {
    next: u64,
    /// The numbers of the reads in progress, ascending.
    running: Vec<u64>,
}

/// Ends the read when it is dropped.
pub(super) struct RunningRead<'a> {
    reads: &'a RunningReads,
    ticket: u64,
}

impl RunningReads {
    pub fn begin(&self) -> RunningRead<'_> {
        let mut tickets = self.tickets.lock();
        let ticket = tickets.next;
        tickets.next += 1;
        tickets.running.push(ticket);
        RunningRead { reads: self, ticket }
    }

    /// Waits for the reads that are running now. **Blocks.**
    pub fn wait(&self) {
        let mut tickets = self.tickets.lock();
        let end = tickets.next;
        self.ended.wait_while(&mut tickets, |tickets| tickets.running.first().is_some_and(|oldest| *oldest < end));
    }
}

impl Drop for RunningRead<'_> {
    fn drop(&mut self) {
        self.reads.tickets.lock().running.retain(|ticket| *ticket != self.ticket);
        self.reads.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_and_a_later_read_do_not_wait_for_each_other() {
        let reads = RunningReads::default();
        std::thread::scope(|scope| {
            let earlier = reads.begin();
            let removal = scope.spawn(|| reads.wait());
            while !reads.ended.notify_one() {
                assert!(!removal.is_finished());
                std::thread::yield_now();
            }
            let _later = reads.begin();
            drop(earlier);
            removal.join().unwrap();
        });
    }
}
