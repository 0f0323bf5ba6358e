//! openraft's handle, with this crate's type parameters.

use super::state_machine::StateMachine;
use super::types::TypeConfig;

pub(crate) type Raft<Rt> = openraft::Raft<TypeConfig<Rt>, StateMachine<Rt>>;
