//! Repeats the experiments of `tests/benches/accuracy/tcp.py` on the simulated TCP, and compares
//! the results with those of Linux. `--nocapture` shows both.

use std::time::Duration;

use detsim_kernel::net::{CloseReason, KeepAlive, LinkQuality, SocketId, Timeouts};
use detsim_kernel::{Event, HostId, Kernel, Settings, Time};

const MEASURED: &str = include_str!("../../../../tests/benches/accuracy/tcp.csv");

const CLIENT: HostId = HostId(0);
const SERVER: HostId = HostId(1);
const ADDRESS: &str = "10.0.0.1:7";
const PIECE: &[u8] = &[0; 16 << 10];

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A client that is connected to a server. A task heals their links.
struct Pair {
    kernel: Kernel<(), ()>,
    client: SocketId,
}

impl Pair {
    fn new(rtt_ms: u64, window_bytes: Option<u64>) -> Pair {
        let mut kernel = Kernel::new(Settings { window_bytes, ..Settings::new(1) });
        let latency = (ms(rtt_ms) / 2, ms(rtt_ms) / 2);
        for name in ["client", "server"] {
            let host = kernel.add_host(name, |_| LinkQuality { latency, ..LinkQuality::LAN });
            kernel.spawn(host);
        }
        kernel.listen(SERVER, ADDRESS, 0).expect("it is free");
        let mut pair = Pair { client: kernel.connect(CLIENT, ADDRESS.to_owned(), 0), kernel };
        pair.sleep(1_000);
        pair.exchange(1);
        pair
    }

    fn sleep(&mut self, time_ms: u64) {
        let until = self.kernel.now() + ms(time_ms);
        while self.kernel.next(until).is_some() {}
    }

    fn cut(&mut self, time_ms: u64) {
        self.sleep(100);
        self.kernel.cut(CLIENT, SERVER);
        self.kernel.cut(SERVER, CLIENT);
        self.kernel.schedule(CLIENT, ms(time_ms), ());
    }

    /// The next event within an hour.
    fn next(&mut self) -> Option<Event<(), ()>> {
        let (_, event) = self.kernel.next(self.kernel.now() + ms(3_600_000))?;
        if event != Event::Task(()) {
            return Some(event);
        }
        self.kernel.heal(CLIENT, SERVER);
        self.kernel.heal(SERVER, CLIENT);
        self.next()
    }

    fn ms_since(&self, begun: Time) -> u64 {
        self.kernel.now().since(begun).as_millis() as u64
    }

    fn ms_until(&mut self, event: Event<(), ()>) -> u64 {
        let begun = self.kernel.now();
        assert_eq!(self.next(), Some(event));
        self.ms_since(begun)
    }

    /// Writes as many of these bytes as the socket takes, and returns their number.
    fn write(&mut self, bytes: u64) -> u64 {
        let mut written = 0;
        while written < bytes && self.kernel.poll_writable(self.client) {
            let piece = &PIECE[..PIECE.len().min((bytes - written) as usize)];
            self.kernel.write(self.client, piece.into());
            written += piece.len() as u64;
        }
        written
    }

    /// The milliseconds until so many bytes are sent and answered.
    fn exchange(&mut self, bytes: u64) -> u64 {
        let begun = self.kernel.now();
        let mut written = 0;
        let mut read = 0;
        loop {
            written += self.write(bytes - written);
            let Event::Bytes(socket, piece) = self.next().expect("it goes on") else { continue };
            self.kernel.consume(socket, piece.len() as u64);
            read += piece.len() as u64;
            if socket == self.client {
                return self.ms_since(begun);
            } else if read == bytes {
                self.kernel.write(socket, ".".into());
            }
        }
    }

    fn dial(&mut self) {
        self.client = self.kernel.connect(CLIENT, ADDRESS.to_owned(), 0);
    }

    fn ms_until_timeout(&mut self, keep_alive: Option<KeepAlive>, user_ms: u64) -> u64 {
        let user = (user_ms > 0).then_some(ms(user_ms));
        self.kernel.set_timeouts(self.client, Timeouts { keep_alive, user });
        self.ms_until(Event::Closed(self.client, CloseReason::TimedOut))
    }

    fn experiment(&mut self, name: &str, arguments: &[u64]) -> u64 {
        const FOR_GOOD: u64 = 3_000_000;
        match (name, arguments) {
            ("transfer", &[size]) => self.exchange(size << 10),
            ("after_idle", &[size, pause]) => {
                self.exchange(size << 10);
                self.sleep(pause);
                self.exchange(size << 10)
            }
            ("after_trickle", &[size, count]) => {
                self.exchange(size << 10);
                for _ in 0..count {
                    self.exchange(1);
                }
                self.exchange(size << 10)
            }
            ("unread", []) => {
                let first = self.write(1 << 30);
                self.sleep(2_000);
                (first + self.write(1 << 30)) >> 10
            }
            ("retransmission", &[lasts]) => {
                self.cut(lasts);
                self.exchange(1)
            }
            ("connect", &[lasts]) => {
                self.cut(lasts);
                self.dial();
                self.ms_until(Event::Writable(self.client))
            }
            ("connect_timeout", &[user]) => {
                self.cut(FOR_GOOD);
                self.dial();
                self.ms_until_timeout(None, user)
            }
            ("send_timeout", &[user]) => {
                self.cut(FOR_GOOD);
                self.write(1);
                self.ms_until_timeout(None, user)
            }
            ("keepalive", &[idle, interval, count, user]) => {
                self.cut(FOR_GOOD);
                let probing =
                    KeepAlive { idle: ms(idle), interval: ms(interval), count: count as u32 };
                self.ms_until_timeout(Some(probing), user)
            }
            _ => panic!("there is no experiment {name} with {arguments:?}"),
        }
    }
}

#[test]
fn each_experiment_is_within_a_fifth_of_linux_with_cubic() {
    let number = |text: &str| text.parse::<u64>().expect("it is a number");
    let rows = Vec::from_iter(MEASURED.lines().skip(2));
    let misses = Vec::from_iter(rows.iter().filter(|row| {
        let [name, rtt, arguments, cubic, _] = Vec::from_iter(row.split(','))[..] else {
            panic!("{row} does not have five columns")
        };
        let arguments = Vec::from_iter(arguments.split_whitespace().map(number));
        let simulated = Pair::new(number(rtt), None).experiment(name, &arguments);
        println!("{row},{simulated}");
        5 * simulated.abs_diff(number(cubic)) > number(cubic)
    }));
    assert!(misses.is_empty() && rows.len() > 30, "{misses:?}");
}

#[test]
fn a_fixed_window_does_not_grow() {
    let takes = |window| Pair::new(100, window).exchange(6_400 << 10);
    assert!(takes(Some(64 << 10)) > 5 * takes(None));
}

#[test]
fn a_heal_saves_a_connection_only_if_a_probe_or_a_retransmission_follows_in_time() {
    let times_out = |cut_ms, bytes| {
        let mut pair = Pair::new(2, None);
        let timeouts = Timeouts { user: Some(ms(10_000)), ..Timeouts::probing(ms(4_000)) };
        pair.kernel.set_timeouts(pair.client, timeouts);
        pair.cut(cut_ms);
        pair.write(bytes);
        std::iter::from_fn(|| pair.next()).any(|event| matches!(event, Event::Closed(..)))
    };
    assert_eq!([times_out(7_000, 0), times_out(9_000, 0)], [false, true]);
    assert_eq!([times_out(6_000, 1), times_out(7_000, 1)], [false, true]);
}
