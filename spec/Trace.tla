------------------------------- MODULE Trace -------------------------------
(***************************************************************************)
(* Checks that recorded runs are behaviours of Epochs.tla. Each step of a  *)
(* trace must be one of its actions; otherwise TLC stops with an error.    *)
(*                                                                         *)
(* `e2e spec` generates the module Recorded, which defines Traces.     *)
(* A step is <<server, kind, numbers...>>; see roo_zab::trace.             *)
(***************************************************************************)
EXTENDS Epochs, Sequences, Recorded

VARIABLES trace, at

Steps == Traces[trace].steps
Step == Steps[at]
S == Step[1]
Kind == Step[2]
Arg(i) == Step[i + 2]

\* Two arguments. The zxid (e, 0) stands for the initial history of e.
ZxidArg(i) == IF Arg(i + 1) = 0 /\ Arg(i) > 0 THEN initial[Arg(i)] ELSE Zxid(Arg(i), Arg(i + 1))
PositionArg(i) == <<Arg(i), ZxidArg(i + 1)>>

Writes(e, z) == Log(S, e, z) \/ Fetch(S, z)
\* A server acts on the knowledge that z is committed in epoch e.
Commits(e, z) == IF z > committed[e] THEN Commit(e, Max({z, initial[e]})) ELSE UNCHANGED vars
\* Until e is established, a learner may only deliver what an earlier epoch has committed.
Delivers(e, z) ==
    /\ Contains(proposed[e], z)
    /\ IF HasQuorum(acked[e], initial[e]) THEN Commits(e, z) ELSE IsCommitted(z) /\ UNCHANGED vars
Exists(z) == z = 0 \/ (z > 0 /\ z <= proposed[Epoch(z)])

\* A server only learns later which epoch it has connected to.
Connects ==
    LET next == {i \in at + 1..Len(Steps) : Steps[i][1] = S /\ Steps[i][2] \in {"confirm", "connect", "start", "recover", "nominate"}}
    IN IF next # {} /\ Steps[Min(next)][2] = "confirm"
       THEN Connect(S, Steps[Min(next)][3], Arg(1) = 1)
       ELSE UNCHANGED vars

\* The writes that a process may have completed before it ended, without reporting them.
UnreportedWrite ==
    IF Arg(1) > accepted[S] THEN Promise(S, S, Arg(1))
    ELSE IF ZxidArg(3) # last[S] THEN Writes(Arg(1), ZxidArg(3))
    ELSE (Arg(2) > current[S] \/ recovering[S]) /\ Adopt(S, Arg(2))

\* A start takes the epoch of the last record, whose initial history the server has, if that is later.
\* A server that has lost data without noticing may do nothing until a witness tells it.
Starts ==
    IF ~recovering[S] /\ Arg(1) = accepted[S] /\ PositionArg(2) \in {Position(S), Later(Position(S), PositionOf(last[S]))}
    THEN /\ promises' = [promises EXCEPT ![S] = {}]
         /\ current' = [current EXCEPT ![S] = Arg(2)]
         /\ UNCHANGED <<accepted, last, recovering, had, link, witnessed, epochs, acked, faults>>
    ELSE /\ Exists(ZxidArg(3))
         /\ Lose(S, Arg(1), PositionArg(2), NoLink)
         /\ witnessed' = [witnessed EXCEPT ![S] = last[S]]
         /\ UNCHANGED <<recovering, had>>

Action ==
    LET e == accepted[S] IN
    CASE Kind = "start" -> Starts
      [] Kind = "recover" -> Exists(ZxidArg(3)) /\ Recover(S, Arg(1), PositionArg(2), PositionArg(5))
      [] Kind = "nominate" -> Nominate(S, Arg(1))
      [] Kind = "promise" -> Promise(S, Arg(1), Arg(2))
      [] Kind = "lead" -> e = Arg(1) /\ Lead(S)
      [] Kind = "connect" -> Connects
      [] Kind = "confirm" -> Confirm({S}, Arg(1))
      [] Kind = "admit" -> Admit(S)
      [] Kind = "log" -> Writes(e, ZxidArg(1))
      [] Kind = "oldsnapshot" -> InstallOldSnapshot(S, e, ZxidArg(1))
      [] Kind = "adopt" -> Adopt(S, Arg(1))
      [] Kind = "propose" -> e = Arg(1) /\ Propose(e, ZxidArg(1))
      [] Kind = "ack" -> acked[e][S] >= ZxidArg(1) /\ Confirm({S}, e)
      [] Kind = "deliver" -> Delivers(e, ZxidArg(1))
      [] Kind = "serve" -> current[S] = Arg(1) /\ ~recovering[S] /\ Commits(Arg(1), initial[Arg(1)])

TraceInit == InitAt(0) /\ trace \in DOMAIN Traces /\ at = 1
TraceNext ==
    /\ UNCHANGED trace
    /\ IF at > Len(Steps) THEN UNCHANGED <<vars, at>>
       ELSE IF Kind = "start" /\ ENABLED UnreportedWrite THEN UnreportedWrite /\ UNCHANGED at
       ELSE IF ENABLED Action THEN Action /\ at' = at + 1
       ELSE Assert(FALSE, <<"rejected", Traces[trace].name, at, Step>>)
TraceSpec == TraceInit /\ [][TraceNext]_<<vars, trace, at>>

\* Long traces make the invariants expensive. A violation of the first two never goes away.
AtEnd == at > Len(Steps)
TraceOneLeaderPerEpoch == AtEnd => OneLeaderPerEpoch
TraceLeaderCompleteness == AtEnd => LeaderCompleteness
TraceDurability == (IF AtEnd THEN TRUE ELSE Kind = "lead") => Durability
=============================================================================
