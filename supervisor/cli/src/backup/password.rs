//! `backup password`: what restic itself needs to open a backup. It needs no home.

use crate::arguments::refused;
use crate::place_login::PlaceLogin;
use clap::Args;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_backup::recovery_kit::EnteredKit;
use thermidor_backup::vault::Folder;
use thermidor_model::name::HomeName;

#[derive(Debug, Args)]
pub struct PasswordArgs {
    /// The name of the place or friend, the place's address, or the folder of a friend's vault; SERVICE.spread for a
    /// spread backup.
    at: String,
    /// File with the recovery kit's page or words; `-` reads them from the terminal or standard input.
    #[arg(long, value_name = "FILE", default_value = "-")]
    kit: PathBuf,
}

pub(super) fn main(args: &PasswordArgs) -> Result<(), CommandError> {
    let spread = Folder::new(&args.at).filter(Folder::is_spread);
    let has_backups =
        ["thermidor", "friends", "records"].iter().any(|it| Path::new(&args.at).join(it).is_dir());
    let named = match HomeName::new(args.at.as_str()) {
        Ok(name) if !has_backups => Ok(name),
        Err(_) if spread.is_some() => Ok(HomeName::spread()),
        _ => Err(crate::recover::place_address(&args.at)?),
    };
    let kit = EnteredKit::read(&crate::recover::read_paper(&args.kit)?).map_err(refused)?.kit;
    if named.is_ok() {
        eprintln!("This password fits only if `{}` is spelled as it was in home.yaml.", args.at);
    }
    let name = named.or_else(|address| {
        let login = PlaceLogin::asked(address, false)?;
        let name = async { crate::recover::connect_to_place(&login, &kit).await.map(|it| it.vault) };
        crate::arguments::runtime()?.block_on(name).map_err(|e| refused(format!("{}: {e:#}", args.at)))
    })?;
    crate::output::print_line(
        kit.password(&name, &spread.unwrap_or(Folder::ROOT)).map_err(refused)?.expose(),
    );
    Ok(())
}
