//! The advice for one member that is not ready, or would refuse clients.

use super::{Advice, Step, cli, step};
use crate::status::AssessedMember;
use crate::status::condition::Condition;
use crate::status::failure_tolerance::Contribution;
use redisraft_model::status::health::Problem;
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::status::unanswered::Unanswered;
use redisraft_model::status::{Connection, MemberStatus};
use redisraft_net::{DialFault, TOO_OLD};

impl Advice<'_> {
    pub(super) fn for_member(&self, assessed: &AssessedMember) -> Vec<Step> {
        let MemberStatus { addr, reported, .. } = assessed.member;
        let own_account = |text: String| step(text, [self.cli(addr, "RAFT.HEALTH")]);
        let first = match assessed.condition {
            Condition::Down | Condition::OneWay => return self.for_absent(assessed),
            Condition::Unhealthy(Problem::Trouble)
                if !reported.unloadable.is_empty() && reported.unloadable == reported.trouble =>
            {
                None
            }
            _ if let Some(obstacle) = assessed.hidden_obstacle() => self.for_ineligibility(addr, obstacle),
            Condition::Ready => {
                reported.preflight.ineligibility.and_then(|it| self.for_ineligibility(addr, it))
            }
            Condition::Blocked => reported.unanswered.as_ref().and_then(|it| self.for_unanswered(addr, it)),
            Condition::Behind => Some(self.for_lag(addr)),
            Condition::Silent => Some(own_account(format!("Ask {addr} for its state:"))),
            // The lack of a leader hides lesser problems.
            Condition::Unhealthy(Problem::NoLeader) => reported.abstains.then(|| {
                own_account(format!(
                    "{addr} does not stand for election. Its server's log says why, or ask it:"
                ))
            }),
            Condition::Unhealthy(problem) => self.for_problem(assessed.member, problem),
        };
        let unheard = self.overview.named(assessed.unheard()).filter(|other| other.answers());
        let links = unheard.map(|other| {
            let text = format!("Open the way from {addr} to the port for peers of {}.", other.member.addr);
            step(
                format!("{text} On the host of {addr}, this must answer PONG:"),
                [ping(&other.member.peer_addr)],
            )
        });
        first.into_iter().chain(self.for_unloadable(assessed.member)).chain(links).collect()
    }

    fn for_unloadable(&self, MemberStatus { addr, reported, .. }: &MemberStatus) -> Option<Step> {
        if reported.unloadable.is_empty() {
            return None;
        }
        let mend = "If a key is named, write it anew or delete it. Otherwise see docs/unloadable-dump.md.";
        Some(match reported.trouble.is_empty() {
            true => step(
                format!(
                    "At {addr}, the log grows until a dump loads, so watch the disk. {mend} The node tries again by itself, or at once with:"
                ),
                [self.cli(addr, "RAFT.DEBUG COMPACT")],
            ),
            false => step(
                format!(
                    "{addr} needs a snapshot that its server loads. Restart no node that serves, as it may have the only good copy of the data. {mend}"
                ),
                [],
            ),
        })
    }

    fn for_absent(&self, assessed: &AssessedMember) -> Vec<Step> {
        let MemberStatus { addr, dialled_addr, dial_error, connection, .. } = assessed.member;
        let error = dial_error.as_deref().unwrap_or("no answer yet");
        let first = match assessed.dial_fault() {
            Some(DialFault::Empty) => return self.for_empty(assessed.member),
            Some(DialFault::PortClosed) => step(
                format!(
                    "Nothing accepts connections at {dialled_addr}. Start the server of {addr}; if it exits, the end of \
                     its log says why. If it runs, check bind and the firewall, until this answers PONG:"
                ),
                [ping(dialled_addr)],
            ),
            Some(DialFault::OtherCluster) if self.has_program => step(
                format!(
                    "{addr} is in another cluster, as after a recovery. Run this on the machine whose node has no leader. \
                     It changes nothing, and says how to go on:"
                ),
                ["redis-raft recover".into()],
            ),
            Some(DialFault::OtherCluster) => step(
                format!(
                    "{addr} was recovered, was given RAFT.CLUSTER INIT, or runs on a wrong directory. Decide which cluster \
                     has the right data. Stop each node of the other cluster, move its log directory aside, start it, \
                     and let it join. This shows the cluster there:"
                ),
                [self.cli(addr, "RAFT.STATUS")],
            ),
            Some(DialFault::OtherNode) => step(
                format!(
                    "Check the name, raft.addr and the log directory of {addr}. This shows who runs there:"
                ),
                [self.cli(addr, "RAFT.STATUS")],
            ),
            Some(DialFault::OtherSecret) => step(
                format!(
                    "Either {addr} or this node runs on a directory from before RAFT.ROTATE_SECRET. Replace the node \
                     that hears no leader: docs/replace-node.md"
                ),
                [],
            ),
            Some(DialFault::TooOld) => {
                return vec![step(
                    format!("{addr} is refused, because {TOO_OLD}. See docs/upgrading.md"),
                    [],
                )];
            }
            Some(DialFault::Tls) if self.has_program => step(
                format!(
                    "The error is: {error}. Check the clocks, and run this here and on the machine of {addr}:"
                ),
                ["redis-raft renew".into()],
            ),
            Some(DialFault::Tls) => step(
                format!(
                    "Give {addr} and this node the same raft.tls-enabled, and valid certificates from an authority in \
                     the tls-ca-cert-file of both. New files need no restart. The error is: {error}"
                ),
                [],
            ),
            Some(DialFault::UnknownName) => step(
                format!("Make the name in {dialled_addr} resolve on this host ({error}). To test it:"),
                [ping(dialled_addr)],
            ),
            None if *connection == Connection::Connected => step(
                format!(
                    "The connection to {addr} is open, but silent. If this command hangs, resume or restart that process \
                     (kill -CONT) or its host. Otherwise open the ports for peers in both directions:"
                ),
                [self.cli(addr, "RAFT.STATUS")],
            ),
            Some(DialFault::Unreachable) | None => step(
                format!(
                    "Check that the host and the process of {addr} run, and that no firewall is in the way ({error}). \
                     On this node's host, this must answer PONG:"
                ),
                [ping(dialled_addr)],
            ),
        };
        let removal =
            self.removal(assessed.member).filter(|_| assessed.condition == Condition::Down).map(|command| {
                // The program also ends the machine's login.
                let command = if self.has_program { format!("redis-raft remove {addr}") } else { command };
                step(
                    format!("Only if {addr} is gone for good, remove it, and then add a new node:"),
                    [command],
                )
            });
        [first].into_iter().chain(removal).collect()
    }

    fn for_empty(&self, member: &MemberStatus) -> Vec<Step> {
        let addr = &member.addr;
        let put_back = format!(
            "If the log of {addr} still exists, as on a disk that is not mounted, put it back and restart that node."
        );
        let Some(leader) = self.overview.status.leader() else {
            return vec![step(
                format!("{put_back} Otherwise it can be replaced once there is a leader."),
                [],
            )];
        };
        let removal = self.removal(member).filter(|_| !self.settings.replace_lost_nodes);
        let join = self
            .settings
            .seeds
            .is_empty()
            .then(|| self.cli(addr, &format!("RAFT.CLUSTER JOIN {}", leader.addr)));
        let commands = removal.into_iter().chain(join).chain([self.cli(addr, "RAFT.HEALTH")]);
        vec![step(
            format!("{put_back} Otherwise it must join as a new node. RAFT.HEALTH says what it waits for:"),
            commands,
        )]
    }

    /// Only a leader can remove a member.
    fn removal(&self, member: &MemberStatus) -> Option<String> {
        let leader = self.overview.status.leader().filter(|leader| leader.id != member.id)?;
        Some(self.cli(&leader.addr, &format!("-c RAFT.NODE REMOVE {}", member.id)))
    }

    fn for_problem(
        &self,
        MemberStatus { addr, reported, .. }: &MemberStatus,
        problem: Problem,
    ) -> Option<Step> {
        let (text, commands): (&str, &[&str]) = match problem {
            Problem::NoLeader => return None,
            Problem::Executing => return Some(self.for_lag(addr)),
            Problem::Cloned => ("stop the server, and follow docs/copies.md", &[]),
            Problem::Trouble => (
                "read the server's log. Restart it with the version, modules, settings and memory of the others.",
                &[],
            ),
            Problem::DiskStalled => (
                "the log's disk is full, hangs, or is no longer mounted: see df -h, iostat -x 1 and the server's log. \
                 The node resumes by itself. Make room before any restart, and delete no file of the log.",
                &[],
            ),
            Problem::DiskFull => (
                "make room on the log's disk, but delete no file of the log. The node resumes without a restart.",
                &[],
            ),
            Problem::Repairing => (
                "the log is repaired from the other members. Start them all, and remove none meanwhile. If no other \
                 member has the entries, see docs/raftlog-tool.md#repair",
                &[],
            ),
            Problem::MainStalled => (
                "a command or script blocks the server. If a script has written, only SHUTDOWN NOSAVE and a restart end \
                 it, which loses no answered write. Otherwise end the script, or look the command up afterwards:",
                &["SCRIPT KILL", "SLOWLOG GET 3"],
            ),
            Problem::DatasetDiffers if !reported.trouble.is_empty() => (
                "the node gets the leader's data by itself, unless its server lacks a command or a database. If this \
                 lasts, follow docs/lost-write.md",
                &[],
            ),
            Problem::DatasetDiffers => (
                "wait until the node has loaded the leader's dataset. If this recurs, test the host's memory.",
                &[],
            ),
            Problem::SelfTestFailed => (
                "use a server of docs/compatibility.md. If the failed step is 'connection', raise maxclients or correct \
                 tls-client-cert-file instead. This names the step:",
                &["RAFT.HEALTH"],
            ),
            Problem::Loading => ("wait. This shows the progress of a load:", &["INFO persistence"]),
        };
        Some(step(format!("At {addr}, {text}"), commands.iter().map(|command| self.cli(addr, command))))
    }

    fn for_unanswered(&self, addr: &str, unanswered: &Unanswered) -> Option<Step> {
        let leader = self.overview.status.leader()?;
        Some(match unanswered {
            Unanswered::Busy => return self.for_ineligibility(addr, Ineligibility::Busy),
            // The leader itself gives this advice for every pause.
            Unanswered::Paused if self.overview.status.is_master() => return None,
            Unanswered::Paused => step("To end the pause at the leader:", [self.cli(addr, "CLIENT UNPAUSE")]),
            // `for_leader_without_tls` covers this.
            Unanswered::Forwarded(_) if announces_plain_port(leader) => return None,
            Unanswered::Forwarded(_) => step(
                format!(
                    "Open the way from {addr} to the leader's port for clients. On the host of {addr}, this must answer:"
                ),
                [self.cli(&leader.addr, "PING")],
            ),
            Unanswered::Held | Unanswered::Writes | Unanswered::Other => step(
                format!(
                    "Read the end of the log of {addr}, and check the voters' disks. This shows their times:"
                ),
                [self.cli(addr, "RAFT.STATUS LATENCY")],
            ),
        })
    }

    /// Nodes that forward over TLS cannot reach a leader that announces its plain port.
    pub(super) fn for_leader_without_tls(&self) -> Option<Step> {
        let leader = &self.overview.status.leader().filter(|leader| announces_plain_port(leader))?.addr;
        let cause = format!("No node can forward to the leader {leader}, because that port has no TLS.");
        let can_lead = |assessed: &&AssessedMember| {
            assessed.member.voting
                && assessed.contribution() == Contribution::Leads
                && assessed.member.reported.preflight.ineligibility.is_none()
        };
        Some(match self.overview.members.iter().find(can_lead) {
            Some(successor) => step(
                format!("{cause} Hand over to another node:"),
                [cli(leader, false, &format!("RAFT.TRANSFER_LEADER {}", successor.member.addr))],
            ),
            None => step(
                format!("{cause} Restart one follower with its tls-port in raft.addr, and hand over to it."),
                [],
            ),
        })
    }

    fn for_lag(&self, addr: &str) -> Step {
        step(format!("Wait until {addr} has caught up. If its LAG grows, see docs/slow.md"), [])
    }

    /// A wrong clock needs a step only while it may be the reason why nobody serves.
    fn for_clock(&self, addr: &str) -> Option<Step> {
        let leader = self.overview.status.heard_leader()?;
        let is_loading = leader.reported.health.as_ref()?.problem == Some(Problem::Loading);
        (leader.node_role.is_witness || leader.addr == addr && is_loading).then(|| {
            let text = format!(
                "Set the clock of {addr}, or start a node that has a dataset and a right clock. The cluster then resumes \
                 by itself. Only if KEYS MAY EXPIRE AT THE WRONG TIME, let it serve as it is:"
            );
            step(text, [self.cli(&leader.addr, &format!("RAFT.TRANSFER_LEADER {addr} FORCE"))])
        })
    }

    fn for_ineligibility(&self, addr: &str, ineligibility: Ineligibility) -> Option<Step> {
        let (text, commands): (&str, &[&str]) = match ineligibility {
            Ineligibility::Clients => (
                "close some clients, or raise the limit on a connection that is open already:",
                &["CLIENT LIST", "CONFIG SET maxclients NUMBER"],
            ),
            Ineligibility::Memory => (
                "the memory is full. While that is so at the leader, writes that need memory get -OOM. Delete keys, which \
                 frees memory on all nodes, or raise the limit above used_memory:",
                &["INFO memory", "CONFIG SET maxmemory SIZE"],
            ),
            Ineligibility::Descriptors => {
                ("close some clients, or raise LimitNOFILE (ulimit -n) and restart.", &[])
            }
            Ineligibility::Busy => {
                ("end the script, or look the command up afterwards:", &["SCRIPT KILL", "SLOWLOG GET 3"])
            }
            Ineligibility::Clock => return self.for_clock(addr),
            // These reasons not to lead end by themselves, or their own message says what to do.
            Ineligibility::Shutdown
            | Ineligibility::Loading
            | Ineligibility::Certificate
            | Ineligibility::PlainPort
            | Ineligibility::Other => return None,
        };
        Some(step(format!("At {addr}, {text}"), commands.iter().map(|command| self.cli(addr, command))))
    }
}

fn announces_plain_port(member: &MemberStatus) -> bool {
    member.reported.preflight.ineligibility == Some(Ineligibility::PlainPort)
}

/// The shell command that tests a peer port. That port answers `PING` without TLS, and does not know `AUTH`.
fn ping(peer_address: &str) -> String {
    format!("env -u REDISCLI_AUTH {}", cli(peer_address, false, "PING"))
}
