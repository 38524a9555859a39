//! `GEOSEARCH`, `GEORADIUS` and their relatives.

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_service::Overlay;
use drey_service::collections::{Kind, check_count};

use super::earth::{Point, Shape};
use super::{coordinates, meters_of, point, rounded};
use crate::commands::collections::arguments::float;
use crate::commands::collections::{Answer, Open, create, open};
use crate::commands::room::Room;
use crate::commands::{Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

/// How many members are read at once. Few, because each can be large.
const PART_MEMBERS: u64 = 16;
/// The work of computing a member's distance.
const STEPS_PER_MEMBER: u64 = 2;

/// The arguments that a command has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Search,
    SearchAndStore,
    AroundPoint { may_store: bool },
    AroundMember { may_store: bool },
}

#[derive(Default)]
struct Search<'a> {
    /// None also for a member of a set that does not exist.
    center: Option<Point>,
    /// The shape, and the meters of its unit.
    area: Option<(Shape, f64)>,
    is_descending: Option<bool>,
    count: Option<usize>,
    /// Whether the first members that are found will do.
    takes_any: bool,
    with_distances: bool,
    with_scores: bool,
    with_coordinates: bool,
    destination: Option<&'a Bytes>,
    stores_distances: bool,
}

struct Found {
    member: Bytes,
    score: f64,
    /// In the unit of the search.
    distance: f64,
}

pub(super) fn run(arguments: &[Bytes], view: &mut Overlay, form: Form) -> Answer {
    let set = open(view, &arguments[usize::from(form == Form::SearchAndStore)], Kind::SortedSet)?;
    let search = Search::parse(arguments, &set, form)?;
    let mut found = search.find(&set, view)?;
    search.keep_wanted(&mut found);
    let Some(destination) = search.destination else {
        return Ok(Value::Array(found.into_iter().map(|found| search.reply(found)).collect()));
    };
    let mut stored = create(view, destination, Kind::SortedSet)?;
    for Found { member, score, distance } in found {
        stored.set_score(member, if search.stores_distances { distance } else { score })?;
    }
    stored.store(view, if form == Form::SearchAndStore { "geosearchstore" } else { "georadiusstore" })
}

