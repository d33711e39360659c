------------------------------ MODULE Commits ------------------------------
(***************************************************************************)
(* The data connection of docs/internals/protocol.md: a leader, a follower *)
(* that may fall behind or commit first, and one linearizable read.        *)
(*                                                                         *)
(* Epochs.tla shows that a record survives every election once a quorum    *)
(* has logged it in its epoch, and that a deposed leader can't confirm a   *)
(* read. So one epoch is enough, and a history is a number of records.     *)
(***************************************************************************)
EXTENDS Integers, Sequences, Zxids

CONSTANTS
    Voters,    \* how many there are: 3 or 5
    MaxRecords,
    Bug        \* "none", or a mistake that must violate an invariant

VARIABLES
    proposed, durable, committed, \* the leader's history
    announced,                    \* the last zxid in any DURABLE
    others,                       \* what half of the voters, rounded down, have logged
    position,                     \* the last PROPOSAL, COMMIT, DURABLE and ACK on this link
    isLinked,                     \* whether the follower has a link
    wire,                         \* the messages on their way to the follower
    received, logged, delivered,  \* the follower's history
    shown,                        \* the most that it has ever delivered
    mark,                         \* the last DURABLE that it has received
    read                          \* its stage, what it must see, and what it waits for

leader == <<proposed, durable, committed, announced, others>>
follower == <<received, logged, delivered, shown, mark>>
vars == <<leader, position, isLinked, wire, follower, read>>

At(z) == [proposal |-> z, commit |-> 0, durable |-> 0, ack |-> 0]
Read(stage, needs, index) == [stage |-> stage, needs |-> needs, index |-> index]
NoRead == Read("none", 0, 0)

\* The last record that any client can have seen.
Seen == Max({committed, shown})

HasQuorum(z, atFollower) ==
    LET count(has, n) == IF has >= z THEN n ELSE 0
    IN 2 * (count(durable, 1) + count(atFollower, 1) + count(others, Voters \div 2)) > Voters

Init ==
    /\ proposed = 0 /\ durable = 0 /\ committed = 0 /\ announced = 0 /\ others = 0
    /\ position = At(0) /\ isLinked = TRUE /\ wire = <<>>
    /\ received = 0 /\ logged = 0 /\ delivered = 0 /\ shown = 0 /\ mark = 0
    /\ read = NoRead

-----------------------------------------------------------------------------
(* The leader *)

Advance ==
    /\ \/ proposed < MaxRecords /\ proposed' = proposed + 1 /\ UNCHANGED <<durable, others, committed>>
       \/ durable' \in durable + 1..proposed /\ UNCHANGED <<proposed, others, committed>>
       \/ others' \in others + 1..proposed /\ UNCHANGED <<proposed, durable, committed>>
       \/ /\ HasQuorum(committed + 1, position.ack) /\ committed' = committed + 1
          /\ UNCHANGED <<proposed, durable, others>>
    /\ UNCHANGED <<announced, position, wire, follower, read>>

Send(kind, z) ==
    /\ z > position[kind] /\ position' = [position EXCEPT ![kind] = z]
    /\ wire' = Append(wire, <<kind, z>>)

\* The follower commits these records by itself, so their COMMIT is omitted.
Omitted == Min({position.ack, IF Bug = "omitted on a new link" THEN announced ELSE position.durable})

\* A record may wait for any time, and its COMMIT waits with it.
Replicate ==
    LET z == Min({position.proposal, committed}) IN
    /\ \/ Send("proposal", Min({position.proposal + 1, proposed}))
       \/ z > Omitted /\ Send("commit", z)
       \/ /\ z \in position.commit + 1..Omitted
          /\ position' = [position EXCEPT !.commit = z] /\ UNCHANGED wire
    /\ UNCHANGED <<leader, follower, read>>

Announce ==
    /\ Voters = 3 \/ Bug = "two of five"
    /\ LET z == Min({IF Bug = "early announcement" THEN proposed ELSE durable, position.proposal})
       IN Send("durable", z) /\ announced' = Max({announced, z})
    /\ UNCHANGED <<proposed, durable, committed, others, follower, read>>

Acknowledged ==
    /\ position' = [position EXCEPT !.ack = logged]
    /\ UNCHANGED <<leader, wire, follower, read>>

-----------------------------------------------------------------------------
(* The follower *)

\* The follower delivers what it knows to be committed in the same step in which it learns that.
Deliver(commit) ==
    LET own == CASE Bug = "own disk only" -> logged'
                 [] Bug = "other disk only" -> Min({received', mark'})
                 [] OTHER -> Min({logged', mark'})
    IN delivered' = Max({delivered, commit, own}) /\ shown' = Max({shown, delivered'})

Receive ==
    /\ wire # <<>> /\ wire' = Tail(wire) /\ UNCHANGED <<leader, position, logged>>
    /\ LET kind == Head(wire)[1]  z == Head(wire)[2] IN
       /\ received' = IF kind = "proposal" THEN z ELSE received
       /\ mark' = IF kind = "durable" THEN z ELSE mark
       /\ Deliver(IF kind = "commit" THEN z ELSE 0)
       /\ read' = IF kind = "synced" THEN Read("served", read.needs, delivered) ELSE read

Log ==
    /\ logged' \in logged + 1..received
    /\ UNCHANGED <<leader, position, wire, received, mark, read>>
    /\ Deliver(0)

Disconnect ==
    /\ isLinked /\ isLinked' = FALSE
    /\ position' = At(0) /\ wire' = <<>> /\ mark' = 0 /\ read' = NoRead
    /\ UNCHANGED <<leader, received, logged, delivered, shown>>

\* The synchronisation, from DIFF or TRUNC to UPTODATE. The follower keeps its log, or else makes it
\* end where the leader says. It may have restarted, and so only serves what the leader has committed.
\* What the leader has announced counts as committed, even if a proposed change needs another quorum.
Rejoin ==
    LET end == IF Bug = "truncated delivery" THEN committed ELSE Max({committed, announced})
        z == Min({received', end})
    IN
    /\ ~isLinked /\ isLinked' = TRUE
    /\ received' \in {received, end} /\ logged' = received'
    /\ position' = [At(received') EXCEPT !.commit = z, !.ack = z]
    /\ committed' = IF Bug = "raised quorum" THEN committed ELSE Max({committed, z})
    /\ delivered' = Min({z, committed'}) /\ shown' = Max({shown, delivered'})
    /\ UNCHANGED <<proposed, durable, announced, others, wire, mark, read>>

