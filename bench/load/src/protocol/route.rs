//! Finds leaders, and reads the status of nodes.

use super::{Progress, Route, Target, drey, etcd};
use crate::error::Error;
use crate::grpc::{Access, ClusterIds, Link};

/// Opens `count` connections for a run: to all endpoints in turn, or only to the leader of
/// `bucket`.
pub(crate) async fn links_in_use(
    (target, route): (Target, Route),
    bucket: &str,
    endpoints: &[String],
    access: &Access,
    count: usize,
) -> Result<Vec<Link>, Error> {
    let mut given = endpoints.to_vec();
    if route == Route::Leader {
        let (leader, asked) = leader_for(target, bucket, endpoints, access).await?;
        if endpoints.contains(&leader) {
            given = vec![leader];
        } else {
            match links_to_reported(&leader, asked, access, count).await {
                Ok(links) => return Ok(links),
                Err(error) => eprintln!("warning: the operations go to the given nodes, not to the leader: {error}"),
            }
        }
    }
    let mut links = Vec::with_capacity(count);
    for endpoint in given.iter().cycle().take(count) {
        links.push(connect(endpoint, access).await?);
    }
    Ok(links)
}

/// Opens connections to an address that the node at `asked` has reported.
async fn links_to_reported(address: &str, asked: &str, access: &Access, count: usize) -> Result<Vec<Link>, Error> {
    let cluster = connect(asked, access).await?.ask::<ClusterIds>(drey::STATUS, &drey::StatusRequest {}).await;
    let cluster = cluster.map_err(|source| Error::Call { endpoint: asked.to_owned(), what: drey::STATUS, source })?;
    let mut links = Vec::with_capacity(count);
    for _ in 0..count {
        let link = Link::connect_within(cluster.clone(), address, access).await;
        links.push(link.map_err(|source| Error::Connect { endpoint: address.to_owned(), source })?);
    }
    Ok(links)
}

/// Returns the endpoint of the leader of `bucket`. Asks the endpoints in turn until one knows it,
/// and fails if an earlier one does not answer.
pub async fn leader_of(target: Target, bucket: &str, endpoints: &[String]) -> Result<String, Error> {
    leader_for(target, bucket, endpoints, &Access::default()).await.map(|(leader, _)| leader)
}

/// Also returns the endpoint that knew the leader.
async fn leader_for<'a>(
    target: Target,
    bucket: &str,
    endpoints: &'a [String],
    access: &Access,
) -> Result<(String, &'a str), Error> {
    for endpoint in endpoints {
        if let Some(leader) = leader_seen_by(target, bucket, endpoint, access).await? {
            return Ok((leader, endpoint));
        }
    }
    Err(Error::NoLeader(format!("bucket `{bucket}`")))
}

/// Returns the leader's endpoint if this endpoint knows it. drey reports the leader's address; an
/// etcd member only reports whether it is the leader itself.
async fn leader_seen_by(
    target: Target,
    bucket: &str,
    endpoint: &str,
    access: &Access,
) -> Result<Option<String>, Error> {
    let link = connect(endpoint, access).await?;
    match target {
        Target::Drey => {
            let status = drey_status(&link, endpoint).await?;
            Ok(status.leader_address(bucket).map(str::to_owned))
        }
        Target::Etcd => {
            let status = etcd_status(&link, endpoint).await?;
            let member = status.header.map_or(0, |header| header.member_id);
            Ok((status.leader != 0 && status.leader == member).then(|| endpoint.to_owned()))
        }
    }
}

/// Returns whether this endpoint answers and knows a leader. For drey, it must know the leader of
/// every group.
pub async fn knows_leader(target: Target, endpoint: &str) -> Result<bool, Error> {
    let link = connect(endpoint, &Access::default()).await?;
    match target {
        Target::Drey => Ok(drey_status(&link, endpoint).await?.knows_leaders()),
        Target::Etcd => Ok(etcd_status(&link, endpoint).await?.leader != 0),
    }
}

/// Returns the replication progress of this endpoint.
pub async fn progress_of(target: Target, endpoint: &str) -> Result<Progress, Error> {
    let link = connect(endpoint, &Access::default()).await?;
    match target {
        Target::Drey => Ok(Progress::from(&drey_status(&link, endpoint).await?)),
        Target::Etcd => Ok(Progress::from(&etcd_status(&link, endpoint).await?)),
    }
}

async fn connect(endpoint: &str, access: &Access) -> Result<Link, Error> {
    Link::connect(endpoint, access).await.map_err(|source| Error::Connect { endpoint: endpoint.to_owned(), source })
}

async fn drey_status(link: &Link, endpoint: &str) -> Result<drey::StatusResponse, Error> {
    let answer = link.ask(drey::STATUS, &drey::StatusRequest {}).await;
    answer.map_err(|source| Error::Call { endpoint: endpoint.to_owned(), what: drey::STATUS, source })
}

async fn etcd_status(link: &Link, endpoint: &str) -> Result<etcd::StatusResponse, Error> {
    let answer = link.ask(etcd::STATUS, &etcd::StatusRequest {}).await;
    answer.map_err(|source| Error::Call { endpoint: endpoint.to_owned(), what: etcd::STATUS, source })
}
