//! The command line: its arguments, and the function that runs each command. Doc comments of arguments are their help.

#![forbid(unsafe_code)]

// First, because only later modules see its macros.
#[macro_use]
mod standard_streams;
mod add;
mod apply;
pub mod arguments;
mod backup;
mod backup_history;
mod certificates;
mod checks;
pub mod compose_project;
mod data_copy;
mod details;
mod doctor;
mod earlier_home;
mod energy;
mod exec;
mod failed_volume;
mod friends;
mod heat_text;
mod home_yaml;
mod import;
mod init;
mod invite;
mod join;
mod join_code;
mod kit;
mod kit_split;
pub mod lab;
mod leave;
pub mod listen_address;
mod mail;
mod mode;
mod month;
pub(crate) mod output;
mod problems;
pub mod process_commands;
pub mod program;
mod question;
mod radiator_control;
mod recover;
mod rescue;
mod restore;
mod secret_input;
mod secrets;
mod service_control;
mod show;
mod simulate;
mod snapshots;
mod system;
mod text_file;
mod top;
mod update;
mod upgrade;
mod volume_check;
mod volume_control;
pub mod waiting_daemon;
mod web;

use clap::{Args, CommandFactory, Parser, Subcommand};
use output::Output;
use process_commands::{ProcessCommand, RunProcess};
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_host::paths::{DATA_DEFAULT, Paths};
use thermidor_model::{RadiatorName, ServiceName, SnapshotName, VolumeName};

