//! `StreamsGroupTargetAssignmentMemberValue`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value StreamsGroupTargetAssignmentMemberValue {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }
    struct TaskIds {
        subtopology_id: SmolStr,
        partitions: Vec<i32>,
    }
}
