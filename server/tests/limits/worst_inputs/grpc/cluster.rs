//! The worst inputs of the calls that manage the cluster.

use super::*;

pub(super) fn cluster() -> Vec<Input> {
    let restore_options = || {
        let buckets = (0..300_000).map(|number| (format!("{number:x}"), String::new())).collect();
        Some(RestoreOptions { buckets, replace: true, identities: None })
    };
    let grants = || vec![String::new(); 4 * BATCH_OPS_MAX - 9];
    vec![
        call("Cluster/Status", "an endless member", |_| StatusRequest { member: endless(), probe_disk: true })
            .refused("member"),
        call("Cluster/Activity", "an endless member", |_| ActivityRequest { member: endless(), since_ms: 0 })
            .refused("member"),
        call("Cluster/Calls", "endless buckets", |_| CallsRequest {
            buckets: vec!["b".to_owned(); 100_000],
            ..CallsRequest::default()
        })
        .refused("buckets"),
        call("Cluster/Tail", "all recent events", |_| TailRequest {
            logs: true,
            calls: true,
            recent: u32::MAX,
            follow: Some(false),
            ..Default::default()
        }),
        call("Cluster/Tail", "an endless level", |_| TailRequest {
            logs: true,
            level: endless(),
            ..Default::default()
        })
        .refused("level"),
        call("Cluster/Tail", "an endless bucket", |_| TailRequest { bucket: endless(), ..Default::default() })
            .refused("bucket"),
        call("Cluster/Join", "an endless name", |_| JoinRequest { name: endless(), ..Default::default() })
            .refused("name"),
        call("Cluster/Invite", "an endless name", |_| InviteRequest { name: endless(), ..Default::default() })
            .refused("name"),
        call("Cluster/Remove", "an endless name", |_| RemoveRequest { id: 0, name: endless() }).refused("member"),
        call("Cluster/TransferLeader", "the last group", |_| TransferLeaderRequest { group: Some(u32::MAX), to: 1 })
            .refused("group"),
        call("Cluster/CreateToken", "an endless name", |_| CreateTokenRequest {
            name: endless(),
            ..Default::default()
        })
        .refused("name"),
        call("Cluster/CreateToken", "many grants", move |_| CreateTokenRequest {
            grants: grants(),
            ..Default::default()
        })
        .refused("grant"),
        raw("drey.v1.Cluster/ListTokens", "unknown fields", ALL, |_| vec![empty_elements(1)]).refused("other fields"),
        call("Cluster/RevokeToken", "an endless name", |_| RevokeTokenRequest { name: endless() }).refused("long name"),
        call("Cluster/UpdateToken", "many grants", move |_| UpdateTokenRequest {
            add_grants: grants(),
            ..Default::default()
        })
        .refused("no identity"),
        call("Cluster/RotateToken", "an endless name", |_| RotateTokenRequest {
            name: endless(),
            ..Default::default()
        })
        .refused("no identity"),
        call("Cluster/RevokeCertificate", "an endless name", |_| RevokeCertificateRequest {
            name: endless(),
            serial: "01".into(),
            lift: false,
        })
        .refused("too long"),
        call("Cluster/ImportUser", "many grants", move |_| ImportUserRequest {
            grants: grants(),
            ..Default::default()
        })
        .refused("grant"),
        call("Cluster/SetRole", "many grants", move |_| SetRoleRequest {
            create: true,
            add_grants: grants(),
            ..Default::default()
        })
        .refused("grant"),
        raw("drey.v1.Cluster/ListRoles", "unknown fields", ALL, |_| vec![empty_elements(1)]).refused("other fields"),
        call("Cluster/DeleteRole", "an endless name", |_| DeleteRoleRequest { name: endless() }),
        call("Cluster/SetIssuer", "an endless URL", |_| SetIssuerRequest {
            name: "idp".into(),
            create: true,
            url: Some(endless()),
            ..Default::default()
        })
        .refused("a URL"),
        call("Cluster/SetIssuer", "many claims", move |_| SetIssuerRequest {
            name: "idp".into(),
            disallow: grants(),
            ..Default::default()
        })
        .refused("claims"),
        raw("drey.v1.Cluster/ListIssuers", "unknown fields", ALL, |_| vec![empty_elements(1)]).refused("other fields"),
        call("Cluster/DeleteIssuer", "an endless name", |_| DeleteIssuerRequest { name: endless() }),
        call("Cluster/Admit", "an endless name", |_| AdmitRequest { name: endless(), undo: false }).refused("too long"),
        call("Cluster/Promote", "an endless region", |_| PromoteRequest { region: endless(), ..Default::default() })
            .refused("region"),
        call("Cluster/ClaimPromotion", "an endless member", |_| ClaimPromotionRequest {
            member: endless(),
            ballot: u64::MAX,
            vote: true,
        })
        .refused("name"),
        raw("drey.v1.Cluster/ReloadConfig", "unknown fields", ALL, |_| vec![empty_elements(1)]).refused("other fields"),
        call("Cluster/Backup", "one bucket again and again", |target| BackupRequest {
            buckets: vec![target.bucket.clone(); BATCH_OPS_MAX],
        }),
        call("Cluster/Restore", "no archive", |_| BackupChunk { data: endless().into(), options: None })
            .refused("archive"),
        call("Cluster/Restore", "many buckets", move |_| BackupChunk {
            data: Bytes::new(),
            options: restore_options(),
        })
        .refused("not an archive"),
        call("Cluster/Snapshot", "an endless name", |_| SnapshotRequest { id: endless() }).refused("name"),
        raw("drey.v1.Cluster/ListSnapshots", "unknown fields", ALL, |_| vec![empty_elements(1)])
            .refused("other fields"),
        call("Cluster/RestoreSnapshot", "many buckets", move |_| RestoreSnapshotRequest {
            id: "none".to_owned(),
            options: restore_options(),
        })
        .refused("none"),
        call("Cluster/SetBackup", "an endless place", |_| SetBackupRequest {
            place: format!("/{}", "a".repeat(REQUEST_BYTES)),
            ..Default::default()
        })
        .refused("place"),
        call("Cluster/CheckBackupPlace", "an endless place", |_| CheckBackupPlaceRequest {
            place: endless(),
            probe: 0,
        })
        .refused("destination"),
        call("Cluster/FlushBackup", "without a backup", |_| FlushBackupRequest {}).refused("backup"),
        call("Cluster/RecordVerification", "an endless failure", |_| RecordVerificationRequest {
            failure: endless(),
            ..Default::default()
        })
        .refused("backup"),
        call("Cluster/DeleteSnapshot", "an endless name", |_| DeleteSnapshotRequest { id: endless() }).refused("name"),
    ]
}
