//! Simulates ten years of machine identities. Machines join, renew, stay off for months and are
//! revoked. Clocks jump by years, servers are replaced or are all down for a month, and the CA is
//! rotated twice.
//!
//! The simulation asserts that only revoked machines are locked out, and that no revoked machine is
//! admitted. It uses the real rules, but represents a CA by a number. The crate `security` tests
//! that real chains verify as [`verifies`] says.
//!
//! `IDENTITIES=50000` runs the full size, `SEED` selects another history, and `VISIT_EVERY=N` lets
//! each machine act only every Nth day.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    authority::AUTHORITIES_KEPT,
    cluster::clock::MonotonicTime,
    command::{Action, ClusterAction, Command},
    identity::{Applicant, Claims, IdentityAction},
    server::{ServerAction, Servers},
    token::{Denial, TokenAction},
};
use swell_rules::{
    authentication::{
        identity::{
            peer::identify,
            testing::{DAY, agent, hash, id, join, join_token, set_authority, uses},
        },
        token::proof::{Finding, Proof, Usage},
    },
    testing::{World, server_info},
};
use swell_values::{
    check::{Check, Removal},
    principal::Role,
    units::{Millis, Timestamp},
};
use swell_wire::identity::is_renewal_due;

use crate::random::Random;

const DAYS: u64 = 3650;
/// The first day, in 2026.
const BEGINNING: u64 = 20_454;
/// Maximum number of days after its last renewal by which a machine is back, not counting outages.
/// A machine that returned later would need an administrator.
const AWAY_DAYS_MAX: u64 = 119;

/// Whether a machine that trusts the CA `trusted` accepts a certificate of the CA `signer`.
fn verifies(trusted: u64, signer: u64) -> bool {
    (trusted..trusted + AUTHORITIES_KEPT as u64).contains(&signer)
}

fn ensure(holds: bool, broken: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(broken) }
}

#[derive(Clone, Copy, Default)]
struct Machine {
    key: u64,
    /// A revoked key with this machine's name, which keeps trying to get in.
    stolen_key: Option<u64>,
    authority: u64,
    clock_offset: i64,
    received_at: Timestamp,
    off_until: u64,
}

/// A server with the state and the CA that it had when it last ran.
struct Server {
    id: u64,
    key: u64,
    authority: u64,
    state: Servers,
}

impl Server {
    fn accepts(&self, other: &Server) -> bool {
        let is_signed = || verifies(self.authority, other.authority);
        identify(&self.state, 1, &Claims::of_server(other.id, 1), hash(other.key), is_signed)
            == Ok(other.id)
    }
}

struct History {
    world: World,
    random: Random,
    day: u64,
    /// Number of days on which servers ran.
    days_up: u64,
    /// Number of the leader's process.
    run: u64,
    clock_offset: i64,
    authority: u64,
    last_secret: u64,
    servers: Vec<Server>,
    visit_every: u64,
    counts: BTreeMap<&'static str, u64>,
}

impl History {
    fn run(
        seed: u64,
        identities: u64,
        visit_every: u64,
    ) -> Result<BTreeMap<&'static str, u64>, &'static str> {
        let world = World::new();
        let random = Random(seed);
        let (servers, counts) = Default::default();
        let mut history = Self {
            world,
            random,
            day: 0,
            days_up: 0,
            run: 2,
            clock_offset: 0,
            authority: 1,
            last_secret: 0,
            servers,
            visit_every,
            counts,
        };

        history.found()?;
        let mut machines = (0..identities)
            .map(|number| history.join_machine(number))
            .collect::<Result<Vec<_>, _>>()?;
        while history.day < DAYS {
            history.begin_day()?;
            for number in (history.days_up % visit_every..identities).step_by(visit_every as usize)
            {
                history.visit(number, &mut machines[number as usize])?;
            }
        }
        Ok(history.counts)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn happens(&mut self, what: &'static str, once_in: u64) -> bool {
        let happens = self.random.next().is_multiple_of(once_in);
        *self.counts.entry(what).or_default() += u64::from(happens);
        happens
    }

    fn clock(&self, offset_days: i64) -> Timestamp {
        Timestamp((BEGINNING + self.day).saturating_add_signed(offset_days) * DAY.0)
    }

    /// Days by which a clock is wrong after a jump: none, or up to five years either way.
    fn jump(&mut self) -> i64 {
        if self.random.chance(40) { 0 } else { self.random.below(3651) as i64 - 1825 }
    }

    fn secret(&mut self) -> u64 {
        self.last_secret += 1;
        self.last_secret
    }

    fn apply(&mut self, action: impl Into<Action>) -> Result<(), &'static str> {
        let monotonic = MonotonicTime { run: self.run, elapsed: Millis(self.day * DAY.0) };
        let command =
            Command { at: self.clock(self.clock_offset), monotonic, ..self.world.command(action) };
        self.world.execute(&command).map(drop).map_err(|rejection| rejection.code())
    }

