//! Maps the errors of a node to exit codes and to the command that the user should try next.

use drey_cli::{Exit, StartArgs};
use drey_client::Cause;
use drey_core::RecoverError;
use drey_node::{BindError, EndError, IdentityError, JoinError, LockError, RepairError, StartError};
use drey_tls::TlsError;

const AGAIN: &str = "the same command again";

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
        StartError::Recover(RecoverError::TooOld(_)) => {
            (Exit::Refused, "the same command with the newer version of drey that wrote these files".to_owned())
        }
        StartError::Identity(IdentityError::Damaged { .. } | IdentityError::Lost(_))
        | StartError::Damaged(_)
        | StartError::Recover(RecoverError::Damaged(_))
        | StartError::DamagedStore { .. }
        | StartError::MemoryOnly { .. } => (Exit::Refused, replace_command(args)),
        // The data may be intact, so the node keeps it.
        StartError::Recover(RecoverError::Failed(reason)) | StartError::Store { reason, .. } => {
            let check = || format!("{AGAIN} once the cause is removed; drey check --data-dir {directory} finds damage");
            (Exit::Refused, after_remedy(reason).unwrap_or_else(check))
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
pub(super) fn for_repair_error(error: &RepairError, args: &StartArgs) -> (Exit, String) {
    let next = match error {
        RepairError::Alone => format!("drey recover --data-dir {}", args.data_dir.display()),
        RepairError::AnotherCluster { .. } => {
            "the same command, with --join ADDR of this node's own cluster".to_owned()
        }
        RepairError::Locked(LockError::Held { .. }) => format!("{AGAIN} once the other process has ended"),
        error => after_remedy(&error.to_string()).unwrap_or_else(|| replace_command(args)),
    };
    (Exit::Refused, next)
}

/// Returns the next step if the cause lies around the node's files. A new member would not help then.
fn after_remedy(reason: &str) -> Option<String> {
    let remedy = drey_node::files::io_errors::remedy_in(reason)?;
    Some(if reason.contains(remedy) { format!("{AGAIN} after that") } else { format!("{remedy}, then {AGAIN}") })
}

/// Returns the command to try after a running node stopped with an error.
pub(super) fn for_end_error(error: &EndError, args: &StartArgs) -> String {
    if let EndError::LeftBehind(_) = error {
        return format!("drey recover --data-dir {} --save FILE, then {}", args.data_dir.display(), join_command(args));
    }
    if drey_core::error::names_lost_directory(&error.to_string()) {
        return "the same command, with --replace-lost".to_owned();
    }
    after_remedy(&error.to_string())
        .unwrap_or_else(|| format!("drey start again; if that fails: {}", replace_command(args)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damage_suggests_a_new_member() {
        let args = drey_cli::parse_start_args(&["drey".into(), "start".into()]).unwrap();
        let of_store = |reason: &str| StartError::Store { path: "store".to_owned(), reason: reason.to_owned() };
        let mendable = [
            (of_store("Io(Os { code: 24, kind: Uncategorized })"), "ulimit"),
            (of_store("Permission denied (os error 13)"), "chown"),
            (of_store("Input/output error (os error 5)"), "drey check"),
            (RecoverError::Failed("Read-only file system (os error 30)".to_owned()).into(), "mount"),
            (RecoverError::TooOld("format 99".to_owned()).into(), "newer version"),
        ];
        for (error, advice) in mendable {
            let (_, next) = for_start_error(&error, &args);
            assert!(next.contains(advice) && !next.contains("drey remove"), "{error}: {next}");
        }
        let ended = for_end_error(&EndError::Failed("Read-only file system (os error 30)".to_owned()), &args);
        assert_eq!(ended, "mount the file system for writing, then the same command again");
        let (_, next) = for_start_error(&RecoverError::Damaged("a bad record".to_owned()).into(), &args);
        assert!(next.starts_with("drey remove"), "{next}");
    }
}
