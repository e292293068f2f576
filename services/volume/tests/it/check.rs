//! Has a failed replica checked, as `thermidor volume check` does.

use crate::home::Home;
use thermidor_model::NodeId;
use thermidor_volume::image_check::{CheckOptions, ImageCheck};

/// Checks the replica of a radiator, and waits for the result.
pub fn check_failed(home: &Home, node: NodeId, accept_loss: bool) -> ImageCheck {
    let control = &home.radiators[&node].control;
    let options = CheckOptions { accept_loss, ..CheckOptions::default() };
    home.wait(control.check_image(Some(options))).unwrap();
    check_result(home, node)
}

/// Waits for the result of a check that has begun.
pub fn check_result(home: &Home, node: NodeId) -> ImageCheck {
    let control = &home.radiators[&node].control;
    let mut result = None;
    home.until("the image is checked", || {
        let found = home.wait(control.check_image(None)).unwrap();
        result = if found.is_running() { None } else { Some(found) };
        result.is_some()
    });
    result.unwrap()
}
