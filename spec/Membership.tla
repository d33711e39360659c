----------------------------- MODULE Membership -----------------------------
(***************************************************************************)
(* Changes of the ensemble, of docs/internals/zab.md, on intact disks. Any *)
(* voter may become a candidate at any time.                               *)
(*                                                                         *)
(* Epochs.tla has the single steps of discovery and adoption, and the      *)
(* delays of messages. Here, discovery is one step, and a leader sees what *)
(* its followers have on disk. It logs its own records like any follower.  *)
(***************************************************************************)
EXTENDS Integers, FiniteSets, Sequences, Zxids

CONSTANTS
    First,       \* the voters of the first ensemble
    FirstLeader,
    Candidates,  \* the servers that may lead later
    Targets,     \* the sets of voters that a leader may propose
    MaxEpoch, MaxRecords,
    Bug          \* "none", or a mistake that must violate an invariant

VARIABLES
    accepted, current, log, inForce, \* on each server's disk
    leaders,   \* for each epoch: who has finished its discovery,
    history,   \* its leader's history,
    initial,   \* how many of these records it began with,
    committed, \* how many that leader has committed,
    early      \* and how many a follower has, if that is more; otherwise 0

vars == <<accepted, current, log, inForce, leaders, history, initial, committed, early>>

Servers == First \cup UNION Targets
Epochs == 1..MaxEpoch
None == -1

\* An ensemble's version is the zxid of its record. A record has the voters that it proposes, if
\* any, and the ensemble that was in force when it was proposed.
Ensemble(record) == [version |-> record.zxid, voters |-> record.voters]
Newer(a, b) == IF b.version > a.version THEN b ELSE a
Last(h) == IF h = <<>> THEN 0 ELSE h[Len(h)].zxid
Prefix(h, n) == SubSeq(h, 1, n)
Shared(g, h) == Max({n \in 0..Min({Len(g), Len(h)}) : n = 0 \/ g[n] = h[n]})