-----------------------------------------------------------------------------
(* Reads. In the worst case, a request reaches the leader at once. *)

ReadIndex == CASE Bug = "unannounced index" -> committed
               [] Bug = "index of a link" -> Max({committed, position.durable})
               [] OTHER -> Max({committed, announced})
SyncIndex == IF Bug = "sync without proposals" THEN committed ELSE proposed

\* Any server serves a read when it has applied the index, and so does the leader after `sync`.
\* The follower only waits for the answer to its SYNC, which has no zxid.
Ask ==
    /\ read = NoRead
    /\ read' \in {Read("served", Seen, ReadIndex), Read("served", Seen, SyncIndex),
                  Read("waiting", Seen, SyncIndex)}
    /\ UNCHANGED <<leader, position, wire, follower>>

Answer ==
    /\ read.stage = "waiting" /\ committed >= read.index
    /\ position.commit >= read.index \/ Bug = "answer before commits"
    /\ wire' = Append(wire, <<"synced", 0>>) /\ read' = Read("answered", read.needs, 0)
    /\ UNCHANGED <<leader, position, follower>>

Next ==
    /\ read.stage # "served"
    /\ \/ UNCHANGED isLinked /\ (Advance \/ Log \/ Ask)
       \/ UNCHANGED isLinked /\ isLinked /\ (Replicate \/ Announce \/ Acknowledged \/ Receive \/ Answer)
       \/ Disconnect \/ Rejoin
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* This is the condition of Commit in Epochs.tla.
SeenIsOnAQuorum == HasQuorum(Seen, logged)

DeliveredIsKept == shown <= received /\ delivered = shown

ReadsAreLinearizable == read.stage = "served" => read.index >= read.needs
=============================================================================
