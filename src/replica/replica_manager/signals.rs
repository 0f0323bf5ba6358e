//! Notifications that several jobs send. They carry no data: the receiver reads the table again.

use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(super) struct Signals {
    leaderships: watch::Sender<()>,
    /// Wakes the repair task: a log has found damage, or was marked failed.
    pub damage_found: Notify,
    /// Wakes the cleaner: a config has changed, or another replica waits for a pass.
    pub cleaner_needed: Notify,
    /// Wakes the maintenance task: one of several stores has failed.
    pub write_failed: Notify,
    /// There are new directory assignments to send to the controller.
    pub assignments: Notify,
}

impl Signals {
    /// The set of partitions that this broker leads may have changed.
    pub fn leadership_changed(&self) {
        self.leaderships.send_replace(());
    }

    pub fn leaderships(&self) -> watch::Receiver<()> {
        self.leaderships.subscribe()
    }
}
