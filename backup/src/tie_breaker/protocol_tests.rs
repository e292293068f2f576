//! Tests the protocol in every order of events, at a place in memory. A write may land after it has failed, a list
//! reads one name at a time, and a crash forgets all but a win. A call's state is the responses that it has received,
//! which are replayed.

use super::error::TieError;
use super::protocol::{Board, Claim, Contender, Mark, claim, forget};
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Behaviour {
    Sound,
    CachesLists,
    /// A share caches lists too.
    Share,
    LosesFiles,
}

#[derive(Clone, Copy)]
enum BoardRequest {
    Write(Mark),
    List,
    Remove(Mark),
    Reserve,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum BoardResponse {
    Done,
    Failed,
    Listed(BTreeSet<Mark>),
    Admitted(Contender),
}

struct Replay {
    responses: Mutex<VecDeque<BoardResponse>>,
    pending_request: Mutex<Option<BoardRequest>>,
}

impl Replay {
    async fn request(&self, request: BoardRequest) -> Result<BoardResponse, TieError> {
        let response = self.responses.lock().pop_front();
        match response {
            Some(BoardResponse::Failed) => Err(TieError::Silent(Duration::ZERO)),
            Some(response) => Ok(response),
            None => {
                *self.pending_request.lock() = Some(request);
                std::future::pending().await
            }
        }
    }
}

impl Board for Replay {
    async fn write(&self, mark: Mark) -> Result<(), TieError> {
        self.request(BoardRequest::Write(mark)).await.map(drop)
    }

    async fn list(&self) -> Result<BTreeSet<Mark>, TieError> {
        let BoardResponse::Listed(marks) = self.request(BoardRequest::List).await? else {
            panic!("expected a list")
        };
        Ok(marks)
    }

    fn may_hide_own_write(&self) -> bool {
        false
    }

    async fn remove(&self, mark: Mark) -> Result<(), TieError> {
        self.request(BoardRequest::Remove(mark)).await.map(drop)
    }

