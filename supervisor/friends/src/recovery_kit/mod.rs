//! The home's recovery kit: created by the first radiator that needs it, stored sealed under the home key, and readable
//! by every radiator.

use anyhow::Context as _;
use thermidor_api::CommandError;
use thermidor_api::recovery::{KitPrint, KitReplaced, KitShares, SharePage, unconfirmed_kits};
use thermidor_api::status::VERSION;
use thermidor_backup::recovery_kit::{Friend, Kit, SplitTerms, check_names};
use thermidor_backup::vault::HomeAndVault;
use thermidor_backup::vault::HomeKey;
use thermidor_backup::vault::NewKeys;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::friends::{KIT_SECRET, KitRecord, KitSplit, OLD_KIT_SECRET, PublicKey};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::refusal::FriendRefusal;
use thermidor_model::state::{Role, State};
use thermidor_model::{Command, Outcome};
use thermidor_radiator::command_support::COMMAND_TIMEOUT;
use thermidor_raft::{Node, ProposeError};
use tracing::info;

/// How often creating or replacing a kit is tried while other changes of the kit, keys or friends interfere.
const ATTEMPTS_MAX: u32 = 5;

/// The home's kit, or `None` if there is none yet. A witness cannot open it.
pub fn kit(node: &Node) -> anyhow::Result<Option<Kit>> {
    let state = node.state().borrow();
    kit_in(node, &state, KIT_SECRET)
}

/// The kit that a friend knows: the previous one until somebody there has confirmed the new one.
pub fn kit_for(node: &Node, state: &State, friend: &HomeName) -> anyhow::Result<Option<Kit>> {
    if state.accepts_only_old_kit(friend) {
        previous_kit(node, state)
    } else {
        kit_in(node, state, KIT_SECRET)
    }
}

/// The previous kit, as long as a friend knows only that one.
pub fn previous_kit(node: &Node, state: &State) -> anyhow::Result<Option<Kit>> {
    kit_in(node, state, OLD_KIT_SECRET)
}

/// The home's state as it is exported to a friend, and the kit that seals its keys there. For a friend that knows
/// the previous kit, the export contains only that kit: the home key lies beside the state and would open the new one.
pub fn home_export(node: &Node, state: &State, for_previous_kit: bool) -> anyhow::Result<(State, Kit)> {
    if !for_previous_kit {
        let kit = kit_in(node, state, KIT_SECRET)?.context("the home has no recovery kit")?;
        return Ok((state.clone(), kit));
    }

    let kit = previous_kit(node, state)?.context("there is no previous recovery kit")?;
    let sealed = node.identity().seal(state.keys.sealed_under, KIT_SECRET, &kit.entropy()[..])?;
    Ok((state.with_old_kit(sealed), kit))
}

fn kit_in(node: &Node, state: &State, name: &str) -> anyhow::Result<Option<Kit>> {
    let (Some(_), Some(sealed)) = (&state.kit, state.secrets.get(name)) else { return Ok(None) };
    let entropy = node.identity().open(name, sealed).context("the recovery kit")?;
    Ok(Some(Kit::from_entropy(&entropy).context("the recovery kit in the state is invalid")?))
}

fn ensure_holds_keys(node: &Node) -> Result<(), CommandError> {
    match node.identity().own.role {
        Role::Witness => {
            Err(CommandError::advised("a witness holds no keys", ": ", "run this on a radiator"))
        }
        Role::Radiator => Ok(()),
    }
}

