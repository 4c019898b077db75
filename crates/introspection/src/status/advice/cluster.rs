//! The advice for a server outside a cluster, and for a cluster without a leader.

use super::{Advice, Step, step};
use crate::status::outage::Outage;
use redisraft_model::cluster::address;
use redisraft_model::dataset::failures::Loss;
use redisraft_model::status::State;
use redisraft_storage::log::shell_word;

const RECOVERY: &str = "docs/lost-majority.md";

impl Advice<'_> {
    pub(super) fn steps(&self) -> Vec<Step> {
        let overview = self.overview;
        let last = match overview.outage() {
            None if overview.members.is_empty() => return self.outside_cluster(),
            None => (self.is_paused && overview.status.is_master()).then(|| {
                step(
                    "CLIENT PAUSE holds clients up at the leader. To end the pause:",
                    [self.own_cli("CLIENT UNPAUSE")],
                )
            }),
            Some(Outage::Cloned) => return vec![self.as_clone()],
            Some(Outage::Moved) => return self.after_move(),
            Some(Outage::MajorityLost) => return self.after_lost_majority(),
            Some(Outage::CutOff | Outage::NoCandidate) => None,
            Some(Outage::TooFewAnswer | Outage::TooFewCanVote) => Some(step(
                format!(
                    "The cluster resumes by itself when a majority is back. The others may be serving without this node, \
                     so ask them too. Only if a majority is lost for good, follow {RECOVERY}"
                ),
                [],
            )),
            Some(Outage::Electing) => Some(self.during_election()),
        };
        let for_members = overview.members.iter().flat_map(|assessed| self.for_member(assessed));
        let for_cluster = self.for_losses().chain(self.for_leader_without_tls()).chain(self.for_founder());
        for_members.chain(for_cluster).chain(self.for_trusted_gateways()).chain(last).collect()
    }

    fn for_trusted_gateways(&self) -> Option<Step> {
        let text = "Gateways get the cluster's secret and the hashes of passwords, as those of release 0.6.0 need. When all \
                    members and gateways are upgraded, end that trust. A gateway of 0.6.0 is refused from then on:";
        self.overview.status.trusts_gateways.then(|| step(text, [self.own_cli("RAFT.ROTATE_SECRET")]))
    }

    fn for_founder(&self) -> Vec<Step> {
        if !self.overview.status.awaits_second_voter {
            return Vec::new();
        }
        let own = self.overview.own_address();
        let others = address::list(&self.settings.seeds).into_iter().filter(|seed| seed != own);
        vec![
            step(
                "Start the other seeds, or run redis-raft join there. A seed that runs says what it waits for:",
                others.map(|seed| self.cli(&seed, "RAFT.HEALTH")),
            ),
            step(
                "Only if this node is to take writes alone, which ONE LOST DISK DESTROYS, make it its only seed:",
                [self.own_cli(&format!("CONFIG SET raft.seeds {own}"))],
            ),
        ]
    }

    fn for_losses(&self) -> impl Iterator<Item = Step> {
        self.overview.status.failures.losses.open.iter().map(|Loss { number, text }| {
            let text = format!(
                "Loss {number}: {text}. Check those keys, and correct them if need be: docs/lost-write.md. Then say so:"
            );
            step(text, [self.own_cli(&format!("RAFT.CLUSTER ACKNOWLEDGE {number}"))])
        })
    }

    fn outside_cluster(&self) -> Vec<Step> {
        let seeds = address::list(&self.settings.seeds);
        let members = if seeds.is_empty() { "MEMBER_HOST:PORT".into() } else { seeds.join(" ") };
        let join =
            format!("To add this server to a cluster as a new node, send it RAFT.CLUSTER JOIN {members}");
        let no_log = format!(
            "This server has no log at {}. If it had one, mount the disk or correct dir and raft.log-filename, and \
             restart the server.",
            self.log_directory.display()
        );
        let ask_members = "A node can join only a cluster that has a leader. A member that still has its log says what \
                           to do, so ask the other nodes for RAFT.STATUS. Members without a leader may also let a \
                           join time out.";
        let all_lost = "If no node has a log any more, put a copy of the backups on one host, and send its node \
                        RAFT.CLUSTER INIT FROM /PATH/OF/THE/COPY. That restores data and users: docs/restore-cluster.md";
        let password = "If the seeds refuse this node's login, send this node CONFIG SET raft.cluster-password PASSWORD, \
                        and correct its configuration file.";
        match self.overview.status.state {
            State::Loading | State::Up => Vec::new(),
            State::Removed => vec![step(join, [])],
            State::Uninitialized if seeds.is_empty() => {
                vec![step(no_log, []), step(join, []), step(all_lost, [])]
            }
            State::Uninitialized | State::Joining => vec![
                step(no_log, []),
                step(password, []),
                step(ask_members, seeds.iter().map(|seed| self.cli(seed, "RAFT.STATUS"))),
                step(all_lost, []),
            ],
        }
    }

    fn as_clone(&self) -> Step {
        step(
            "Stop this server. If it is the real node, also stop the other process and all copies, wait 5 s, and start \
             this server again. To make a copy a cluster of its own, follow docs/copies.md",
            [],
        )
    }

    fn after_move(&self) -> Vec<Step> {
        let seeds = address::list(&self.settings.seeds);
        let are_new = seeds.iter().any(|seed| self.overview.status.members.iter().all(|it| it.addr != *seed));
        let addresses = if are_new { seeds.join(" ") } else { "NEW_HOST:PORT NEW_HOST:PORT ..".into() };
        vec![
            step(
                "If the other members have new addresses too, start them all, and confirm the move once, with the new \
                 address of each member. No data is lost:",
                [self.own_cli(&format!("RAFT.CLUSTER RELOCATE {addresses}"))],
            ),
            step(
                "If only this node has moved, start the others and open the ports for peers. That is enough.",
                [],
            ),
            step(
                "If this is a copy of a cluster that still runs, do NOT relocate it: follow docs/copies.md",
                [],
            ),
        ]
    }

    fn after_lost_majority(&self) -> Vec<Step> {
        let (members, own) = (&self.overview.members, self.overview.own_address());
        if !self.settings.persist {
            return vec![step(
                "Do NOT stop this server. Follow docs/in-memory.md#when-a-majority-has-exited",
                [],
            )];
        }
        let directory = shell_word(self.log_directory);
        let mut steps = vec![step(
            "If a lost log still exists, as on a disk that is not mounted, put it back and restart that node. Then \
             nothing is lost.",
            [],
        )];
        if self.has_program {
            steps.push(step(
                "If the logs are gone for good, run this on each node that has one. It changes nothing, and says how \
                 to recover:",
                ["redis-raft recover".into()],
            ));
            return steps;
        }
        let mut place = format!("Stop the server of {own} by its supervisor, and run this on its host");
        if members.iter().filter(|assessed| !assessed.is_empty()).count() > 1 {
            steps.push(step(
                "Otherwise stop all nodes that have a log, and choose the log with the highest last term, and then the \
                 highest last index. Move the other logs aside. This shows both numbers on each host:",
                [format!("raftlog-tool recover --single {directory}")],
            ));
            place = "Run this on the chosen host".into();
        }
        steps.push(step(
            format!(
                "If the logs are gone for good, recover. WRITES THAT ONLY THE LOST NODES HAD ARE GONE. {place}, as the \
                 server's user. Exit code 6 means success:"
            ),
            [format!("raftlog-tool recover --single --apply {directory}")],
        ));
        let role = if self.settings.witness || !self.settings.voter {
            ", as a voter that is no witness"
        } else {
            ""
        };
        let start = format!("Start that server again{role}, and restart any gateways.");
        steps.push(match self.settings.seeds.is_empty() {
            true => {
                let empty = members.iter().filter(|assessed| assessed.is_empty());
                let joins = empty
                    .map(|assessed| self.cli(&assessed.member.addr, &format!("RAFT.CLUSTER JOIN {own}")));
                step(format!("{start} Then let the empty nodes join:"), joins)
            }
            false => step(format!("{start} The empty nodes join by their raft.seeds."), []),
        });
        steps.push(step(format!("For details, and for Kubernetes, see {RECOVERY}"), []));
        steps
    }

    fn during_election(&self) -> Step {
        let (command, rest) = match self.overview.status.shares_config {
            true => (
                "CONFIG SET raft.override-config 'raft.election-timeout=3s raft.request-timeout=200ms'",
                ", and then follow docs/shared-settings.md#take-a-value-back",
            ),
            false => (
                "CONFIG SET raft.election-timeout 3s raft.request-timeout 200ms",
                ", and in its configuration file",
            ),
        };
        let answering = self.overview.members.iter().filter(|assessed| assessed.answers());
        step(
            format!(
                "Ask again in a few seconds. If there is still no leader, raft.election-timeout ({} ms) is too short \
                 for the disks and the network, or far too long. Change it on each node{rest}:",
                self.settings.election_timeout_ms
            ),
            answering.map(|assessed| self.cli(&assessed.member.addr, command)),
        )
    }
}
