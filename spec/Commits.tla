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
    wire,                         \* the messages on their way to the follower
    received, logged, delivered,  \* the follower's history
    mark,                         \* the last DURABLE that it has received
    read                          \* its stage, what it must see, and what it waits for

leader == <<proposed, durable, committed, announced, others>>
follower == <<received, logged, delivered, mark>>
vars == <<leader, position, wire, follower, read>>

At(z) == [proposal |-> z, commit |-> 0, durable |-> 0, ack |-> 0]
Read(stage, needs, index) == [stage |-> stage, needs |-> needs, index |-> index]
NoRead == Read("none", 0, 0)

\* The last record that any client can have seen.
Seen == Max({committed, delivered})

HasQuorum(z, atFollower) ==
    LET count(has, n) == IF has >= z THEN n ELSE 0
    IN 2 * (count(durable, 1) + count(atFollower, 1) + count(others, Voters \div 2)) > Voters

Init ==
    /\ proposed = 0 /\ durable = 0 /\ committed = 0 /\ announced = 0 /\ others = 0
    /\ position = At(0) /\ wire = <<>>
    /\ received = 0 /\ logged = 0 /\ delivered = 0 /\ mark = 0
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

\* A record may wait for any time, and its COMMIT waits with it.
Replicate ==
    /\ \/ Send("proposal", Min({position.proposal + 1, proposed}))
       \/ Send("commit", Min({position.proposal, committed}))
    /\ UNCHANGED <<leader, follower, read>>

Announce ==
    /\ Voters = 3 \/ Bug = "two of five"
    /\ announced' = IF Bug = "early announcement" THEN proposed ELSE durable
    /\ Send("durable", announced')
    /\ UNCHANGED <<proposed, durable, committed, others, follower, read>>

Acknowledged ==
    /\ position' = [position EXCEPT !.ack = logged]
    /\ UNCHANGED <<leader, wire, follower, read>>

-----------------------------------------------------------------------------
(* The follower *)

Receive ==
    /\ wire # <<>> /\ wire' = Tail(wire)
    /\ LET kind == Head(wire)[1]  z == Head(wire)[2] IN
       /\ received' = IF kind = "proposal" THEN z ELSE received
       /\ delivered' = IF kind = "commit" THEN Max({delivered, z}) ELSE delivered
       /\ mark' = IF kind = "durable" THEN z ELSE mark
       /\ read' = IF kind = "synced" THEN Read("served", read.needs, delivered) ELSE read
    /\ UNCHANGED <<leader, position, logged>>

Log ==
    /\ logged' \in logged + 1..received
    /\ UNCHANGED <<leader, position, wire, received, delivered, mark, read>>

Deliver ==
    /\ delivered' = CASE Bug = "own disk only" -> logged
                      [] Bug = "other disk only" -> Min({received, mark})
                      [] OTHER -> Min({logged, mark})
    /\ delivered' > delivered
    /\ UNCHANGED <<leader, position, wire, received, logged, mark, read>>

\* The link breaks, and the follower resumes where it is.
Reconnect ==
    /\ received' = IF Bug = "truncated delivery" THEN Min({received, committed}) ELSE received
    /\ logged' = Min({logged, received'})
    /\ position' = At(received') /\ wire' = <<>> /\ mark' = 0 /\ read' = NoRead
    /\ UNCHANGED <<leader, delivered>>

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
    /\ \/ Advance \/ Replicate \/ Announce \/ Acknowledged
       \/ Receive \/ Log \/ Deliver \/ Reconnect \/ Ask \/ Answer
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* This is the condition of Commit in Epochs.tla.
SeenIsOnAQuorum == HasQuorum(Seen, logged)

DeliveredIsKept == delivered <= received

ReadsAreLinearizable == read.stage = "served" => read.index >= read.needs
=============================================================================
