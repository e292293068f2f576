//! The command line of Thermidor: its arguments, and the function that runs each command.
//!
//! [`Cli`] holds the arguments, whose doc comments are their help. [`help`] parses them, [`main`] runs the command, and
//! [`program`] sets up the log and reports the result. Most other modules follow the groups of `thermidor --help`.
//! This crate does not depend on the daemon, so the program passes in the functions that need it.
//!
//! ```no_run
//! use std::process::ExitCode;
//! use thermidor_cli::{help, program};
//!
//! # let run_process: thermidor_cli::process_commands::RunProcess = unimplemented!();
//! # let claim_tie_breaker = unimplemented!();
//! let result = help::read_arguments().and_then(|cli| {
//!     program::begin();
//!     thermidor_cli::main(cli, run_process, claim_tie_breaker, "0a1b2c3")
//! });
//! let exit_code = program::end(result.map(|()| ExitCode::SUCCESS));
//! ```

#![forbid(unsafe_code)]

// This module comes first, because only later modules see its macros.
#[macro_use]
mod standard_streams;
pub mod apps;
pub mod arguments;
mod backups;
mod change;
mod console;
mod emergencies;
mod every_day;
mod heat;
pub mod help;
pub mod lab;
pub mod machines;
mod mail;
pub mod process_commands;
pub mod program;
mod volumes;
mod work;

pub use emergencies::rescue::TieOutcome;

