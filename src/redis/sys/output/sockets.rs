//! The system calls of the gate's outlet: sends, waits for room in full sockets, and keeps a socket open.

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{MsgFlags, getsockopt, recv, send, sockopt};
use redisraft_frontend::gate::{MAX_ORPHANS, Sent, Socket, Sockets};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::OnceLock;

/// Orphans get high descriptors, as the server's event loop serves only low ones. Higher ones would enlarge the kernel's table.
const HIGHEST_FIRST_ORPHAN: u64 = 1 << 16;

/// The sockets that are full. The server's event loop has its own handlers for them, so it polls this set instead.
static FULL: OnceLock<Epoll> = OnceLock::new();

/// Only the outlet has one. Its function makes the event loop turn.
pub struct System(pub(super) Box<dyn Fn() + Send + Sync>);

/// Returns the descriptor that becomes readable when [`with_room`] has sockets.
pub fn start() -> Result<Socket, String> {
    let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)
        .map_err(|error| format!("cannot make an epoll set: {error}"))?;
    Ok(FULL.get_or_init(|| epoll).0.as_raw_fd())
}

fn full() -> &'static Epoll {
    FULL.get().expect("started at load")
}

pub fn with_room() -> Vec<Socket> {
    let mut events = [EpollEvent::empty(); 256];
    let count = full().wait(&mut events, 0u8).unwrap_or(0);
    events[..count].iter().map(|event| event.data() as Socket).collect()
}

fn await_room(socket: Socket) -> bool {
    // SAFETY: the outlet names only open sockets.
    let fd = unsafe { BorrowedFd::borrow_raw(socket) };
    let mut event = EpollEvent::new(EpollFlags::EPOLLOUT | EpollFlags::EPOLLONESHOT, socket as u64);
    full().modify(fd, &mut event).or_else(|_| full().add(fd, event)).is_ok()
}

/// Whether the other side has closed the open `socket`, also behind bytes that were not read.
pub(super) fn has_hung_up(socket: Socket) -> bool {
    let mut asked = libc::pollfd { fd: socket, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: the array has one element.
    unsafe { libc::poll(&mut asked, 1, 0) == 1 }
}

/// Estimates how many bytes the open `socket` would take now. The kernel needs up to half of a buffer for itself.
pub(super) fn room(socket: Socket) -> usize {
    // SAFETY: the socket is open.
    let size = getsockopt(&unsafe { BorrowedFd::borrow_raw(socket) }, sockopt::SndBuf);
    size.ok().zip(queued(socket)).map_or(0, |(size, queued)| (size / 2).saturating_sub(queued))
}

/// The bytes in the send queue of the open `socket`.
pub(super) fn queued(socket: Socket) -> Option<usize> {
    let mut queued: libc::c_int = 0;
    // SAFETY: the request writes one `int`.
    (unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &mut queued) } == 0).then_some(queued as usize)
}

impl Sockets for System {
    fn send(&self, socket: Socket, bytes: &[u8]) -> Sent {
        match send(socket, bytes, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL) {
            Ok(count) => Sent::Bytes(count),
            Err(Errno::EINTR) => Sent::Bytes(0),
            Err(Errno::EAGAIN) if await_room(socket) => Sent::Full,
            Err(_) => Sent::Broken,
        }
    }

    fn discard_input(&self, socket: Socket, most: usize) -> usize {
        let (mut buffer, mut total) = ([0; 16 << 10], 0);
        while total < most {
            let Ok(count @ 1..) = recv(socket, &mut buffer, MsgFlags::MSG_DONTWAIT) else { break };
            total += count;
        }
        total
    }

    fn duplicate(&self, socket: Socket) -> Option<OwnedFd> {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
        let first = limit.saturating_sub(MAX_ORPHANS as u64).min(HIGHEST_FIRST_ORPHAN) as Socket;
        // SAFETY: the outlet names only open sockets, and the new descriptor has no other owner.
        unsafe {
            let fd = fcntl(BorrowedFd::borrow_raw(socket), FcntlArg::F_DUPFD_CLOEXEC(first));
            fd.ok().map(|fd| OwnedFd::from_raw_fd(fd))
        }
    }

    fn wake(&self) {
        self.0();
    }
}
