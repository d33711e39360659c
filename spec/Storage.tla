------------------------------ MODULE Storage ------------------------------
(***************************************************************************)
(* Storage and synchronisation of docs/internals/protocol.md: one server's *)
(* files, what a start makes of them, and what the server passes on.       *)
(*                                                                         *)
(* The other servers are correct and a quorum. They are represented by     *)
(* their leader's history, which is what Epochs.tla guarantees.            *)
(***************************************************************************)
EXTENDS Integers, Sequences, Zxids

CONSTANTS
    MaxEpoch, MaxRecords, MaxCrashes, MaxDamages,
    Bug \* "none", or a mistake that must violate an invariant

VARIABLES
    initial,      \* the ensemble: the initial history of each epoch so far,
    history,      \* its leader's history,
    committed,    \* and how many of these records are committed
    log,          \* the files: a sequence of zxids, Zeros and Garbage,
    synced,       \* how much of it survives a power failure,
    snapshots,    \* a set of trees; a tree is the sequence of its records,
    predecessor, durableMark, commitMark, recovering, \* and roo.state
    phase, tree,  \* the process
    acked,        \* the last zxid that it has acknowledged, and must still have
    oldLog,       \* the log before the last TRUNC, which the disk may bring back
    used          \* how many records, crashes and damages there have been

ensemble == <<initial, history, committed>>
marks == <<predecessor, durableMark, commitMark>>
files == <<log, synced, snapshots, marks, recovering>>
ghosts == <<acked, oldLog, used>>
vars == <<ensemble, files, phase, tree, ghosts>>

Unknown == -1
Zeros == -2
Garbage == -3

Range(seq) == {seq[i] : i \in DOMAIN seq}
Last(seq) == IF seq = <<>> THEN 0 ELSE seq[Len(seq)]
UpTo(seq, z) == SelectSeq(seq, LAMBDA x : x <= z)
After(seq, z) == SelectSeq(seq, LAMBDA x : x > z)
IsPrefix(a, b) == Len(a) <= Len(b) /\ a = SubSeq(b, 1, Len(a))
Use(what, limit) == used[what] < limit /\ used' = [used EXCEPT ![what] = @ + 1]

\* The only history that may end with z.
HistoryOf(z) == IF z = 0 THEN <<>> ELSE initial[Epoch(z)] \o [c \in 1..Counter(z) |-> Zxid(Epoch(z), c)]

Newest == IF snapshots = {} THEN <<>> ELSE CHOOSE a \in snapshots : \A b \in snapshots : Last(a) >= Last(b)
\* The running server's history. Its tree may be ahead of its log.
Records == Newest \o After(log, Last(Newest))
End == Last(Records)
DurableEnd == Max({Last(Newest)} \cup Range(SubSeq(log, 1, synced)))

Follows(previous, z) ==
    IF Counter(z) > 1 THEN previous = z - 1
    ELSE IF Bug = "unchained epochs" THEN previous < z
    ELSE \/ previous = predecessor[Epoch(z)]
         \/ previous > predecessor[Epoch(z)] /\ predecessor[Epoch(z)] # Unknown /\ Bug = "loose predecessor"
         \/ predecessor[Epoch(z)] = Unknown /\ Bug = "unknown predecessor"

\* The last index up to which the log is valid and chained, if index i follows `previous`.
RECURSIVE Verified(_, _)
Verified(i, previous) ==
    IF i <= Len(log) /\ log[i] > 0 /\ Follows(previous, log[i]) THEN Verified(i + 1, log[i]) ELSE i - 1

\* The index of the last valid record at or before z, or 0.
IndexOf(z) == Max({0} \cup {i \in DOMAIN log : log[i] > 0 /\ log[i] <= z})

Init ==
    /\ initial = << <<>> >> /\ history = <<>> /\ committed = 0
    /\ log = <<>> /\ synced = 0 /\ snapshots = {}
    /\ predecessor = [e \in 1..MaxEpoch |-> IF e = 1 THEN 0 ELSE Unknown]
    /\ durableMark = 0 /\ commitMark = 0 /\ recovering = FALSE
    /\ phase = "following" /\ tree = <<>>
    /\ acked = 0 /\ oldLog = <<>>
    /\ used = [records |-> 0, crashes |-> 0, damages |-> 0]

-----------------------------------------------------------------------------
(* The ensemble *)

Propose ==
    /\ Use("records", MaxRecords)
    /\ history' = Append(history, Max({Last(history), Zxid(Len(initial), 0)}) + 1)
    /\ UNCHANGED <<initial, committed, files, phase, tree, acked, oldLog>>

Commit ==
    /\ committed < Len(history) /\ committed' = committed + 1
    /\ UNCHANGED <<initial, history, files, phase, tree, ghosts>>

\* The new leader may lack uncommitted records. It commits the others.
NextEpoch ==
    /\ Len(initial) < MaxEpoch
    /\ \E length \in committed..Len(history) : history' = SubSeq(history, 1, length)
    /\ initial' = Append(initial, history')
    /\ committed' = Len(history')
    /\ phase' = IF phase = "down" THEN phase ELSE "looking"
    /\ UNCHANGED <<files, tree, ghosts>>