use apps::service_control::ServiceVerb;
use clap::{CommandFactory, Parser, Subcommand};
use console::outcome::Wait;
use console::output::Output;
use process_commands::{ProcessCommand, RunProcess};
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_host::paths::{DATA_DEFAULT, Paths};
use thermidor_model::{RadiatorName, ServiceName};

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
    /// Check this machine and the home, and say how to fix each fault.
    Doctor(every_day::doctor::DoctorArgs),
    /// Install or remove the systemd units, without the package.
    #[command(subcommand)]
    System(machines::system::SystemCommand),
    /// Upgrade Thermidor on every machine of the home.
    ///
    /// All switch together, and all go back if the new version does not come up.
    Upgrade(machines::upgrade::UpgradeArgs),
    /// Create a home with this machine as its first radiator.
    Init(machines::init::InitArgs),
    /// Print a token with which another machine can join this home.
    Invite(machines::invite::InviteArgs),
    /// Add this machine to a home.
    ///
    /// It may have left one before, or have been removed.
    Join(machines::join::JoinArgs),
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
    /// Continue alone after most radiators are lost for good.
    ///
    /// If a backup is newer than this radiator's replica, it is restored before the service starts.
    Rescue {
        /// Confirm that the other members are unplugged and will not return as they were.
        #[arg(long)]
        others_are_unplugged: bool,
        /// Go on without asking if the tie-breaker does not answer.
        #[arg(long, short)]
        yes: bool,
    },
    /// Recover a home after all radiators are lost.
    ///
    /// It needs the recovery kit and a backup.
    Recover(emergencies::recover::RecoverArgs),
    /// Manage friends: homes that keep one another's backups.
    #[command(subcommand)]
    Friend(backups::friends::FriendCommand),
    /// Restore a service's data from a backup.
    Restore(backups::restore::RestoreArgs),
    /// Manage the recovery kit: words on paper that recover the home.
    #[command(subcommand)]
    Kit(backups::kit::KitCommand),
    /// Add a Compose project, mail, backups, or an app from a store.
    ///
    /// It writes the service into home.yaml, applies that, and waits until it answers. An app from a store also gets a folder
    /// with its Compose file beside home.yaml.
    Add(Box<change::add::AddArgs>),
    /// Show what a home.yaml would change, and change it.
    Apply(change::apply::ApplyArgs),
    /// Change home.yaml in your editor, and apply it.
    ///
    /// It works on any radiator, and shows the plan first. The editor is the one in VISUAL or EDITOR. Where the file that
    /// was applied last is on this machine, that file is changed too, and only there can the text name new files by
    /// relative paths.
    Edit(change::edit::EditArgs),
    /// Check a home.yaml or a Compose project, without a home.
    ///
    /// It reports errors, and says what will differ from Docker Compose.
    Check(change::file_check::FileCheckArgs),
    /// Test the notifications.
    #[command(subcommand)]
    Notify(change::notify::NotifyCommand),
    /// Move the data of a Compose project here into its app.
    Import(apps::import::ImportArgs),
    /// Write an app out as a Compose project, or mail as Maildirs.
    ///
    /// The project has the current data, the secrets and the exact image versions. Nothing in the home changes.
    Export(apps::export::ExportArgs),
    /// Copy files into an app or a service, or out of it.
    ///
    /// It works on any radiator, and also while the app is stopped. Folders are copied with all that is in them.
    Cp(apps::cp::CpArgs),
    /// Update apps and services to their newest images.
    ///
    /// It goes back where the new version fails.
    Update(apps::update::UpdateArgs),
    /// Print the present home.yaml, or write out all its files.
    HomeYaml(change::home_yaml::HomeYamlArgs),
    /// Print the JSON schema of home.yaml, for editors.
    Schema,
    /// Simulate a year of a home.yaml: heat, comfort, moves and cost.
    Simulate(heat::simulate::SimulateArgs),
    /// Show whether all is well, and what is not.
    Status(every_day::status_screen::StatusArgs),
    /// Print a link that logs a device in to the home's web page.
    ///
    /// Without a command the link is an admin's. It works once, for 15 minutes. The first use opens the page's port on
    /// every radiator.
    Page(every_day::page::PageArgs),
    /// Run the command behind a button of the web page; the daemon starts it.
    #[command(name = "page-deed", hide = true)]
    PageAction,
    /// Explain why a service runs where it does.
    Explain {
        /// Name of the service.
        service: ServiceName,
        #[command(flatten)]
        output: Output,
    },
    /// List radiators, or show one in detail.
    #[command(subcommand)]
    Radiator(RadiatorCommand),
    /// List services, show one in detail, or stop and start one.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Manage volumes and their snapshots.
    #[command(subcommand)]
    Volume(volumes::VolumeCommand),
    /// List, make and check backups.
    #[command(subcommand)]
    Backup(backups::backup::BackupCommand),
    /// Manage the passwords and keys that home.yaml refers to.
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Set mail up, and manage its accounts, DNS, queue and imports.
    Mail(mail::MailArgs),
    /// Run batch jobs where heat is wanted.
    #[command(subcommand)]
    Job(work::job::JobCommand),
    /// Search with the home's YaCy.
    Search(work::search::SearchArgs),
    /// List the sites, their certificates and the DNS entries to make.
    Web(Output),
    /// List the services and where they run.
    #[command(visible_alias = "ls")]
    Ps(Output),
    /// Show a service's log, from all radiators where it has run.
    Logs(every_day::show::LogsArgs),
    /// Run a command in a service, or in a part of an app.
    Exec(apps::exec::ExecArgs),
    /// Show what happened in the home.
    Events(every_day::show::EventsArgs),
    /// Watch power, temperatures, and what the services use; `q` quits.
    Top {
        /// Print them once and exit.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Show the heat that was given and wasted, and what it cost.
    Energy(heat::energy::EnergyArgs),
    /// Show a room's temperature, target and heat over time.
    History(heat::history::HistoryArgs),
    /// Restart the services after a thief has used the recovery kit.
    ///
    /// They stop when a newer copy of this home exists elsewhere.
    Resume {
        /// Confirm that the newer copy was made by a thief, not by somebody of this home.
        #[arg(long)]
        kit_was_stolen: bool,
    },
    /// Move a service to another radiator.
    Move(apps::service_control::MoveArgs),
    /// Move a radiator's services away, then stop heating with it.
    Off(heat::radiator_control::OffArgs),
    /// Heat with a radiator again.
    On {
        /// Name of the radiator.
        radiator: RadiatorName,
        #[command(flatten)]
        wait: Wait,
    },
    /// Make a room or tank warmer or colder than home.yaml says.
    Target(heat::radiator_control::TargetArgs),
    /// Make a room 2 degrees warmer, or a tank hot, for an hour.
    Boost(heat::heat_control::BoostArgs),
    /// Switch the heat of rooms off or on.
    Heat(heat::heat_control::HeatArgs),
    /// Test the sensors.
    #[command(subcommand)]
    Sensor(heat::sensor::SensorCommand),
    /// Show or set the mode: home, away, holiday or summer.
    Mode(heat::mode::ModeArgs),
    /// Stop a service until you start it again.
    Stop(apps::service_control::ServiceArgs),
    /// Start a service that was stopped.
    Start(apps::service_control::ServiceArgs),
    /// Stop a service and start it again.
    Restart(apps::service_control::ServiceArgs),
    /// Print the program's version and commit.
    Version,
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
    /// Show what fills a radiator's disks: volumes, snapshots, images, and files that were set aside.
    ///
    /// A line with a dash is a part of the one above. Layers that images share count in each of them.
    Disk(every_day::disk::DiskArgs),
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
    Control(ServiceVerb),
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

/// Runs the command; the error holds the exit code. `commit` is the commit from which the program was built.
pub fn main(
    cli: Cli,
    run_process: RunProcess,
    claim: emergencies::rescue::ClaimTieBreaker,
    commit: &str,
) -> Result<(), CommandError> {
    let paths = &Paths::of(&cli.data);
    // A radiator's process loads these settings once it has a home, and the page's process must never read the keys.
    if !matches!(cli.verb, CliCommand::Process(_))
        && let Ok(identity) = thermidor_raft::Identity::load(&paths.data)
    {
        thermidor_host::slowness::set(identity.own.timing.slowness());
        thermidor_host::time_zone::load(&paths.run);
    }

    match cli.verb {
        CliCommand::Lab(command) => Err(command.hand_over()),
        CliCommand::Doctor(args) => every_day::doctor::main(paths, &args),
        CliCommand::System(verb) => machines::system::main(paths, &verb, commit),
        CliCommand::Upgrade(args) => machines::upgrade::main(paths, &args),
        CliCommand::Init(args) => machines::init::init(paths, args),
        CliCommand::Invite(args) => machines::invite::invite(paths, &args),
        CliCommand::Join(args) => machines::join::join(paths, args),
        CliCommand::Leave { radiator: Some(radiator), stolen: true, .. } => {
            machines::leave::stolen(paths, radiator)
        }
        CliCommand::Leave { radiator, yes, .. } => machines::leave::leave(paths, radiator, yes),
        CliCommand::Rescue { others_are_unplugged, yes } => {
            emergencies::rescue::rescue(paths, others_are_unplugged, yes, claim)
        }
        CliCommand::Resume { kit_was_stolen } => emergencies::rescue::resume(paths, kit_was_stolen),
        CliCommand::Recover(args) => emergencies::recover::main(paths, &args),
        CliCommand::Friend(verb) => backups::friends::main(paths, verb),
        CliCommand::Restore(args) => backups::restore::main(paths, args),
        CliCommand::Kit(verb) => backups::kit::main(paths, &verb),
        CliCommand::Add(args) => change::add::main(paths, &args),
        CliCommand::Apply(args) => change::apply::main(paths, &args),
        CliCommand::Edit(args) => change::edit::main(paths, &args),
        CliCommand::Check(args) => change::file_check::main(&args),
        CliCommand::Notify(verb) => change::notify::main(paths, verb),
        CliCommand::Cp(args) => apps::cp::main(paths, &args),
        CliCommand::Import(args) => apps::import::main(paths, &args),
        CliCommand::Export(args) => apps::export::main(paths, &args),
        CliCommand::Update(args) => apps::update::main(paths, &args),
        CliCommand::HomeYaml(args) => change::home_yaml::main(paths, &args),
        CliCommand::Schema => console::output::print_json(&thermidor_yaml::schema()),
        CliCommand::Simulate(args) => heat::simulate::main(&args),
        CliCommand::Status(args) => every_day::status_screen::main(paths, &args),
        CliCommand::Page(args) => every_day::page::main(paths, args),
        CliCommand::PageAction => every_day::page_action::main(paths, |words| {
            let parsed = Cli::try_parse_from(words).map_err(every_day::page_action::wrong_usage)?;
            main(Cli { data: cli.data, ..parsed }, run_process, claim, commit)
        }),
        CliCommand::Explain { service, output } => every_day::show::explain(paths, service, output.format),
        CliCommand::Radiator(RadiatorCommand::Ls(output)) => {
            every_day::show::radiators(paths, None, output.format)
        }
        CliCommand::Radiator(RadiatorCommand::Show { name, output }) => {
            every_day::show::radiators(paths, Some(name.as_str()), output.format)
        }
        CliCommand::Radiator(RadiatorCommand::Disk(args)) => every_day::disk::main(paths, args),
        CliCommand::Radiator(RadiatorCommand::Readdress { name, address }) => {
            heat::radiator_control::readdress(paths, name, address)
        }
        CliCommand::Ps(output) => every_day::status_screen::list(paths, output.format),
        CliCommand::Service(ServiceCommand::Ls(output)) => {
            every_day::show::services(paths, None, output.format)
        }
        CliCommand::Service(ServiceCommand::Show { name, output }) => {
            every_day::show::services(paths, Some(name.as_str()), output.format)
        }
        CliCommand::Service(ServiceCommand::Control(verb)) => apps::service_control::main(paths, verb),
        CliCommand::Stop(args) => apps::service_control::main(paths, ServiceVerb::Stop(args)),
        CliCommand::Start(args) => apps::service_control::main(paths, ServiceVerb::Start(args)),
        CliCommand::Restart(args) => apps::service_control::main(paths, ServiceVerb::Restart(args)),
        CliCommand::Volume(verb) => volumes::main(paths, verb),
        CliCommand::Backup(verb) => backups::backup::main(paths, verb),
        CliCommand::Secret(SecretCommand::Ls(output)) => every_day::show::secrets(paths, output.format),
        CliCommand::Secret(SecretCommand::Set { name }) => change::secrets::set(paths, name),
        CliCommand::Secret(SecretCommand::Rm { name, yes }) => change::secrets::remove(paths, name, yes),
        CliCommand::Mail(args) => mail::main(paths, args),
        CliCommand::Job(verb) => work::job::main(paths, verb),
        CliCommand::Search(args) => work::search::main(paths, &args),
        CliCommand::Web(output) => apps::web::main(paths, output.format),
        CliCommand::Logs(args) => every_day::show::logs(paths, args),
        CliCommand::Exec(args) => apps::exec::main(paths, &args),
        CliCommand::Events(args) => every_day::show::events(paths, args),
        CliCommand::Top { once, output } => every_day::top::main(paths, once, output.format),
        CliCommand::History(args) => heat::history::main(paths, &args),
        CliCommand::Energy(args) => heat::energy::main(paths, &args),
        CliCommand::Move(args) => apps::service_control::move_service(paths, args),
        CliCommand::Off(args) => heat::radiator_control::off(paths, args),
        CliCommand::On { radiator, wait } => heat::radiator_control::on(paths, radiator, wait),
        CliCommand::Target(args) => heat::radiator_control::target(paths, args),
        CliCommand::Boost(args) => heat::heat_control::boost(paths, args),
        CliCommand::Heat(args) => heat::heat_control::heat(paths, args),
        CliCommand::Sensor(verb) => heat::sensor::main(paths, verb),
        CliCommand::Mode(args) => heat::mode::main(paths, &args),
        CliCommand::Process(ProcessCommand::Run(args)) if args.one_off.is_given() => {
            apps::exec::one_off(paths, &args.one_off)
        }
        CliCommand::Process(process) => run_process(paths, process),
        CliCommand::Completions { shell } => {
            help::completions(shell);
            Ok(())
        }
        CliCommand::Man { verb } => help::manual(&verb),
        CliCommand::Version => {
            print!("{}", Cli::command().render_version());
            // Scripts read the version as the last word of the output.
            eprintln!("commit {commit}");
            Ok(())
        }
    }
}
