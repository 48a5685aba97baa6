//! Orders and renews the certificates of hosts, one at a time. `records::certificate` decides when.

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use tokio_util::task::AbortOnDropHandle;

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    certificate::{CERTIFICATES_MAX, CertificateAction, HostCertificate, OrderStep},
    tables::{ReadTables as _, Scan},
};
use swell_wire::interfaces::CertificateOrders;

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Takes the next step for the certificate that has been due the longest.
#[derive(Default)]
pub(crate) struct CertificatesTask {
    /// The running step. It has its own task, because the actor must be able to stop immediately.
    running: Option<AbortOnDropHandle<CertificateAction>>,
    /// A result that is not recorded in state yet. It is kept instead of ordered again, because
    /// authorities limit how often they issue the same certificate.
    unrecorded: Option<CertificateAction>,
}

impl PeriodicTask for CertificatesTask {
    const NAME: &'static str = "certificates";
    const FIRST_AFTER: Duration = CHECK_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        if let Some(ended) = self.running.take_if(|running| running.is_finished()) {
            self.unrecorded = ended.await.ok();
        }
        if let Some(action) = self.unrecorded.clone() {
            if let Err(error) = context.propose(Self::NAME, action).await {
                tracing::warn!(%error, "failed to record the result of an order, trying again");
                return Ok(CHECK_EVERY);
            }
            self.unrecorded = None;
        }

        if self.running.is_none()
            && let Some(orders) = &context.certificates
        {
            let all: Vec<HostCertificate> =
                context.node.view().scan(&Scan::all(), CERTIFICATES_MAX)?;
            let first = all.iter().min_by_key(|certificate| certificate.due_at());
            let step = first.and_then(|certificate| {
                Some(take(&**orders, certificate, certificate.step(context.node.now())?, &all))
            });
            self.running = step.map(|step| AbortOnDropHandle::new(tokio::spawn(step)));
        }
        Ok(CHECK_EVERY)
    }
}

/// Takes `step`, and returns the command that records its result.
fn take(
    orders: &dyn CertificateOrders,
    certificate: &HostCertificate,
    step: OrderStep<'_>,
    all: &[HostCertificate],
) -> BoxFuture<'static, CertificateAction> {
    let host = certificate.host.clone();
    let revision = certificate.revision;
    let authority = &certificate.settings.authority;
    match step {
        OrderStep::Register => {
            let shared = certificate.shared_account(all).cloned();
            let account = shared.map_or_else(
                || orders.register(authority),
                |account| std::future::ready(Ok(account)).boxed(),
            );
            Box::pin(account.map(move |account| match account {
                Ok(account) => CertificateAction::SetAccount { host, revision, account },
                Err(error) => CertificateAction::Fail { host, revision, error },
            }))
        }
        OrderStep::Order(account) => {
            Box::pin(orders.order(&host, account, authority).map(move |issued| match issued {
                Ok(issued) => CertificateAction::Issue { host, revision, issued },
                Err(error) => CertificateAction::Fail { host, revision, error },
            }))
        }
    }
}
