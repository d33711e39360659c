----------------------------- MODULE Directories -----------------------------
(***************************************************************************)
(* An operator who copies, restores, empties and replaces data             *)
(* directories, grows the ensemble, and runs `roo recover`.                *)
(*                                                                         *)
(* Epochs.tla and Membership.tla have the single steps of the protocol.    *)
(* Here, an election, a synchronisation and a write are one step each. The *)
(* servers of an epoch have the same log, so any of them stands for its    *)
(* leader. A server that a step leaves out is down or cut off.             *)
(***************************************************************************)
EXTENDS Integers, FiniteSets, Sequences, TLC, Zxids

CONSTANTS
    Servers,
    First,       \* the voters of the first ensemble; it may grow to all servers
    Operations,  \* what the operator may do: see Next
    MaxElections, MaxWrites, MaxOperations,
    Bug          \* "none", or a mistake that must violate an invariant

VARIABLES
    dir,      \* each server's data directory
    listed,   \* the servers in its zoo.cfg, which is outside of that directory
    follows,  \* the token of the epoch in which it serves, or None
    backup,   \* all directories at an earlier time, or <<>>
    lost,     \* the writes in files that servers keep, with an alert
    cut,      \* the writes in files that servers have set aside, and may purge
    acked,    \* the acknowledged writes, unless the operator has destroyed their last copy
    waived,   \* those that the operator has agreed to lose
    count     \* the elections, writes and operations so far

vars == <<dir, listed, follows, backup, lost, cut, acked, waived, count>>

None == 0
Skip == 1000
Undetectable == {"revert", "initialize"}
Groups == SUBSET Servers \ {{}}
Symmetry == Permutations(First) \cup Permutations(Servers \ First)
IsQuorum(set, voters) == 2 * Cardinality(set \cap voters) > Cardinality(voters)

\* A log begins each epoch with a record whose counter is 0. It stands for the epoch's entry in the
\* lineage, and begins a timeline unless its kind is "elected".
\* Tokens are random in the code, and the numbers of the elections here.
Record(kind, zxid, token, voters) == [kind |-> kind, zxid |-> zxid, token |-> token, voters |-> voters]
Range(log) == {log[i] : i \in DOMAIN log}
Writes(log) == {record \in Range(log) : record.kind = "write"}
Held(dirs, group) == UNION {Writes(dirs[s].log) : s \in group}

\* `had` is the highest known position.
Intact(log) == [log |-> log, recovering |-> FALSE, had |-> 0]
Empty == [Intact(<<>>) EXCEPT !.recovering = TRUE]

Last(d) == d.log[Len(d.log)]
Position(d) == IF d.log = <<>> THEN 0 ELSE Last(d).zxid
Voters(s) == IF dir[s].log = <<>> THEN listed[s] ELSE Last(dir[s]).voters
Fellows(s) == {t \in Servers : follows[t] = follows[s]}
Serves(s) == follows[s] # None /\ IsQuorum(Fellows(s), Voters(s))
IsBest(l, group) == \A s \in group : Position(dir[s]) <= Position(dir[l])

Init ==
    /\ dir = [s \in Servers |->
                IF s \in First THEN Intact(<<Record("elected", Zxid(1, 0), 1, First)>>) ELSE Empty]
    /\ listed = [s \in Servers |-> IF s \in First THEN First ELSE Servers]
    /\ follows = [s \in Servers |-> IF s \in First THEN 1 ELSE None]
    /\ backup = <<>>
    /\ lost = {} /\ cut = {} /\ acked = {} /\ waived = {}
    /\ count = [elections |-> 1, writes |-> 0, operations |-> 0]

-----------------------------------------------------------------------------
(* Synchronisation *)

IsSame(a, b) == a.zxid = b.zxid /\ (a.token = b.token \/ Bug = "no tokens")

\* How many records a directory has in common with a leader's history, as far as they can tell.
Common(d, history) ==
    Max({n \in 0..Min({Len(d.log), Len(history)}) : n = 0 \/ IsSame(d.log[n], history[n])})
After(log, n) == SubSeq(log, n + 1, Len(log))

\* Whether the commit mark covers one of these records. It's written with the next ping, so in the
\* worst case it never does. But it's the only evidence against a server that has forgotten writes
\* without knowing it, so models with such servers assume that the ping has arrived.
IsMarked(records) == Operations \cap Undetectable # {} /\ Writes(records) \cap acked # {}

