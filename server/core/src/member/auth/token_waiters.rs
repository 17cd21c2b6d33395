//! Delays requests whose tokens this member does not know yet. A token contains the log index at
//! which it was issued, and waits until that index is applied (contract-api.md, section 6.4).

use std::collections::VecDeque;
use std::time::Duration;

use crate::api::ApiError;
use crate::auth::Tokens;
use crate::id::{RequestId, StreamId};
use crate::member::cluster::promotions;
use crate::member::io::{Credentials, Input, PeerCall};
use crate::member::part::Action;
use crate::member::part::waiters::Promoter;
use crate::time::Monotonic;

/// Once this many inputs are queued, a new call does not wait, and its token is checked at once.
/// Anyone can forge a token with a high index, so this limit and the next bound the memory that
/// such tokens hold. Higher limits would refuse fewer valid tokens on a member that lags.
const WAITING_MAX: usize = 1_000;

/// The room beyond `WAITING_MAX` for the later inputs of streams that already wait.
const MESSAGES_MAX: usize = 10_000;

/// The delayed inputs, in arrival order.
#[derive(Debug)]
pub struct TokenWaiters {
    timeout: Duration,
    waiting: VecDeque<Arrival>,
}

#[derive(Debug)]
struct Arrival {
    wait: Wait,
    input: Input,
}

/// What an input waits for.
#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The index at which the token was issued.
    index: u64,
    /// When the input is processed even if its token is still unknown.
    until: Monotonic,
}

/// The decision on an input that has just arrived.
pub enum Admission {
    /// Process the input.
    Now(Input),
    /// The input was queued. If it is a unary request, this is its ID.
    Later(Option<RequestId>),
    /// The queue was full. Process all its inputs, of which the new one is the last.
    Overflow(Vec<Input>),
}

impl TokenWaiters {
    pub fn new(timeout: Duration) -> TokenWaiters {
        TokenWaiters { timeout, waiting: VecDeque::new() }
    }

    /// Drops a canceled request.
    pub fn forget(&mut self, request: RequestId) {
        self.waiting
            .retain(|arrival| !matches!(arrival.input, Input::Request { id, .. } if id == request));
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.waiting.iter().map(|arrival| arrival.wait.until).min()
    }

    /// The stream's `StreamOpen` input, if it is waiting.
    fn opening(&self, stream: StreamId) -> Option<&Arrival> {
        let opens = |input: &Input| matches!(input, Input::StreamOpen { id, .. } if *id == stream);
        self.waiting.iter().find(|arrival| opens(&arrival.input))
    }

    /// What an input must wait for, if anything. A stream's inputs wait with its `StreamOpen`.
    fn wait_of(&self, input: &Input, applied: u64, now: Monotonic) -> Option<Wait> {
        let token = match input {
            Input::Request { options, .. } | Input::StreamOpen { options, .. } => {
                let Credentials::Token(token) = &options.credentials else { return None };
                token
            }
            Input::PeerCall { call: PeerCall::Promote(_, Some(token)), .. } => token,
            Input::StreamMessage { id, .. }
            | Input::StreamWindow { id, .. }
            | Input::StreamClose(id) => {
                return self.opening(*id).map(|opening| opening.wait);
            }
            // No other input carries a token or belongs to a client's stream.
            _ => return None,
        };
        let index = Tokens::index(token)?;
        if index > applied { Some(Wait { index, until: now.after(self.timeout) }) } else { None }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues an input if its token was issued after the `applied` index, unless too many wait.
    pub fn arrive(&mut self, input: Input, applied: u64, now: Monotonic) -> Admission {
        let Some(wait) = self.wait_of(&input, applied, now) else {
            return Admission::Now(input);
        };
        assert!(self.waiting.len() <= WAITING_MAX + MESSAGES_MAX, "the queue is bounded");
        let starts_call = matches!(
            input,
            Input::Request { .. } | Input::StreamOpen { .. } | Input::PeerCall { .. }
        );
        // A new call can skip a full queue. A later input of a waiting stream cannot, because it
        // must stay behind its `StreamOpen`. At the higher limit, the whole queue is released.
        if starts_call && self.waiting.len() >= WAITING_MAX {
            return Admission::Now(input);
        }
        let client = if let Input::Request { id, .. } = input { Some(id) } else { None };
        self.waiting.push_back(Arrival { wait, input });
        if self.waiting.len() > WAITING_MAX + MESSAGES_MAX {
            let all = self.waiting.drain(..).map(|arrival| arrival.input);
            return Admission::Overflow(all.collect());
        }
        Admission::Later(client)
    }

    /// Takes the inputs whose index is applied or whose deadline has passed.
    pub fn take_due(&mut self, applied: u64, now: Monotonic) -> Vec<Input> {
        // This runs after every slice of entries, and usually nothing waits.
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let is_due = |arrival: &Arrival| arrival.wait.index <= applied || arrival.wait.until <= now;
        let (due, waiting) = std::mem::take(&mut self.waiting).into_iter().partition(is_due);
        self.waiting = waiting;
        due.into_iter().map(|arrival| arrival.input).collect()
    }

    /// Fails all waiters when the member stops.
    pub fn fail_all(&mut self, error: ApiError) -> Vec<Action> {
        let fail = |arrival: Arrival| match arrival.input {
            Input::Request { id, .. } => Some(Action::Reply(id, Err(error))),
            Input::StreamOpen { id, .. } => Some(Action::EndStream(id, Err(error.into()))),
            Input::PeerCall { id, .. } => Some(promotions::refuse(Promoter::Peer(id), error)),
            // The rest are later inputs of streams, which end with their `StreamOpen` above.
            _ => None,
        };
        self.waiting.drain(..).filter_map(fail).collect()
    }
}
