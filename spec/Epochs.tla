------------------------------- MODULE Epochs -------------------------------
(***************************************************************************)
(* Epochs and broadcast of docs/internals/protocol.md, on disks that lose  *)
(* data. Any server may become a candidate at any time.                    *)
(*                                                                         *)
(* What a leader has sent stays available, and so does an acknowledgement. *)
(* That covers every delay and loss of messages. A crash needs no action:  *)
(* a server may abandon its role at any step, and its variables are those  *)
(* on its disk. A leader logs its own records like any follower.           *)
(*                                                                         *)
(* A history is represented by its last zxid. Storage.tla shows that this  *)
(* determines all its records.                                             *)
(***************************************************************************)
EXTENDS Integers, FiniteSets, TLC, Zxids

CONSTANTS
    Servers,
    Candidates, \* the servers that may lead
    Fragile,    \* the servers whose disks may fail
    Faults,     \* a subset of {"log", "disk", "rollback", "snapshot"}
    MaxEpoch, MaxRecords, MaxFaults,
    Bug         \* "none", or a mistake that must violate an invariant

VARIABLES
    accepted, current, last, recovering, had, \* on each server's disk
    promises,  \* the ACKEPOCHs that a candidate has counted, with its own
    link,      \* a recovering server's connection to a leader
    witnessed, \* what the others will tell a server that was rolled back
    leaders,   \* for each epoch: how many leaders have finished its discovery,
    initial,   \* its initial history,
    proposed,  \* its leader's history,
    committed, \* how much of it any server has committed,
    acked,     \* and what each server has acknowledged in it
    faults     \* the number of faults so far

disk == <<accepted, current, last, recovering, had>>
epochs == <<leaders, initial, proposed, committed>>
vars == <<disk, promises, link, witnessed, epochs, acked, faults>>

Epochs == 1..MaxEpoch
None == -1
NoLink == [epoch |-> 0, waited |-> FALSE, answers |-> {}, admitted |-> FALSE, target |-> 0]
Admitted(e, z) == [NoLink EXCEPT !.epoch = e, !.admitted = TRUE, !.target = z]

IsQuorum(set) == 2 * Cardinality(set) > Cardinality(Servers)
Position(s) == <<current[s], last[s]>>
PositionOf(z) == <<Epoch(z), z>>
AtMost(p, q) == p[1] < q[1] \/ (p[1] = q[1] /\ p[2] <= q[2])
Later(p, q) == IF AtMost(p, q) THEN q ELSE p

\* The last record of history h at or before z.
RECURSIVE Floor(_, _)
Floor(h, z) == IF h <= z THEN h
               ELSE IF Epoch(h) = Epoch(z) THEN z
               ELSE Floor(initial[Epoch(h)], z)
Contains(h, z) == Floor(h, z) = z
Prefixes(h) == {z \in {0} \cup Zxids(Epochs, MaxRecords) : Contains(h, z)}

HasQuorum(acks, z) == IsQuorum({s \in Servers : acks[s] >= z})
IsCommitted(z) == \E e \in Epochs : committed[e] # None /\ Contains(committed[e], z)

\* An ACKEPOCH or a PONG.
Answer(s) == [server |-> s, intact |-> ~recovering[s] \/ Bug = "recovering server votes"]
Senders(answers) == {a.server : a \in answers}
HasIntactQuorum(answers) == IsQuorum(Senders({a \in answers : a.intact}))

\* The link of s, after these voters have shown that they are at epoch e.
Answered(s, voters, e) ==
    IF link[s].epoch = e /\ ~link[s].admitted
    THEN [link[s] EXCEPT !.answers = @ \cup {Answer(v) : v \in voters \ {s}}] ELSE link[s]

\* A server takes part only after it has received notifications.
IsNotified(s) == witnessed[s] = None