    fn denial(&self, key: u64, usage: Usage) -> Option<Denial> {
        match Proof::Key(hash(key))
            .check(&self.world.tables, usage, self.clock(self.clock_offset))
            .unwrap()
        {
            Finding::Valid(_) => None,
            Finding::Denied(_, denial) => Some(denial),
            Finding::Unknown => Some(Denial::UnknownCertificate),
        }
    }

    fn join_token(&mut self, role: Role) -> Result<u64, &'static str> {
        let secret = self.secret();
        self.apply(join_token(secret, role, uses(1))).map(|()| secret)
    }

    fn found(&mut self) -> Result<(), &'static str> {
        self.apply(ServerAction::Found { server: 1, info: server_info(1).into() })?;
        self.apply(IdentityAction::SetServerKey { server: 1, key: hash(0) })?;
        self.apply(set_authority(1))?;
        self.servers.push(Server { id: 1, key: 0, authority: 1, state: Servers::default() });
        (0..2).try_for_each(|_| self.join_server())
    }

    fn join_server(&mut self) -> Result<(), &'static str> {
        let token = self.join_token(Role::Server)?;
        let key = self.secret();
        let id = Servers::load(&self.world.tables).unwrap().next_id;
        self.apply(join(token, key, Applicant::Server(server_info(id).into())))?;
        self.servers.push(Server { id, key, authority: self.authority, state: Servers::default() });
        Ok(())
    }

    fn join_machine(&mut self, number: u64) -> Result<Machine, &'static str> {
        let token = self.join_token(Role::Agent)?;
        let key = self.secret();
        let other_key = self.secret();
        for _ in 0..=u8::from(self.happens("answers lost", 4)) {
            self.apply(join(token, key, agent(&format!("web-{number}"))))?;
        }

        ensure(
            self.apply(join(token, other_key, agent("intruder"))).is_err(),
            "let in by a used-up token",
        )?;
        Ok(Machine {
            key,
            authority: self.authority,
            received_at: self.clock(0),
            ..Machine::default()
        })
    }

    fn begin_day(&mut self) -> Result<(), &'static str> {
        let token = self.join_token(Role::Agent)?;
        let key = self.secret();
        ensure(
            self.apply(join(token, key, agent("web-0"))).is_err(),
            "let in under another's name",
        )?;
        self.day += 1;
        self.days_up += 1;
        if self.happens("jumps of the servers' clocks", 60) {
            self.clock_offset = self.jump();
        }

        ensure(
            self.apply(join(token, key, agent("intruder"))).is_err(),
            "let in by an expired token",
        )?;
        if self.apply(ClusterAction::ConfirmTime).is_ok() {
            self.count("jumps adopted");
        }
        if self.day > self.authority * (DAYS / 3 + 30) {
            self.authority += 1;
            self.apply(set_authority(self.authority))?;
            self.count("rotations");
        }

        self.meet_servers()?;
        if self.happens("outages of a month", 365) {
            self.day += 31;
            self.run += 1;
        }
        Ok(())
    }

    /// Checks that the servers accept each other. The first server leads. The others lag, sometimes
    /// by weeks, and must still accept the leader and be accepted by it.
    fn meet_servers(&mut self) -> Result<(), &'static str> {
        let removed = self.happens("servers replaced", 300).then(|| self.servers.remove(1));
        if let Some(removed) = &removed {
            self.apply(ServerAction::Remove {
                server: removed.id,
                healthy: BTreeSet::new(),
                force: true,
            })?;
            self.apply(ServerAction::FinishRemoval { server: removed.id })?;
            self.join_server()?;
        }

        for (position, server) in self.servers.iter_mut().enumerate() {
            if position == 0 || self.random.chance(3) {
                server.state = Servers::load(&self.world.tables).unwrap();
                server.authority = self.authority;
            }
        }

        let leader = &self.servers[0];
        ensure(
            self.servers.iter().all(|server| leader.accepts(server) && server.accepts(leader)),
            "server locked out",
        )?;
        ensure(removed.is_none_or(|removed| !leader.accepts(&removed)), "removed server let in")
    }

    fn visit(&mut self, number: u64, machine: &mut Machine) -> Result<(), &'static str> {
        if self.happens("revocations", 2000 / self.visit_every) {
            self.apply(TokenAction::Revoke { token: id(machine.key), why: None })?;
            *machine = Machine { stolen_key: Some(machine.key), ..self.join_machine(number)? };
        }
        if let Some(key) = machine.stolen_key {
            let is_refused = self.denial(key, Usage::Other).is_some()
                && self.apply(IdentityAction::Renew { token: id(key) }).is_err();
            ensure(is_refused, "revoked machine let in")?;
        }
        if self.days_up < machine.off_until {
            return Ok(());
        }
        if self.happens("jumps of a machine's clock", 500 / self.visit_every) {
            machine.clock_offset = self.jump();
        }

        ensure(verifies(machine.authority, self.authority), "machine does not trust the servers")?;
        let denial = self.denial(machine.key, Usage::Other);
        let now = self.clock(machine.clock_offset);
        if denial.is_some() {
            ensure(
                denial == Some(Denial::CertificateExpired) && machine.off_until > 0,
                "machine locked out",
            )?;
            self.count("renewals after expiry");
        }

        // One visit represents all days since the last visit, so each of these days is checked. A
        // clock that jumped back by exactly that many days looks unchanged on only one of them.
        let is_due = (0..self.visit_every)
            .any(|ago| is_renewal_due(machine.received_at, Timestamp(now.0 - ago * DAY.0)));
        if denial.is_some() || is_due {
            let is_renewed = self.denial(machine.key, Usage::Renewal).is_none()
                && self.apply(IdentityAction::Renew { token: id(machine.key) }).is_ok();
            ensure(
                is_renewed && self.denial(machine.key, Usage::Other).is_none(),
                "machine locked out",
            )?;
            self.count("renewals");
            *machine =
                Machine { authority: self.authority, received_at: now, off_until: 0, ..*machine };
            if self.happens("machines off", 300 / self.visit_every) {
                machine.off_until =
                    self.days_up + 1 + self.random.next() % (AWAY_DAYS_MAX + 1 - self.visit_every);
            }
        }
        Ok(())
    }
}

