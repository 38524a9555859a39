//! The writes of the system group: members, users and roles, and the settings of the backup.

use drey_types::name::KeyRange;
use drey_types::operation::Write;
use drey_types::system::access::{
    AccessChange, Buckets, ClaimRule, GrantTime, Grantee, Home, Issuer, KeyGrant, KeySource, Level, Logouts, Record,
    RecordName, Residence, Role, Session, User,
};
use drey_types::system::fencing::KEY_BYTES;
use drey_types::system::regions::RegionChange;
use drey_types::system::{BackupChange, BackupSetting, Grant, Identities, Identity, Members, Permission, SystemWrite};
use drey_types::{GroupId, Incarnation, NodeId};

use super::Generator;
use crate::rules::FORMER_USERS;

const USERS: [&str; 3] = ["user-1", "user-2", "user-3"];
const ROLES: [&str; 2] = ["role-1", "role-2"];
const BUCKETS: [&str; 6] = ["one", "other", "o*", "etcd", "e*", "*"];

impl Generator<'_> {
    pub(super) fn system_write(&self) -> Write {
        let members = self.judge.machine.members().cloned().unwrap_or_default();
        match self.dice.below(14) {
            0..=3 => Write::System(self.membership_write(&members)),
            12 | 13 => Write::ChangeRegions(Box::new(self.region_change(&members))),
            4 => self.backup_write(&members),
            _ => self.access_write(&members),
        }
    }

    fn access_write(&self, members: &Members) -> Write {
        match self.dice.below(8) {
            0 => Write::System(SystemWrite::CreateIdentity {
                identity: self.identity(),
                only_first: self.dice.one_in(4),
            }),
            1 => Write::System(SystemWrite::RevokeIdentity { name: self.dice.pick(&USERS).into() }),
            2 if self.dice.one_in(4) => Write::ChangeAccess(Box::new(self.restored_name())),
            _ => Write::ChangeAccess(Box::new(self.access_change(members))),
        }
    }

    /// Draws the change with which a restore brings the name of a user that it leaves out.
    fn restored_name(&self) -> AccessChange {
        let name = self.dice.pick(&FORMER_USERS).into();
        let administrator =
            Identity { name, token: Some([1; 32]), is_admin: true, expires_ms: None, ..self.identity() };
        let mut archived = Identities::default();
        archived.create(&administrator, false).expect("it is a permanent administrator");
        AccessChange::of_revoked_names(&archived, |_| false).remove(0)
    }

    fn home(&self) -> Home {
        let bucket = || self.dice.pick(&["one", "other"]).to_owned();
        Home { etcd: bucket(), consul: bucket(), redis: self.dice.maybe(bucket) }
    }

    fn issuer(&self) -> Issuer {
        let rule = || ClaimRule {
            claims: vec!["sub=*".into()],
            roles: self.dice.several(0, 2, || self.dice.pick(&ROLES).to_owned()),
            is_admin: false,
            home: self.dice.maybe(|| self.home()),
            is_home_chosen: false,
        };
        Issuer {
            name: "issuer".into(),
            created_ms: 1,
            url: "https://issuer.example".into(),
            audience: "drey".into(),
            name_claim: "sub".into(),
            source: self.dice.pick(&[KeySource::Web { url: None, authorities: None }, KeySource::File("/keys".into())]),
            keys: String::new(),
            rules: self.dice.several(0, 2, rule),
        }
    }

    /// Draws a record that is neither a user nor a role.
    fn other_record(&self) -> Record {
        match self.dice.below(7) {
            0 => Record::RevokedCertificate("01 user-1".into()),
            1 => Record::AdmittedNode("n1".into()),
            2 => Record::BoundQuota("one".into()),
            3 => {
                let mut logouts = Logouts::new("user-1".into());
                logouts.add(Session { expires_ms: 9, id: self.dice.below(2) });
                Record::Logouts(logouts.into())
            }
            4 => Record::GrantTime(GrantTime { grantee: Grantee::Role(ROLES[0].into()), at_ms: self.dice.below(2) }),
            _ => self.issuer().into(),
        }
    }

    fn identity(&self) -> Identity {
        let name = self.dice.pick(&USERS);
        let is_admin = self.dice.one_in(2);
        let grant = || Grant { buckets: self.dice.pick(&BUCKETS).into(), permission: Permission::Write };
        Identity {
            name: name.into(),
            token: (!self.dice.one_in(4)).then(|| [name.bytes().last().unwrap_or(0); 32]),
            is_admin,
            grants: if is_admin { Vec::new() } else { self.dice.several(1, 2, grant) },
            created_ms: 1,
            expires_ms: self.dice.one_in(5).then_some(9),
        }
    }

    fn access_change(&self, members: &Members) -> AccessChange {
        let nothing = Members::default();
        let read = if self.dice.one_in(10) { nothing.identities() } else { members.identities() };
        let role = || self.dice.pick(&ROLES).to_owned();
        let grant = || KeyGrant {
            buckets: Buckets::Named(self.dice.pick(&BUCKETS).into()),
            keys: KeyRange::default(),
            level: Level::Write,
        };
        let mut change = AccessChange::default();
        change.enforces = self.dice.one_in(10);
        for _ in 0..=self.dice.below(2) {
            match self.dice.below(14) {
                0 => {
                    let name = self.dice.pick(&USERS);
                    if change.remove(read, RecordName::User(name.into())) && self.dice.one_in(2) {
                        change.note_without_certificate(name.into());
                    }
                }
                1 | 2 => _ = change.remove(read, RecordName::Role(role())),
                3 | 12 => change.put(read, self.other_record()),
                13 => _ = change.remove(read, self.other_record().name()),
                4..=6 => change.put(read, Role { name: role(), grants: self.dice.several(0, 2, grant) }),
                _ => {
                    let user = User::from(&self.identity());
                    let residence = match read.user(&user.name) {
                        _ if self.dice.one_in(10) => Residence::Stored(self.home()),
                        Some(former) if !self.dice.one_in(10) => former.residence.clone(),
                        _ => Residence::ByGrants,
                    };
                    let roles = self.dice.several(0, 1, role);
                    change.put(read, User { roles, residence, is_enabled: !self.dice.one_in(8), ..user });
                }
            }
        }
        change
    }

    fn membership_write(&self, members: &Members) -> SystemWrite {
        let number = 1 + self.dice.below(5);
        let member = self.dice.pick_any(members.iter().map(|member| member.id)).filter(|_| !self.dice.one_in(4));
        let member = member.unwrap_or(NodeId(self.dice.pick(&[number, u64::MAX])));
        let address = format!("host{}:9000", self.about(number));
        let changes = self.about(members.changes());
        match self.dice.below(16) {
            0..=3 => SystemWrite::Join {
                name: format!("n{number}"),
                address,
                incarnation: (!self.dice.one_in(3)).then(|| Incarnation(self.about(number))),
                never_votes: self.dice.one_in(4),
            },
            4 => SystemWrite::GiveVote { member, changes },
            5 => SystemWrite::Move { member, address: format!("moved{}:9000", member.0) },
            6 | 7 => SystemWrite::Leave { member },
            8 | 9 => SystemWrite::RaiseFormat { format: self.judge.model.format.max(members.format()), changes },
            _ => SystemWrite::Left { member, group: GroupId(self.dice.below(2) as u32) },
        }
    }

    fn region_change(&self, members: &Members) -> RegionChange {
        let region = self.dice.pick(&["a", "a", "b"]).to_owned();
        let ids = || members.iter().map(|member| member.id);
        let promotions = self.about(members.regions().promotions);
        let any_member = || self.dice.pick_any(ids().chain([NodeId(u64::MAX)])).unwrap_or(NodeId(0));
        match self.dice.below(9) {
            0..=4 => RegionChange::Place { member: any_member(), region },
            8 => RegionChange::SetKey { member: any_member(), key: vec![self.dice.pick(&[1, 2]); KEY_BYTES].into() },
            5 | 6 => {
                RegionChange::Promote { region, voters: ids().filter(|_| !self.dice.one_in(4)).collect(), promotions }
            }
            _ => RegionChange::PromoteAll { promotions },
        }
    }

    fn backup_write(&self, members: &Members) -> Write {
        let fork = members.backup_state().fork;
        let destination = members.backup_destination().filter(|_| !self.dice.one_in(4)).map_or(0, |it| it.hash());
        let change = match self.dice.below(6) {
            0 => BackupChange::IntervalMs(self.duration_ms()),
            1 => BackupChange::Fork { from: self.about(fork.into()) as u32, to: fork + 1 },
            2 | 3 => BackupChange::Verified {
                destination,
                at_ms: self.dice.below(9),
                failure: self.dice.maybe(|| "lost".into()),
            },
            _ => {
                let place = self.dice.pick(&["", "/one", "/other"]).into();
                let setting = BackupSetting { place, keep_ms: self.keep_ms(), recipients: Vec::new(), since_ms: 1 };
                return Write::SetBackup { setting: Box::new(setting) };
            }
        };
        Write::ChangeBackup(Box::new(change))
    }
}