/// Heat a home with computers that run its services.
#[derive(Debug, Parser)]
#[command(name = "thermidor", version, propagate_version = true)]
pub struct Cli {
    /// Folder that holds this radiator's state.
    #[arg(
        long,
        global = true,
        env = "THERMIDOR_DATA",
        hide_env_values = true,
        default_value = DATA_DEFAULT,
        value_name = "DIR"
    )]
    pub data: PathBuf,
    #[command(subcommand)]
    verb: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    #[command(flatten)]
    Lab(lab::LabCommand),
    /// Check whether this machine can run a radiator, and print how to fix what is wrong.
    Doctor(Output),
    /// Install the program as a service of systemd, or remove it; for machines without the package.
    System {
        #[command(subcommand)]
        verb: system::SystemCommand,
    },
    /// Upgrade every member of the home, one after another; put the previous version back where the new one fails.
    Upgrade(upgrade::UpgradeArgs),
    /// Create a home with this machine as its first radiator.
    Init(init::InitArgs),
    /// Print a token with which another machine can join this home.
    Invite(invite::InviteArgs),
    /// Add this machine to a home, also after it has left one or was removed.
    Join(join::JoinArgs),
    /// Remove a radiator from the home for good.
    Leave {
        /// Name of the radiator; this one if omitted.
        radiator: Option<RadiatorName>,
        /// The radiator was stolen: also replace the keys that are on its disk.
        #[arg(long, requires = "radiator")]
        stolen: bool,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
    /// Continue with this member alone after the majority of members is lost for good.
    Rescue {
        /// Confirm that the other members are unplugged and will not return as they were.
        #[arg(long)]
        others_are_unplugged: bool,
    },
    /// Recover a home whose radiators are all lost, from its recovery kit and a friend's backup.
    Recover(recover::RecoverArgs),
    /// Manage friends: other homes that keep this home's backups, and whose backups it keeps.
    Friend {
        #[command(subcommand)]
        verb: friends::FriendCommand,
    },
    /// Restore a service's data from a friend's backup.
    Restore(restore::RestoreArgs),
    /// Manage the recovery kit: words on paper with which a lost home can be recovered.
    Kit {
        #[command(subcommand)]
        verb: kit::KitCommand,
    },
    /// Add a service to home.yaml, apply that, and wait until the service answers.
    Add(add::AddArgs),
    /// Show what a home.yaml would change, and change it.
    Apply(apply::ApplyArgs),
    /// Move the data of a Compose project from Docker on this machine into its app.
    Import(import::ImportArgs),
    /// Change apps and services to their newest images; go back where the new version fails.
    Update(update::UpdateArgs),
    /// Print the home.yaml that was applied last, or write out all its files.
    HomeYaml(home_yaml::HomeYamlArgs),
    /// Print the JSON schema of home.yaml, for editors.
    Schema,
    /// Simulate a year of a home.yaml: its heat, comfort, moves and cost.
    Simulate(simulate::SimulateArgs),
    /// Show the state of the whole home.
    Status(Output),
    /// Explain why a service runs on its radiator and not on another one.
    Explain {
        /// Name of the service.
        service: ServiceName,
        #[command(flatten)]
        output: Output,
    },
    /// List radiators, or show one in detail.
    Radiator {
        #[command(subcommand)]
        verb: RadiatorCommand,
    },
    /// List services, show one in detail, or stop and start one.
    Service {
        #[command(subcommand)]
        verb: ServiceCommand,
    },
    /// Manage volumes and their snapshots.
    Volume {
        #[command(subcommand)]
        verb: VolumeCommand,
    },
    /// List, make and check backups at friends.
    Backup {
        #[command(subcommand)]
        verb: backup::BackupCommand,
    },
    /// Manage secrets, such as the passwords that home.yaml refers to.
    Secret {
        #[command(subcommand)]
        verb: SecretCommand,
    },
    /// Set mail up, and manage its accounts, DNS records, queue and imports.
    Mail(mail::MailArgs),
    /// List the sites, their certificates and the DNS entries to make.
    Web(Output),
    /// List services and the radiators they run on (same as `service ls`).
    Ps(Output),
    /// Show a service's logs.
    Logs {
        /// Name of the service or app, or APP/PART for one part.
        service: show::LogSource,
        /// Follow the log.
        #[arg(short, long)]
        follow: bool,
        /// Number of lines to show from the end of the log.
        #[arg(long, default_value_t = 100)]
        tail: u32,
    },
    /// Run a command in a service, or in a part of an app.
    Exec(exec::ExecArgs),
    /// Show what happened in the home.
    Events {
        /// Keep printing new events.
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Show power, temperatures and services, updated every two seconds.
    Top {
        /// Print them once and exit.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Show how much heat was given, wanted and wasted, and what it cost.
    Energy(energy::EnergyArgs),
    /// Restart services although a newer copy of this home exists. Only if its recovery kit was stolen.
    Resume {
        /// Confirm that the newer copy was made by a thief, not by somebody of this home.
        #[arg(long)]
        kit_was_stolen: bool,
    },
    /// Move a service to another radiator.
    Move {
        /// Name of the service.
        service: ServiceName,
        /// Name of the radiator to move it to.
        radiator: RadiatorName,
    },
    /// Move a radiator's services away, then stop heating with it.
    Off {
        /// Name of the radiator.
        radiator: RadiatorName,
        /// When to switch it on again: a date like 2026-09-15, or a duration like 12h.
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
        /// Also give up its vote, because its power will be cut.
        #[arg(long)]
        power_off: bool,
    },
    /// Heat with a radiator again.
    On {
        /// Name of the radiator.
        radiator: RadiatorName,
    },
    /// Override a radiator's target temperature; `yaml` removes the override.
    Target {
        /// Name of the radiator.
        radiator: RadiatorName,
        /// Temperature in °C, such as 20.5, or `yaml`.
        celsius: String,
    },
    /// Show or set how the whole home is heated: home, away, holiday or summer.
    Mode(mode::ModeArgs),
    /// Point to `service stop`.
    #[command(hide = true)]
    Stop {
        /// Name of the service.
        name: Option<String>,
    },
    /// Point to `service start`.
    #[command(hide = true)]
    Start {
        /// Name of the service.
        name: Option<String>,
    },
    #[command(flatten)]
    Process(ProcessCommand),
    /// Print the completion script of a shell.
    Completions {
        /// Name of the shell.
        shell: clap_complete::Shell,
    },
    /// Print the manual page of `thermidor`, or of one of its commands.
    Man {
        /// Name of the command, such as `status` or `volume ls`.
        #[arg(value_name = "COMMAND")]
        verb: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
enum RadiatorCommand {
    /// List all radiators.
    Ls(Output),
    /// Show a radiator in detail.
    Show {
        /// Name of the radiator.
        name: RadiatorName,
        #[command(flatten)]
        output: Output,
    },
    /// Tell this machine another radiator's new address, if they do not find one another.
    Readdress {
        /// Name of the other radiator.
        name: RadiatorName,
        /// Its new IP address, with or without a port.
        #[arg(value_parser = arguments::member_address)]
        address: arguments::MemberAddress,
    },
}

#[derive(Debug, Subcommand)]
enum ServiceCommand {
    /// List all services.
    Ls(Output),
    /// Show a service in detail.
    Show {
        /// Name of the service.
        name: ServiceName,
        #[command(flatten)]
        output: Output,
    },
    #[command(flatten)]
    Control(service_control::ServiceVerb),
}

#[derive(Debug, Subcommand)]
enum VolumeCommand {
    /// List all volumes.
    Ls(Output),
    /// Show a volume in detail.
    Show {
        /// Name of the volume.
        name: VolumeName,
        #[command(flatten)]
        output: Output,
    },
    /// Free the disk space that the volume's file system does not use; this also happens once a day.
    Trim {
        /// Name of the volume.
        name: VolumeName,
    },
    /// Take a snapshot of a volume.
    Snapshot {
        /// Name of the volume.
        volume: VolumeName,
        /// Name of the snapshot; the current time if omitted.
        #[arg(long)]
        name: Option<SnapshotName>,
        /// Radiator that takes it. If omitted: this one if its replica is in sync, else the one that runs the service.
        #[arg(long, value_name = "RADIATOR")]
        on: Option<RadiatorName>,
    },
    /// List a volume's snapshots on every radiator.
    Snapshots {
        /// Name of the volume.
        volume: VolumeName,
        #[command(flatten)]
        output: Output,
    },
    /// Mount a snapshot read-only, and print the path.
    MountSnapshot(SnapshotArgs),
    /// Unmount a snapshot.
    UnmountSnapshot(SnapshotArgs),
    /// Delete a snapshot that is not mounted.
    RmSnapshot(SnapshotArgs),
    /// Compare all replicas of a volume and repair damaged data; if the last one has failed, check it and use it again.
    Check {
        /// Name of the volume.
        name: VolumeName,
        /// Use the last replica again although parts of it are lost.
        #[arg(long)]
        accept_loss: bool,
        /// Radiator whose failed replica is checked; needed if several have failed.
        #[arg(long, value_name = "RADIATOR")]
        on: Option<RadiatorName>,
    },
    /// Continue with an older replica of a volume after the newer ones are lost for good.
    Promote {
        /// Name of the volume.
        name: VolumeName,
        /// Radiator that holds the older replica.
        radiator: RadiatorName,
        /// Confirm that everything written later is lost.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Delete a volume that no service uses, with its data on every radiator.
    Rm {
        /// Name of the volume.
        name: VolumeName,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct SnapshotArgs {
    /// Name of the volume.
    volume: VolumeName,
    /// Name of the snapshot.
    name: SnapshotName,
    /// Radiator that holds the snapshot; needed if several have one of that name.
    #[arg(long, value_name = "RADIATOR")]
    on: Option<RadiatorName>,
}

#[derive(Debug, Subcommand)]
enum SecretCommand {
    /// List the names of all secrets.
    Ls(Output),
    /// Set a secret; its value is read from standard input.
    Set {
        /// Name of the secret, such as `mail/marie`.
        name: String,
    },
    /// Delete a secret.
    Rm {
        /// Name of the secret.
        name: String,
        /// Do not ask for confirmation if home.yaml refers to it.
        #[arg(long, short)]
        yes: bool,
    },
}

/// Runs the command; the error holds the exit code.
pub fn main(cli: Cli, run_process: RunProcess) -> Result<(), CommandError> {
    run(&Paths::of(&cli.data), cli.verb, run_process)
}

fn run(paths: &Paths, verb: CliCommand, run_process: RunProcess) -> Result<(), CommandError> {
    match verb {
        CliCommand::Lab(command) => Err(command.hand_over()),
        CliCommand::Doctor(output) => doctor::main(paths, output.format),
        CliCommand::System { verb } => system::main(paths, &verb),
        CliCommand::Upgrade(args) => upgrade::main(paths, &args),
        CliCommand::Init(args) => init::init(paths, args),
        CliCommand::Invite(args) => invite::invite(paths, &args),
        CliCommand::Join(args) => join::join(paths, args),
        CliCommand::Leave { radiator: Some(radiator), stolen: true, .. } => leave::stolen(paths, radiator),
        CliCommand::Leave { radiator, yes, .. } => leave::leave(paths, radiator, yes),
        CliCommand::Rescue { others_are_unplugged } => rescue::rescue(paths, others_are_unplugged),
        CliCommand::Resume { kit_was_stolen } => rescue::resume(paths, kit_was_stolen),
        CliCommand::Recover(args) => recover::main(paths, &args),
        CliCommand::Friend { verb } => friends::main(paths, verb),
        CliCommand::Restore(args) => restore::main(paths, args),
        CliCommand::Kit { verb } => kit::main(paths, &verb),
        CliCommand::Add(args) => add::main(paths, &args),
        CliCommand::Apply(args) => apply::main(paths, &args),
        CliCommand::Import(args) => import::main(paths, &args),
        CliCommand::Update(args) => update::main(paths, &args),
        CliCommand::HomeYaml(args) => home_yaml::main(paths, &args),
        CliCommand::Schema => output::print_json(&thermidor_yaml::schema()),
        CliCommand::Simulate(args) => simulate::main(&args),
        CliCommand::Status(output) => show::status(paths, output.format),
        CliCommand::Explain { service, output } => show::explain(paths, service, output.format),
        CliCommand::Radiator { verb: RadiatorCommand::Ls(output) } => {
            show::radiators(paths, None, output.format)
        }
        CliCommand::Radiator { verb: RadiatorCommand::Show { name, output } } => {
            show::radiators(paths, Some(name.as_str()), output.format)
        }
        CliCommand::Radiator { verb: RadiatorCommand::Readdress { name, address } } => {
            radiator_control::readdress(paths, name, address)
        }
        CliCommand::Service { verb: ServiceCommand::Ls(output) } | CliCommand::Ps(output) => {
            show::services(paths, None, output.format)
        }
        CliCommand::Service { verb: ServiceCommand::Show { name, output } } => {
            show::services(paths, Some(name.as_str()), output.format)
        }
        CliCommand::Service { verb: ServiceCommand::Control(verb) } => service_control::main(paths, verb),
        CliCommand::Stop { name } => Err(service_control::misplaced_verb("stop", name.as_deref())),
        CliCommand::Start { name } => Err(service_control::misplaced_verb("start", name.as_deref())),
        CliCommand::Volume { verb } => volume(paths, verb),
        CliCommand::Backup { verb } => backup::main(paths, verb),
        CliCommand::Secret { verb } => secret(paths, verb),
        CliCommand::Mail(args) => mail::main(paths, args),
        CliCommand::Web(output) => web::main(paths, output.format),
        CliCommand::Logs { service, follow, tail } => show::logs(paths, service, follow, tail),
        CliCommand::Exec(args) => exec::main(paths, &args),
        CliCommand::Events { follow, output } => show::events(paths, follow, output.format),
        CliCommand::Top { once, output } => top::main(paths, once, output.format),
        CliCommand::Energy(args) => energy::main(paths, &args),
        CliCommand::Move { service, radiator } => service_control::move_service(paths, service, radiator),
        CliCommand::Off { radiator, until, power_off } => {
            radiator_control::off(paths, radiator, until.as_deref(), power_off)
        }
        CliCommand::On { radiator } => radiator_control::on(paths, radiator),
        CliCommand::Target { radiator, celsius } => radiator_control::target(paths, radiator, &celsius),
        CliCommand::Mode(args) => mode::main(paths, &args),
        CliCommand::Process(process) => run_process(paths, process),
        CliCommand::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "thermidor", &mut text);
            crate::standard_streams::write_output(&text);
            Ok(())
        }
        CliCommand::Man { verb } => manual(&verb),
    }
}

fn manual(verb: &[String]) -> Result<(), CommandError> {
    let mut program = Cli::command();
    // Only a built command has the options that its subcommands inherit.
    program.build();
    let mut command = &program;
    for name in verb {
        command = command.find_subcommand(name).filter(|c| !c.is_hide_set()).ok_or_else(|| {
            CommandError::new(format!("there is no command `{}`", verb.join(" ")))
                .with_hint("`thermidor help` lists all commands")
        })?;
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(command.clone()).render(&mut text).map_err(|e| CommandError::new(e.to_string()))?;
    crate::standard_streams::write_output(&text);
    Ok(())
}

fn volume(paths: &Paths, verb: VolumeCommand) -> Result<(), CommandError> {
    match verb {
        VolumeCommand::Ls(output) => show::volumes(paths, None, output.format),
        VolumeCommand::Show { name, output } => show::volumes(paths, Some(name.as_str()), output.format),
        VolumeCommand::Trim { name } => volume_control::trim(paths, name),
        VolumeCommand::Snapshot { volume, name, on } => snapshots::take(paths, &volume, name, on),
        VolumeCommand::Snapshots { volume, output } => snapshots::list(paths, &volume, output.format),
        VolumeCommand::MountSnapshot(SnapshotArgs { volume, name, on }) => {
            snapshots::mount(paths, &volume, name, on)
        }
        VolumeCommand::UnmountSnapshot(SnapshotArgs { volume, name, on }) => {
            snapshots::unmount(paths, &volume, name, on)
        }
        VolumeCommand::RmSnapshot(SnapshotArgs { volume, name, on }) => {
            snapshots::remove(paths, &volume, name, on)
        }
        VolumeCommand::Check { name, accept_loss, on } => volume_check::main(paths, &name, on, accept_loss),
        VolumeCommand::Promote { name, radiator, accept_loss } => {
            volume_control::promote(paths, name, radiator, accept_loss)
        }
        VolumeCommand::Rm { name, yes } => volume_control::remove_volume(paths, name, yes),
    }
}

fn secret(paths: &Paths, verb: SecretCommand) -> Result<(), CommandError> {
    match verb {
        SecretCommand::Ls(output) => show::secrets(paths, output.format),
        SecretCommand::Set { name } => secrets::set(paths, name),
        SecretCommand::Rm { name, yes } => secrets::remove(paths, name, yes),
    }
}
