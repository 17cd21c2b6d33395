//! Password handling: a login's password is verified, and a new password is hashed before it enters
//! the log. Both run outside the step (contract-api.md, sections 6.3 and 6.4).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use crate::api::{ApiError, AuthRequest, AuthResponse, Response};
use crate::auth::{AuthStore, Caller, SignedTokens, Tokens};
use crate::config::Config;
use crate::id::RequestId;
use crate::member::io::{Credentials, Outputs};
use crate::member::part::Action;
use crate::member::part::facts::completed;
use crate::member::part::waiters::{Answer, Login, ProposalWaiter, WorkWaiter};
use crate::member::work::{Job, WorkResult};
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::state::Command;
use crate::time::{Monotonic, Now};

/// The token state with which a member authenticates callers.
pub struct Logins {
    /// Simple tokens; empty if tokens are signed.
    tokens: Tokens,
    signed: Option<SignedTokens>,
    entropy: ChaCha8Rng,
    bcrypt_cost: u64,
}

impl Logins {
    pub fn new(config: &Config, entropy: ChaCha8Rng) -> Logins {
        let signed = config.signer.clone().map(SignedTokens::new);
        let tokens = Tokens::new(config.auth_token_ttl);
        Logins { tokens, signed, entropy, bcrypt_cost: config.bcrypt_cost }
    }

    /// Replaces the random stream.
    pub fn reseed(&mut self, entropy: ChaCha8Rng) {
        self.entropy = entropy;
    }

    /// Records the use of a token: extends the life of a simple one, or verifies a signed one so
    /// that `caller` accepts it. This is done even with auth disabled, because auth may be enabled
    /// before the response.
    pub fn touch(
        &mut self,
        credentials: &Credentials,
        auth: &AuthStore,
        now: Now,
        out: &mut Outputs,
    ) {
        let Credentials::Token(token) = credentials else { return };
        let Some(signed) = &mut self.signed else { return self.tokens.touch(token, now.monotonic) };
        if let Err(error) = signed.verify(token, now.wall)
            && auth.is_enabled()
        {
            out.log(LogLine::warn("failed to parse a JWT token").with("error", error));
        }
    }

    /// The caller that a token identifies. A simple token gets the current auth `revision`. A
    /// signed one carries its own, and is refused unless `touch` has verified it.
    pub fn caller(&self, token: &[u8], revision: u64) -> Result<Caller, ApiError> {
        if let Some(signed) = &self.signed {
            return signed.caller(token);
        }
        let user = self.tokens.user(token).ok_or(ApiError::InvalidAuthToken)?;
        Ok(Caller { user: user.to_owned(), revision })
    }

    /// Invalidates the tokens that a user was issued before this auth revision.
    pub fn log_out(&mut self, user: &str, revision: u64) {
        self.tokens.forget_user(user);
        if let Some(signed) = &mut self.signed {
            signed.revoke(user, revision);
        }
    }

    /// Registers the simple token of an applied login.
    pub fn add(&mut self, token: String, user: String, now: Monotonic) {
        if self.signed.is_none() {
            self.tokens.add(token, user, now);
        }
    }

    /// The response to a login, with a signed token if signing is configured.
    fn with_signed_token(&self, answer: Answer, caller: &Caller, now: Now) -> Answer {
        let mut answer = answer?;
        if let Some(signed) = &self.signed
            && let Some(Response::Auth(AuthResponse::Authenticate(response))) = &mut answer
        {
            response.token = signed.issue(caller, now.wall)?;
        }
        Ok(answer)
    }

    /// The unguessable part of a simple token: random letters, as in etcd.
    fn random_token(&mut self) -> String {
        const LENGTH: usize = 16;
        const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let mut token = String::with_capacity(LENGTH);
        while token.len() < LENGTH {
            // Take six random bits, and reject values beyond the 52 letters to avoid modulo bias.
            let drawn = (self.entropy.next_u32() >> (u32::BITS - 6)) as usize;
            if let Some(&letter) = LETTERS.get(drawn) {
                token.push(char::from(letter));
            }
        }
        token
    }

    /// Forgets all simple tokens.
    pub fn log_out_all(&mut self) {
        self.tokens.forget_all();
    }

    /// If the password matched, proposes the token so that all members learn it. A check that
    /// could not run counts as a wrong password.
    pub fn password_checked(
        &mut self,
        login: Box<Login>,
        result: Result<WorkResult, ApiError>,
        out: &mut Outputs,
    ) -> Action {
        if !matches!(result, Ok(WorkResult::PasswordMatches(true))) {
            out.log(LogLine::info("invalid password").with("user-name", &login.request.name));
            return refuse_login(&login, ApiError::AuthFailed, out);
        }
        let command = Command::Authenticate(pb::InternalAuthenticateRequest {
            name: login.request.name.clone(),
            simple_token: self.random_token(),
            ..pb::InternalAuthenticateRequest::default()
        });
        Action::Submit(command, Some(ProposalWaiter::Login(login)))
    }