\* All servers have adopted this epoch, with an empty history.
InitAt(epoch) ==
    /\ accepted = [s \in Servers |-> epoch]
    /\ current = [s \in Servers |-> epoch]
    /\ last = [s \in Servers |-> 0]
    /\ recovering = [s \in Servers |-> FALSE]
    /\ had = [s \in Servers |-> <<0, 0>>]
    /\ promises = [s \in Servers |-> {}]
    /\ link = [s \in Servers |-> NoLink]
    /\ witnessed = [s \in Servers |-> None]
    /\ leaders = [e \in Epochs |-> IF e = epoch THEN 1 ELSE 0]
    /\ initial = [e \in Epochs |-> IF e = epoch THEN 0 ELSE None]
    /\ proposed = initial
    /\ committed = initial
    /\ acked = [e \in Epochs |-> [s \in Servers |-> initial[e]]]
    /\ faults = 0

-----------------------------------------------------------------------------
(* Discovery *)

\* Whether the ACKEPOCH of s lets l lead.
Supports(s, l) ==
    /\ AtMost(Position(s), Position(l)) \/ Bug = "stale leader"
    /\ AtMost(had[s], Position(l)) \/ Bug = "ignored had"

\* The ACKEPOCH of s for l. If s is ahead, l may still fetch its records, provided that both are intact.
AckEpoch(s, l) ==
    LET answer(ahead) == {[server |-> s, intact |-> Answer(s).intact, ahead |-> ahead]} IN
    IF Supports(s, l) THEN answer(<<0, 0>>)
    ELSE IF recovering[s] \/ recovering[l] THEN {} ELSE answer(Position(s))

\* A candidate with the same history as a voter has that voter's position.
Supporters(l) ==
    {a \in promises[l] :
        \/ AtMost(a.ahead, Position(l))
        \/ \E b \in promises[l] : b.ahead[2] = last[l] /\ AtMost(a.ahead, b.ahead)}

Accept(s, e) ==
    /\ IsNotified(s)
    /\ accepted' = [accepted EXCEPT ![s] = e]
    /\ link' = [link EXCEPT ![s] = IF @.epoch = e THEN @ ELSE NoLink]
    /\ UNCHANGED <<current, last, recovering, had, witnessed, epochs, acked, faults>>

\* A candidate accepts its own epoch first.
Nominate(l, e) ==
    /\ e > accepted[l]
    /\ Accept(l, e)
    /\ promises' = [promises EXCEPT ![l] = AckEpoch(l, l)]

\* LEADERINFO raises acceptedEpoch, so the ACKEPOCH counts if l still waits for it.
Promise(s, l, e) ==
    /\ e > accepted[s] \/ (e = accepted[s] /\ Bug = "repeated promise")
    /\ Accept(s, e)
    /\ LET counts == promises[l] # {} /\ accepted[l] = e
       IN promises' = [promises EXCEPT ![s] = {}, ![l] = IF counts THEN @ \cup AckEpoch(s, l) ELSE @]

\* A candidate appends records of a voter that is ahead.
Fetch(l, z) ==
    /\ \E a \in promises[l] : Contains(a.ahead[2], z)
    /\ z > last[l] /\ Contains(z, last[l])
    /\ last' = [last EXCEPT ![l] = z]
    /\ UNCHANGED <<accepted, current, recovering, had, promises, link, witnessed, epochs, acked, faults>>

Lead(l) ==
    LET e == accepted[l] IN
    /\ \/ Senders(Supporters(l)) = Servers
       \/ HasIntactQuorum(Supporters(l)) /\ (~recovering[l] \/ Bug = "recovering candidate")
    /\ leaders' = [leaders EXCEPT ![e] = @ + 1]
    /\ initial' = [initial EXCEPT ![e] = last[l]]
    /\ proposed' = [proposed EXCEPT ![e] = last[l]]
    /\ promises' = [promises EXCEPT ![l] = {}]
    /\ LET admitted == IF Bug = "stale discovery" /\ Senders(promises[l]) = Servers
                       THEN {s \in Servers : accepted[s] = e} ELSE {l}
       IN link' = [s \in Servers |-> IF s \in admitted /\ recovering[s] THEN Admitted(e, 0) ELSE Answered(s, {l}, e)]
    /\ UNCHANGED <<disk, witnessed, committed, acked, faults>>

-----------------------------------------------------------------------------
(* Forgotten promises: how a leader admits a recovering voter *)