\* Whether the records after the common point may have been acknowledged. Only an ordinary election
\* of a later epoch shows that they weren't.
MayBeAcknowledged(d, history) ==
    LET n == Common(d, history)
        own == After(d.log, n)
        theirs == After(history, n)
        Starts(records) == {record \in Range(records) : Counter(record.zxid) = 0}
        last == Max({Epoch(write.zxid) : write \in Writes(own)} \cup {0})
        \* Once a later epoch has records, the timelines after it no longer matter.
        IsAtFork(start) == \A write \in Writes(theirs) : write.zxid < start.zxid => Epoch(write.zxid) <= last
    IN \/ IsMarked(own)
       \/ /\ Bug \notin {"only the commit mark", "purged tail"}
          /\ \/ \E start \in Starts(own) : Epoch(start.zxid) <= last /\ start.kind # "elected"
             \/ \E start \in Starts(theirs) :
                    Epoch(start.zxid) <= last \/ (start.kind # "elected" /\ IsAtFork(start))

\* The group takes a leader's history, and serves in its epoch.
Adopt(group, history) ==
    LET Dropped(set) == UNION {Writes(After(dir[s].log, Common(dir[s], history))) : s \in set}
        alerting == {s \in group : MayBeAcknowledged(dir[s], history)}
        Synced(d) == LET n == Common(d, history)
                     IN Intact(SubSeq(d.log, 1, n) \o After(history, n))
    IN /\ dir' = [s \in Servers |-> IF s \in group THEN Synced(dir[s]) ELSE dir[s]]
       /\ follows' = [s \in Servers |-> IF s \in group THEN history[Len(history)].token ELSE follows[s]]
       /\ lost' = lost \cup Dropped(alerting)
       /\ cut' = cut \cup Dropped(group \ alerting)

\* A server with a later epoch only gives way to a leader that has committed something without it.
Join(s, l) ==
    /\ follows[s] # follows[l] /\ Serves(l) /\ s \in Voters(l)
    /\ \/ Epoch(Position(dir[s])) <= Epoch(Position(dir[l]))
       \/ (Writes(dir[l].log) \cap acked) \ Writes(dir[s].log) # {}
    /\ Adopt({s}, dir[l].log)
    /\ UNCHANGED <<listed, backup, acked, waived, count>>

Purge ==
    /\ cut # {} /\ cut' = {}
    /\ UNCHANGED <<dir, listed, follows, backup, lost, acked, waived, count>>

-----------------------------------------------------------------------------
(* Elections *)

\* A forced change of the voters makes the list in zoo.cfg outdated.
List(s) == IF \E record \in Range(dir[s].log) : record.kind = "forced" THEN Voters(s) ELSE listed[s]

MayVote(s, heard) ==
    IF dir[s].recovering /\ Bug # "trusted copy"
    THEN /\ Voters(s) \subseteq heard
         /\ \/ List(s) \subseteq heard
            \/ Bug = "ignored list"
            \/ Bug = "copy hears a quorum" /\ IsQuorum(heard, List(s))
         /\ \E t \in heard : Position(dir[t]) >= dir[s].had
    ELSE IsQuorum(heard, List(s)) \/ Bug = "list only for copies"

MayLead(l, heard) ==
    /\ l \in heard \cap Voters(l) /\ IsBest(l, heard) /\ MayVote(l, heard)
    /\ IsQuorum({s \in heard : MayVote(s, heard)}, Voters(l))

BeginEpoch(l, group, kind, voters) ==
    LET step == IF kind \in {"restored", "forced"} THEN Skip ELSE 1
        epoch == Max({Epoch(Position(dir[s])) : s \in group}) + step
    IN /\ count' = [count EXCEPT !.elections = @ + 1]
       /\ Adopt(group, Append(dir[l].log, Record(kind, Zxid(epoch, 0), count.elections + 1, voters)))

Elect(l, heard) ==
    /\ count.elections < MaxElections /\ MayLead(l, heard)
    /\ LET kind == IF dir[l].log = <<>> THEN "first"
                   ELSE IF \A s \in Voters(l) : dir[s].recovering THEN "restored" ELSE "elected"
       IN BeginEpoch(l, heard \cap Voters(l), kind, Voters(l))
    /\ UNCHANGED <<listed, backup, acked, waived>>

\* `roo recover`, which reaches this group. If that isn't a quorum, it becomes the ensemble.
Recover(l, group) ==
    LET isQuorum == IsQuorum(group, Voters(l))
    IN /\ (IF isQuorum THEN "recover" ELSE "recover a minority") \in Operations
       /\ count.elections < MaxElections
       /\ l \in group /\ \A s \in group : ~MayLead(s, group)
       /\ IsBest(l, group) \/ Bug = "local recovery"
       /\ BeginEpoch(l, group, "forced", IF isQuorum THEN Voters(l) ELSE group)
       /\ waived' = waived \cup (acked \ Held(dir, group))
       /\ UNCHANGED <<listed, backup, acked>>

-----------------------------------------------------------------------------
(* Broadcast *)

NextRecord(l, kind, voters) == Record(kind, Position(dir[l]) + 1, follows[l], voters)

\* The group logs a record, and the other servers of the epoch fall behind.
Log(l, group, record) ==
    /\ dir' = [s \in Servers |-> IF s \in group THEN Intact(Append(dir[l].log, record)) ELSE dir[s]]
    /\ follows' = [s \in Servers |->
                     IF s \in group THEN follows[l] ELSE IF s \in Fellows(l) THEN None ELSE follows[s]]

