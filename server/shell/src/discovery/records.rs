//! Looks up SRV records (RFC 2782) with the C library's resolver, which follows `resolv.conf`: its
//! name servers, its search list and its timeouts.
#![allow(unsafe_code, reason = "the resolver has a C interface")]

use std::ffi::{CString, c_char, c_int};
use std::io;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, TYPE};

/// The values of `h_errno` that say that there is no such record.
const HOST_NOT_FOUND: c_int = 1;
const NO_DATA: c_int = 4;

unsafe extern "C" {
    fn res_search(name: *const c_char, class: c_int, kind: c_int, to: *mut u8, len: c_int)
    -> c_int;
    fn __h_errno_location() -> *mut c_int;
}

/// The hosts and ports in a name's SRV records, in order of priority; none if the name does not
/// exist. Weights are ignored. May block for a long time.
///
/// # Errors
///
/// If the name server fails or sends a malformed answer, so that the records are unknown.
pub fn look_up(name: &str) -> io::Result<Vec<(String, u16)>> {
    let name = CString::new(name)?;
    // No DNS message is longer, because TCP frames it with a 16-bit length.
    let mut answer = vec![0; u16::MAX.into()];
    let kind = u16::from(TYPE::SRV).into();
    // SAFETY: the name ends with a zero, and the buffer has the length that is passed.
    let len = unsafe {
        res_search(
            name.as_ptr(),
            u16::from(CLASS::IN).into(),
            kind,
            answer.as_mut_ptr(),
            u16::MAX.into(),
        )
    };
    let Ok(len) = usize::try_from(len) else {
        // SAFETY: the C library has this variable for each thread.
        return match unsafe { *__h_errno_location() } {
            HOST_NOT_FOUND | NO_DATA => Ok(Vec::new()),
            _ => Err(io::Error::other("the name server has failed or does not answer")),
        };
    };
    answer.truncate(len);
    let mut records = Vec::new();
    for resource in Packet::parse(&answer).map_err(io::Error::other)?.answers {
        if let RData::SRV(record) = resource.rdata {
            records.push((record.priority, record.target.to_string(), record.port));
        }
    }
    // The target `.` says that the domain does not offer the service.
    records.retain(|(_, host, _)| !host.is_empty());
    records.sort_unstable();
    Ok(records.into_iter().map(|(_, host, port)| (host, port)).collect())
}
