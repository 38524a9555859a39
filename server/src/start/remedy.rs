//! Maps the errors of a node to exit codes and to the command that the user should try next.

use drey_cli::{Exit, StartArgs};
use drey_client::internal::Cause;
use drey_core::RecoverError;
use drey_io::{BindError, EndError, IdentityError, JoinError, LockError, StartError};
use drey_tls::TlsError;

/// Returns the exit code of a node that did not start, and the command to try. The command is empty
/// if the error itself says what to do.
pub(super) fn for_start_error(error: &StartError, args: &StartArgs) -> (Exit, String) {
    let directory = args.data_dir.display();
    match error {
        StartError::Invalid(_) | StartError::Identity(IdentityError::Invalid(_)) => (Exit::Usage, help()),
        StartError::Bind(BindError::AddressInUse(_) | BindError::Io { .. }) => {
            (Exit::Refused, "drey start --listen HOST:PORT, with an address of this machine and a free port".to_owned())
        }
        StartError::Insecure { .. } => {
            (Exit::Usage, "drey secret > FILE, then the same command with --cluster-secret-file FILE".to_owned())
        }
        StartError::Secret(TlsError::Files(_)) => {
            (Exit::Usage, "drey cert --help, which shows how to create certificates".to_owned())
        }
        StartError::Secret(_) => {
            (Exit::Usage, "drey start --cluster-secret-file FILE, with the same file as the other members".to_owned())
        }
        StartError::Directory(error) if error.has_foreign_data() => {
            (Exit::Refused, "drey start --data-dir NEW, then drey import --help".to_owned())
        }
        StartError::Directory(_) => {
            let elsewhere = "drey start --data-dir DIR, with a writable directory on a local disk";
            (Exit::Refused, error.remedy().map_or(elsewhere.to_owned(), |remedy| format!("{remedy}; or {elsewhere}")))
        }
        StartError::OpenFiles(_) => (Exit::Refused, "drey start --max-connections N".to_owned()),
        StartError::Locked(LockError::Held { .. }) => (
            Exit::Refused,
            "drey start --data-dir DIR --listen HOST:PORT, with another directory and port for each node".to_owned(),
        ),
        StartError::Identity(IdentityError::Contradiction(_)) => {
            (Exit::Refused, format!("drey start --data-dir {directory}, without that option"))
        }
        StartError::Identity(IdentityError::Log(_)) => {
            (Exit::Refused, format!("drey start --data-dir {directory} --log-dir DIR"))
        }
        StartError::QuorumLoss(_) => (Exit::Refused, format!("drey recover --data-dir {directory} --save FILE")),
        StartError::Identity(IdentityError::Left { .. }) => (Exit::Refused, join_command(args)),
        StartError::Identity(IdentityError::Damaged { .. } | IdentityError::Lost(_))
        | StartError::Damaged(_)
        | StartError::Recover(RecoverError::Damaged(_) | RecoverError::TooOld(_))
        | StartError::DamagedStore { .. }
        | StartError::MemoryOnly { .. } => (Exit::Refused, replace_command(args)),
        // The data may be intact, so the node keeps it.
        StartError::Recover(RecoverError::Failed(_)) | StartError::Store { .. } => {
            let next = "the same command again, once the cause is removed; if the disk keeps failing";
            (Exit::Refused, format!("{next}, {}", replace_command(args)))
        }
        StartError::Identity(IdentityError::Io { .. })
        | StartError::Locked(LockError::Io { .. })
        | StartError::LogFile(_)
        | StartError::IoUring(_)
        | StartError::Executors(_)
        | StartError::NotJoined(_)
        | StartError::Io { .. } => (Exit::Refused, String::new()),
    }
}

/// Like [`for_start_error`], for a node that could not join a cluster.
pub(super) fn for_join_error(error: &JoinError, args: &StartArgs) -> (Exit, String) {
    let with_other_name = || {
        let (listen, directory, join) = (&args.listen, args.data_dir.display(), args.join.join(","));
        format!("drey start --name NAME --listen {listen} --data-dir {directory} --join {join}")
    };
    match error {
        JoinError::Invalid(_) if args.name.is_none() => (Exit::Usage, with_other_name()),
        JoinError::Refused { code, message } if Cause::of_answer(*code, message) == Some(Cause::NameTaken) => {
            ((*code).into(), with_other_name())
        }
        JoinError::Invalid(_) => (Exit::Usage, help()),
        JoinError::HasOwnCluster(_) => (Exit::Refused, join_command(args)),
        JoinError::Refused { code, .. } => ((*code).into(), format!("drey cluster --server {}", args.join.join(","))),
        JoinError::NoAnswer { .. } => (Exit::Unavailable, format!("drey cluster --server {}", args.join.join(","))),
        JoinError::Start(error) => for_start_error(error, args),
    }
}

/// Like [`for_start_error`], for a node that could not complete its repair.
pub(super) fn for_repair_error(args: &StartArgs) -> (Exit, String) {
    (Exit::Refused, replace_command(args))
}

/// Returns the command to try after a running node stopped with an error.
pub(super) fn for_end_error(error: &EndError, args: &StartArgs) -> String {
    if let EndError::LeftBehind(_) = error {
        return format!("drey recover --data-dir {} --save FILE, then {}", args.data_dir.display(), join_command(args));
    }
    format!("drey start again; if that fails: {}", replace_command(args))
}

fn help() -> String {
    "drey start --help".to_owned()
}

fn name(args: &StartArgs) -> &str {
    args.name.as_deref().unwrap_or("NAME")
}

fn join_command(args: &StartArgs) -> String {
    format!("drey start --name {} --data-dir NEW --join ADDR", name(args))
}

fn replace_command(args: &StartArgs) -> String {
    let directory = args.data_dir.display();
    format!(
        "drey remove {} --server ADDR, then {}; or, without other members, drey recover --data-dir {directory}",
        name(args),
        join_command(args)
    )
}
