------------------------------- MODULE Zxids -------------------------------
(* Zxids as numbers: 2000003 is the third record of epoch 2. The empty     *)
(* history ends at 0.                                                      *)
EXTENDS Integers

Zxid(epoch, counter) == epoch * 1000000 + counter
Epoch(zxid) == zxid \div 1000000
Counter(zxid) == zxid % 1000000
Zxids(epochs, count) == {Zxid(e, c) : e \in epochs, c \in 1..count}

Max(set) == CHOOSE x \in set : \A y \in set : x >= y
Min(set) == CHOOSE x \in set : \A y \in set : x <= y
=============================================================================