/// Returns the home's kit, and creates it if there is none.
pub async fn ensure_kit(node: &Node) -> Result<Kit, CommandError> {
    let command_error = |e: &dyn std::fmt::Display| CommandError::new(format!("{e:#}"));
    ensure_holds_keys(node)?;

    for _ in 0..ATTEMPTS_MAX {
        if let Some(kit) = kit(node).map_err(|e| command_error(&e))? {
            return Ok(kit);
        }

        let kit = Kit::generate().map_err(|e| command_error(&e))?;
        let key = PublicKey(kit.signer().map_err(|e| command_error(&e))?.public().0);
        let number = node.state().borrow().keys.sealed_under;
        let sealed = node.identity().seal(number, KIT_SECRET, &kit.entropy()[..]);
        let record = KitRecord { made_ms: unix_ms(), printed_ms: None, rehearsed_ms: None, key, split: None };
        let command = Command::SetKit { was: None, record, sealed: sealed.map_err(|e| command_error(&e))? };

        match node.propose_once(command, within(COMMAND_TIMEOUT)).await {
            // Another radiator was faster, so its kit counts.
            Ok(Outcome::Refused(refusal)) if refusal.is_stale() => {}
            Ok(Outcome::Refused(refusal)) => return Err(refusal.into()),
            Ok(_) => info!("the home has a recovery kit: print it with `thermidor kit print`"),
            Err(e) => return Err(CommandError::no_quorum(e.to_string())),
        }
    }
    Err(CommandError::advised("the home's keys are being replaced", ": ", "try again in a moment"))
}

/// Creates another kit. Each friend keeps to the previous kit until somebody there has confirmed the new one.
pub async fn replace_kit(node: &Node) -> Result<KitReplaced, CommandError> {
    ensure_holds_keys(node)?;
    for _ in 0..ATTEMPTS_MAX {
        let command = replacement_command(node).await.map_err(|e| CommandError::from(&e))?;
        match node.propose_once(command, within(COMMAND_TIMEOUT)).await {
            // A friend was added, or the home's keys were replaced: try again from the present state.
            Ok(Outcome::Refused(refusal)) if refusal.is_stale() => {}
            Ok(Outcome::Refused(refusal)) => return Err(refusal.into()),
            Ok(_) => {
                let state = node.state().borrow();
                return Ok(KitReplaced { version: VERSION, waits: unconfirmed_kits(&state) });
            }
            Err(e @ ProposeError::Unknown(_)) => {
                return Err(CommandError::advised(
                    format!("{e}. The recovery kit may have been replaced or not"),
                    ": ",
                    "check with `thermidor kit show` before you try again",
                ));
            }
            Err(e) => return Err(CommandError::no_quorum(e.to_string())),
        }
    }
    Err(CommandError::advised("the home's keys or friends are changing", ": ", "try again in a moment"))
}

/// The command that replaces the present kit with another one.
async fn replacement_command(node: &Node) -> anyhow::Result<Command> {
    let state = node.state().borrow();
    let (Some(record), Some(before)) = (&state.kit, kit_in(node, &state, KIT_SECRET)?) else {
        return Err(CommandError::from(FriendRefusal::NoKitToReplace.problem()).into());
    };
    let new = Kit::generate()?;
    let keys = NewKeys::of(&new)?;
    let was = record.key;

    let mut friends = Vec::new();
    for friend in state.friends.keys() {
        let home = state.name_at(friend).context("this home is not created yet")?;
        friends.push(HomeAndVault { home: home.clone(), vault: friend.clone() });
    }
    // This takes a tenth of a second for each friend.
    let waiting = tokio::task::spawn_blocking(move || {
        let words = |between: HomeAndVault| {
            let words = keys.words(&HomeKey(was.0), &between).map(str::to_owned);
            (between.vault, words)
        };
        friends.into_iter().map(words).collect()
    });

    let seal =
        |name: &str, kit: &Kit| node.identity().seal(state.keys.sealed_under, name, &kit.entropy()[..]);
    let key = PublicKey(keys.key.0);
    Ok(Command::ReplaceKit {
        was,
        record: KitRecord { made_ms: unix_ms(), printed_ms: None, rehearsed_ms: None, split: None, key },
        sealed: seal(KIT_SECRET, &new)?,
        before: Box::new(seal(OLD_KIT_SECRET, &before)?),
        waiting: waiting.await?,
    })
}

