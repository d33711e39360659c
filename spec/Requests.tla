------------------------------ MODULE Requests ------------------------------
(***************************************************************************)
(* Requests during an election, of docs/internals/protocol.md: one client, *)
(* and a learner that keeps its connection. The client may resume its      *)
(* session here or at another server, and then ignores its old connection. *)
(*                                                                         *)
(* Epochs.tla shows that a new epoch begins with a prefix of the history   *)
(* that has everything committed, and that the rest never comes back. So   *)
(* one history is enough.                                                  *)
(*                                                                         *)
(* All requests have the same xid, which is the worst case. Their numbers  *)
(* and connections are only in the history for the invariants.             *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS
    MaxRequests, MaxMoves,
    MaxBreaks, \* how often the learner may lose its link
    Bug        \* "none", or a mistake that must violate an invariant

VARIABLES
    client,    \* its latest connection, where that is, and how many requests it has sent
    history,   \* the latest leader's transactions,
    committed, \* how many of them are committed,
    owner,     \* and from where it accepts requests: "here", "there" or "anywhere"
    link,      \* what that leader can still receive from the learner
    barrier,   \* how many transactions precede its answer to SYNC
    role,      \* the learner's: "following", "waiting" for that answer, or "looking"
    sameEpoch, \* whether it last followed the latest leader
    applied,   \* how many transactions it has applied
    attached,  \* the session's connection at the learner, if any
    queue,     \* its unanswered requests, oldest first
    misled,    \* whether the client got the reply to another request
    breaks     \* the number of lost links so far

leader == <<history, committed, owner>>
learner == <<role, sameEpoch, applied, attached, queue, misled>>
vars == <<client, leader, link, barrier, learner, breaks>>

None == -1
Message(kind, conn, number) == [kind |-> kind, conn |-> conn, number |-> number]
Write(request) == Message("write", request.conn, request.number)

Init ==
    /\ client = [conn |-> 0, at |-> "here", sent |-> 0]
    /\ history = <<>> /\ committed = 0 /\ owner = "here"
    /\ link = <<>> /\ barrier = None
    /\ role = "following" /\ sameEpoch = TRUE /\ applied = 0
    /\ attached = 0 /\ queue = <<>>
    /\ misled = FALSE /\ breaks = 0

-----------------------------------------------------------------------------
(* The leader *)

\* A refusal is a transaction, too.
Decide(write, from) ==
    LET isOwner == owner \in {from, "anywhere"}
    IN history' = Append(history, IF isOwner THEN write ELSE [write EXCEPT !.kind = "refusal"])

IsSilent(to) == to = "there" /\ Bug = "silent move"
Resume(move, to) ==
    /\ owner' = to
    /\ history' = IF IsSilent(to) THEN history ELSE Append(history, move)

Receive ==
    /\ link # <<>> /\ link' = Tail(link)
    /\ LET m == Head(link) IN
       CASE m.kind = "write" -> Decide(m, "here") /\ UNCHANGED <<owner, barrier>>
         [] m.kind = "move" -> Resume(m, "here") /\ UNCHANGED barrier
         [] m.kind = "sync" -> barrier' = Len(history) /\ UNCHANGED <<history, owner>>
    /\ UNCHANGED <<client, committed, learner, breaks>>

Commit ==
    /\ committed < Len(history) /\ committed' = committed + 1
    /\ UNCHANGED <<client, history, owner, link, barrier, learner, breaks>>

\* A new leader doesn't know where the session is. To the learner, a deposed leader is like a link
\* that it has lost already.
Elect ==
    /\ role = "looking"
    /\ committed' \in committed..Len(history)
    /\ history' = SubSeq(history, 1, committed')
    /\ owner' = "anywhere" /\ link' = <<>> /\ sameEpoch' = FALSE
    /\ UNCHANGED <<client, barrier, role, applied, attached, queue, misled, breaks>>

-----------------------------------------------------------------------------
(* The client *)

\* The learner refuses a handshake while it holds requests. Otherwise it closes the old connection.
Move(to) ==
    LET move == Message("move", client.conn + 1, 0) IN
    /\ client.conn < MaxMoves
    /\ client' = [client EXCEPT !.conn = move.conn, !.at = to]
    /\ IF to = "there" THEN Resume(move, to) /\ UNCHANGED <<link, attached>>
       ELSE /\ role = "following"
            /\ link' = Append(link, move) /\ attached' = None
            /\ UNCHANGED <<history, owner>>
    /\ UNCHANGED <<committed, barrier, role, sameEpoch, applied, queue, misled, breaks>>

