//! `swell tests`: the results in a build's JUnit reports.

use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
    output::Tone,
};
use swell_api::build::test_results::{FailedTestView, TestCountsView, TestResultsView};
use swell_client::{Answer, api};
use swell_values::ids::BuildId;

/// `swell tests BUILD`
#[derive(Debug, clap::Args)]
pub struct TestsArgs {
    /// Id of the build, such as b42
    #[arg(value_name = "BUILD")]
    pub id: BuildId,
}

/// Runs `swell tests`.
pub async fn run(context: &Context, TestsArgs { id }: TestsArgs) -> Result<Exit> {
    let Answer { view, value } =
        context.client()?.send(api::get_build_tests(&id.to_string())).await?;
    let TestResultsView {
        counts: TestCountsView { passed, failed, skipped, unread_reports },
        failures,
    } = view;
    context.output.result(&value, || {
        let mut text = String::new();
        for FailedTestView { class, name, message, details } in &failures {
            text += &format!(
                "{} {}\n",
                context.output.paint(Tone::Bad, "failed"),
                human::one_line(&format!("{class} {name}"), 200)
            );
            let said = if details.contains(message.as_str()) {
                details.clone()
            } else {
                format!("{message}\n{details}")
            };
            text.extend(human::printable(&said).lines().map(|line| format!("  | {line}\n")));
        }

        let listed = if failures.len() < failed as usize {
            format!(" ({} listed)", failures.len())
        } else {
            String::new()
        };
        text += &format!("{passed} passed, {failed} failed{listed}, {skipped} skipped\n");
        if unread_reports > 0 {
            let reports = human::count(unread_reports.into(), "report");
            text += &format!(
                "{reports} could not be read; see why: swell logs {id} --search 'test report'\n"
            );
        }
        text
    })?;
    Ok(Exit::Done)
}
