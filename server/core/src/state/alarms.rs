//! Alarms as replicated state: which member raised what (contract-api.md, section 5.3).

use std::collections::BTreeSet;

use pb::alarm_request::AlarmAction;

use crate::digest::{Digest, Part};
use crate::proto::etcdserverpb as pb;

/// The active alarms, by type and member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Alarms {
    /// Each alarm's type and member ID. The type is kept as a number, so that the alarms of a newer
    /// etcd survive.
    active: BTreeSet<(i32, u64)>,
}

impl Alarms {
    /// Builds the set from the alarms in a database.
    pub fn from_parts(active: impl IntoIterator<Item = pb::AlarmMember>) -> Alarms {
        let active = active.into_iter().map(|alarm| (alarm.alarm, alarm.member_id));
        Alarms { active: active.collect() }
    }

    /// Whether this alarm is active for any member.
    pub fn is_active(&self, kind: pb::AlarmType) -> bool {
        self.active.range((kind as i32, 0)..=(kind as i32, u64::MAX)).next().is_some()
    }

    pub fn all(&self) -> impl Iterator<Item = pb::AlarmMember> {
        self.active.iter().map(|&(alarm, member_id)| pb::AlarmMember { member_id, alarm })
    }

    /// Applies an alarm request, and returns the alarms that it listed or affected. An unknown
    /// action counts as `Get`, which changes nothing.
    pub(super) fn apply(&mut self, request: &pb::AlarmRequest) -> Vec<pb::AlarmMember> {
        let alarm = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let key = (request.alarm, request.member_id);
        // The accessor `alarm()` would turn an unknown type into `None`.
        let has_no_type = request.alarm == pb::AlarmType::None as i32;
        match request.action() {
            AlarmAction::Get => {
                self.all().filter(|active| has_no_type || active.alarm == request.alarm).collect()
            }
            AlarmAction::Activate => {
                if has_no_type {
                    return Vec::new();
                }
                self.active.insert(key);
                vec![alarm]
            }
            AlarmAction::Deactivate => {
                if self.active.remove(&key) {
                    vec![alarm]
                } else {
                    Vec::new()
                }
            }
        }
    }

    pub(super) fn digest(&self) -> u64 {
        let mut digest = Digest::of(Part::Alarms);
        for &(kind, member) in &self.active {
            digest = digest.u64(kind as u64).u64(member);
        }
        digest.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activation(alarm: i32) -> pb::AlarmRequest {
        let action = AlarmAction::Activate.into();
        pb::AlarmRequest { action, member_id: 7, alarm }
    }

    #[test]
    fn an_alarm_of_an_unknown_type_is_raised_but_one_without_a_type_is_not() {
        let mut alarms = Alarms::default();
        assert!(alarms.apply(&activation(pb::AlarmType::None.into())).is_empty());
        let unknown = [pb::AlarmMember { member_id: 7, alarm: 9 }];
        assert_eq!(alarms.apply(&activation(9)), unknown);
        assert_eq!(alarms.all().collect::<Vec<_>>(), unknown);
    }
}
