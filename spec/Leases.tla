------------------------------- MODULE Leases -------------------------------
(***************************************************************************)
(* Leases of docs/internals/protocol.md: one client, which sends something *)
(* in every half of its timeout, its server, and a series of leaders.      *)
(*                                                                         *)
(* Epochs.tla shows that a leader can neither commit nor get a quorum's    *)
(* answer once a later epoch is established. It may not know that, and its *)
(* learners may stay with it. A leader's own lease is like a learner's.    *)
(*                                                                         *)
(* All clocks tick together. Times are ages and countdowns, so a finite    *)
(* search covers runs of any length.                                       *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS
    Timeout,     \* the session's, in ticks: a multiple of 6
    MaxRenewals, \* how many may be under way at once
    Bug          \* "none", or a mistake that must violate an invariant

VARIABLES
    silence,  \* the time since the client has sent something
    touched,  \* whether its server has yet to report that
    lease,    \* the age of that server's lease
    leader,   \* that server's leader: "latest", "deposed" or "none"
    renewals, \* the RENEWs on its link, each behind a report, oldest first
    left,     \* the time until the session times out at the latest leader
    promised, \* the time for which that leader keeps it anyway, for a lease
    ended     \* whether a leader has proposed the end, and could commit it

vars == <<silence, touched, lease, leader, renewals, left, promised, ended>>

Half == Timeout \div 2
\* The longest that a connection is kept, which is after a pause.
Duration == (5 * Timeout) \div 6
IsConnected == lease < Duration

\* Greater ages make no difference.
Older(age) == IF age < Duration THEN age + 1 ELSE age

\* The transaction that creates or resumes the session is as good as a renewal.
Init ==
    /\ silence = 0 /\ touched = FALSE /\ lease = 0
    /\ leader = "latest" /\ renewals = <<>>
    /\ left = Timeout /\ promised = 0 /\ ended = FALSE

Tick ==
    /\ silence < Half \/ ~IsConnected
    /\ silence' = IF silence < Half THEN silence + 1 ELSE silence
    /\ lease' = Older(lease)
    /\ renewals' = [i \in DOMAIN renewals |-> [renewals[i] EXCEPT !.age = Older(@)]]
    /\ left' = IF left > -Half THEN left - 1 ELSE left
    /\ promised' = IF promised > 0 THEN promised - 1 ELSE 0
    /\ UNCHANGED <<touched, leader, ended>>

Send ==
    /\ IsConnected
    /\ silence' = 0 /\ touched' = TRUE
    /\ UNCHANGED <<lease, leader, renewals, left, promised, ended>>

Expire ==
    /\ left <= 0 /\ promised = 0
    /\ ended' = TRUE
    /\ UNCHANGED <<silence, touched, lease, leader, renewals, left, promised>>

-----------------------------------------------------------------------------
(* Renewals *)

Renew ==
    /\ IsConnected /\ leader # "none" /\ Len(renewals) < MaxRenewals
    /\ renewals' = Append(renewals, [stage |-> "sent", age |-> 0, touched |-> touched])
    /\ touched' = FALSE
    /\ UNCHANGED <<silence, lease, leader, left, promised, ended>>

IsOldest(i, stage) == renewals[i].stage = stage /\ \A j \in 1..i - 1 : renewals[j].stage # stage

\* What a deposed leader hears doesn't reach the latest one.
\* The promise ends at most half a timeout after the session would. This client is never silent for
\* long enough to release the leader from it.
Arrive(i) ==
    /\ IsOldest(i, "sent")
    /\ renewals' = [renewals EXCEPT ![i].stage = "arrived", ![i].touched = FALSE]
    /\ left' = IF renewals[i].touched /\ leader = "latest" THEN Timeout ELSE left
    /\ promised' = IF leader # "latest" \/ Bug = "no promise" THEN promised
                   ELSE IF left' >= Half THEN Timeout ELSE left' + Half
    /\ UNCHANGED <<silence, touched, lease, leader, ended>>

\* A quorum answers a round of pings that began after the RENEW had arrived. If the learner and its
\* leader are a quorum, the RENEW itself is that answer.
Confirm(i) ==
    /\ IsOldest(i, "arrived")
    /\ leader = "latest" \/ Bug = "unconfirmed lease"
    /\ renewals' = [renewals EXCEPT ![i].stage = "granted"]
    /\ UNCHANGED <<silence, touched, lease, leader, left, promised, ended>>

\* RENEWED. A connection stays closed once its lease has lapsed.
Renewed ==
    /\ renewals # <<>> /\ Head(renewals).stage = "granted"
    /\ IsConnected \/ Bug = "revived lease"
    /\ lease' = Head(renewals).age
    /\ renewals' = Tail(renewals)
    /\ UNCHANGED <<silence, touched, leader, left, promised, ended>>

-----------------------------------------------------------------------------
(* Elections *)

\* The new leader can't know when the client was last heard.
Elect ==
    /\ leader' = IF leader = "none" THEN "none" ELSE "deposed"
    /\ left' \in IF Bug = "no new timeout" THEN 0..Timeout ELSE {Timeout}
    /\ promised' = 0
    /\ UNCHANGED <<silence, touched, lease, renewals, ended>>

Leave ==
    /\ leader' = "none" /\ renewals' = <<>>
    /\ UNCHANGED <<silence, touched, lease, left, promised, ended>>

\* A report may have been lost with the earlier link, so the client counts as active.
Join ==
    /\ leader = "none" /\ leader' \in {"latest", "deposed"}
    /\ touched' = (touched \/ Bug # "lost report")
    /\ UNCHANGED <<silence, lease, renewals, left, promised, ended>>

Next ==
    \/ Tick \/ Send \/ Expire \/ Renew \/ Renewed \/ Elect \/ Leave \/ Join
    \/ \E i \in DOMAIN renewals : Arrive(i) \/ Confirm(i)
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* The end is committed after it's proposed, so nobody sees it while the client is connected.
ConnectionEndsFirst == ended => ~IsConnected
=============================================================================
