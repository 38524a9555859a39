//! The options shared by the commands that start clusters.

use std::path::PathBuf;

use clap::Args;
use drey_load::Error;
use drey_load::machine;
use drey_load::protocol::Target;

/// The systems to start, their binaries, and their directory.
#[derive(Args, Clone, Debug)]
pub struct SystemsArgs {
    /// Systems, in the order of the table [default: etcd,drey]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub systems: Vec<Target>,

    /// Path of the drey binary
    #[arg(long, value_name = "PATH", default_value = "drey")]
    pub drey: PathBuf,

    /// Path of the etcd binary
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    pub etcd: PathBuf,

    /// Additional argument for each drey node; can be repeated
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    pub drey_argument: Vec<String>,

    /// Additional argument for each etcd node; can be repeated
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    pub etcd_argument: Vec<String>,

    /// Directory on a disk for temporary data [default: the system's temporary directory]
    #[arg(long)]
    pub directory: Option<PathBuf>,

    /// Directory in which to keep the log of each node
    #[arg(long, value_name = "DIRECTORY")]
    pub logs: Option<PathBuf>,
}

/// One of the compared systems: a binary, and the options of its three nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct System {
    /// The name in tables, unique within a comparison.
    pub(crate) name: &'static str,
    /// The protocol that it speaks.
    pub(crate) target: Target,
    pub(crate) binary: PathBuf,
    /// Additional arguments of each node.
    pub(crate) arguments: Vec<String>,
}

/// A directory on a disk.
pub(crate) struct Place {
    pub(crate) directory: PathBuf,
    /// The name of its file system.
    pub(crate) file_system: String,
}

impl SystemsArgs {
    /// Returns the systems to start. Fails if one is given twice.
    pub(crate) fn systems(&self) -> Result<Vec<System>, Error> {
        let targets = if self.systems.is_empty() { &[Target::Etcd, Target::Drey] } else { &self.systems[..] };
        for (place, target) in targets.iter().enumerate() {
            if targets[..place].contains(target) {
                return Err(Error::Usage(format!("{} is given twice", target.name())));
            }
        }
        Ok(targets.iter().map(|&target| self.system(target)).collect())
    }

    /// Returns the system for a target.
    pub(crate) fn system(&self, target: Target) -> System {
        let (binary, arguments) = match target {
            Target::Drey => (&self.drey, &self.drey_argument),
            Target::Etcd => (&self.etcd, &self.etcd_argument),
        };
        System { name: target.name(), target, binary: binary.clone(), arguments: arguments.clone() }
    }

    /// Returns the directory for the nodes' data. Fails if it is in memory.
    pub(crate) fn place(&self) -> Result<Place, Error> {
        let directory = self.directory.clone().unwrap_or_else(std::env::temp_dir);
        let directory =
            directory.canonicalize().map_err(|source| Error::io(format!("looking for {directory:?}"), source))?;
        let (file_system, in_memory) = machine::file_system(&directory)
            .map_err(|source| Error::io(format!("asking for the file system of {directory:?}"), source))?;
        if in_memory {
            return Err(Error::InMemory { directory, file_system });
        }
        Ok(Place { directory, file_system })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Defaults {
        #[command(flatten)]
        systems: SystemsArgs,
    }

    fn parse(line: &str) -> SystemsArgs {
        Defaults::parse_from(line.split(' ')).systems
    }

    #[test]
    fn a_system_given_twice_is_an_error() {
        let names = |line| parse(line).systems().unwrap().iter().map(|system| system.name).collect::<Vec<_>>();
        assert_eq!(names("compare"), ["etcd", "drey"]);
        assert_eq!(names("compare --systems drey"), ["drey"]);
        assert!(parse("compare --systems drey,drey").systems().is_err());
        let drey = parse("compare --drey /a/drey --drey-argument=--fast").system(Target::Drey);
        assert_eq!((drey.binary, drey.arguments), ("/a/drey".into(), vec!["--fast".to_owned()]));
    }
}
