//! Password handling: a login's password is verified, and a new password is hashed before it enters
//! the log. Both run outside the step (contract-api.md, sections 6.3 and 6.4).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::RngCore;

use crate::api::{ApiError, AuthRequest, AuthResponse, Response};
use crate::auth::{AuthStore, Caller, SignedTokens, Tokens};
use crate::config::Config;
use crate::id::RequestId;
use crate::member::Server;
use crate::member::apply::Answer;
use crate::member::io::{Credentials, Output, Outputs};
use crate::member::server::{ProposalWaiter, WorkWaiter};
use crate::member::work::{Job, WorkResult};
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::time::{Monotonic, Now};

/// The token state with which a member authenticates callers.
#[derive(Debug)]
pub(in crate::member) struct Logins {
    /// Simple tokens; empty if tokens are signed.
    pub tokens: Tokens,
    signed: Option<SignedTokens>,
    entropy: ChaCha8Rng,
}

/// A client that is logging in.
#[derive(Debug)]
pub(in crate::member) struct Login {
    pub client: RequestId,
    request: pb::AuthenticateRequest,
    /// The auth revision when the password was verified.
    revision: u64,
}

impl Login {
    pub(in crate::member) fn new(
        client: RequestId,
        request: pb::AuthenticateRequest,
    ) -> Box<Login> {
        Box::new(Login { client, request, revision: 0 })
    }
}

impl Logins {
    pub(in crate::member) fn new(config: &Config, entropy: ChaCha8Rng) -> Logins {
        let signed = config.signer.clone().map(SignedTokens::new);
        Logins { tokens: Tokens::new(config.auth_token_ttl), signed, entropy }
    }

    /// Replaces the random stream.
    pub(in crate::member) fn reseed(&mut self, entropy: ChaCha8Rng) {
        self.entropy = entropy;
    }

    /// Records the use of a token, even with auth disabled: it may be enabled before the response.
    pub(in crate::member) fn touch(
        &mut self,
        credentials: &Credentials,
        auth: &AuthStore,
        now: Now,
        out: &mut Outputs,
    ) {
        let Credentials::Token(token) = credentials else { return };
        let Some(signed) = &mut self.signed else { return self.tokens.touch(token, now.monotonic) };
        if let Err(error) = signed.touch(token, now.wall)
            && auth.is_enabled()
        {
            let line = LogLine::new(Level::Warn, "failed to parse a JWT token");
            out.push(Output::LogLine(line.with("error", error.to_string())));
        }
    }

    /// The caller that a token identifies. Only a signed token carries its own auth revision.
    pub(in crate::member) fn caller(
        &self,
        token: &[u8],
        revision: u64,
    ) -> Result<Caller, ApiError> {
        if let Some(signed) = &self.signed {
            return signed.caller(token);
        }
        let user = self.tokens.user(token).ok_or(ApiError::InvalidAuthToken)?;
        Ok(Caller { user: user.to_owned(), revision })
    }

    /// Invalidates the tokens that a user was issued before this auth revision.
    pub(in crate::member) fn log_out(&mut self, user: &str, revision: u64) {
        self.tokens.forget(Some(user));
        if let Some(signed) = &mut self.signed {
            signed.revoke(user, revision);
        }
    }

    /// Registers the simple token of an applied login.
    pub(in crate::member) fn add(&mut self, token: String, user: String, now: Monotonic) {
        if self.signed.is_none() {
            self.tokens.add(token, user, now);
        }
    }

    /// The response to a login, with a signed token if signing is configured.
    fn answer(&self, answer: Answer, caller: &Caller, now: Now) -> Answer {
        let mut answer = answer?;
        if let (Some(signed), Some(Response::Auth(AuthResponse::Authenticate(response)))) =
            (&self.signed, &mut answer)
        {
            response.token = signed.issue(caller, now.wall)?;
        }
        Ok(answer)
    }

    /// An unguessable string for a token.
    fn word(&mut self) -> String {
        const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        // Rejection sampling avoids modulo bias.
        let mut letter = || loop {
            let drawn = (self.entropy.next_u32() >> 26) as usize;
            if let Some(letter) = LETTERS.get(drawn) {
                return char::from(*letter);
            }
        };
        (0..16).map(|_| letter()).collect()
    }
}

