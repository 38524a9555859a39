//! The commands that change buckets, roles, identities and regions. The released lists of commands cannot take new ones.

use clap::{ArgMatches, Command, FromArgMatches, Subcommand};

use crate::access::admit::{self, AdmitArgs};
use crate::access::changes::TokenChange;
use crate::access::issuers::IssuerCommand;
use crate::access::roles::RoleCommand;
use crate::access::tenants::TenantCommand;
use crate::buckets::update::{self, UpdateArgs};
use crate::cluster::promote::{self, PromoteArgs};
use crate::{Context, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum ManageCommand {
    /// Change the maximum size, the default TTL or the eviction policy of a bucket
    Update(UpdateArgs),
    /// Manage roles, which are named sets of grants
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage identity providers, whose JSON Web Tokens serve as tokens and passwords
    #[command(subcommand)]
    Issuer(IssuerCommand),
    /// Set up a team with its own bucket
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Let a node with this certificate join a cluster that has certificates and no secret
    Admit(AdmitArgs),
    /// Make a region the one that votes
    ///
    /// The members of other regions become standby members. The command waits until the region has caught up, and loses
    /// nothing. Once the promotion has begun, it continues without the command. --force is only for a primary region that is lost.
    Promote(PromoteArgs),
    #[command(skip)]
    Token(TokenChange),
}

impl ManageCommand {
    pub(crate) fn add_to(drey: Command) -> Command {
        ManageCommand::augment_subcommands(drey).mut_subcommand("token", TokenChange::augment_subcommands)
    }

    pub(crate) fn find(matches: &ArgMatches) -> Option<Result<ManageCommand, clap::Error>> {
        match matches.subcommand()? {
            ("token", token) => TokenChange::has_subcommand(token.subcommand_name()?)
                .then(|| TokenChange::from_arg_matches(token).map(ManageCommand::Token)),
            (name, _) => ManageCommand::has_subcommand(name).then(|| ManageCommand::from_arg_matches(matches)),
        }
    }

    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            ManageCommand::Update(args) => update::run(context, args).await,
            ManageCommand::Role(command) => command.run(context).await,
            ManageCommand::Issuer(command) => command.run(context).await,
            ManageCommand::Tenant(command) => command.run(context).await,
            ManageCommand::Admit(args) => admit::run(context, args).await,
            ManageCommand::Promote(args) => promote::run(context, args).await,
            ManageCommand::Token(command) => command.run(context).await,
        }
    }
}