SendHere(number) ==
    LET request == [conn |-> client.conn, number |-> number, forwarded |-> role = "following"] IN
    /\ attached = client.conn
    /\ queue' = Append(queue, request)
    /\ link' = IF request.forwarded THEN Append(link, Write(request)) ELSE link
    /\ UNCHANGED history

\* The other server works like this one, so one request per connection is enough there.
SendThere(number) ==
    /\ \A i \in DOMAIN history : history[i].conn = client.conn => history[i].kind = "move"
    /\ IsSilent("there") \/ \E i \in 1..committed : history[i] = Message("move", client.conn, 0)
    /\ Decide(Message("write", client.conn, number), "there")
    /\ UNCHANGED <<queue, link>>

Send ==
    /\ client.sent < MaxRequests /\ client' = [client EXCEPT !.sent = @ + 1]
    /\ IF client.at = "here" THEN SendHere(client.sent + 1) ELSE SendThere(client.sent + 1)
    /\ UNCHANGED <<committed, owner, barrier, role, sameEpoch, applied, attached, misled, breaks>>

-----------------------------------------------------------------------------
(* The learner *)

\* A transaction can only answer the oldest request.
Answers(txn) == txn.kind # "move" /\ queue # <<>> /\ Head(queue).forwarded

Apply ==
    LET txn == history[applied + 1] IN
    /\ applied < committed /\ applied' = applied + 1
    /\ attached' = IF txn.kind # "move" THEN attached
                   ELSE IF txn.conn = client.conn /\ client.at = "here" THEN txn.conn ELSE None
    /\ IF Answers(txn)
       THEN /\ queue' = Tail(queue)
            /\ misled' = (misled \/ (Head(queue).conn = client.conn /\ Head(queue).number # txn.number))
       ELSE UNCHANGED <<queue, misled>>
    /\ UNCHANGED <<client, leader, link, barrier, role, sameEpoch, breaks>>

\* The leader may still receive what is on the link.
Break ==
    /\ role # "looking" /\ breaks < MaxBreaks
    /\ role' = "looking" /\ barrier' = None /\ breaks' = breaks + 1
    /\ link' = SelectSeq(link, LAMBDA m : m.kind # "sync")
    /\ UNCHANGED <<client, leader, sameEpoch, applied, attached, queue, misled>>

\* Requests of a connection that the session has left are given up.
Resubmit(before) ==
    LET kept == SelectSeq(queue, LAMBDA request : request.conn = attached) IN
    /\ queue' = [i \in DOMAIN kept |-> [kept[i] EXCEPT !.forwarded = TRUE]]
    /\ link' = before \o [i \in DOMAIN kept |-> Write(kept[i])]
    /\ role' = "following"

\* UPTODATE. The new link has replaced the old one. In the same epoch, the learner may be behind.
Join ==
    /\ role = "looking" /\ sameEpoch' = TRUE
    /\ applied = committed \/ sameEpoch \/ Bug = "early resubmission"
    /\ IF sameEpoch /\ (\E i \in DOMAIN queue : queue[i].forwarded) /\ Bug # "no barrier"
       THEN role' = "waiting" /\ link' = <<Message("sync", None, 0)>> /\ UNCHANGED queue
       ELSE Resubmit(<<>>)
    /\ UNCHANGED <<client, leader, barrier, applied, attached, misled, breaks>>

Synced ==
    /\ barrier # None /\ barrier' = None
    /\ applied >= barrier \/ (committed >= barrier /\ Bug = "barrier before commits")
    /\ Resubmit(link)
    /\ UNCHANGED <<client, leader, sameEpoch, applied, attached, misled, breaks>>

Next ==
    \/ Receive \/ Commit \/ Elect \/ Send \/ Apply \/ Break \/ Join \/ Synced
    \/ \E to \in {"here", "there"} : Move(to)
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

Effects == SelectSeq(SubSeq(history, 1, committed), LAMBDA txn : txn.kind = "write")

AtMostOnce == \A i, j \in DOMAIN Effects : i < j => Effects[i].number # Effects[j].number

\* Between two requests of one connection, none is left out.
InOrder ==
    \A i \in 2..Len(Effects) : LET a == Effects[i - 1]  b == Effects[i] IN
        IF a.conn = b.conn THEN b.number = a.number + 1 ELSE b.number > a.number

RepliesMatch == ~misled
=============================================================================