    async fn reserve(&self, _: Contender) -> Result<Option<Contender>, TieError> {
        let BoardResponse::Admitted(side) = self.request(BoardRequest::Reserve).await? else {
            panic!("expected a side")
        };
        Ok(Some(side))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Claimant {
    has_won: bool,
    has_finished: bool,
    responses: Vec<BoardResponse>,
    /// How many names the running list has read.
    names_read: usize,
    /// The files that the running list has found.
    listed: BTreeSet<Mark>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct World {
    files: BTreeSet<Mark>,
    /// Writes that have failed and may still land.
    late: BTreeSet<Mark>,
    reserved: Option<Contender>,
    radiators: [Claimant; 2],
}

impl World {
    fn radiator(&mut self, side: Contender) -> &mut Claimant {
        &mut self.radiators[side as usize]
    }

    fn with_response(mut self, side: Contender, response: BoardResponse) -> Self {
        self.radiator(side).responses.push(response);
        self
    }

    fn call_ended(mut self, side: Contender) -> Self {
        let Claimant { has_won, has_finished, .. } = *self.radiator(side);
        *self.radiator(side) = Claimant { has_won, has_finished, ..Claimant::default() };
        self
    }

    fn winners(&self) -> usize {
        self.radiators.iter().filter(|radiator| radiator.has_won).count()
    }
}

struct Search {
    place: Behaviour,
    /// The order in which a claim's list reads the names that matter to it.
    order: [Mark; 4],
}

impl Search {
    fn in_both_orders(place: Behaviour) -> [Self; 2] {
        let order =
            [Mark::Armed, Mark::Claim(Contender::Preferred), Mark::Claim(Contender::Other), Mark::Withdrawn];
        let mut reversed = order;
        reversed.reverse();
        [Self { place, order }, Self { place, order: reversed }]
    }

    /// Returns the worlds that may follow the next step of a radiator's call. In the first of them nothing fails.
    fn advance(&self, mut world: World, side: Contender) -> Vec<World> {
        let radiator = world.radiator(side).clone();
        let replay =
            Replay { responses: Mutex::new(radiator.responses.into()), pending_request: Mutex::default() };

        let has_won = if radiator.has_finished {
            forget(&replay, side).now_or_never().map(|_| false)
        } else {
            claim(&replay, side).now_or_never().map(|outcome| matches!(outcome, Ok(Claim::Won)))
        };
        if let Some(has_won) = has_won {
            world.radiator(side).has_won |= has_won;
            return vec![world.call_ended(side)];
        }

        match replay.pending_request.into_inner().unwrap() {
            BoardRequest::Write(mark) => {
                let mut failed = world.clone();
                if !failed.files.contains(&mark) {
                    failed.late.insert(mark);
                }
                world.files.insert(mark);
                vec![
                    world.with_response(side, BoardResponse::Done),
                    failed.with_response(side, BoardResponse::Failed),
                ]
            }
            BoardRequest::List if radiator.has_finished => {
                let files = world.files.clone();
                vec![world.with_response(side, BoardResponse::Listed(files))]
            }
            BoardRequest::List => self.read_name(world, side),
            BoardRequest::Remove(mark) => {
                world.files.remove(&mark);
                vec![world.with_response(side, BoardResponse::Done)]
            }
            BoardRequest::Reserve => {
                let admitted =
                    if self.place == Behaviour::Share { *world.reserved.get_or_insert(side) } else { side };
                vec![world.with_response(side, BoardResponse::Admitted(admitted))]
            }
        }
    }

    fn read_name(&self, mut world: World, side: Contender) -> Vec<World> {
        let Some(&mark) = self.order.get(world.radiator(side).names_read) else {
            world.radiator(side).names_read = 0;
            let listed = std::mem::take(&mut world.radiator(side).listed);
            return vec![world.with_response(side, BoardResponse::Listed(listed))];
        };

        world.radiator(side).names_read += 1;
        let missed = world.clone();
        if world.files.contains(&mark) {
            world.radiator(side).listed.insert(mark);
        }
        let may_miss = matches!(self.place, Behaviour::CachesLists | Behaviour::Share);
        if may_miss && mark == Mark::Claim(side.partner()) { vec![world, missed] } else { vec![world] }
    }

    /// Lets a call run to its end without a failure.
    fn complete(&self, mut world: World, side: Contender) -> World {
        loop {
            world = self.advance(world, side).swap_remove(0);
            if world.radiator(side).responses.is_empty() {
                return world;
            }
        }
    }

    fn finish(&self, mut world: World, side: Contender) -> World {
        world.radiator(side).has_finished = true;
        self.complete(world.call_ended(side), side)
    }

    fn successors(&self, world: &World) -> Vec<World> {
        let mut all = Vec::new();
        for mark in &world.late {
            let mut landed = world.clone();
            landed.late.remove(mark);
            landed.files.insert(*mark);
            all.push(landed);
        }

        if self.place == Behaviour::LosesFiles {
            for mark in &world.files {
                let mut lost = world.clone();
                lost.files.remove(mark);
                all.push(lost);
            }
        }

        for side in Contender::BOTH {
            let radiator = &world.radiators[side as usize];
            if radiator.has_finished {
                continue;
            }
            all.push(self.finish(world.clone(), side));
            if !radiator.has_won {
                all.push(world.clone().call_ended(side));
                all.extend(self.advance(world.clone(), side));
            }
        }
        all
    }

    /// Returns every reachable state, or as an error a state with two winners. At the start, an earlier attempt to
    /// write "armed" is still on its way.
    fn run(&self) -> Result<HashSet<World>, Box<World>> {
        let start = World { files: [Mark::Armed].into(), late: [Mark::Armed].into(), ..World::default() };
        let mut seen = HashSet::from([start.clone()]);
        let mut todo = VecDeque::from([start]);

        while let Some(world) = todo.pop_front() {
            if world.winners() == 2 {
                return Err(Box::new(world));
            }
            for next in self.successors(&world) {
                if seen.insert(next.clone()) {
                    todo.push_back(next);
                }
            }
        }
        Ok(seen)
    }
}

#[test]
fn a_round_never_has_two_winners_and_always_gets_one_while_both_go_on() {
    for search in [Behaviour::Sound, Behaviour::Share].into_iter().flat_map(Search::in_both_orders) {
        for mut world in search.run().unwrap() {
            if world.radiators.iter().any(|radiator| radiator.has_finished) {
                continue;
            }

            for side in [Contender::Other, Contender::Other, Contender::Preferred, Contender::Preferred] {
                if !world.radiator(side).has_won {
                    world = search.complete(world, side);
                }
            }
            assert_eq!(world.winners(), 1, "{:?}: {world:?}", search.place);
        }
    }
}

#[test]
fn the_search_finds_two_winners_at_a_place_that_caches_lists_or_loses_files() {
    for place in [Behaviour::CachesLists, Behaviour::LosesFiles] {
        let [search, _] = Search::in_both_orders(place);
        assert!(search.run().is_err(), "{place:?}");
    }
}

#[test]
fn the_claims_stay_until_both_radiators_have_finished() {
    let [search, _] = Search::in_both_orders(Behaviour::Sound);
    let armed = World { files: [Mark::Armed].into(), ..World::default() };
    let won = search.complete(armed, Contender::Other);

    let half = search.finish(won, Contender::Other);
    assert_eq!(half.files, BTreeSet::from([Mark::Claim(Contender::Other), Mark::Finished(Contender::Other)]));
    assert!(search.finish(half, Contender::Preferred).files.is_empty());
}
