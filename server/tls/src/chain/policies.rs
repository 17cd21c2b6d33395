//! Certificate policies (RFC 5280, section 6.1). etcd asks for no particular policy, so a chain
//! fails only if a CA maps anyPolicy, or if an explicit policy is required and none holds from the
//! top of the chain down to the leaf. For that, the lowest level of the RFC's policy tree is
//! enough.

use std::collections::BTreeSet;

use crate::certificate::{Certificate, extension, is_self_issued};

/// The encoded OID of anyPolicy, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// How many more certificates may follow until a restriction applies.
struct Countdown(u32);

impl Countdown {
    const NEVER: Countdown = Countdown(u32::MAX);

    fn has_ended(&self) -> bool {
        self.0 == 0
    }

    /// Counts down by `step` for one certificate. That certificate's own `limit` can then shorten
    /// the countdown, but never extend it (section 6.1.4, steps h to j).
    fn advance(&mut self, step: u32, limit: Option<u32>) {
        self.0 = self.0.saturating_sub(step).min(limit.unwrap_or(u32::MAX));
    }
}

/// Whether a chain, leaf first, meets its policy constraints. The trusted CA's constraints are
/// ignored, so a chain passes if it consists only of a trusted leaf.
pub fn are_met(chain: &[&Certificate<'_>]) -> bool {
    let [leaf, intermediates @ .., _] = chain else { return true };
    // The RFC's state: `explicit_policy`, `policy_mapping`, `inhibit_anyPolicy`, and the lowest
    // level of `valid_policy_tree`.
    let mut until_required = Countdown::NEVER;
    let mut until_no_mapping = Countdown::NEVER;
    let mut until_no_any = Countdown::NEVER;
    let mut valid = BTreeSet::from([ANY]);
    // Go drops the tree at the first CA without policies. From there on it no longer rejects
    // mappings of anyPolicy.
    let mut has_tree = true;
    for authority in intermediates.iter().rev() {
        has_tree &= extension!(authority, CertificatePolicies).is_some_and(|list| !list.is_empty());
        // A self-issued certificate does not count, and may always assert anyPolicy.
        let (step, until_no_any_here) =
            if is_self_issued(authority) { (0, &Countdown::NEVER) } else { (1, &until_no_any) };
        valid = narrow(valid, authority, until_no_any_here);

        // Replace each mapped policy, or drop it if mapping is inhibited (section 6.1.4).
        let pairs = extension!(authority, PolicyMappings).map_or(&[][..], |list| &list.mappings);
        let mut mapped = Vec::new();
        if !until_no_mapping.has_ended() {
            for pair in pairs {
                let from = pair.issuer_domain_policy.as_bytes();
                let to = pair.subject_domain_policy.as_bytes();
                if has_tree && (from == ANY || to == ANY) {
                    return false;
                }
                if admits(&valid, from) {
                    mapped.push(to);
                }
            }
        }
        for pair in pairs {
            valid.remove(pair.issuer_domain_policy.as_bytes());
        }
        valid.extend(mapped);

        let constraints = extension!(authority, PolicyConstraints);
        until_required.advance(step, constraints.and_then(|rules| rules.require_explicit_policy));
        until_no_mapping.advance(step, constraints.and_then(|rules| rules.inhibit_policy_mapping));
        until_no_any
            .advance(step, extension!(authority, InhibitAnyPolicy).map(|rules| rules.skip_certs));
    }
    until_required.advance(
        1,
        extension!(leaf, PolicyConstraints).and_then(|rules| rules.require_explicit_policy),
    );
    !until_required.has_ended() || !narrow(valid, leaf, &until_no_any).is_empty()
}

/// Whether `policy` is valid, either by name or through anyPolicy.
fn admits(valid: &BTreeSet<&[u8]>, policy: &[u8]) -> bool {
    valid.contains(policy) || valid.contains(ANY)
}

/// The policies that stay valid through a certificate. If it asserts anyPolicy before
/// `until_no_any` has ended, all of them do.
fn narrow<'a>(
    valid: BTreeSet<&'a [u8]>,
    certificate: &'a Certificate<'_>,
    until_no_any: &Countdown,
) -> BTreeSet<&'a [u8]> {
    let listed = extension!(certificate, CertificatePolicies).into_iter().flatten();
    let mut asserted: BTreeSet<_> = listed.map(|policy| policy.policy_id.as_bytes()).collect();
    let keeps_all = asserted.remove(ANY) && !until_no_any.has_ended();
    asserted.retain(|policy| admits(&valid, policy));
    if keeps_all {
        asserted.extend(valid);
    }
    asserted
}
