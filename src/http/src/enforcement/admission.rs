//! Checks the hello of an agent or gateway against what its token grants, before the session's
//! handler sees the hello. Later messages are not checked here.

use std::net::IpAddr;

use futures::{SinkExt as _, StreamExt as _, stream};
use tokio::time::timeout;

use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, problem::Problem,
};
use swell_records::token::{Denial, Grant};
use swell_rules::authentication::token::admission::{Mismatch, admit_agent, admit_gateway};
use swell_values::principal::Principal;
use swell_wire::{
    interfaces::{Link, Outgoing},
    protocol::{AgentToServer, Refusal, SILENCE_MAX, ServerToAgent},
    routing::messages::{GatewayHello, ServerToGateway},
};

/// A machine that is authenticated but has not sent its hello yet.
pub struct Admission {
    sender: Principal,
    peer: IpAddr,
    grant: Box<Grant>,
}

impl Admission {
    /// Reads what the caller's token grants.
    pub fn of(app: &App, Caller(sender): Caller) -> Result<Self, Problem> {
        let peer = sender
            .origin
            .as_ref()
            .ok_or_else(|| Problem::internal("a caller has no origin"))?
            .address;
        Ok(Self { grant: Box::new(token_of(app, &sender)?.grant), sender, peer })
    }

    /// Waits for an agent's first message and returns whether the session may continue. The message
    /// stays in `link`. A hello that is not the first message needs no check here, because it ends
    /// the session anyway.
    pub async fn agent(self, app: &App, link: &mut Link<AgentToServer, ServerToAgent>) -> bool {
        let Ok(Some(first)) = timeout(SILENCE_MAX.as_duration(), link.incoming.next()).await else {
            return false;
        };
        if let AgentToServer::Hello(hello) = &first
            && let Err(mismatch) = admit_agent(&self.grant, &hello.info, self.peer)
        {
            self.refuse(app, mismatch, &mut link.outgoing, ServerToAgent::Refused).await;
            return false;
        }
        let rest = std::mem::replace(&mut link.incoming, stream::empty().boxed());
        link.incoming = stream::iter(vec![first]).chain(rest).boxed();
        true
    }

    /// Returns the gateway's hello, narrowed to the environments that its token grants. `None` if
    /// the gateway is refused.
    pub async fn gateway(
        self,
        app: &App,
        hello: GatewayHello,
        outgoing: &mut Outgoing<ServerToGateway>,
    ) -> Option<GatewayHello> {
        match admit_gateway(&self.grant, &hello.name, &hello.serves) {
            Ok(serves) => Some(GatewayHello { serves, ..hello }),
            Err(mismatch) => {
                self.refuse(app, mismatch, outgoing, ServerToGateway::Refused).await;
                None
            }
        }
    }

    async fn refuse<Out>(
        self,
        app: &App,
        mismatch: Mismatch,
        outgoing: &mut Outgoing<Out>,
        message: fn(Refusal) -> Out,
    ) {
        let Mismatch { property, claimed, granted } = mismatch;
        app.denials.record(
            self.sender,
            Denial::Forbidden,
            &format!("session with {property} `{claimed}`"),
        );
        let reason = format!(
            "its token grants {property} `{granted}`, not `{claimed}`; to change that, revoke it and join again with a token from `swell cluster token`"
        );
        let refusal = message(Refusal::Rejected { code: "not_granted".to_owned(), reason });
        if !matches!(timeout(SILENCE_MAX.as_duration(), outgoing.send(refusal)).await, Ok(Ok(()))) {
            tracing::debug!("the other side was gone before it was refused");
        }
    }
}
