//! Finds the process that owns a local connection: netlink gives the socket's inode, and `/proc`
//! lists each process's sockets. Like `ss`, this queries a single connection, because the kernel's
//! full table has thousands of lines when many members run.

use std::net::{SocketAddr, SocketAddrV4};

use rustix::net::netlink::{SOCK_DIAG, SocketAddrNetlink};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, sendto, socket_with,
};

const TCP: u8 = 6;
/// The netlink message type `SOCK_DIAG_BY_FAMILY` and the flag `NLM_F_REQUEST`.
const BY_FAMILY: u16 = 20;
const REQUEST: u16 = 1;
/// The sizes of the netlink header and the request, and the offset of the inode in a response.
const HEADER: usize = 16;
const REQUEST_BYTES: usize = 56;
const INODE_AT: usize = HEADER + 68;

/// The inode of the socket at `here` that is connected to `there`. Returns `None` if the socket is
/// gone, or the kernel does not tell. A relay for peers then treats the dialer as unknown, and a
/// relay for clients takes it for a program outside the run.
pub fn socket_between(here: SocketAddr, there: SocketAddr) -> Option<u64> {
    let (SocketAddr::V4(here), SocketAddr::V4(there)) = (here, there) else { return None };
    let flags = SocketFlags::CLOEXEC;
    let kernel =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(SOCK_DIAG)).ok()?;
    let to = SocketAddrNetlink::new(0, 0);
    sendto(&kernel, &request(here, there), SendFlags::empty(), &to).ok()?;
    let mut answer = [0; 1024];
    let (length, _) = recv(&kernel, &mut answer, RecvFlags::empty()).ok()?;
    inode_in(&answer[..length])
}

/// Encodes an `nlmsghdr` and an `inet_diag_req_v2` that ask for one TCP socket (`man 7 sock_diag`).
fn request(here: SocketAddrV4, there: SocketAddrV4) -> Vec<u8> {
    let mut message = Vec::with_capacity(HEADER + REQUEST_BYTES);
    message.extend(((HEADER + REQUEST_BYTES) as u32).to_ne_bytes());
    message.extend(BY_FAMILY.to_ne_bytes());
    message.extend(REQUEST.to_ne_bytes());
    // The sequence number and the sender's port ID are zero.
    message.extend([0; 8]);
    let every_state = u32::MAX;
    message.extend([AddressFamily::INET.as_raw() as u8, TCP, 0, 0]);
    message.extend(every_state.to_ne_bytes());
    message.extend(here.port().to_be_bytes());
    message.extend(there.port().to_be_bytes());
    for address in [here, there] {
        message.extend(address.ip().octets());
        // Padding to the size of an IPv6 address.
        message.extend([0; 12]);
    }
    // Any interface, and no socket cookie.
    message.extend([0; 4]);
    message.extend([u8::MAX; 8]);
    message
}

/// The socket inode in a response; `None` for an error or an orphaned socket.
fn inode_in(answer: &[u8]) -> Option<u64> {
    let kind = answer.get(4..6)?;
    let number = answer.get(INODE_AT..INODE_AT + 4)?;
    let number = u32::from_ne_bytes(number.try_into().ok()?);
    (kind == BY_FAMILY.to_ne_bytes() && number != 0).then_some(u64::from(number))
}

/// Whether a process holds the socket with this inode.
pub fn holds(pid: u32, socket: u64) -> bool {
    let name = format!("socket:[{socket}]");
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    descriptors
        .filter_map(|descriptor| std::fs::read_link(descriptor.ok()?.path()).ok())
        .any(|target| target.as_os_str() == name.as_str())
}

/// The processes of a process group.
pub fn group(id: u32) -> impl Iterator<Item = u32> {
    let all = std::fs::read_dir("/proc").into_iter().flatten();
    let all = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    all.filter(move |pid| group_of(*pid) == Some(id))
}

/// The group of a process, or `None` if the process is gone. This avoids rustix's `getpgid`, whose
/// behaviour is undefined for a process in group 0, such as a kernel thread.
fn group_of(pid: u32) -> Option<u32> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The line begins with `PID (NAME) STATE PARENT GROUP`, and the name may contain any byte.
    String::from_utf8_lossy(&stat).rsplit(')').next()?.split_whitespace().nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_process_is_listed_in_its_own_group_and_in_no_other() {
        let own = std::process::id();
        let id = group_of(own).unwrap();
        assert!(group(id).any(|pid| pid == own));
        assert!(group(id + 1).all(|pid| pid != own));
    }

    #[test]
    fn each_end_of_a_connection_has_a_socket_that_its_process_holds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let here = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (there, _) = listener.accept().unwrap();
        let ends = (here.local_addr().unwrap(), there.local_addr().unwrap());
        let found = [socket_between(ends.0, ends.1), socket_between(ends.1, ends.0)];
        assert_ne!(found[0], found[1]);
        assert!(found.iter().all(|socket| holds(std::process::id(), socket.unwrap())));
        drop((here, there));
        drop(listener);
        assert_eq!(socket_between(ends.1, ends.0), None);
    }
}