Rivals(s) == {l \in Servers : s \in Senders(promises[l]) /\ accepted[l] > accepted[s]}

\* FOLLOWERINFO. If s has waited for twice initLimit, its rivals have given up.
\* The synchronisation will cover everything that the leader has proposed by now.
Connect(s, e, waited) ==
    /\ recovering[s] /\ e >= accepted[s]
    /\ LET target == CASE Bug = "forgotten acknowledgement" -> committed[e]
                       [] Bug = "resumed recovery" /\ Epoch(last[s]) = e -> last[s]
                       [] OTHER -> proposed[e]
       IN link' = [link EXCEPT ![s] = [NoLink EXCEPT !.epoch = e, !.waited = waited, !.target = target]]
    /\ promises' = [l \in Servers |->
           IF l = s \/ (waited /\ l \in Rivals(s) /\ Bug # "no wait") THEN {} ELSE promises[l]]
    /\ UNCHANGED <<disk, witnessed, epochs, acked, faults>>

\* These voters answer a LEADERINFO or a PING that was sent after the others had connected,
\* or send a PING as the leader. So they aren't candidates.
Confirm(voters, e) ==
    /\ \A v \in voters : IsNotified(v) /\ accepted[v] = e
    /\ link' = [s \in Servers |-> Answered(s, voters, e)]
    /\ promises' = [l \in Servers |-> IF l \in voters THEN {} ELSE promises[l]]
    /\ UNCHANGED <<disk, witnessed, epochs, acked, faults>>

\* These need all voters to lead, so they are no rivals of the leader of e.
Waiting(e) == {v \in Servers : recovering[v] /\ accepted[v] >= e}

Admit(s) ==
    LET e == link[s].epoch IN
    /\ e > 0 /\ leaders[e] > 0 /\ ~link[s].admitted
    /\ \/ Senders(link[s].answers) \cup Waiting(e) \cup {s} = Servers
       \/ link[s].waited /\ HasIntactQuorum(link[s].answers)
       \/ Bug = "forgotten promise"
    /\ link' = [link EXCEPT ![s] = Admitted(e, @.target)]
    /\ UNCHANGED <<disk, promises, witnessed, epochs, acked, faults>>

-----------------------------------------------------------------------------
(* Synchronisation and broadcast *)

Learns(s, e) ==
    /\ IsNotified(s) /\ e > 0 /\ leaders[e] > 0
    /\ e = accepted[s] \/ (e = current[s] /\ Bug = "broken promise")
    /\ recovering[s] => link[s].epoch = e /\ link[s].admitted

CommonPoint(s, e) == Floor(proposed[e], last[s])

Acknowledge(s, e, z) == acked' = [acked EXCEPT ![e][s] = Max({@, z})]

\* After TRUNC, SNAP or records, or a part of them, the history on the disk of s ends at z.
\* A server that has adopted the epoch acknowledges it. It keeps all records that the leader has.
Log(s, e, z) ==
    /\ Learns(s, e)
    /\ Contains(proposed[e], z) \/ Contains(last[s], z)
    /\ z >= CommonPoint(s, e)
    /\ last' = [last EXCEPT ![s] = z]
    /\ IF current[s] = e /\ ~recovering[s] THEN Acknowledge(s, e, z) ELSE UNCHANGED acked
    /\ UNCHANGED <<accepted, current, recovering, had, promises, link, witnessed, epochs, faults>>

\* s sets currentEpoch, ends its recovery, and acknowledges NEWLEADER.
\* An intact server only needs the initial history, so it may resume without the newest records.
Adopt(s, e) ==
    LET target == Max({initial[e], link[s].target})
        isComplete == Contains(proposed[e], last[s]) /\ last[s] >= target
    IN
    /\ Learns(s, e)
    /\ isComplete \/ Bug \in {"early epoch", "early acknowledgement"}
    /\ current' = IF isComplete \/ Bug = "early epoch" THEN [current EXCEPT ![s] = e] ELSE current
    /\ IF isComplete THEN Acknowledge(s, e, last[s])
       ELSE IF Bug = "early epoch" THEN UNCHANGED acked ELSE Acknowledge(s, e, target)
    /\ recovering' = [recovering EXCEPT ![s] = FALSE]
    /\ had' = [had EXCEPT ![s] = <<0, 0>>]
    /\ link' = [link EXCEPT ![s] = NoLink]
    /\ promises' = [promises EXCEPT ![s] = {}]
    /\ UNCHANGED <<accepted, last, witnessed, epochs, faults>>

\* The leader of an established epoch proposes the records up to z.
Propose(e, z) ==
    /\ committed[e] # None
    /\ Epoch(z) = e /\ z > proposed[e]
    /\ proposed' = [proposed EXCEPT ![e] = z]
    /\ UNCHANGED <<disk, promises, link, witnessed, leaders, initial, committed, acked, faults>>

\* The first commit of an epoch establishes it. The leader or a follower may be the first to know
\* of the quorum; see Commits.tla.
Commit(e, z) ==
    /\ z > committed[e] /\ HasQuorum(acked[e], z)
    /\ committed' = [committed EXCEPT ![e] = z]
    /\ UNCHANGED <<disk, promises, link, witnessed, leaders, initial, proposed, acked, faults>>

-----------------------------------------------------------------------------
(* Faults *)

\* s is left with this promise, position and link.
Lose(s, promise, position, newLink) ==
    /\ accepted' = [accepted EXCEPT ![s] = promise]
    /\ current' = [current EXCEPT ![s] = position[1]]
    /\ last' = [last EXCEPT ![s] = position[2]]
    /\ promises' = [promises EXCEPT ![s] = {}]
    /\ link' = [link EXCEPT ![s] = newLink]
    /\ faults' = faults + 1
    /\ UNCHANGED <<epochs, acked>>

Doubt(s, reached) ==
    /\ recovering' = [recovering EXCEPT ![s] = TRUE]
    /\ had' = [had EXCEPT ![s] = reached]

\* The position of a server that has kept its history up to z.
Salvaged(s, z) == <<IF Bug = "kept epoch" THEN current[s] ELSE Min({current[s], Epoch(z)}), z>>

\* s notices damage. It knows that it had reached the position `reached`.
Recover(s, promise, position, reached) ==
    /\ Lose(s, promise, position, NoLink)
    /\ Doubt(s, reached)
    /\ witnessed' = [witnessed EXCEPT ![s] = None]

\* Damage to the log. The small files still have the promise and the position.
LoseRecords(s, z) == Recover(s, accepted[s], Salvaged(s, z), Later(had[s], Position(s)))

\* Nothing tells s what it has lost.
LoseDisk(s, z) == Recover(s, Salvaged(s, z)[1], Salvaged(s, z), <<0, 0>>)

\* s installs a snapshot that is behind its history.
InstallOldSnapshot(s, e, z) ==
    /\ Learns(s, e) /\ Contains(proposed[e], z) /\ z <= last[s]
    /\ Lose(s, e, <<current[s], z>>,
            IF recovering[s] THEN link[s] ELSE Admitted(e, CommonPoint(s, e)))
    /\ IF Bug = "trusted old snapshot" THEN UNCHANGED <<recovering, had>>
       ELSE Doubt(s, Later(had[s], Position(s)))
    /\ UNCHANGED witnessed

\* The whole disk goes back to z, and the others have witnessed a later zxid.
RollBack(s, z) ==
    /\ ~recovering[s] /\ IsNotified(s)
    /\ \E seen \in Prefixes(last[s]) :
           seen > z /\ IsCommitted(seen) /\ witnessed' = [witnessed EXCEPT ![s] = seen]
    /\ Lose(s, Salvaged(s, z)[1], Salvaged(s, z), NoLink)
    /\ UNCHANGED <<recovering, had>>

Notify(s) ==
    /\ ~IsNotified(s)
    /\ witnessed' = [witnessed EXCEPT ![s] = None]
    /\ IF ~AtMost(PositionOf(witnessed[s]), Position(s)) /\ Bug # "ignored witness"
       THEN Doubt(s, PositionOf(witnessed[s]))
       ELSE UNCHANGED <<recovering, had>>
    /\ UNCHANGED <<accepted, current, last, promises, link, epochs, acked, faults>>

\* Only a minority may lose data without knowing how much.
Faulty == {s \in Servers : recovering[s] \/ ~IsNotified(s)}
StaysMinority(s) == IsQuorum(Servers \ (Faulty \cup {s}))
Fault(s) ==
    /\ faults < MaxFaults
    /\ \E z \in Prefixes(last[s]) :
        \/ "log" \in Faults /\ (StaysMinority(s) \/ Faults \subseteq {"log", "snapshot"}) /\ LoseRecords(s, z)
        \/ "snapshot" \in Faults /\ z < last[s] /\ InstallOldSnapshot(s, accepted[s], z)
        \/ "disk" \in Faults /\ StaysMinority(s) /\ LoseDisk(s, z)
        \/ "rollback" \in Faults /\ StaysMinority(s) /\ RollBack(s, z)

-----------------------------------------------------------------------------
(* The model. It leaves out steps that change nothing, and lets all voters confirm at once. *)

Records == {z \in Zxids(Epochs, MaxRecords) : z <= proposed[Epoch(z)]}
Begun == {e \in Epochs : leaders[e] > 0 \/ \E s \in Servers : accepted[s] >= e}

Discovery ==
    \/ \E l \in Candidates :
        \/ \E e \in Epochs : (e = 1 \/ e - 1 \in Begun) /\ Nominate(l, e)
        \/ promises[l] # {} /\ (Lead(l) \/ \E s \in Servers \ {l} : Promise(s, l, accepted[l]))
        \/ \E z \in Records : Fetch(l, z)
    \/ \E e \in Epochs : leaders[e] > 0 /\ \E s \in Servers : e > accepted[s] /\ Promise(s, s, e)

Admission ==
    \E s \in Servers : recovering[s] /\
        \/ \E e \in Begun : e > link[s].epoch /\ \E waited \in {TRUE, Rivals(s) = {}} : Connect(s, e, waited)
        \/ LET e == link[s].epoch
               voters == {v \in Servers : IsNotified(v) /\ accepted[v] = e}
           IN /\ e > 0 /\ ~link[s].admitted
              /\ \E some \in {voters, {v \in voters : promises[v] = {}}} : Confirm(some, e)
        \/ Admit(s)

Broadcast ==
    \E e \in Epochs :
        \/ \E s \in Servers : Learns(s, e) /\
            \/ (current[s] < e \/ recovering[s]) /\ Adopt(s, e)
            \/ \E z \in (Prefixes(proposed[e]) \cup Prefixes(last[s])) \ {last[s]} : Log(s, e, z)
        \/ \E z \in {acked[e][s] : s \in Servers} : Commit(e, z)
        \/ Cardinality(Records) < MaxRecords /\ Propose(e, Max({proposed[e], Zxid(e, 0)}) + 1)

Next == Discovery \/ Admission \/ Broadcast \/ \E s \in Fragile : Fault(s) \/ Notify(s)
Spec == InitAt(1) /\ [][Next]_vars
Symmetry == {p \in Permutations(Servers) :
                \A s \in Servers : (s \in Candidates) = (p[s] \in Candidates) /\ (s \in Fragile) = (p[s] \in Fragile)}

-----------------------------------------------------------------------------
(* Invariants *)

OneLeaderPerEpoch == \A e \in Epochs : leaders[e] <= 1

\* It implies agreement, because servers deliver only committed records.
LeaderCompleteness ==
    \A e \in Epochs : LET z == committed[e] IN
        z # None => \A later \in e + 1..MaxEpoch : leaders[later] > 0 => Contains(initial[later], z)

\* A server that isn't recovering has the committed records that it has acknowledged.
Durability ==
    \A e \in Epochs : LET z == committed[e] IN
        z # None => \A s \in Servers \ Faulty : acked[e][s] # None => Contains(last[s], Min({z, acked[e][s]}))

\* The leader finds the common point in its own history, without the learner's table.
CommonPointIsShared ==
    \A s \in Servers : Learns(s, accepted[s]) => Contains(last[s], CommonPoint(s, accepted[s]))
=============================================================================
