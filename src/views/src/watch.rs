//! Builds the view of the watch over a release.

use swell_api::{
    reason,
    traffic::{judgment::Compared, watch::WatchView},
};
use swell_records::rollout::Deployment;

/// The watch of `deployment`, if there is something to show.
pub(crate) fn watch_view(deployment: &Deployment) -> Option<WatchView> {
    let watch = deployment.watch.as_ref()?;
    let compared = Compared { old: watch.old.to_string(), ..Compared::with_new(&watch.new) };
    let blame = watch.blame.as_ref().map(|evidence| reason::evidence(evidence, &compared));
    WatchView::of(deployment, &compared, blame)
}
