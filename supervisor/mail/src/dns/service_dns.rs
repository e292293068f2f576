//! Shows, writes and checks the records of one mail service, as the home's state has it now.

use super::zones::{MailZones, library_kind};
use super::{line, lookup};
use crate::daemon_parts::MailParts;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_api::CommandError;
use thermidor_dns::{Resolver, Writer};
use thermidor_domain::addresses::addresses_for_records;
use thermidor_domain::provider::{self, ProviderError};
use thermidor_host::ticks::within;
use thermidor_model::mail::checks::{ChecksChange, ChecksRecord, WriteFailure};
use thermidor_model::mail::dns_plan::{PlannedRecord, RecordStanding, plan};
use thermidor_model::mail::dns_records::{
    RecordInputs, RecordKind, RecordPurpose, WantedRecord, wanted_records,
};
use thermidor_model::mail::faults::GIVE_ADDRESS;
use thermidor_model::mail::findings::{self, CheckFinding};
use thermidor_model::mail::{MailChange, Unseen, sts};
use thermidor_model::name::HomeName;
use thermidor_model::spec::{DnsProviderSpec, MailSpec};
use thermidor_model::{Command, Outcome, ServiceName, State};
use thermidor_radiator::command_support::{COMMAND_TIMEOUT, propose_command};
use tracing::{info, warn};

/// Held during a write, because a command and this radiator's worker must not act on each other's half-done work.
static WRITING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteScope {
    /// What the home writes without being asked.
    Automatic,
    /// All records, as a command asks for them.
    All { turn_mx: bool },
}

/// The records of a service after they were read or written.
#[derive(Default)]
pub(super) struct ZonesOutcome {
    pub records: Vec<PlannedRecord>,
    pub written: Vec<String>,
    pub failures: Vec<String>,
    /// The host's address was left alone, because a person must confirm that mail takes another way.
    pub awaits_confirmation: bool,
}

fn is_ipv4_address(planned: &PlannedRecord) -> bool {
    planned.record.purpose == RecordPurpose::Address && planned.record.kind == RecordKind::A
}

/// How a record is named in a report.
fn label(record: &WantedRecord) -> String {
    format!("{} {}", record.name, record.kind.as_str())
}

/// All that a service's records depend on, except for the addresses.
pub(super) fn inputs_of(state: &State, service: &ServiceName) -> RecordInputs {
    let mut inputs = RecordInputs {
        policy_id: sts::policy_id(state, service),
        has_usual_authorities: state
            .spec()
            .and_then(|home| home.web_server())
            .is_some_and(|(_, _, web)| web.acme.is_none()),
        gateway: state.mail_gateway(),
        binding: state.caa_binding(),
        ..RecordInputs::default()
    };
    if let Some(records) = state.mail.get(service) {
        inputs.dkim.extend(records.dkim.published().into_iter().map(|txt| (txt.selector, Some(txt.text))));
        inputs.dkim.extend(records.dkim.retired_selectors().into_iter().map(|selector| (selector, None)));
        inputs.backup_hosts = records.holding.backup_hosts();
    }
    inputs
}

/// The DNS of one mail service, with the addresses that were found for it.
pub(super) struct ServiceDns<'a> {
    parts: &'a MailParts,
    service: &'a ServiceName,
    pub settings: MailSpec,
    pub inputs: RecordInputs,
    addresses: Result<Vec<IpAddr>, String>,
    /// The gateway at which mail is to arrive.
    receiver: Option<HomeName>,
    resolver: Resolver,
}

impl<'a> ServiceDns<'a> {
    pub(super) async fn of(parts: &'a MailParts, service: &'a ServiceName) -> Result<Self, CommandError> {
        let state = parts.node.state().borrow();
        let settings = state.mail_settings(service).cloned().ok_or_else(|| {
            CommandError::new(format!("{service} is not a service with the recipe `mail`"))
                .with_hint("name it with `--service`, or make one with `thermidor mail setup DOMAIN`")
        })?;
        let resolver = lookup::resolver(&settings).await.map_err(|e| CommandError::new(e.to_string()))?;

        let mut inputs = inputs_of(&state, service);
        let mut addresses = lookup::addresses(&settings, inputs.gateway.as_ref(), &resolver).await;
        let known =
            state.mail.get(service).map(|records| records.checks.addresses.clone()).unwrap_or_default();
        let is_at_router = lookup::is_at_router(&settings, inputs.gateway.as_ref());
        if let Ok(seen) = addresses.clone() {
            match addresses_for_records(is_at_router, seen, &known).await {
                Ok(arriving) => inputs.addresses = arriving,
                Err(error) => addresses = Err(error.to_string()),
            }
        }

        let receives = super::gateway::receives(&settings, inputs.gateway.as_ref(), &resolver).await;
        let receiver =
            if receives { inputs.gateway.as_ref().map(|gateway| gateway.name.clone()) } else { None };
        if let Some(gateway) = inputs.gateway.as_ref().filter(|it| it.sends && !receives) {
            // A failure is ignored here, because the checks report it.
            inputs.sending_addresses =
                super::gateway::addresses(gateway, &resolver).await.unwrap_or_default();
        }
        Ok(Self { parts, service, settings, inputs, addresses, receiver, resolver })
    }

