//! Flow control of the streams that a member sends to clients.

/// The bytes that a client is still ready to receive on a stream. A message is sent whole while any
/// byte is left, so the window can be overdrawn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window(i64);

impl Window {
    pub fn new(bytes: u64) -> Window {
        Window(0_i64.saturating_add_unsigned(bytes))
    }

    /// Adds the bytes that the client has consumed.
    pub fn grow(&mut self, bytes: u64) {
        self.0 = self.0.saturating_add_unsigned(bytes);
    }

    /// Subtracts the bytes of a message that is sent.
    pub fn charge(&mut self, bytes: u64) {
        self.0 = self.0.saturating_sub_unsigned(bytes);
    }

    /// Whether another message may be sent.
    pub fn is_open(self) -> bool {
        self.0 > 0
    }

    /// The bytes that are left; 0 if the window is overdrawn.
    pub fn bytes_left(self) -> u64 {
        self.0.max(0) as u64
    }
}