    /// Answers an applied login. If the auth revision has changed meanwhile, the password is
    /// verified again.
    pub fn logged_in(
        &self,
        login: Box<Login>,
        answer: Answer,
        header: pb::ResponseHeader,
        auth: &AuthStore,
        now: Now,
        out: &mut Outputs,
    ) -> Action {
        let revision = auth.revision();
        if answer.is_ok() && login.revision != revision {
            out.log(LogLine::info("revision when password checked became stale; retrying"));
            return log_in(login, auth, out);
        }
        let caller = Caller { user: login.request.name.clone(), revision };
        let answer = self.with_signed_token(answer, &caller, now);
        Action::Reply(login.client, completed(answer, header))
    }

    /// Proposes a request of the auth service. If it sets a password, a worker hashes that first.
    pub fn request(
        &mut self,
        id: RequestId,
        request: Box<AuthRequest>,
        credentials: Credentials,
    ) -> Action {
        let password = match &*request {
            AuthRequest::UserAdd(add)
                if !add.options.is_some_and(|options| options.no_password) =>
            {
                add.password.clone()
            }
            AuthRequest::UserChangePassword(change) if !change.password.is_empty() => {
                change.password.clone()
            }
            AuthRequest::UserAdd(add) => {
                // An unused password must not enter the log.
                let add = pb::AuthUserAddRequest { password: String::new(), ..add.clone() };
                return propose(id, Box::new(AuthRequest::UserAdd(add)), credentials);
            }
            _ => return propose(id, request, credentials),
        };
        let mut salt = [0; 16];
        self.entropy.fill_bytes(&mut salt);
        let job = Job::HashPassword { password, cost: self.bcrypt_cost, salt };
        Action::Work(WorkWaiter::Password(id, credentials, request), job)
    }
}

/// Replaces a request's password with its hash, for the log.
fn with_hashed_password(request: AuthRequest, hash: &str) -> AuthRequest {
    let password = String::new();
    let hashed_password = BASE64.encode(hash);
    match request {
        AuthRequest::UserAdd(request) => {
            AuthRequest::UserAdd(pb::AuthUserAddRequest { password, hashed_password, ..request })
        }
        AuthRequest::UserChangePassword(request) => {
            let request =
                pb::AuthUserChangePasswordRequest { password, hashed_password, ..request };
            AuthRequest::UserChangePassword(request)
        }
        other => other,
    }
}

/// Starts verifying a login's password, once its read index is applied.
pub fn log_in(mut login: Box<Login>, auth: &AuthStore, out: &mut Outputs) -> Action {
    login.revision = auth.revision();
    match auth.password(&login.request.name) {
        Ok(hash) => {
            let password = login.request.password.clone();
            Action::Work(
                WorkWaiter::Login(login),
                Job::CheckPassword { password, hash: hash.clone() },
            )
        }
        Err(error) => refuse_login(&login, error, out),
    }
}

fn refuse_login(login: &Login, error: ApiError, out: &mut Outputs) -> Action {
    if error != ApiError::AuthNotEnabled {
        let line = LogLine::warn("invalid authentication was requested");
        out.log(line.with("user", &login.request.name).with("error", error.text()));
    }
    Action::Reply(login.client, Err(error))
}

/// Proposes a request once its password is hashed.
pub fn password_hashed(
    id: RequestId,
    credentials: Credentials,
    request: AuthRequest,
    result: Result<WorkResult, ApiError>,
) -> Action {
    match result {
        Ok(WorkResult::Password(hash)) => {
            propose(id, Box::new(with_hashed_password(request, &hash)), credentials)
        }
        Ok(_) => unreachable!("hashing a password gives a hash"),
        Err(error) => Action::Reply(id, Err(error)),
    }
}

/// Proposes an auth request, which must no longer contain a plain password.
fn propose(id: RequestId, request: Box<AuthRequest>, credentials: Credentials) -> Action {
    let password = match &*request {
        AuthRequest::UserAdd(add) => add.password.as_str(),
        AuthRequest::UserChangePassword(change) => change.password.as_str(),
        _ => "",
    };
    assert!(password.is_empty(), "no password enters the log in plain text");
    Action::Write(id, Command::Auth(request), credentials)
}
