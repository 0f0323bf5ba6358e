//! Finds the voters behind `controller.quorum.bootstrap.servers`, which lists no node ids.
//!
//! Every peer handshake returns the responder's identity. The node polls all servers until one of
//! these holds, and then continues as if `controller.quorum.voters` listed the result:
//!
//! | responses | result |
//! |---|---|
//! | from every server, this node among them | all of them; they form a cluster if none of them has one |
//! | from some, and one belongs to a cluster | the other responders |
//! | any, and this node's metadata log makes it a voter | the other responders |
//!
//! Invariant: a partial list never names this node. Only a listed node forms a cluster, so nodes
//! that reach different subsets of the servers cannot form one each. For the same reason, an empty
//! node that finds only itself is refused: the address may be a load balancer that leads every
//! controller to itself. (A single node whose settings name that address skips discovery.)

use futures_util::future::join_all;
use rookery_base::config::Voter;
use rookery_base::config::listeners::HostPort;
use rookery_peer::{PeerIdentity, PeerPool};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

const SETTING: &str = "controller.quorum.bootstrap.servers";
const RESPONSE_MAX: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(200);

pub struct Discovery {
    pub me: PeerIdentity,
    pub is_controller: bool,
    /// Whether this node's metadata log already names the voters, this node among them.
    pub is_voter: bool,
    pub servers: Vec<HostPort>,
}

impl Discovery {
    /// Polls the servers. `obstacle` reports which of them the node waits for.
    pub async fn run(self, pool: &PeerPool, obstacle: &watch::Sender<Option<String>>) -> Result<Vec<Voter>, String> {
        let addresses: Vec<String> = self.servers.iter().map(HostPort::to_string).collect();
        loop {
            let responses = join_all(addresses.iter().map(|address| pool.identify(address, RESPONSE_MAX))).await;
            if let Some(voters) = self.decide(&responses)? {
                obstacle.send_replace(None);
                return Ok(voters);
            }
            let silent = addresses.iter().zip(&responses).filter(|(_, response)| response.is_none());
            let silent: Vec<&str> = silent.map(|(address, _)| address.as_str()).collect();
            let reason = match silent.is_empty() {
                true => {
                    format!("the controllers in {SETTING} have not formed a cluster yet; each must list all of them")
                }
                false => format!(
                    "no Rookery controller responds at {} ({SETTING}); a new cluster waits for every listed server",
                    silent.join(", ")
                ),
            };
            if obstacle.send_replace(Some(reason.clone())).as_ref() != Some(&reason) {
                tracing::warn!("{reason}");
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns the voters, by the table in the module doc. `responses` has one entry per server.
    /// `None` means to poll again.
    fn decide(&self, responses: &[Option<PeerIdentity>]) -> Result<Option<Vec<Voter>>, String> {
        let mut processes = BTreeMap::from([(self.me.node_id, self.me.incarnation)]);
        let is_complete = responses.iter().all(Option::is_some);
        let mut found = BTreeMap::new();
        let mut knows_cluster = self.is_voter;
        for (address, response) in self.servers.iter().zip(responses) {
            let Some(peer) = response else { continue };
            let is_foreign = peer.cluster_id.zip(self.me.cluster_id).is_some_and(|(theirs, mine)| theirs != mine);
            // The identity check needs the complete list to decide which side has the wrong data.
            if is_foreign && !is_complete {
                continue;
            }
            let is_duplicate = *processes.entry(peer.node_id).or_insert(peer.incarnation) != peer.incarnation;
            // Another node's wrong settings must not stop a voter.
            if is_duplicate && !self.is_voter {
                return Err(format!("node id {} is used twice: also by the node at {address}", peer.node_id));
            }
            found.entry(peer.node_id).or_insert(address);
            knows_cluster |= peer.cluster_id.is_some() && peer.node_id != self.me.node_id;
        }
        if let Some(address) = found.get(&self.me.node_id) {
            if !self.is_controller {
                return Err(format!("{SETTING} lists this node ({address}), but process.roles has no `controller`"));
            }
            if is_complete && found.len() == 1 && !self.is_voter {
                return Err(format!(
                    "{SETTING} leads only to this node, by an address that it does not advertise. List every \
                     controller by its own address; for a single one, set controller.quorum.voters={}@{address}",
                    self.me.node_id
                ));
            }
        }
        // Two addresses that lead to one node may hide another node.
        if !is_complete || found.len() < self.servers.len() {
            if is_complete && !knows_cluster && found.contains_key(&self.me.node_id) {
                return Err(format!("several addresses in {SETTING} lead to one node; list each controller once"));
            }
            found.remove(&self.me.node_id);
        }
        let is_decided = knows_cluster || found.contains_key(&self.me.node_id);
        let voters = found.into_iter().map(|(node_id, address)| Voter { node_id, address: address.clone() });
        Ok(is_decided.then(|| voters.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, NodeId};

    fn node(id: i32, cluster_id: Option<ClusterId>) -> PeerIdentity {
        PeerIdentity {
            cluster_id,
            node_id: NodeId(id),
            directory_id: DirectoryId::random(),
            incarnation: IncarnationId::random(),
            broker_epoch: BrokerEpoch::UNKNOWN,
        }
    }

    fn decide(
        me: PeerIdentity,
        is_voter: bool,
        responses: &[Option<PeerIdentity>],
    ) -> Result<Option<Vec<i32>>, String> {
        let servers = (1..).take(responses.len()).map(|port| HostPort { host: "c".to_owned(), port }).collect();
        let voters = Discovery { me, is_controller: true, is_voter, servers }.decide(responses)?;
        Ok(voters.map(|voters| voters.iter().map(|voter| voter.node_id.0).collect()))
    }

    #[test]
    fn an_empty_node_lists_itself_only_when_every_server_has_responded() {
        let me = node(1, None);
        let states = |id| [None, Some(node(id, None)), Some(node(id, Some(ClusterId::random())))];
        for (second, third) in states(2).into_iter().flat_map(|second| states(3).map(|third| (second, third))) {
            let others: Vec<PeerIdentity> = second.into_iter().chain(third).collect();
            let expected = match others[..] {
                [_, _] => Some(vec![1, 2, 3]),
                [member] if member.cluster_id.is_some() => Some(vec![member.node_id.0]),
                _ => None,
            };
            assert_eq!(decide(me, false, &[Some(me), second, third]), Ok(expected));
        }
    }

    #[test]
    fn only_a_voter_starts_without_another_member_of_its_cluster() {
        let me = node(1, Some(ClusterId::random()));
        assert_eq!(decide(me, true, &[Some(me), Some(node(2, Some(ClusterId::random()))), None]), Ok(Some(vec![])));
        assert_eq!(decide(node(1, None), false, &[Some(node(2, None))]), Ok(None));
        assert_eq!(decide(me, false, &[Some(me), Some(node(2, Some(ClusterId::random()))), None]), Ok(None));
    }

    #[test]
    fn lists_that_could_split_the_cluster_are_refused() {
        let me = node(1, None);
        for (responses, cause) in [
            (vec![me], "leads only to this node"),
            (vec![me, me, node(2, None)], "lead to one node"),
            (vec![me, node(1, None), node(3, None)], "node id 1 is used twice"),
        ] {
            let error = decide(me, false, &responses.into_iter().map(Some).collect::<Vec<_>>()).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