impl<'a> Search<'a> {
    fn parse(arguments: &'a [Bytes], set: &Open, form: Form) -> Result<Search<'a>, Stop> {
        let mut search = Search::default();
        let options = match (form, arguments) {
            (Form::AroundPoint { .. }, [_, longitude, latitude, radius, unit, options @ ..]) => {
                search.center = Some(point(longitude, latitude)?);
                search.area = Some(circle(radius, unit)?);
                options
            }
            (Form::AroundMember { .. }, [_, member, radius, unit, options @ ..]) => {
                search.center = position_of(set, member)?;
                search.area = if set.is_empty() { None } else { Some(circle(radius, unit)?) };
                options
            }
            (Form::SearchAndStore, [destination, _, options @ ..]) => {
                search.destination = Some(destination);
                options
            }
            _ => &arguments[1..],
        };
        let has_center = search.parse_options(options, set, form)?;
        let is_search = matches!(form, Form::Search | Form::SearchAndStore);
        let adds_to_members = search.with_distances || search.with_scores || search.with_coordinates;
        let mistakes = [
            (
                search.destination.is_some() && adds_to_members,
                "ERR STORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
            ),
            (is_search && !has_center, "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH"),
            (
                is_search && search.area.is_none(),
                "ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH",
            ),
            (search.takes_any && search.count.is_none(), "ERR the ANY argument requires COUNT argument"),
        ];
        mistakes
            .into_iter()
            .find(|(occurs, _)| *occurs)
            .map_or(Ok(search), |(_, error)| Err(Refusal::new(error).into()))
    }

    /// Returns whether the options have a center.
    fn parse_options(&mut self, mut rest: &'a [Bytes], set: &Open, form: Form) -> Result<bool, Stop> {
        let is_search = matches!(form, Form::Search | Form::SearchAndStore);
        let may_store = matches!(form, Form::AroundPoint { may_store: true } | Form::AroundMember { may_store: true });
        let mut is_from_member = None;
        while let Some((word, values)) = rest.split_first() {
            let shape = self.area.map(|(shape, _)| shape);
            rest = match (word.to_ascii_uppercase().as_slice(), values) {
                (b"COUNT", [count, rest @ ..]) => {
                    let count = usize::try_from(integer(count)?).ok().filter(|count| *count > 0);
                    self.count = Some(count.ok_or(Refusal::new("ERR COUNT must be > 0"))?);
                    rest
                }
                (word @ (b"STORE" | b"STOREDIST"), [destination, rest @ ..]) if may_store => {
                    self.destination = Some(destination);
                    self.stores_distances = word == b"STOREDIST";
                    rest
                }
                (b"FROMMEMBER", [member, rest @ ..]) if is_search && is_from_member != Some(false) => {
                    self.center = position_of(set, member)?;
                    is_from_member = Some(true);
                    rest
                }
                (b"FROMLONLAT", [longitude, latitude, rest @ ..]) if is_search && is_from_member != Some(true) => {
                    self.center = Some(point(longitude, latitude)?);
                    is_from_member = Some(false);
                    rest
                }
                (b"BYRADIUS", [radius, unit, rest @ ..]) if is_search && !matches!(shape, Some(Shape::Box { .. })) => {
                    self.area = Some(circle(radius, unit)?);
                    rest
                }
                (b"BYBOX", [width, height, unit, rest @ ..])
                    if is_search && !matches!(shape, Some(Shape::Circle { .. })) =>
                {
                    self.area = Some(rectangle(width, height, unit)?);
                    rest
                }
                (word, rest) => self.set_flag(word, form).map(|()| rest)?,
            };
        }
        Ok(is_from_member.is_some())
    }

    fn set_flag(&mut self, word: &[u8], form: Form) -> Result<(), Refusal> {
        match word {
            b"WITHDIST" => self.with_distances = true,
            b"WITHHASH" => self.with_scores = true,
            b"WITHCOORD" => self.with_coordinates = true,
            b"ANY" => self.takes_any = true,
            b"ASC" | b"DESC" => self.is_descending = Some(word == b"DESC"),
            b"STOREDIST" if form == Form::SearchAndStore => self.stores_distances = true,
            _ => return Err(Refusal::SYNTAX),
        }
        Ok(())
    }

    fn find(&self, set: &Open, view: &Overlay) -> Result<Vec<Found>, Stop> {
        let (mut found, mut room) = (Vec::new(), Room::WHOLE);
        let Some((center, (shape, unit_m))) = self.center.zip(self.area) else { return Ok(found) };
        for scores in shape.scores_around(center) {
            let (start, end) = (set.rank_of(scores.start, b"")?, set.rank_of(scores.end, b"")?);
            for first in (start..end).step_by(PART_MEMBERS as usize) {
                view.spend(PART_MEMBERS * STEPS_PER_MEMBER)?;
                for (member, score) in set.scored(first..end.min(first + PART_MEMBERS))? {
                    let Some(meters) = shape.distance_within(center, Point::of_score(score)) else { continue };
                    room.take_string(member.len())?;
                    // Without a copy, each member would keep its page.
                    found.push(Found { member: Bytes::copy_from_slice(&member), score, distance: meters / unit_m });
                    if self.takes_any && Some(found.len()) == self.count {
                        return Ok(found);
                    }
                    if self.count.is_some_and(|count| found.len() / 2 >= count) {
                        self.keep_wanted(&mut found);
                        room = Room::WHOLE;
                        found.iter().try_for_each(|kept| room.take_string(kept.member.len()))?;
                    }
                }
                check_count(found.len().min(self.count.unwrap_or(usize::MAX)) as u64)?;
            }
        }
        Ok(found)
    }

    /// Sorts members, and drops those beyond `COUNT`.
    fn keep_wanted(&self, found: &mut Vec<Found>) {
        // The nearest ones are wanted, unless any will do.
        match self.is_descending.or((self.count.is_some() && !self.takes_any).then_some(false)) {
            Some(false) => found.sort_by(|one, other| one.distance.total_cmp(&other.distance)),
            Some(true) => found.sort_by(|one, other| other.distance.total_cmp(&one.distance)),
            None => {}
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
    }

    fn reply(&self, Found { member, score, distance }: Found) -> Value {
        let mut parts = vec![Value::Bytes(member)];
        parts.extend(self.with_distances.then(|| rounded(distance)));
        parts.extend(self.with_scores.then_some(Value::Integer(score as i64)));
        parts.extend(self.with_coordinates.then(|| coordinates(Point::of_score(score))));
        if parts.len() == 1 { parts.remove(0) } else { Value::Array(parts) }
    }
}

fn position_of(set: &Open, member: &[u8]) -> Result<Option<Point>, Stop> {
    match set.score(member)? {
        None if !set.is_empty() => Err(Refusal::new("ERR could not decode requested zset member").into()),
        score => Ok(score.map(Point::of_score)),
    }
}

fn circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), Refusal> {
    let radius = float(radius).map_err(|_| Refusal::new("ERR need numeric radius"))?;
    if radius < 0.0 {
        return Err(Refusal::new("ERR radius cannot be negative"));
    }
    meters_of(unit).map(|unit_m| (Shape::Circle { radius: radius * unit_m }, unit_m))
}

fn rectangle(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), Refusal> {
    let width = float(width).map_err(|_| Refusal::new("ERR need numeric width"))?;
    let height = float(height).map_err(|_| Refusal::new("ERR need numeric height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(Refusal::new("ERR height or width cannot be negative"));
    }
    meters_of(unit).map(|unit_m| (Shape::Box { width: width * unit_m, height: height * unit_m }, unit_m))
}
