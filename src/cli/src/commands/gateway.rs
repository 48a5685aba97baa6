//! The subcommands of `swell gateway`: list and remove gateways.

use serde_json::json;

use super::or_dash;
use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
    output::table,
    roles::GatewayCommand,
};
use swell_api::fleet::GatewayView;
use swell_client::{Answer, api};

/// Runs a subcommand of `swell gateway`.
pub async fn run(context: &Context, command: GatewayCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        GatewayCommand::Ls => {
            let (gateways, items) = Answer::unzip(client.list_all(api::list_gateways()).await?);
            context.output.result(&json!({ "items": items }), || text(context, gateways))?;
        }
        GatewayCommand::Rm { name } => {
            client.send(api::remove_gateway(&name)).await?;
            context
                .output
                .result(&json!({ "removed": name }), || format!("removed gateway {name}\n"))?;
            context.output.progress(format!(
                "it returns if it connects again; prevent that with `swell token revoke {name}`"
            ));
        }
    }
    Ok(Exit::Done)
}

fn text(context: &Context, mut gateways: Vec<GatewayView>) -> String {
    gateways.sort_by(|one, other| one.name.cmp(&other.name));

    let row = |gateway: GatewayView| {
        let left = gateway.disconnected_at.map(|at| human::ago(at, context.now_ms()));
        [gateway.name, gateway.state.to_string(), or_dash(left), gateway.serves]
    };
    let header = ["GATEWAY", "STATE", "DISCONNECTED", "SERVES"];
    table(header, gateways.into_iter().map(row), "no gateways; start one with `swell gateway`")
}
