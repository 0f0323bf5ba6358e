//! Decides whether this broker is isolated, while the controller does not confirm its heartbeats.
//! It does no I/O, and counts time in the link monitor's ticks of 100 ms.
//!
//! | state | holds while |
//! |---|---|
//! | `Deposed` | a peer has reported this broker's fencing at an offset that is not applied here |
//! | `CutOff` | otherwise, nothing has arrived from any node for [`SILENT_TICKS`] |
//! | `Connected` | otherwise; a confirmation by the controller resets the detector |
//!
//! A lost quorum isolates no broker: its peers respond, and no controller can fence it. A refused
//! connection also counts as contact, so the last running node of a cluster is not isolated.

use super::probe::ProbeOutcome;
use crate::Connectivity;
use rookery_base::mutation::mutation;
use rookery_raft::ids::MetadataOffset;

/// Longer than the 400 ms of silence after which the controller fences, so that clients find new
/// leaders when they are sent away.
const SILENT_TICKS: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct IsolationDetector {
    silent_ticks: u32,
    /// The first offset at which a peer has reported this broker as fenced.
    fenced_at: Option<MetadataOffset>,
    /// Whether the last tick found this broker isolated or behind `fenced_at`. Otherwise the
    /// metadata gets one more tick to arrive.
    is_overdue: bool,
}

impl IsolationDetector {
    pub fn on_contact(&mut self) {
        if !mutation!(IsolateWithoutQuorum) {
            self.silent_ticks = 0;
        }
    }

    pub fn on_probe(&mut self, probed: ProbeOutcome) {
        if probed != ProbeOutcome::Silent {
            self.on_contact();
        }
        if let ProbeOutcome::Responded { fenced_at } = probed {
            self.fenced_at = self.fenced_at.or(fenced_at);
        }
    }

    /// Counts one tick, and returns the state. `applied` is the offset of this broker's metadata.
    pub fn tick(&mut self, applied: MetadataOffset) -> Connectivity {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        self.fenced_at.take_if(|offset| *offset <= applied || mutation!(IgnoreReportedFencing));
        let state = if self.fenced_at.is_some() && self.is_overdue {
            Connectivity::Deposed
        } else if self.silent_ticks > SILENT_TICKS {
            Connectivity::CutOff
        } else {
            Connectivity::Connected
        };
        self.is_overdue = state.is_isolated() || self.fenced_at.is_some();
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Connectivity::{Connected, CutOff, Deposed};

    const FENCED: ProbeOutcome = ProbeOutcome::Responded { fenced_at: Some(MetadataOffset(8)) };

    fn tick(detector: &mut IsolationDetector, probed: ProbeOutcome, applied: i64) -> Connectivity {
        detector.on_probe(probed);
        detector.tick(MetadataOffset(applied))
    }

    #[test]
    fn a_broker_whose_peers_respond_or_are_down_is_not_isolated() {
        for probed in [ProbeOutcome::Responded { fenced_at: None }, ProbeOutcome::Refused] {
            let mut detector = IsolationDetector::default();
            assert!((0..50).all(|_| tick(&mut detector, probed, 7) == Connected));
        }
    }

    #[test]
    fn a_broker_stays_isolated_from_the_cut_until_it_has_applied_its_fencing() {
        let mut detector = IsolationDetector::default();
        assert!((0..SILENT_TICKS).all(|_| tick(&mut detector, ProbeOutcome::Silent, 7) == Connected));
        assert_eq!(tick(&mut detector, ProbeOutcome::Silent, 7), CutOff);
        assert_eq!(tick(&mut detector, FENCED, 7), Deposed);
        assert_eq!(
            tick(&mut detector, ProbeOutcome::Responded { fenced_at: None }, 7),
            Deposed,
            "a peer that is behind"
        );
        assert_eq!(tick(&mut detector, FENCED, 8), Connected);
    }

    #[test]
    fn metadata_that_arrives_within_a_tick_isolates_no_broker() {
        for (applied, expected) in [(8, Connected), (7, Deposed)] {
            let mut detector = IsolationDetector::default();
            assert_eq!(tick(&mut detector, FENCED, 7), Connected);
            assert_eq!(tick(&mut detector, FENCED, applied), expected);
        }
    }
}