/// Returns the page and the words to be printed, and records that somebody has them from now on.
pub async fn print_kit(node: &Node) -> Result<KitPrint, CommandError> {
    let command_error = |e: &dyn std::fmt::Display| CommandError::new(e.to_string());
    let kit = ensure_kit(node).await?;
    let state = node.state().borrow();
    let home = state.home.clone().ok_or_else(|| CommandError::new("this home is not created yet"))?;

    let page = kit.page(&home, &today(), &printed_friends(&state)).map_err(|e| command_error(&e))?
        + &printed_notes(&state);
    let words = kit.words().map_err(|e| command_error(&e))?.map(str::to_owned).to_vec();

    record_printed(node, Some(unix_ms()), None).await;
    Ok(KitPrint { version: VERSION, page, words })
}

/// Records that the kit was printed, as a page or in shares. A failure does not undo the printing.
pub(super) async fn record_printed(node: &Node, printed_ms: Option<UnixMs>, split: Option<KitSplit>) {
    let printed = Command::RecordKit { printed_ms, rehearsed_ms: None, split };
    if let Err(e) = node.propose_once(printed, within(COMMAND_TIMEOUT)).await {
        tracing::warn!("can't record that the recovery kit was printed: {e}");
    }
}

/// Today's date, for the printed page.
pub(super) fn today() -> String {
    thermidor_host::time_zone::now().strftime("%Y-%m-%d").to_string()
}

/// The friends for the printed page: those that can store backups.
pub(super) fn printed_friends(state: &State) -> Vec<Friend> {
    let keepers = state.friends.iter().filter(|(_, friend)| friend.lends());
    keepers
        .map(|(home, friend)| Friend { home: home.clone(), addresses: friend.identity.addresses.clone() })
        .collect()
}

/// What the page says after its list of friends.
pub(super) fn printed_notes(state: &State) -> String {
    let behind = state.friends.keys().filter(|friend| state.is_only_way_to(friend));
    let mut notes = String::from_iter(behind.map(|friend| {
        format!("\n{friend} is reached only through this home. Recover inside its network with\n--friend, or from a copy of its vault's folder with --from.\n")
    }));

    if state.backup_places().next().is_some() {
        notes += "\nThese places keep backups. Add --from ADDRESS to the command. A server needs its\npassword too, so write that here.\n";
        notes.extend(state.backup_places().map(|(name, place)| format!("  {name}  {}\n", place.address)));
    }
    notes
}

/// Splits the home's kit into new shares, of which any `needed` restore it. The shares are not stored: the home records
/// only that they exist.
pub async fn split_kit(node: &Node, among: &[String], needed: usize) -> Result<KitShares, CommandError> {
    let command_error = |e: &dyn std::fmt::Display| CommandError::new(e.to_string());
    let persons = check_names(among).map_err(|e| e.problem())?;
    let terms = SplitTerms::new(needed, persons.len()).map_err(|e| e.problem())?;
    let kit = ensure_kit(node).await?;
    let state = node.state().borrow();
    let home = state.home.clone().ok_or_else(|| CommandError::new("this home is not created yet"))?;

    let shares = kit.split(terms).map_err(|e| command_error(&e))?;
    let date = today();
    let friends = printed_friends(&state);
    let mut pages = Vec::new();
    let mut split = String::new();
    for (share, person) in shares.iter().zip(persons) {
        split = share.id.to_string();
        let page = share.page(&person, &home, &date, &friends).map_err(|e| command_error(&e))?
            + &printed_notes(&state);
        pages.push(SharePage { person, number: share.number, page });
    }

    let record = KitSplit { at_ms: unix_ms(), needed: terms.needed() as u8, of: terms.of() as u8 };
    record_printed(node, None, Some(record)).await;
    Ok(KitShares { version: VERSION, split, needed: terms.needed(), pages })
}