-----------------------------------------------------------------------------
(* Writing *)

Receive ==
    /\ phase \in {"syncing", "following"} /\ After(history, End) # <<>>
    /\ log' = Append(log, Head(After(history, End)))
    /\ UNCHANGED <<ensemble, synced, snapshots, marks, recovering, phase, tree, ghosts>>

Sync ==
    /\ phase # "down" /\ synced < Len(log) /\ synced' = Len(log)
    /\ UNCHANGED <<ensemble, log, snapshots, marks, recovering, phase, tree, ghosts>>

\* The table with the first records of the epochs in this history.
TableOf(records) ==
    [e \in 1..MaxEpoch |-> IF Zxid(e, 1) \in Range(records) THEN Last(UpTo(records, Zxid(e, 0))) ELSE predecessor[e]]

\* After a sync: first the mark, then the acknowledgement.
Mark ==
    /\ phase # "down" /\ durableMark < DurableEnd
    /\ durableMark' = DurableEnd
    /\ predecessor' = TableOf(UpTo(Records, DurableEnd))
    /\ acked' = IF phase = "following" THEN DurableEnd ELSE acked
    /\ UNCHANGED <<ensemble, log, synced, snapshots, commitMark, recovering, phase, tree, oldLog, used>>

Deliver ==
    /\ phase = "following" /\ Len(tree) < Min({committed, Len(Records)})
    /\ tree' = Append(tree, Records[Len(tree) + 1])
    /\ UNCHANGED <<ensemble, files, phase, ghosts>>

Ping ==
    /\ phase = "following" /\ commitMark < Last(tree) /\ commitMark' = Last(tree)
    /\ UNCHANGED <<ensemble, log, synced, snapshots, predecessor, durableMark, recovering, phase, tree, ghosts>>

TakeSnapshot ==
    /\ phase # "down" /\ Last(tree) > Last(Newest)
    /\ Last(tree) <= DurableEnd \/ Bug = "early snapshot"
    /\ snapshots' = snapshots \cup {tree}
    /\ UNCHANGED <<ensemble, log, synced, marks, recovering, phase, tree, ghosts>>

-----------------------------------------------------------------------------
(* Synchronisation *)

CommonPoint == Last(UpTo(history, End))
IsReady == phase = "looking" /\ synced = Len(log)

Diff ==
    /\ IsReady /\ CommonPoint = End
    /\ phase' = "syncing"
    /\ UNCHANGED <<ensemble, files, tree, ghosts>>

\* The leader sends uncommitted records again.
Trunc ==
    LET to == Min({CommonPoint, Last(SubSeq(history, 1, committed))}) IN
    /\ IsReady /\ to < End
    /\ to \in Range(Records) \cup {0} /\ to >= Last(tree)
    /\ log' = SubSeq(log, 1, IndexOf(to)) /\ synced' = Len(log')
    /\ durableMark' = IF Bug = "kept mark" THEN durableMark ELSE Min({durableMark, to})
    /\ acked' = Min({acked, to})
    /\ oldLog' = IF used.damages < MaxDamages THEN log ELSE <<>>
    /\ phase' = "syncing"
    /\ UNCHANGED <<ensemble, snapshots, predecessor, commitMark, recovering, tree, used>>

\* The leader's tree has this many records.
Snap(length) ==
    LET theirs == SubSeq(history, 1, length) IN
    /\ IsReady
    /\ Last(theirs) >= CommonPoint \/ Bug # "snapshot is too old"
    /\ recovering' = (recovering \/ (Last(theirs) < End /\ Bug # "trusted old snapshot"))
    /\ tree' = theirs /\ snapshots' = {theirs} \ {<<>>} /\ log' = <<>> /\ synced' = 0
    /\ durableMark' = Last(theirs) /\ commitMark' = 0
    /\ acked' = Min({acked, CommonPoint})
    /\ phase' = "syncing"
    /\ UNCHANGED <<ensemble, predecessor, oldLog, used>>

\* NEWLEADER. This write of roo.state is synced.
Adopt ==
    /\ phase = "syncing" /\ End = Last(history) /\ DurableEnd = End
    /\ predecessor' = [TableOf(Records) EXCEPT ![Len(initial)] = Last(Last(initial))]
    /\ durableMark' = End /\ acked' = End /\ recovering' = FALSE
    /\ phase' = "following"
    /\ UNCHANGED <<ensemble, log, synced, snapshots, commitMark, tree, oldLog, used>>

-----------------------------------------------------------------------------
(* Faults *)

Stop == phase # "down" /\ Use("crashes", MaxCrashes) /\ phase' = "down" /\ tree' = <<>>

Crash == Stop /\ UNCHANGED <<ensemble, files, acked, oldLog>>

\* Any unsynced record may be lost, and the marks may be older.
PowerFailure ==
    /\ Stop
    /\ \E length \in synced..Len(log) : \E lost \in SUBSET (synced + 1..length) :
           log' = [i \in 1..length |-> IF i \in lost THEN Zeros ELSE log[i]]
    /\ synced' = Len(log')
    /\ durableMark' \in {durableMark, 0} /\ commitMark' \in {commitMark, 0}
    /\ UNCHANGED <<ensemble, snapshots, predecessor, recovering, acked, oldLog>>

