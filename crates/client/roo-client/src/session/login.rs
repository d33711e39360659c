//! The SASL login, between the handshake and the first request. The driver computes the messages,
//! since that needs randomness and, for Kerberos, network access to the key distribution centre.

use std::net::SocketAddr;

use bytes::Bytes;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::jute::Reader;
use roo_proto::reply::HEADER_SIZE;
use roo_proto::reply::decode::ReplyHeader;
use roo_proto::request::Request;

use super::requests::frame;
use super::{Effect, LinkId, LoginStep, Phase, Session};
use crate::error::ErrorKind;
use crate::state::SessionState;

/// A SASL message that was sent and has no reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoginSent {
    xid: i32,
    /// Whether the login is complete if the server accepts the message.
    is_last: bool,
}

impl Session {
    pub(super) fn start_login(
        &mut self,
        now: Time,
        link: LinkId,
        address: SocketAddr,
        read_only: bool,
        effects: &mut Vec<Effect>,
    ) {
        self.login_sent = None;
        self.phase = Phase::LoggingIn {
            link,
            address,
            until: now.after(self.attempt_timeout()),
            read_only,
        };
        effects.push(Effect::LogIn {
            link,
            address,
            challenge: None,
        });
    }

    pub(super) fn on_login_step(
        &mut self,
        now: Time,
        link: LinkId,
        step: LoginStep,
        effects: &mut Vec<Effect>,
    ) {
        match self.phase {
            Phase::LoggingIn { link: current, .. }
                if current == link && self.login_sent.is_none() => {}
            _ => return,
        }
        match step {
            LoginStep::Send { token, is_last } => {
                let xid = self.allocate_xid();
                self.login_sent = Some(LoginSent { xid, is_last });
                let frame = frame(&Request::Sasl { token: &token.0 }, xid);
                effects.push(Effect::Send { link, frame });
            }
            LoginStep::Done => self.logged_in(now, effects),
            LoginStep::Failed(why) => self.login_failed(why, effects),
            LoginStep::Unavailable(why) => self.on_link_rejected(now, link, why, effects),
        }
    }

    fn logged_in(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if let Phase::LoggingIn {
            link,
            address,
            read_only,
            ..
        } = self.phase
        {
            self.on_connected(now, link, address, read_only, effects);
        }
    }

    /// Ends the session, since another attempt with the same credentials would fail too.
    fn login_failed(&mut self, why: String, effects: &mut Vec<Effect>) {
        self.end(
            SessionState::AuthFailed,
            ErrorKind::LoginFailed(why),
            effects,
        );
    }

    /// Handles the reply to a message of the login.
    pub(super) fn on_login_reply(&mut self, now: Time, packet: &Bytes, effects: &mut Vec<Effect>) {
        let Phase::LoggingIn { link, address, .. } = self.phase else {
            return;
        };
        let header = ReplyHeader::split(packet).map(|(header, _)| header);
        let sent = self.login_sent.take();
        let (Some(header), Some(sent)) = (header, sent) else {
            self.on_garbage(now, link, packet, effects);
            return;
        };
        if header.xid != sent.xid {
            self.on_garbage(now, link, packet, effects);
            return;
        }
        if header.err != ErrorCode::OK {
            let why = format!(
                "{address} rejects the user or the password ({})",
                header.err.name()
            );
            self.login_failed(why, effects);
            return;
        }
        let body = packet.slice(HEADER_SIZE..);
        let challenge = Reader::new(&body).buffer().ok().flatten();
        match challenge {
            _ if sent.is_last => self.logged_in(now, effects),
            Some(challenge) => effects.push(Effect::LogIn {
                link,
                address,
                challenge: Some(body.slice_ref(challenge)),
            }),
            // Apache's servers reply without a token if they have no users configured, or if
            // `allowSaslFailedClients` admits clients that failed to log in.
            None => {
                let why = format!(
                    "{address} didn't complete the login: either it has no SASL configuration, or \
                     the user or password is wrong"
                );
                self.login_failed(why, effects);
            }
        }
    }
}
