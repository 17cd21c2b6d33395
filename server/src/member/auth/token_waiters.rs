//! Delays requests whose tokens this member does not know yet. A token contains the log index at
//! which it was issued, and waits until that index is applied (contract-api.md, section 6.4).

use std::collections::VecDeque;
use std::time::Duration;

use crate::api::ApiError;
use crate::auth::Tokens;
use crate::id::{RequestId, StreamId};
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::io::{CallOptions, Credentials, Input, Output, Outputs, PeerCall};
use crate::time::{Monotonic, Now};

/// The limit on waiters, since tokens can be forged. Further requests are checked at once.
const WAITING_MAX: usize = 1_000;

/// The limit on inputs buffered for waiting streams.
const MESSAGES_MAX: usize = 10_000;

/// The delayed inputs, in arrival order.
#[derive(Debug)]
pub(in crate::member) struct TokenWaiters {
    timeout: Duration,
    waiting: VecDeque<Arrival>,
}

#[derive(Debug)]
struct Arrival {
    /// The index at which the token was issued.
    index: u64,
    /// When the input is processed even if its token is still unknown.
    until: Monotonic,
    input: Input,
}

impl TokenWaiters {
    pub(in crate::member) fn new(timeout: Duration) -> TokenWaiters {
        TokenWaiters { timeout, waiting: VecDeque::new() }
    }

    /// Drops a canceled request.
    pub(in crate::member) fn forget(&mut self, request: RequestId) {
        self.waiting
            .retain(|arrival| !matches!(arrival.input, Input::Request { id, .. } if id == request));
    }

    pub(in crate::member) fn next_deadline(&self) -> Option<Monotonic> {
        self.waiting.iter().map(|arrival| arrival.until).min()
    }

    /// The stream's `StreamOpen` input, if it is waiting.
    fn opening(&self, stream: StreamId) -> Option<&Arrival> {
        let opens = |input: &Input| matches!(input, Input::StreamOpen { id, .. } if *id == stream);
        self.waiting.iter().find(|arrival| opens(&arrival.input))
    }

    /// The index that an input must wait for, and its deadline.
    fn wait(&self, input: &Input, applied: u64, now: Monotonic) -> Option<(u64, Monotonic)> {
        match input {
            Input::Request { options, .. } | Input::StreamOpen { options, .. } => {
                let index = token_index(options).filter(|index| *index > applied)?;
                Some((index, now.after(self.timeout)))
            }
            Input::PeerCall { call: PeerCall::Promote(_, Some(token)), .. } => {
                let index = Tokens::index(token).filter(|index| *index > applied)?;
                Some((index, now.after(self.timeout)))
            }
            Input::StreamMessage { id, .. }
            | Input::StreamWindow { id, .. }
            | Input::StreamClose(id) => {
                self.opening(*id).map(|opening| (opening.index, opening.until))
            }
            _ => None,
        }
    }
}

fn token_index(options: &CallOptions) -> Option<u64> {
    match &options.credentials {
        Credentials::Token(token) => Tokens::index(token),
        _ => None,
    }
}

impl Server {
    /// Queues an input that has to wait, and returns any other.
    pub(in crate::member) fn arrive(
        &mut self,
        input: Input,
        now: Now,
        out: &mut Outputs,
    ) -> Option<Input> {
        if !self.state.auth.is_enabled() && self.waiting.token_waiters.waiting.is_empty() {
            return Some(input);
        }
        let Some((index, until)) =
            self.waiting.token_waiters.wait(&input, self.applied.index(), now.monotonic)
        else {
            return Some(input);
        };
        let is_first = matches!(
            input,
            Input::Request { .. } | Input::StreamOpen { .. } | Input::PeerCall { .. }
        );
        if is_first && self.waiting.token_waiters.waiting.len() >= WAITING_MAX {
            return Some(input);
        }
        if self.waiting.token_waiters.waiting.len() >= WAITING_MAX + MESSAGES_MAX {
            for arrival in std::mem::take(&mut self.waiting.token_waiters.waiting) {
                self.accept(now, arrival.input, out);
            }
            return Some(input);
        }
        if let Input::Request { id, .. } = input {
            self.waiting.pending_requests.enter(Some(id), WaitReason::Arrival);
        }
        self.waiting.token_waiters.waiting.push_back(Arrival { index, until, input });
        None
    }

    /// Fails all waiters when the member stops.
    pub(in crate::member) fn token_waiters_fail(&mut self, error: ApiError, out: &mut Outputs) {
        for arrival in std::mem::take(&mut self.waiting.token_waiters.waiting) {
            match arrival.input {
                Input::Request { id, .. } => self.reply(id, Err(error), out),
                Input::StreamOpen { id, .. } => {
                    out.push(Output::StreamEnd { id, result: Err(error.into()) });
                }
                Input::PeerCall { id, .. } => self.promote_refused(id, error, out),
                _ => {}
            }
        }
    }

    /// Processes the inputs whose index is applied or whose deadline has passed.
    pub(in crate::member) fn admit_waiters(&mut self, now: Now, out: &mut Outputs) {
        if self.waiting.token_waiters.waiting.is_empty() {
            return;
        }
        let is_due = |arrival: &Arrival| {
            arrival.index <= self.applied.index() || arrival.until <= now.monotonic
        };
        let waiting = std::mem::take(&mut self.waiting.token_waiters.waiting);
        let (due, waiting) = waiting.into_iter().partition(is_due);
        self.waiting.token_waiters.waiting = waiting;
        for arrival in due {
            self.accept(now, arrival.input, out);
        }
    }
}