\* Damage to an acknowledged record that the mark doesn't cover can't be detected.
Damage ==
    /\ phase = "down" /\ acked <= durableMark /\ Use("damages", MaxDamages)
    /\ \/ /\ \/ \E i \in DOMAIN log, content \in {Zeros, Garbage} : log' = [log EXCEPT ![i] = content]
             \/ \E i \in DOMAIN log : \E j \in i..Len(log) : log' = SubSeq(log, 1, i - 1) \o SubSeq(log, j + 1, Len(log))
             \/ oldLog # <<>> /\ log' \in {oldLog, oldLog \o After(log, Last(oldLog))}
          /\ UNCHANGED snapshots
       \/ \E lost \in snapshots : snapshots' = snapshots \ {lost} /\ UNCHANGED log
    /\ synced' = Len(log') /\ oldLog' = <<>>
    /\ UNCHANGED <<ensemble, marks, recovering, phase, tree, acked>>

\* The server keeps the longest prefix that it can verify, syncs it, and raises the mark.
Start ==
    LET first == IndexOf(Last(Newest)) + 1
        end == Verified(first, Last(Newest))
        records == Newest \o SubSeq(log, first, end)
        isShort == Last(records) < durableMark /\ Bug # "no durable mark"
        isTorn == \/ end + 1 >= Len(log)
                  \/ log[end + 1] = Zeros /\ Bug # "torn write is damage"
                  \/ log[end + 1] > 0 /\ predecessor[Epoch(log[end + 1])] = Unknown
        applied == IF Bug \in {"applied tail", "snapshot is too old"} THEN Last(records)
                   ELSE IF Epoch(Last(records)) >= Epoch(commitMark) \/ Bug = "trusted commit mark" THEN commitMark
                   ELSE 0
    IN
    /\ phase = "down" /\ phase' = "looking"
    /\ recovering' = (recovering \/ isShort \/ ~isTorn)
    /\ log' = SubSeq(log, 1, end) /\ synced' = end
    /\ durableMark' = Last(records)
    /\ commitMark' = Min({applied, commitMark, Last(records)})
    /\ tree' = UpTo(records, Max({applied, Last(Newest)}))
    /\ UNCHANGED <<ensemble, snapshots, predecessor, ghosts>>

Next ==
    \/ Propose \/ Commit \/ NextEpoch
    \/ Receive \/ Sync \/ Mark \/ Deliver \/ Ping \/ TakeSnapshot
    \/ Diff \/ Trunc \/ Adopt \/ \E length \in 0..committed : Snap(length)
    \/ Crash \/ PowerFailure \/ Damage \/ Start

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* The history has no hole, so its last zxid determines it.
LogMatching == phase # "down" => Records = HistoryOf(End)

\* The same holds for what this server, as a leader, would read for a learner whose history ends at z.
SendsNoHole ==
    phase # "down" => \A i \in DOMAIN log :
        LET end == IF Bug = "unchecked log" THEN Len(log) ELSE Verified(i + 1, log[i])
        IN log[i] > 0 /\ end = Len(log) => HistoryOf(log[i]) \o SubSeq(log, i + 1, end) = HistoryOf(log[end])

Durability == phase # "down" /\ ~recovering => acked \in Range(Records) \cup {0}

OnlyCommittedIsApplied == \A t \in snapshots \cup {tree} : IsPrefix(t, SubSeq(history, 1, committed))

\* Without damage, the log goes on from the oldest snapshot to the newest one.
SnapshotsAreInTheLog ==
    used.damages = 0 => \A a, b \in snapshots : Range(After(b, Last(a))) \subseteq Range(SubSeq(log, 1, synced))

\* Crashes and power failures alone never start a recovery, so any majority comes back.
NoFalseAlarm == [][phase = "down" /\ used.damages = 0 => recovering' = recovering]_vars

\* Whatever the leader's tree is, the server can synchronise.
CanSynchronise == IsReady => \A length \in 0..committed : ENABLED (Diff \/ Trunc \/ Snap(length))
=============================================================================