Write(l, group) ==
    LET record == NextRecord(l, "write", Voters(l))
    IN /\ count.writes < MaxWrites /\ group \subseteq Fellows(l) /\ Serves(l)
       /\ Log(l, group, record)
       /\ acked' = IF IsQuorum(group, Voters(l)) THEN acked \cup {record} ELSE acked
       /\ count' = [count EXCEPT !.writes = @ + 1]
       /\ UNCHANGED <<listed, backup, lost, cut, waived>>

\* Empty servers copy the history and become voters, and every zoo.cfg lists them.
Grow(l, group) ==
    /\ First # Servers /\ Voters(l) = First /\ Serves(l)
    /\ \A s \in group \ Fellows(l) : dir[s].log = <<>>
    /\ IsQuorum(group, First) /\ IsQuorum(group, Servers)
    /\ Log(l, group, NextRecord(l, "change", Servers))
    /\ listed' = [s \in Servers |-> Servers]
    /\ UNCHANGED <<backup, lost, cut, acked, waived, count>>

-----------------------------------------------------------------------------
(* The operator *)

BackUp ==
    /\ backup = <<>> /\ count.operations < MaxOperations /\ Operations \cap {"restore", "revert"} # {}
    /\ backup' = dir
    /\ UNCHANGED <<dir, listed, follows, lost, cut, acked, waived, count>>

\* Files are copied one by one, so the marks in a copy may be ahead of its log.
Copy(d) == [d EXCEPT !.recovering = TRUE, !.had = IF Bug = "marks of a copy" THEN Position(d) + 1 ELSE 0]

\* Stops a group of servers, and gives them other directories.
Replace(operation, group, New(_)) ==
    /\ operation \in Operations /\ count.operations < MaxOperations
    /\ dir' = [s \in Servers |-> IF s \in group THEN New(s) ELSE dir[s]]
    /\ follows' = [s \in Servers |-> IF s \in group THEN None ELSE follows[s]]
    /\ acked' = acked \cap (Held(dir', Servers) \cup lost)
    /\ count' = [count EXCEPT !.operations = @ + 1]
    /\ backup' = IF count'.operations = MaxOperations THEN <<>> ELSE backup
    /\ UNCHANGED <<listed, lost, cut, waived>>

Next ==
    \/ BackUp \/ Purge
    \/ \E s, l \in Servers : Join(s, l) \/ Replace("copy", {s}, LAMBDA t : Copy(dir[l]))
    \/ \E group \in Groups :
        \/ \E l \in group : Elect(l, group) \/ Recover(l, group) \/ Grow(l, group)
        \/ Write(CHOOSE l \in group : TRUE, group)
        \/ Replace("empty", group, LAMBDA s : Empty) \* also a new host with the old id
        \/ Replace("initialize", group, LAMBDA s : Intact(<<>>))
        \/ backup # <<>> /\ Replace("restore", group, LAMBDA s : Copy(backup[s]))
        \/ backup # <<>> /\ Replace("revert", group, LAMBDA s : backup[s]) \* at block level

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* These hold whatever the operator does.
HistoriesNeverMix == \A s \in Servers : follows[s] # None => \A t \in Fellows(s) : dir[t].log = dir[s].log
NoSilentLoss == acked \subseteq Held(dir, Servers) \cup lost
LastCopyIsKept == acked \subseteq Held(dir, Servers) \cup lost \cup cut
AllVotersCanElect == (\E s \in Servers : Serves(s)) \/ \E l \in Servers : MayLead(l, Servers)
NoNeedlessAlert == count.operations = 0 /\ "recover a minority" \notin Operations => lost = {}

\* These operations can make a second quorum.
Splitting == {"initialize", "recover a minority"}

OneLeader ==
    Operations \cap Splitting = {} => \A s, t \in Servers : Serves(s) /\ Serves(t) => follows[s] = follows[t]

LeaderCompleteness ==
    Operations \cap (Splitting \cup Undetectable) = {} =>
        \A s \in Servers : Serves(s) => acked \ waived \subseteq Writes(dir[s].log)
=============================================================================
