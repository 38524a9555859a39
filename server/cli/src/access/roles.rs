//! `drey role`: named sets of grants.

use clap::Subcommand;
use drey_client::proto::{Role, SetRoleRequest};
use serde_json::json;

use super::failed;
use crate::{Context, Exit, Failure};

#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Create a role
    Create {
        /// Name of the role
        name: String,
        /// What it allows, as for `drey token create`; can be given several times
        #[arg(long = "grant", value_name = "GRANT")]
        grants: Vec<String>,
    },
    /// Change the grants of a role, also on the open connections of its users
    Update {
        /// Name of the role
        name: String,
        /// A further grant; can be given several times
        #[arg(long = "grant", value_name = "GRANT", required_unless_present = "remove_grant")]
        grants: Vec<String>,
        /// A grant that it loses; can be given several times
        #[arg(long, value_name = "GRANT")]
        remove_grant: Vec<String>,
    },
    /// List the roles
    Ls,
    /// Delete a role, and take it from all identities
    Rm {
        /// Name of the role
        name: String,
    },
}

impl RoleCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let set = async |name, create, add_grants, remove_grants| {
            context
                .client
                .set_role(SetRoleRequest { name, create, add_grants, remove_grants })
                .await
                .map(|role| vec![role])
        };
        let (what, roles) = match self {
            RoleCommand::Create { name, grants } => {
                ("cannot create the role", set(name, true, grants, Vec::new()).await)
            }
            RoleCommand::Update { name, grants, remove_grant } => {
                ("cannot change the role", set(name, false, grants, remove_grant).await)
            }
            RoleCommand::Ls => ("cannot list the roles", context.client.list_roles().await),
            RoleCommand::Rm { name } => return remove(context, &name).await,
        };
        let roles = roles.map_err(|error| failed(context, "role", what, &error))?;
        if context.output.is_json() {
            return Ok(roles.iter().try_for_each(|Role { name, grants }| {
                context.output.json(&json!({ "name": name, "grants": grants }))
            })?);
        }
        if roles.is_empty() {
            return Ok(context.output.line("no roles")?);
        }
        let rows = roles.into_iter().map(|role| vec![role.name, role.grants.join(", ")]).collect();
        Ok(context.output.table(&["ROLE", "ALLOWS"], &[], rows)?)
    }
}

async fn remove(context: &mut Context, name: &str) -> Result<(), Failure> {
    let what = format!("cannot delete the role {name}");
    if !context.client.delete_role(name).await.map_err(|error| failed(context, "role", &what, &error))? {
        return Err(Failure::new(Exit::NotFound, what, "there is none", context.suggest("role ls")));
    }
    if context.output.is_json() {
        return Ok(context.output.json(&json!({ "name": name }))?);
    }
    Ok(context.output.line(&format!("deleted the role {name}"))?)
}
