//! The cases of the matrix.

use std::fmt;

/// The part of a data directory that has the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    NewestLog,
    /// The log before the newest one.
    OlderLog,
    NewestSnapshot,
    /// The snapshot before the newest one.
    OlderSnapshot,
    AcceptedEpoch,
    CurrentEpoch,
    MyId,
    Meta,
    State,
    Directory,
}

impl File {
    pub(super) const ALL: [Self; 10] = [
        Self::NewestLog,
        Self::OlderLog,
        Self::NewestSnapshot,
        Self::OlderSnapshot,
        Self::AcceptedEpoch,
        Self::CurrentEpoch,
        Self::MyId,
        Self::Meta,
        Self::State,
        Self::Directory,
    ];

    /// The name of the row; for a small file, its name.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::NewestLog => "newest log",
            Self::OlderLog => "older log",
            Self::NewestSnapshot => "newest snapshot",
            Self::OlderSnapshot => "older snapshot",
            Self::AcceptedEpoch => "acceptedEpoch",
            Self::CurrentEpoch => "currentEpoch",
            Self::MyId => "myid",
            Self::Meta => "roo.meta",
            Self::State => "roo.state",
            Self::Directory => "whole directory",
        }
    }

    pub(super) const fn is_in_apache(self) -> bool {
        !matches!(self, Self::Meta | Self::State)
    }

    /// Whether the fault is possible. A file that never changes has no old copy, and one that isn't
    /// written again doesn't notice a full disk.
    const fn can_have(self, fault: Fault) -> bool {
        match self {
            Self::Directory => matches!(fault, Fault::Removed | Fault::OldCopy | Fault::FullDisk),
            Self::MyId => !matches!(fault, Fault::OldCopy | Fault::FullDisk),
            Self::OlderLog | Self::OlderSnapshot => !matches!(fault, Fault::FullDisk),
            _ => true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    FlippedBit,
    ZeroedBlock,
    CutShort,
    Removed,
    OldCopy,
    ReadError,
    FullDisk,
}

impl Fault {
    /// In the order of the table's columns.
    pub(super) const ALL: [Self; 7] = [
        Self::FlippedBit,
        Self::ZeroedBlock,
        Self::CutShort,
        Self::Removed,
        Self::OldCopy,
        Self::ReadError,
        Self::FullDisk,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::FlippedBit => "bit",
            Self::ZeroedBlock => "zeros",
            Self::CutShort => "cut",
            Self::Removed => "removed",
            Self::OldCopy => "old",
            Self::ReadError => "eio",
            Self::FullDisk => "full",
        }
    }
}

/// The state of the ensemble when the fault happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Situation {
    /// Whether the damaged server was the leader.
    pub(super) was_leader: bool,
    /// Whether one of the others lacks the last writes, while the one that has them is away.
    pub(super) is_behind: bool,
}

impl Situation {
    /// In the order of the letters in the table.
    pub(super) const ALL: [Self; 4] = [
        Self::new(true, false),
        Self::new(false, false),
        Self::new(true, true),
        Self::new(false, true),
    ];

    const fn new(was_leader: bool, is_behind: bool) -> Self {
        Self {
            was_leader,
            is_behind,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) file: File,
    pub(super) fault: Fault,
    pub(super) situation: Situation,
}

impl Cell {
    pub(super) fn all() -> Vec<Self> {
        let mut cells = Vec::new();
        for file in File::ALL {
            for fault in Fault::ALL.into_iter().filter(|it| file.can_have(*it)) {
                cells.extend(Situation::ALL.map(|situation| Self {
                    file,
                    fault,
                    situation,
                }));
            }
        }
        cells
    }

    /// Every file, fault and situation at least once, and the cells that have lost writes before.
    pub(super) fn sample() -> Vec<Self> {
        let [leader, follower, leader_behind, follower_behind] = Situation::ALL;
        let cell = |(file, fault, situation)| Self {
            file,
            fault,
            situation,
        };
        let cells = [
            (File::NewestLog, Fault::CutShort, follower_behind),
            (File::NewestLog, Fault::OldCopy, leader_behind),
            (File::NewestLog, Fault::FlippedBit, follower),
            (File::NewestLog, Fault::ReadError, leader),
            (File::OlderLog, Fault::ZeroedBlock, leader_behind),
            (File::OlderLog, Fault::Removed, follower),
            (File::NewestSnapshot, Fault::FlippedBit, leader),
            (File::OlderSnapshot, Fault::CutShort, follower),
            (File::AcceptedEpoch, Fault::OldCopy, follower_behind),
            (File::CurrentEpoch, Fault::FlippedBit, leader_behind),
            (File::MyId, Fault::ZeroedBlock, follower),
            (File::Meta, Fault::ReadError, follower),
            (File::Meta, Fault::CutShort, leader),
            (File::State, Fault::Removed, follower_behind),
            (File::Directory, Fault::OldCopy, follower_behind),
            (File::Directory, Fault::FullDisk, leader),
        ];
        cells.map(cell).to_vec()
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Situation {
            was_leader,
            is_behind,
        } = self.situation;
        let role = if was_leader { "leader" } else { "follower" };
        let others = if is_behind { "behind" } else { "current" };
        let file = self.file.name().replace(' ', "-");
        write!(f, "{file}-{}-{role}-{others}", self.fault.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_has_every_file_fault_and_situation() {
        let (sample, all) = (Cell::sample(), Cell::all());
        assert!(sample.iter().all(|cell| all.contains(cell)));
        for cell in all {
            assert!(sample.iter().any(|it| it.file == cell.file), "{cell}");
            assert!(sample.iter().any(|it| it.fault == cell.fault), "{cell}");
            let situation = cell.situation;
            assert!(sample.iter().any(|it| it.situation == situation), "{cell}");
        }
    }
}
