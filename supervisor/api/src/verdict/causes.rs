//! Finds the problems that only follow from another one. A wrong guess hides nothing for good: a consequence is listed
//! under its cause, and stands alone once that has ended.

use crate::status::HomeStatus;
use thermidor_model::ProblemCode::{self, *};
use thermidor_model::{Problem, ProblemSubject};

/// The ways in which a broken service shows. Each symptom explains those after it.
pub(super) const SYMPTOMS: [ProblemCode; 10] = [
    ServiceDown,
    ServiceWaiting,
    PartUnwell,
    ServiceEnded,
    ServiceSilent,
    ServiceSlow,
    ServiceSick,
    PortClosed,
    Webmail,
    SiteFailing,
];

/// Sets `cause` to the problem at the beginning of each chain.
pub(super) fn link(problems: &mut [Problem], home: &HomeStatus) {
    let all = problems.to_vec();
    let cause_of = |effect: &Problem| all.iter().find(|it| it.needs_a_person() && explains(it, effect, home));
    for problem in problems {
        let chain = std::iter::successors(cause_of(problem), |it| cause_of(it));
        problem.cause = chain.take(all.len()).last().map(Problem::id);
    }
}

/// Whether `effect` probably follows from `cause`.
fn explains(cause: &Problem, effect: &Problem, home: &HomeStatus) -> bool {
    let is_on = |name: &String| cause.concerns(&ProblemSubject::Radiator { name: name.clone() });
    let covers = |is_kind: fn(&&ProblemSubject) -> bool| {
        effect.subjects().any(|it| is_kind(&it))
            && effect.subjects().filter(is_kind).all(|it| cause.concerns(it))
    };
    let same_services = || covers(|it| matches!(it, ProblemSubject::Service { .. }));
    let same_radiators = || covers(|it| matches!(it, ProblemSubject::Radiator { .. }));

    let replicas = || {
        let volumes = home.volumes.iter().filter(|it| match &effect.subject {
            ProblemSubject::Volume { name } => it.name == *name,
            _ => effect.service() == Some(&it.service),
        });
        volumes.flat_map(|it| &it.replicas)
    };
    let line = || home.services.iter().find(|it| effect.service() == Some(&it.name));
    let active = || line()?.active.as_ref();
    let is_unreached = || {
        line()
            .and_then(|it| it.probe.as_ref())
            .is_some_and(|it| it.legs.iter().all(|leg| leg.name == "connect"))
    };
    let rank = |problem: &Problem| SYMPTOMS.iter().position(|code| *code == problem.code);

    match (&cause.code, &effect.code) {
        (SecretMissing, ServiceDown | ServiceWaiting | StepFailed | NoStandby)
        | (ServiceDown, StepFailed | BackupAtRisk)
        | (VolumeDamaged | VolumeFull | DeviceMissing, StepFailed)
        | (StepFailed, NoStandby | ImageAwaited)
        | (PartUnwell | ServiceEnded, ClientsUnseen)
        | (DataAwaited, PortBlocked)
        | (PortBlocked, ServiceSick) => same_services(),
        (BackupMayBeNewer, _) => rank(effect).is_some() && same_services(),
        (VolumeDamaged | VolumeFull | RestoreStuck | DataAwaited | FolderAwaited | DeviceMissing, _) => {
            rank(effect).is_some() && same_services()
        }
        // A part that only waits for another one has no hint.
        (PartUnwell, PartUnwell) => same_services() && cause.hint.is_some() && effect.hint.is_none(),
        (Engine | Guard, StepFailed) | (Engine, Jobs) | (DiskFull, ReplicaShort) => same_radiators(),
        (Engine | Guard | RadiatorUnreachable, ServiceDown | ServiceWaiting | NoStandby) => {
            let mut candidates = Vec::from_iter(replicas().filter(|it| it.in_sync).map(|it| &it.radiator));
            if candidates.is_empty() {
                candidates.extend(home.radiators.iter().map(|it| &it.name));
            }
            candidates.retain(|name| effect.code != NoStandby || Some(*name) != active());
            !candidates.is_empty() && candidates.into_iter().all(is_on)
        }
        (RadiatorUnreachable | DiskFull | Firewall, VolumeDegraded) => {
            replicas().any(|it| !it.in_sync && is_on(&it.radiator))
        }
        (VolumeDegraded, VolumeDegraded) => {
            cause.subject != effect.subject && cause.concerns(&effect.subject)
        }
        (ReplicaShort, VolumeDegraded) => cause.subject == effect.subject,
        (Ingress, SiteFailing) => active().is_some_and(is_on),
        (Ingress | Firewall, ServiceSick) => is_unreached() && active().is_some_and(is_on),
        (FloatingAddressMissing, ServiceSick) => is_unreached(),
        (VolumeDegraded | FriendUnreachable, TieBreakerUnarmed) => effect.concerns(&cause.subject),
        (DiskRolledBack, NoQuorum) => effect.hint.is_none(),
        (FriendUnreachable, BackupAtRisk) => covers(|it| matches!(it, ProblemSubject::Friend { .. })),
        _ => rank(cause).is_some() && rank(cause) < rank(effect) && same_services(),
    }
}