#[test]
fn in_ten_years_only_revoked_machines_are_locked_out() {
    let setting = |variable: &str, default: u64| {
        std::env::var(variable).map_or(default, |text| text.parse().unwrap())
    };
    let seed = setting("SEED", 1);
    let identities = setting("IDENTITIES", 20);
    let counts = History::run(seed, identities, setting("VISIT_EVERY", 1))
        .unwrap_or_else(|broken| panic!("SEED={seed}: {broken}"));
    println!("{identities} identities, seed {seed}: {counts:?}");
    assert!(
        counts.len() == 11 && counts["rotations"] == 2 && counts.values().all(|count| *count > 0),
        "{counts:?}"
    );
}

#[test]
fn each_removed_check_of_identities_is_noticed() {
    for (check, broken) in [
        (Check::Revocation, "revoked machine let in"),
        (Check::KeyUptime, "machine locked out"),
        (Check::RenewalGrace, "machine locked out"),
        (Check::JoinTokenUptime, "let in by an expired token"),
        (Check::JoinTokenUses, "let in by a used-up token"),
        (Check::NameTaken, "let in under another's name"),
        (Check::KnownServerKey, "server locked out"),
        (Check::RemovedServer, "removed server let in"),
    ] {
        let _removed = Removal::of(Some(check));
        assert_eq!(History::run(1, 5, 1).err(), Some(broken), "{check:?}");
    }
}
