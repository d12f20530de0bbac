//! The kinds of findings. Scripts and alerts match their spelling, and `docs/guide/health.md` explains each.

use serde::{Deserialize, Serialize};

stdx::word_enum! {
    /// The kind of a finding.
    #[derive(Serialize, Deserialize)]
    #[serde(from = "String", into = "String")]
    pub enum Code {
        Blocked = "blocked",
        Absent = "absent",
        Stopping = "stopping",
        NoCopy = "no-copy",
        Disk = "disk",
        Files = "files",
        Memory = "memory",
        OutOfMemory = "out-of-memory",
        Partition = "partition",
        StaleVote = "stale-vote",
        FewCopies = "few-copies",
        Async = "async",
        FewMachines = "few-machines",
        MinCopies = "min-copies",
        MovingIn = "moving-in",
        OlderRelease = "older-release",
        PossibleLoss = "possible-loss",
        Backup = "backup",
        BackupGap = "backup-gap",
        Certificate = "certificate",
        Clock = "clock",
        Port = "port",
        DiskSpace = "disk-space",
        SlowDisk = "slow-disk",
        Tmpfs = "tmpfs",
        Limping = "limping",
        Zone = "zone",
        LargeDatabase = "large-database",
        Unbalanced = "unbalanced",
        Resizing = "resizing",
        StrayKeys = "stray-keys",
        Differing = "differing",
        Cutover = "cutover",
        Source = "source",
        SourceReset = "source-reset",
        UnreadSource = "unread-source",
        ExpectOne = "expect-one",
        Options = "options",
        OldPassword = "old-password",
        OldSecret = "old-secret",
        NoPassword = "no-password",
        Replaced = "replaced",
        SetAside = "set-aside",
        ForeignFile = "foreign-file",
        LeftBehind = "left-behind",
        RefusedReload = "refused-reload",
        OtherServer = "other-server",
        OtherGroup = "other-group",
    }
}