\* The ensemble that history h proposes to a server with this one in force, or else that one.
Latest(ensemble, h) ==
    LET changes == {i \in DOMAIN h : h[i].voters # {}}
    IN IF changes = {} THEN ensemble ELSE Newer(ensemble, Ensemble(h[Max(changes)]))

IsQuorum(set, ensemble) == 2 * Cardinality(set \cap ensemble.voters) > Cardinality(ensemble.voters)

Init ==
    /\ accepted = [s \in Servers |-> 1] /\ current = accepted
    /\ log = [s \in Servers |-> <<>>]
    /\ inForce = [s \in Servers |-> [version |-> 0, voters |-> First]]
    /\ leaders = [e \in Epochs |-> IF e = 1 THEN {FirstLeader} ELSE {}]
    /\ history = [e \in Epochs |-> <<>>]
    /\ initial = [e \in Epochs |-> 0]
    /\ committed = [e \in Epochs |-> IF e = 1 THEN 0 ELSE None]
    /\ early = [e \in Epochs |-> 0]

-----------------------------------------------------------------------------
(* Discovery *)

Accepts(s, l) == inForce[s].version <= inForce[l].version \/ Bug = "older ensemble"

\* Within an epoch, only a voter of the ensemble in force can show that l lacks something.
IsAhead(s, l) ==
    \/ current[s] > current[l]
    \/ current[s] = current[l] /\ Last(log[s]) > Last(log[l]) /\ s \in inForce[l].voters

\* LEADERINFO has the epoch and the ensemble in force.
Inform(set, l, e) ==
    /\ \A s \in set : Accepts(s, l)
    /\ accepted' = [s \in Servers |-> IF s \in set THEN e ELSE accepted[s]]
    /\ inForce' = [s \in Servers |-> IF s \in set THEN Newer(inForce[s], inForce[l]) ELSE inForce[s]]

Lead(l, set) ==
    LET e == Max({accepted[s] : s \in set}) + 1 IN
    /\ e <= MaxEpoch /\ l \in inForce[l].voters
    /\ IsQuorum(set, inForce[l])
    /\ IsQuorum(set, Latest(inForce[l], log[l])) \/ Bug = "old quorum elects"
    /\ \A s \in set : ~IsAhead(s, l)
    /\ Inform(set, l, e)
    /\ current' = [current EXCEPT ![l] = e]
    /\ leaders' = [leaders EXCEPT ![e] = @ \cup {l}]
    /\ history' = [history EXCEPT ![e] = log[l]]
    /\ initial' = [initial EXCEPT ![e] = Len(log[l])]
    /\ UNCHANGED <<log, committed, early>>

Join(s, l, e) ==
    /\ accepted[s] < e /\ Inform({s}, l, e)
    /\ UNCHANGED <<current, log, leaders, history, initial, committed, early>>

-----------------------------------------------------------------------------
(* Synchronisation and broadcast *)

\* s truncates its log or appends a record, and adopts the epoch with the initial history.
\* It only remembers one proposed ensemble, so it first puts the one before that in force.
Log(s, e) ==
    LET shared == Shared(log[s], history[e])
        onlyAdopts == current[s] < e /\ shared >= initial[e]
        n == IF shared < Len(log[s]) \/ onlyAdopts THEN shared ELSE shared + 1
    IN
    /\ accepted[s] = e /\ n <= Len(history[e])
    /\ log' = [log EXCEPT ![s] = Prefix(history[e], n)]
    /\ current' = IF n >= initial[e] THEN [current EXCEPT ![s] = e] ELSE current
    /\ IF n > shared /\ history[e][n].voters # {} /\ Bug # "skipped ensemble"
       THEN inForce' = [inForce EXCEPT ![s] = Newer(@, history[e][n].under)]
       ELSE UNCHANGED inForce
    /\ UNCHANGED <<accepted, leaders, history, initial, committed, early>>

\* s learns of a commit, or gets LEADERINFO on a new link.
Activate(s, l, e) ==
    /\ accepted[s] = e /\ inForce[s].version < inForce[l].version
    /\ \E i \in 1..committed[e] :
           /\ history[e][i].voters # {} /\ history[e][i].zxid > inForce[s].version
           /\ inForce' = [inForce EXCEPT ![s] = Ensemble(history[e][i])]
    /\ UNCHANGED <<accepted, current, log, leaders, history, initial, committed, early>>

Records == UNION {{history[e][i].zxid : i \in DOMAIN history[e]} : e \in Epochs}

Propose(l, e, voters) ==
    LET record == [zxid |-> Max({Last(history[e]), Zxid(e, 0)}) + 1, voters |-> voters,
                   under |-> inForce[l]] IN
    /\ voters # inForce[l].voters
    /\ voters = {} \/ Latest(inForce[l], history[e]) = inForce[l] \/ Bug = "two changes"
    /\ history' = [history EXCEPT ![e] = Append(@, record)]
    /\ UNCHANGED <<accepted, current, log, inForce, leaders, initial, committed, early>>

\* The servers that have logged n records. Even a follower that is behind gets the commit of an
\* ensemble before the records that were proposed under it.
Acks(e, n, under) ==
    {s \in Servers : /\ accepted[s] = e /\ current[s] = e /\ Len(log[s]) >= n
                     /\ inForce[s].version >= under.version \/ Bug = "records before activation"}

\* The first commit of an epoch establishes it.
Commit(l, e) ==
    LET isFirst == committed[e] = None
        n == IF isFirst THEN initial[e] ELSE committed[e] + 1
        under == IF isFirst THEN inForce[l] ELSE history[e][n].under
        acks == Acks(e, n, under)
    IN
    /\ n <= Len(history[e])
    /\ IsQuorum(acks, Latest(inForce[l], history[e]))
    /\ \/ IsQuorum(acks, inForce[l]) /\ (IsQuorum(acks, under) \/ Bug = "no outgoing quorum")
       \/ Bug = "new quorum commits"
    /\ committed' = [committed EXCEPT ![e] = n]
    /\ inForce' = [inForce EXCEPT ![l] = Latest(@, Prefix(history[e], n))]
    /\ early' = [early EXCEPT ![e] = IF @ > n THEN @ ELSE 0]
    /\ UNCHANGED <<accepted, current, log, leaders, history, initial>>

\* s commits n records after a DURABLE, which may be older than a later proposal of a change.
\* A change lasts until all records that were proposed under the old ensemble are committed.
CommitAt(s, l, e, n) ==
    /\ {s, l} \subseteq Acks(e, n, history[e][n].under) /\ IsQuorum({s, l}, inForce[l])
    /\ Latest(inForce[l], Prefix(history[e], n)) = inForce[l] \/ Bug = "announced in a change"
    /\ history[e][committed[e] + 1].under = inForce[l] \/ Bug = "announced after a change"
    /\ early' = [early EXCEPT ![e] = Max({@, n})]
    /\ inForce' = [inForce EXCEPT ![s] = Latest(@, SubSeq(history[e], committed[e] + 1, n))]
    /\ UNCHANGED <<accepted, current, log, leaders, history, initial, committed>>

Leading(l, e) ==
    \/ \E s \in Servers : Join(s, l, e) \/ Log(s, e) \/ Activate(s, l, e)
    \* A leader that has lost its vote stops.
    \/ /\ l \in inForce[l].voters
       /\ \/ Commit(l, e)
          \/ /\ committed[e] # None
             /\ \E s \in Servers \ {l}, n \in committed[e] + 1..Len(history[e]) : CommitAt(s, l, e, n)
          \/ /\ committed[e] # None /\ Cardinality(Records) < MaxRecords
             /\ \E voters \in Targets \cup {{}} : Propose(l, e, voters)

\* Nothing that a server does in the last epoch could affect an invariant.
Next ==
    \E l \in Servers : accepted[l] < MaxEpoch /\
        \/ l \in Candidates /\ \E others \in SUBSET (Servers \ {l}) : Lead(l, others \cup {l})
        \/ l \in leaders[accepted[l]] /\ Leading(l, accepted[l])
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

OneLeaderPerEpoch == \A e \in Epochs : Cardinality(leaders[e]) <= 1

LeaderCompleteness ==
    \A e \in Epochs : \A later \in e + 1..MaxEpoch :
        leaders[later] # {} => Shared(history[e], history[later]) >= Max({committed[e], early[e]})
=============================================================================
