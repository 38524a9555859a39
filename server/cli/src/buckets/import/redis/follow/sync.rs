//! Synchronizes with the source: continues at the stored offsets, or else makes a new copy. That is staged beside the
//! old one, which stays until the new one is complete.

use std::collections::BTreeSet;

use drey_client::proto::replicate_request::Step;

use super::claims::cannot_import;
use super::progress::{Position, Progress};
use super::replay::Replay;
use super::replica::{self, Replica};
use super::suspects::Suspects;
use crate::Failure;
use crate::buckets::import::Writer;
use crate::buckets::import::redis::scan::Scanner;
use crate::buckets::import::redis::topology::Topology;
use crate::buckets::import::{Losses, check, copy_with, say};
use crate::output::printable;

/// Attaches to all primaries. Returns no replicas if one forbids that.
async fn attach(source: &Topology, after: &[Position]) -> Result<Vec<Replica>, Failure> {
    let request = |(number, primary)| replica::request(primary, after.get(number));
    let links: Vec<_> = source.primaries.iter().enumerate().map(request).collect::<Result<_, _>>()?;
    let mut replicas = Vec::new();
    for (number, link) in links.into_iter().enumerate() {
        match Replica::accept(link, after.get(number)).await? {
            Ok(replica) => replicas.push(replica),
            Err(why) => {
                say(&format!("Redis forbids replication, which needs +psync +replconf: {}", printable(why.as_bytes())));
                say(
                    "so drey scans it, and copies the keys that change from now on only at the switch, which takes longer",
                );
                return Ok(Vec::new());
            }
        }
    }
    Ok(replicas)
}

impl Replay<'_> {
    /// Returns what a new copy has left out, or None after a partial resynchronization.
    pub(super) async fn synchronize(&mut self, source: &Topology) -> Result<Option<Losses>, Failure> {
        self.replicas.clear();
        self.incarnation = source.incarnation;
        tokio::time::sleep(super::RETRY_PAUSE * self.copies.pow(2)).await;
        let after = self.positions_to_resume(source).unwrap_or_default();
        let mut replicas = if after.is_empty() { Vec::new() } else { attach(source, &after).await? };
        if !after.is_empty() && replicas.iter().filter(|replica| !replica.has_copy).count() == after.len() {
            // The buckets that are ahead were checked against these ids.
            for (replica, info) in replicas.iter().zip(&source.infos) {
                if replica.position.history != info.get("master_replid") {
                    return Err(replica.server.lost(&"it has just failed over"));
                }
            }
            say("continuing with a partial resynchronization");
            self.replicas = replicas;
            return Ok(None);
        }
        self.claims.check_replaceable(source).await?;
        // A copy cannot be combined with the old keys of other shards.
        if replicas.is_empty() || replicas.iter().any(|replica| !replica.has_copy) {
            replicas.clear();
            replicas = attach(source, &[]).await?;
        }
        self.claims.check_replaceable(&source.refreshed()?).await?;
        self.copies += 1;
        let losses = self.stage_copy(source, &mut replicas).await?;
        self.suspects = Suspects::default();
        self.swap(&replicas).await?;
        self.needs_copy = false;
        self.replicas = replicas;
        Ok(Some(losses))
    }

    /// Returns the position of the bucket that is furthest behind, for each primary. It also puts the positions of all
    /// buckets into the order of the primaries.
    fn positions_to_resume(&mut self, source: &Topology) -> Option<Vec<Position>> {
        let claimed: Vec<u32> = self.claims.targets.keys().copied().collect();
        let mut least: Vec<Position> = Vec::new();
        for target in self.claims.targets.values_mut() {
            let progress = target.progress.as_mut()?;
            let is_whole = progress.databases.iter().all(|number| claimed.contains(number));
            if self.needs_copy || !is_whole || progress.positions.len() != source.infos.len() {
                return None;
            }
            let known = source.infos.iter().map(|info| progress.position_at(info).cloned());
            progress.positions = known.collect::<Option<_>>()?;
            if least.is_empty() {
                least.clone_from(&progress.positions);
            }
            for (least, own) in
                least.iter_mut().zip(&progress.positions).filter(|(least, own)| own.offset < least.offset)
            {
                least.clone_from(own);
            }
        }
        Some(least)
    }

    async fn stage_copy(&mut self, source: &Topology, replicas: &mut [Replica]) -> Result<Losses, Failure> {
        let context = self.claims.context;
        let databases = self.claims.databases.targets(source.numbers())?;
        self.claims.claim(databases.into_iter().map(|(number, _)| number)).await?;
        let mut losses = Losses::default();
        let mut staged = BTreeSet::new();
        for (number, _) in self.claims.names() {
            let writer = self.staged_writer(number, &mut staged).await?.expect("the database is taken");
            if replicas.is_empty() {
                let mut rows = Scanner::new(&source.primaries, number)?;
                losses.extend(copy_with(context, writer, &mut rows, 0).await?.left_out);
                source.refreshed()?;
            }
        }
        for replica in replicas {
            let mut rows = replica.copy().await?;
            while let Some(number) = rows.next_database()? {
                match self.staged_writer(number, &mut staged).await? {
                    Some(writer) => losses.extend(copy_with(context, writer, &mut rows, 0).await?.left_out),
                    None => check("", &mut rows).map(drop)?,
                }
            }
            let database = rows.selected_database();
            replica.end_copy(database)?;
        }
        Ok(losses)
    }

    /// Begins the new copy of a database, unless it is among those that are `staged`. None if it is not taken.
    async fn staged_writer(&mut self, number: u32, staged: &mut BTreeSet<u32>) -> Result<Option<Writer>, Failure> {
        self.claims.claim([number]).await?;
        let Some(target) = self.claims.targets.get_mut(&number) else { return Ok(None) };
        if staged.insert(number) {
            let begun = target.advance(target.request(Step::Stage), None).await;
            begun.map_err(|error| cannot_import(self.claims.context, target.bucket.name(), &error))?;
        }
        Ok(Some(target.writer(true)))
    }

    async fn swap(&mut self, replicas: &[Replica]) -> Result<(), Failure> {
        let positions = replicas.iter().map(|replica| replica.position.clone()).collect();
        let databases = self.claims.targets.keys().copied().collect();
        let progress = Progress { positions, incarnation: self.incarnation, database: 0, databases };
        for (&database, target) in &mut self.claims.targets {
            let swapped =
                target.advance(target.request(Step::Swap), Some(Progress { database, ..progress.clone() })).await;
            swapped.map_err(|error| cannot_import(self.claims.context, target.bucket.name(), &error))?;
        }
        Ok(())
    }
}