impl Server {
    /// Starts verifying a login's password, once its read index is applied.
    pub(in crate::member) fn log_in(&mut self, mut login: Box<Login>, out: &mut Outputs) {
        login.revision = self.state.auth.revision();
        match self.state.auth.password(&login.request.name) {
            Ok(hash) => {
                let (password, hash) = (login.request.password.clone(), hash.clone());
                let job = Job::CheckPassword { password, hash };
                self.start_work(WorkWaiter::Login(login), job, out);
            }
            Err(error) => self.refuse_login(&login, error, out),
        }
    }

    fn refuse_login(&mut self, login: &Login, error: ApiError, out: &mut Outputs) {
        if error != ApiError::AuthNotEnabled {
            let line = LogLine::new(Level::Warn, "invalid authentication was requested");
            let line = line.with("user", &*login.request.name).with("error", error.text());
            out.push(Output::LogLine(line));
        }
        self.reply(login.client, Err(error), out);
    }

    /// If the password matched, proposes the token so that all members learn it.
    pub(in crate::member) fn password_checked(
        &mut self,
        login: Box<Login>,
        result: Result<WorkResult, ApiError>,
        now: Now,
        out: &mut Outputs,
    ) {
        if !matches!(result, Ok(WorkResult::PasswordMatches(true))) {
            let line = LogLine::new(Level::Info, "invalid password");
            out.push(Output::LogLine(line.with("user-name", &*login.request.name)));
            return self.refuse_login(&login, ApiError::AuthFailed, out);
        }
        let command = Command::Authenticate(pb::InternalAuthenticateRequest {
            name: login.request.name.clone(),
            simple_token: self.logins.word(),
            ..pb::InternalAuthenticateRequest::default()
        });
        self.submit(command, ProposalWaiter::Login(login), now, out);
    }

    /// Answers an applied login. If the auth revision has changed meanwhile, the password is
    /// verified again.
    pub(in crate::member) fn logged_in(
        &mut self,
        login: Box<Login>,
        answer: Answer,
        now: Now,
        out: &mut Outputs,
    ) {
        let revision = self.state.auth.revision();
        if answer.is_ok() && login.revision != revision {
            let text = "revision when password checked became stale; retrying";
            self.log(Level::Info, text, out);
            return self.log_in(login, out);
        }
        let caller = Caller { user: login.request.name.clone(), revision };
        let answer = self.logins.answer(answer, &caller, now);
        self.reply(login.client, self.completed(answer), out);
    }

    /// Handles a request of the auth service.
    pub(in crate::member) fn auth(
        &mut self,
        id: RequestId,
        request: Box<AuthRequest>,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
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
                let command = Command::Auth(Box::new(AuthRequest::UserAdd(add)));
                return self.write(id, command, credentials, now, out);
            }
            _ => return self.write(id, Command::Auth(request), credentials, now, out),
        };
        let mut salt = [0; 16];
        self.logins.entropy.fill_bytes(&mut salt);
        let job = Job::HashPassword { password, cost: self.config.bcrypt_cost, salt };
        self.start_work(WorkWaiter::Password(id, credentials.clone(), request), job, out);
        Ok(())
    }

    /// Proposes a request once its password is hashed.
    pub(in crate::member) fn password_hashed(
        &mut self,
        id: RequestId,
        credentials: &Credentials,
        request: AuthRequest,
        result: Result<WorkResult, ApiError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let written = match result {
            Ok(WorkResult::Password(hash)) => {
                let command = Command::Auth(Box::new(with_password(request, &hash)));
                self.write(id, command, credentials, now, out)
            }
            Ok(_) => Err(ApiError::UnknownMethod),
            Err(error) => Err(error),
        };
        if let Err(error) = written {
            self.reply(id, Err(error), out);
        }
    }
}

/// Replaces a request's password with its hash, for the log.
fn with_password(request: AuthRequest, hash: &str) -> AuthRequest {
    let (password, hashed_password) = (String::new(), BASE64.encode(hash));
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
