------------------------------- MODULE Leases -------------------------------
(***************************************************************************)
(* Leases of docs/internals/protocol.md: one client, which sends something *)
(* in every half of its timeout, its server, and a series of leaders.      *)
(*                                                                         *)
(* Epochs.tla shows that a leader can neither commit nor get a quorum's    *)
(* answer once a later epoch is established. It may not know that, and its *)
(* learners may stay with it. A leader's own lease is like a learner's.    *)
(*                                                                         *)
(* The data connection may be any distance behind, also on a new link. So  *)
(* the handshake takes any time, and the server never applies the end of   *)
(* the session. Only the heartbeat connection keeps its order here.        *)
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
    session,  \* its stage, whether the guarantee covers it, and whether that leader knows its server
    conn,     \* the client's connection: "handshake", "open" or "closed"; "outdated" is a violation
    notice    \* how many RENEWEDs are ahead of the first SESSIONENDED on the link, or None

vars == <<silence, touched, lease, leader, renewals, left, promised, session, conn, notice>>

None == -1
Half == Timeout \div 2
\* The longest that a connection is kept, which is after a pause.
Duration == (5 * Timeout) \div 6
IsConnected == conn = "open" /\ lease < Duration
\* A handshake also ends with the lease. Otherwise a later renewal could overtake its answer.
IsWaiting == conn = "handshake" /\ (lease < Duration \/ Bug = "handshake without lease")
IsKept == IsConnected \/ IsWaiting

\* Greater ages make no difference.
Older(age) == IF age < Duration THEN age + 1 ELSE age

\* The server has just asked the leader to create or resume the session.
Init ==
    /\ silence = 0 /\ touched = FALSE /\ lease = 0
    /\ leader = "latest" /\ renewals = <<>>
    /\ left = Timeout /\ promised = 0
    /\ session = [stage |-> "requested", covered |-> TRUE, located |-> TRUE]
    /\ conn = "handshake" /\ notice = None

\* Time only matters for the guarantee.
Tick ==
    /\ session.covered
    /\ silence < Half \/ ~IsConnected
    /\ silence' = IF conn = "open" /\ silence < Half THEN silence + 1 ELSE silence
    /\ lease' = Older(lease)
    /\ renewals' = [i \in DOMAIN renewals |-> [renewals[i] EXCEPT !.age = Older(@)]]
    /\ left' = IF left > -Half THEN left - 1 ELSE left
    /\ promised' = IF promised > 0 THEN promised - 1 ELSE 0
    /\ UNCHANGED <<touched, leader, session, conn, notice>>

Send ==
    /\ IsConnected
    /\ silence' = 0 /\ touched' = TRUE
    /\ UNCHANGED <<lease, leader, renewals, left, promised, session, conn, notice>>

-----------------------------------------------------------------------------
(* The beginning and the end of the session *)

Begin ==
    /\ session.stage = "requested" /\ leader = "latest"
    /\ session' = [session EXCEPT !.stage = "live"] /\ left' = Timeout
    /\ UNCHANGED <<silence, touched, lease, leader, renewals, promised, conn, notice>>

\* The client's silence begins with the answer, so that counts as activity too.
Answer ==
    /\ IsWaiting /\ session.stage # "requested" /\ lease < Duration
    /\ conn' = "open" /\ touched' = (Bug # "unreported answer")
    /\ UNCHANGED <<silence, lease, leader, renewals, left, promised, session, notice>>

\* A leader proposes the end, and could commit it.
Expire ==
    /\ session.stage = "live" /\ left <= 0 /\ promised = 0
    /\ session' = [session EXCEPT !.stage = "ending"]
    /\ UNCHANGED <<silence, touched, lease, leader, renewals, left, promised, conn, notice>>

\* It does so at any time, because the client was silent or an operator asks. All times are reset,
\* which keeps the search small and the connection open.
End ==
    /\ session.stage = "live"
    /\ session' = [session EXCEPT !.stage = "ending", !.covered = FALSE]
    /\ silence' = 0 /\ lease' = 0 /\ left' = 0 /\ promised' = 0
    /\ renewals' = [i \in DOMAIN renewals |-> [renewals[i] EXCEPT !.age = 0]]
    /\ UNCHANGED <<touched, leader, conn, notice>>

NotifyIf(condition) ==
    notice' = IF condition /\ leader = "latest" /\ notice = None
              THEN Len(SelectSeq(renewals, LAMBDA r : r.stage = "granted")) ELSE notice

\* A leader that doesn't know the session's server tells every learner.
Apply ==
    /\ session.stage = "ending" /\ session' = [session EXCEPT !.stage = "ended"]
    /\ NotifyIf(Bug # "no notice" /\ (session.located \/ Bug # "notice needs an owner"))
    /\ UNCHANGED <<silence, touched, lease, leader, renewals, left, promised, conn>>

Notified ==
    /\ notice = 0 /\ notice' = None
    /\ conn' = IF conn = "handshake" /\ Bug = "handshake ignores notice" THEN conn ELSE "closed"
    /\ UNCHANGED <<silence, touched, lease, leader, renewals, left, promised, session>>

-----------------------------------------------------------------------------
(* Renewals *)

Renew ==
    /\ IsKept /\ leader # "none" /\ Len(renewals) < MaxRenewals
    /\ renewals' = Append(renewals, [stage |-> "sent", age |-> 0, late |-> session.stage = "ended",
                                     touched |-> touched \/ (IsWaiting /\ Bug # "unreported handshake")])
    /\ touched' = FALSE
    /\ UNCHANGED <<silence, lease, leader, left, promised, session, conn, notice>>

IsOldest(i, stage) == renewals[i].stage = stage /\ \A j \in 1..i - 1 : renewals[j].stage # stage

\* What a deposed leader hears doesn't reach the latest one.
\* The promise ends at most half a timeout after the session would. This client is never silent for
\* long enough to release the leader from it.
\* A report can overtake the request that creates its session, which then is unknown but hasn't ended.
Arrive(i) ==
    /\ IsOldest(i, "sent")
    /\ renewals' = [renewals EXCEPT ![i].stage = "arrived", ![i].touched = FALSE]
    /\ left' = IF renewals[i].touched /\ leader = "latest" THEN Timeout ELSE left
    /\ promised' = IF leader # "latest" \/ Bug = "no promise" THEN promised
                   ELSE IF left' >= Half THEN Timeout ELSE left' + Half
    /\ NotifyIf(/\ renewals[i].touched
                /\ \/ session.stage = "ended" /\ Bug # "single notice"
                   \/ session.stage = "requested" /\ Bug = "unknown means ended")
    /\ UNCHANGED <<silence, touched, lease, leader, session, conn>>

\* A quorum answers a round of pings that began after the RENEW had arrived. If the learner and its
\* leader are a quorum, the RENEW itself is that answer.
Confirm(i) ==
    /\ IsOldest(i, "arrived")
    /\ leader = "latest" \/ Bug = "unconfirmed lease"
    /\ renewals' = [renewals EXCEPT ![i].stage = "granted"]
    /\ UNCHANGED <<silence, touched, lease, leader, left, promised, session, conn, notice>>

\* RENEWED. A connection stays closed once its lease has lapsed.
Renewed ==
    /\ renewals # <<>> /\ Head(renewals).stage = "granted"
    /\ IsKept \/ Bug = "revived lease"
    /\ notice # 0 \/ Bug = "overtaken notice"
    /\ notice' = IF notice > 0 THEN notice - 1 ELSE notice
    /\ conn' = IF Head(renewals).late THEN "outdated" ELSE conn
    /\ lease' = Head(renewals).age
    /\ renewals' = Tail(renewals)
    /\ UNCHANGED <<silence, touched, leader, left, promised, session>>

-----------------------------------------------------------------------------
(* Elections *)

\* The new leader can't know when the client was last heard, or where it is.
Elect ==
    /\ leader' = IF leader = "none" THEN "none" ELSE "deposed"
    /\ left' \in IF Bug = "no new timeout" THEN 0..Timeout ELSE {Timeout}
    /\ promised' = 0
    /\ session' = [session EXCEPT !.located = FALSE]
    /\ UNCHANGED <<silence, touched, lease, renewals, conn, notice>>

\* Either connection breaks. A handshake ends with its link.
Leave ==
    /\ leader' = "none" /\ renewals' = <<>> /\ notice' = None
    /\ conn' = IF conn = "handshake" THEN "closed" ELSE conn
    /\ UNCHANGED <<silence, touched, lease, left, promised, session>>

\* A report may have been lost with the earlier link, so the client counts as active.
Join ==
    /\ leader = "none" /\ leader' \in {"latest", "deposed"}
    /\ touched' = (touched \/ Bug # "lost report")
    /\ UNCHANGED <<silence, lease, renewals, left, promised, session, conn, notice>>

Next ==
    /\ IsKept \/ (conn = "open" /\ Bug = "revived lease")
    /\ \/ Tick \/ Send \/ Renew \/ Renewed \/ Elect \/ Leave \/ Join
       \/ Begin \/ Answer \/ Expire \/ End \/ Apply \/ Notified
       \/ \E i \in DOMAIN renewals : Arrive(i) \/ Confirm(i)
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants *)

\* The end is committed after it's proposed, so nobody sees it while the client is connected.
ConnectionEndsFirst == session.covered /\ session.stage \in {"ending", "ended"} => ~IsConnected

\* No connection is kept under a lease that was requested after the leader had applied the end.
NoLeaseAfterTheEnd == conn # "outdated"

NoFalseNotice == notice # None => session.stage = "ended"
=============================================================================
