# Loaded into Redis' own suite by scripts/checks/redis-suite.sh, when the server under test is a gateway.
#
# The tests configure and inspect the server that holds their data: they choose encodings by CONFIG SET, count blocked
# clients by INFO, and detect a busy script by PING. On a gateway, these commands would apply to the gateway itself. So
# this file sends them to the leader, as an operator would. Data commands, and all commands of a transaction, go only to
# the gateway.

namespace eval gateway {
    # The name of the suite's client library.
    variable library [expr {[namespace exists ::valkey] ? "valkey" : "redis"}]
    # The connection to the leader, once it is open.
    variable leader {}
    # By connection: the selected database, how often it has sent PSUBSCRIBE, and whether a transaction is open.
    variable database
    variable patterns
    variable is_queuing
}

# Returns which server gets the command: gateway, leader or both.
proc gateway::recipient {name first} {
    switch -glob -- [string tolower "$name $first"] {
        "debug log" - "debug protocol" - "debug replybuffer" { return gateway }
        "debug pause-cron" { return both }
        "debug *" - "info *" - "latency *" - "memory stats" { return leader }
        "save *" - "bgsave *" - "bgrewriteaof *" - "function stats" { return leader }
        "config set" - "config resetstat" - "acl setuser" - "acl deluser" - "ping " { return both }
        default { return gateway }
    }
}

proc gateway::ask_leader {id name arguments} {
    variable leader
    variable database
    if {$leader eq {}} {
        set leader [regsub {^.*Handle} [$::gateway::library 127.0.0.1 $::env(LEADER_PORT)] {}]
    }
    if {[string equal -nocase $name debug]} {
        send_unchanged $leader select [expr {[info exists database($id)] ? $database($id) : 0}]
    }
    set reply [send_unchanged $leader $name $arguments]
    if {[string equal -nocase $name info]} {
        regsub {\nblocked_clients:\d+} $reply "\nblocked_clients:[count_blocked]" reply
    }
    return $reply
}

# Counts the leader's blocked clients without the gateway's RAFT.TAP connection, which blocked_clients includes.
proc gateway::count_blocked {} {
    variable leader
    regexp -all -line -nocase { flags=\w*b.* cmd=(?!raft\.tap)} [send_unchanged $leader client list]
}

proc gateway::send {id name arguments} {
    variable database
    variable patterns
    variable is_queuing
    switch -- [string tolower $name] {
        select { set database($id) [lindex $arguments 0] }
        multi { set is_queuing($id) 1 }
        exec - discard - reset { unset -nocomplain is_queuing($id) }
    }
    # As at a replica, a new subscriber can get the events of writes that were just answered. The tests expect none.
    if {[string equal -nocase $name psubscribe] && [incr patterns($id)] == 1} {
        after 100
    }
    set recipient [recipient $name [string range [lindex $arguments 0] 0 20]]
    set is_pipelined [expr {[set ::${::gateway::library}::deferred($id)] && ![string equal -nocase $name config]}]
    if {$recipient eq "gateway" || $is_pipelined || [info exists is_queuing($id)]} {
        return [send_unchanged $id $name $arguments]
    }
    if {$recipient eq "leader"} {
        return [ask_leader $id $name $arguments]
    }
    set reply [send_unchanged $id $name $arguments]
    # The suite writes back all settings that it has read from the gateway. The leader must keep its port and raft.*
    # settings.
    if {![regexp {^(raft\..*|port)$} [lindex $arguments 1]]} {
        ask_leader $id $name $arguments
    }
    return $reply
}

rename ::${gateway::library}::__dispatch__raw__ ::${gateway::library}::send_unchanged
interp alias {} ::gateway::send_unchanged {} ::${gateway::library}::send_unchanged
interp alias {} ::${gateway::library}::__dispatch__raw__ {} ::gateway::send