    pub(super) fn provider(&self) -> Option<&DnsProviderSpec> {
        self.settings.features.dns.as_ref()?.provider.as_ref()
    }

    pub(super) fn checks_record(&self) -> ChecksRecord {
        let state = self.parts.node.state().borrow();
        state.mail.get(self.service).map(|records| records.checks.clone()).unwrap_or_default()
    }

    /// Why an automatic write has left records as they were.
    pub(super) fn write_failure(&self, outcome: ZonesOutcome) -> Option<WriteFailure> {
        if outcome.awaits_confirmation {
            return Some(WriteFailure::Unconfirmed { gateway: self.receiver.clone() });
        }
        match outcome.failures.into_iter().next() {
            Some(error) => Some(WriteFailure::Failed { error }),
            None => self.addresses.clone().err().map(|error| WriteFailure::AddressUnknown { error }),
        }
    }

    /// Warnings about the records that are left out.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Err(error) = &self.addresses {
            warnings
                .push(format!("the home's address in the internet is not known ({error}): {GIVE_ADDRESS}"));
        }
        if self.settings.features.dkim && self.inputs.dkim.is_empty() {
            warnings.push("the DKIM keys are not made yet: run this again once mail runs".into());
        }
        warnings
    }

    /// Records a change in the home's state, unless the service has no `dns:`.
    pub(super) async fn record_change(&self, change: ChecksChange) -> Result<(), CommandError> {
        if self.settings.features.dns.is_none() {
            return Ok(());
        }
        propose_command(&self.parts.node, self.command(change)).await.map(drop)
    }

    fn command(&self, change: ChecksChange) -> Command {
        Command::Mail { service: self.service.clone(), change: Box::new(MailChange::Checks(change)) }
    }

    /// Takes the inputs from a state that is proved to be the home's present one. A radiator that is cut off from the
    /// home may still reach the provider, and would write retired keys or former friends again.
    async fn catch_up(&mut self, scope: WriteScope) -> Result<(), CommandError> {
        let parts = self.parts;
        let number = rand::random::<u64>();
        let addresses = self.inputs.addresses.clone();

        // The state remembers the number, which shows when this radiator has applied all that came before.
        let own = self.command(ChecksChange::Own { addresses: addresses.clone(), backup_hosts: Vec::new() });
        let not_written =
            |reason: String| CommandError::no_quorum(format!("no record was written: {reason}"));
        let once = Command::Once { number, command: Box::new(own) };
        let outcome = parts.node.propose(once, within(COMMAND_TIMEOUT)).await;
        if let Outcome::Refused(reason) = outcome.map_err(|e| not_written(e.to_string()))? {
            return Err(reason.into());
        }

        let mut states = parts.node.state();
        let is_applied = states.wait_for(|state| state.once.iter().any(|(known, _)| *known == number));
        let waited = tokio::time::timeout(COMMAND_TIMEOUT, is_applied).await;
        let state = waited.ok().and_then(Result::ok);
        let state = state.ok_or_else(|| not_written("this radiator is behind the home".into()))?;

        let active = state.active_radiator(self.service);
        let has_moved = scope == WriteScope::Automatic && active != Some(parts.node.id());
        let is_as_read = state.mail_settings(self.service) == Some(&self.settings)
            && state.mail_gateway() == self.inputs.gateway;
        if has_moved || !is_as_read {
            let text = format!("no record was written: {} has just changed", self.service);
            return Err(CommandError::new(text).with_hint("try again"));
        }

        let sending_addresses = std::mem::take(&mut self.inputs.sending_addresses);
        self.inputs = RecordInputs { addresses, sending_addresses, ..inputs_of(&state, self.service) };
        Ok(())
    }

    /// Records the addresses and friends' hosts, if they are new.
    pub(super) async fn record_own_values(&self) -> Result<(), CommandError> {
        let record = self.checks_record();
        let RecordInputs { addresses, backup_hosts, .. } = self.inputs.clone();
        let is_known = (addresses.is_empty() || addresses == record.addresses)
            && backup_hosts.iter().all(|host| record.own.contains(host));
        if is_known {
            Ok(())
        } else {
            self.record_change(ChecksChange::Own { addresses, backup_hosts }).await
        }
    }

    /// Records the way that mail takes, once the host's record has the address of that way.
    async fn record_route(&self, records: &[PlannedRecord]) -> Result<(), CommandError> {
        let is_right = records.iter().any(|it| is_ipv4_address(it) && it.standing == RecordStanding::Right);
        if !is_right || self.checks_record().gateway == self.receiver {
            return Ok(());
        }
        self.record_change(ChecksChange::Routed { gateway: self.receiver.clone() }).await
    }

    pub(super) async fn show(&self) -> Result<ZonesOutcome, CommandError> {
        let zones = MailZones::open(&self.settings, &self.resolver, self.writer().await?).await;
        let records = self.plan(&zones, &wanted_records(&self.settings, &self.inputs), false).await;
        Ok(ZonesOutcome { records, ..ZonesOutcome::default() })
    }

    /// Runs all checks and records their findings. The records are judged as the internet sees them, not as the
    /// provider lists them.
    pub(super) async fn check(&self, is_shown: bool) -> Result<Vec<CheckFinding>, CommandError> {
        let record = self.checks_record();
        let records = async {
            let zones = MailZones::open(&self.settings, &self.resolver, None).await;
            self.plan(&zones, &wanted_records(&self.settings, &self.inputs), false).await
        };
        let (mut all, records) = tokio::join!(
            Box::pin(line::findings(
                self.parts,
                &self.settings,
                &self.resolver,
                &self.addresses,
                Some(&record)
            )),
            records
        );

        self.record_route(&records).await?;
        all.extend(findings::of_records(&records, self.provider().is_some()));
        all.extend(self.ttl_findings(&records).await);
        self.record_change(ChecksChange::checked(&all, is_shown)).await?;
        Ok(all)
    }

    async fn ttl_findings(&self, records: &[PlannedRecord]) -> Vec<CheckFinding> {
        let source = self.resolver.at_source(&self.settings.hostname).await;
        let mut all = Vec::new();
        for PlannedRecord { record, .. } in records {
            if record.purpose == RecordPurpose::Address {
                let published_s = source.ttl_s(&record.name, library_kind(record.kind)).await;
                all.extend(findings::of_ttl(&record.name, record.kind, published_s.map_err(Unseen::failed)));
            }
        }
        all
    }

    pub(super) async fn write(&mut self, scope: WriteScope) -> Result<ZonesOutcome, CommandError> {
        let writer = self.writer().await?.ok_or_else(|| {
            CommandError::new(format!(
                "{} has no DNS provider at which records could be written",
                self.service
            ))
            .with_hint(
                "name one under `dns:` in its settings, or enter what `thermidor mail dns` shows by hand",
            )
        })?;

        let _one_at_a_time = WRITING.lock().await;
        self.catch_up(scope).await?;
        self.record_own_values().await?;

        let zones = MailZones::open(&self.settings, &self.resolver, Some(writer)).await;
        let mut records = wanted_records(&self.settings, &self.inputs);
        let mut outcome = ZonesOutcome::default();
        if scope == WriteScope::Automatic {
            self.restrict_to_automatic(&zones, &mut records, &mut outcome).await;
        }

        let has_made_room = self.write_round(&zones, &records, scope, &mut outcome).await;
        if has_made_room && outcome.failures.is_empty() && !outcome.awaits_confirmation {
            self.write_round(&zones, &records, scope, &mut outcome).await;
        }
        self.limit_ttls(&zones, scope, &mut outcome).await;
        self.record_route(&outcome.records).await?;

        // A command that has succeeded ends the problem at once.
        let has_succeeded =
            scope != WriteScope::Automatic && outcome.failures.is_empty() && self.addresses.is_ok();
        if has_succeeded && self.checks_record().unwritten.is_some() {
            self.record_change(ChecksChange::Written { failure: None }).await?;
        }
        Ok(outcome)
    }

    /// Removes the records that the home may not write without being asked.
    async fn restrict_to_automatic(
        &self,
        zones: &MailZones<'_>,
        records: &mut Vec<WantedRecord>,
        outcome: &mut ZonesOutcome,
    ) {
        use RecordPurpose::{Address, Caa, Dkim, MtaSts, MtaStsHost, Mx};
        let is_bound = self.inputs.binding.is_some();
        records.retain(|record| {
            matches!(record.purpose, Address | Dkim | Mx | MtaStsHost | MtaSts)
                || (record.purpose == Caa && is_bound)
        });

        // A gateway's offer alone must not take the home's mail there, or back to a line that is closed.
        if self.checks_record().gateway != self.receiver {
            let planned = self.plan(zones, records, false).await;
            if planned.iter().any(|it| is_ipv4_address(it) && it.standing == RecordStanding::Differs) {
                records.retain(|record| record.purpose != Address);
                outcome.awaits_confirmation = true;
            }
        }
    }

    /// Limits the TTLs of what was written, and of the host's addresses, whose TTL must be short before they change.
    async fn limit_ttls(&self, zones: &MailZones<'_>, scope: WriteScope, outcome: &mut ZonesOutcome) {
        for PlannedRecord { record, standing, .. } in &outcome.records {
            let name = label(record);
            let is_ours = record.purpose == RecordPurpose::Address || outcome.written.contains(&name);
            if !is_ours || *standing != RecordStanding::Right || record.values.is_empty() {
                continue;
            }

            let Err(error) = zones.limit_ttl(record).await else { continue };
            if scope == WriteScope::Automatic {
                // The value is written, so another try would change nothing. The checks tell a person.
                warn!(service = %self.service, "the DNS record {name}: {error}");
            } else {
                outcome.failures.push(format!("{name}: {error}"));
            }
        }
    }

    /// Plans and writes the records once. Returns whether an alias was removed, which has made room for other records.
    async fn write_round(
        &self,
        zones: &MailZones<'_>,
        records: &[WantedRecord],
        scope: WriteScope,
        outcome: &mut ZonesOutcome,
    ) -> bool {
        outcome.records = self.plan(zones, records, scope == WriteScope::All { turn_mx: true }).await;
        let mut has_made_room = false;
        let mut is_halted = false;
        for planned in &mut outcome.records {
            let purpose = planned.record.purpose;
            let name = label(&planned.record);
            let should_write =
                if scope == WriteScope::Automatic { planned.is_automatic() } else { planned.needs_writing() };
            let result = if planned.standing == RecordStanding::Unknown {
                Err(planned.reason.clone().unwrap_or_default())
            } else if should_write && (!is_halted || purpose == RecordPurpose::Dkim) {
                zones.write(planned).await.map_err(|error| format!("{name}: {error}"))
            } else {
                continue;
            };
            if let Err(error) = result {
                // The records that follow rely on records of these purposes.
                is_halted |=
                    matches!(purpose, RecordPurpose::Address | RecordPurpose::Mx | RecordPurpose::MtaStsHost);
                if !outcome.failures.contains(&error) {
                    outcome.failures.push(error);
                }
                continue;
            }

            let edits = std::mem::take(&mut planned.edits);
            let removed = Vec::from_iter(edits.iter().flat_map(|edit| &edit.remove));
            info!(service = %self.service, ?removed, "the DNS record {name} is written");
            has_made_room |=
                purpose == RecordPurpose::Address && edits.iter().any(|edit| edit.kind == RecordKind::Cname);
            planned.standing = RecordStanding::Right;
            outcome.written.push(name);
        }
        has_made_room
    }

    async fn plan(
        &self,
        zones: &MailZones<'_>,
        records: &[WantedRecord],
        turn_mx: bool,
    ) -> Vec<PlannedRecord> {
        let mut own = BTreeSet::from_iter(self.checks_record().own);
        own.extend(self.inputs.addresses.iter().map(IpAddr::to_string));
        own.extend(self.inputs.backup_hosts.iter().cloned());
        own.extend(self.parts.node.state().borrow().former_mail_hosts(self.service).into_iter().cloned());
        plan(records, &zones.survey(records, own).await, turn_mx)
    }

    async fn writer(&self) -> Result<Option<Writer>, CommandError> {
        let Some(provider) = self.provider() else { return Ok(None) };
        let state = self.parts.node.state().borrow();
        let writer = provider::writer(&self.parts.node, &state, provider, &self.resolver).await;
        writer.map(Some).map_err(|error| match &error {
            ProviderError::SecretMissing { secret, .. } => {
                CommandError::new(error.to_string()).with_hint(format!("run `thermidor secret set {secret}`"))
            }
            ProviderError::Dns(_) => CommandError::new(format!("`dns:` of {}: {error}", self.service)),
        })
    }
}
