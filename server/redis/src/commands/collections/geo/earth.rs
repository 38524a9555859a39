//! Points on the earth, and the cells of the grid whose numbers are their scores.
//!
//! A cell's number has the bits of its row and its column in turns. So the points of a cell have
//! consecutive scores, and a search reads nine such ranges. The numbers are those of Redis.

use std::ops::Range;

/// The grid of the scores divides both axes so many times.
const LEVEL_MAX: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// That of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const RADIUS_M: f64 = 6_372_797.560_856;
const HALF_EQUATOR_M: f64 = 20_037_726.37;

/// In degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

/// An area around a point, in meters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// A cell of the grid that divides both axes `level` times.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cell {
    row: u32,
    column: u32,
    level: u32,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    pub(super) fn score(self) -> u64 {
        self.cell(LEVEL_MAX, LATITUDE_MAX).number()
    }

    /// Returns the middle of the cell with this score.
    pub(super) fn of_score(score: f64) -> Point {
        let every_second = |bits: u64| (0..32).fold(0, |number, at| number | ((bits >> (2 * at)) as u32 & 1) << at);
        let cell = Cell { row: every_second(score as u64), column: every_second(score as u64 >> 1), level: LEVEL_MAX };
        let middle = |span: Range<f64>, max: f64| ((span.start + span.end) / 2.0).clamp(-max, max);
        Point { longitude: middle(cell.longitudes(), LONGITUDE_MAX), latitude: middle(cell.latitudes(), LATITUDE_MAX) }
    }

    /// Returns the usual geohash, whose grid reaches the poles. The score lacks its last digit.
    pub(super) fn geohash(self) -> String {
        let bits = self.cell(LEVEL_MAX, 90.0).number();
        let digit =
            |place: u32| char::from(b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (52 - 5 * place)) as usize % 32]);
        (1..=10).map(digit).chain(['0']).collect()
    }

    fn cell(self, level: u32, latitude_max: f64) -> Cell {
        let place = |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * f64::from(1 << level)) as u32;
        Cell { row: place(self.latitude, latitude_max), column: place(self.longitude, LONGITUDE_MAX), level }
    }

    /// Returns the distance in meters, by the haversine formula.
    pub(super) fn distance_to(self, other: Point) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let across = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if across == 0.0 {
            return RADIUS_M * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        2.0 * RADIUS_M * (along * along + from.cos() * to.cos() * across * across).sqrt().asin()
    }
}

impl Cell {
    fn number(self) -> u64 {
        let spread = |number: u32| (0..32).fold(0, |bits, at| bits | u64::from(number >> at & 1) << (2 * at));
        spread(self.row) | spread(self.column) << 1
    }

    fn span(self, place: u32, max: f64) -> Range<f64> {
        let edge = |place: f64| -max + place / f64::from(1 << self.level) * (2.0 * max);
        edge(place.into())..edge(f64::from(place) + 1.0)
    }

    fn latitudes(self) -> Range<f64> {
        self.span(self.row, LATITUDE_MAX)
    }

    fn longitudes(self) -> Range<f64> {
        self.span(self.column, LONGITUDE_MAX)
    }

    /// The grid continues on its other side.
    fn neighbor(self, north: i32, east: i32) -> Cell {
        let moved =
            |place: u32, by: i32| if by == 0 { place } else { place.wrapping_add_signed(by) % (1 << self.level) };
        Cell { row: moved(self.row, north), column: moved(self.column, east), ..self }
    }

    fn scores(self) -> Range<f64> {
        let score = |number: u64| (number << (2 * (LEVEL_MAX - self.level))) as f64;
        score(self.number())..score(self.number() + 1)
    }
}

impl Shape {
    /// Returns the distance of a point from the center, if the shape has the point.
    pub(super) fn distance_within(self, center: Point, point: Point) -> Option<f64> {
        let distance = center.distance_to(point);
        let corner = Point { longitude: center.longitude, ..point };
        let is_within = match self {
            Shape::Circle { radius } => distance <= radius,
            Shape::Box { width, height } => {
                corner.distance_to(center) <= height / 2.0 && point.distance_to(corner) <= width / 2.0
            }
        };
        is_within.then_some(distance)
    }

    /// Returns ranges of scores that have all points of the shape, in the order in which Redis reads them.
    pub(super) fn scores_around(self, center: Point) -> Vec<Range<f64>> {
        let (half_width, half_height, reach) = match self {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0, (width / 2.0).hypot(height / 2.0)),
        };
        let rise = (half_height / RADIUS_M).to_degrees();
        let nearest_to_pole = if center.latitude < 0.0 { center.latitude - rise } else { center.latitude + rise };
        let run = (half_width / RADIUS_M / nearest_to_pole.to_radians().cos()).to_degrees();
        let (south, north) = (center.latitude - rise, center.latitude + rise);
        let (west, east) = (center.longitude - run, center.longitude + run);

        let mut own = center.cell(level_for(reach, center.latitude), LATITUDE_MAX);
        let is_too_small = own.neighbor(1, 0).latitudes().end < north
            || own.neighbor(-1, 0).latitudes().start > south
            || own.neighbor(0, 1).longitudes().end < east
            || own.neighbor(0, -1).longitudes().start > west;
        if is_too_small && own.level > 1 {
            own = center.cell(own.level - 1, LATITUDE_MAX);
        }
        let is_needed = |by: i32, span: Range<f64>, low: f64, high: f64| {
            own.level < 2 || !((by < 0 && span.start < low) || (by > 0 && span.end > high))
        };
        let mut ranges = Vec::new();
        for (up, right) in [(0, 0), (1, 0), (-1, 0), (0, 1), (0, -1), (1, 1), (1, -1), (-1, 1), (-1, -1)] {
            let scores = own.neighbor(up, right).scores();
            if is_needed(up, own.latitudes(), south, north)
                && is_needed(right, own.longitudes(), west, east)
                && !ranges.contains(&scores)
            {
                ranges.push(scores);
            }
        }
        ranges
    }
}

/// Returns the level whose cells are about twice as wide as a search reaches. They narrow towards the poles.
fn level_for(reach: f64, latitude: f64) -> u32 {
    let doublings =
        (0..2 * LEVEL_MAX).take_while(|count| reach * 2_f64.powi(count.cast_signed()) < HALF_EQUATOR_M).count();
    let narrowing = usize::from(latitude.abs() > 66.0) + usize::from(latitude.abs() > 80.0);
    (doublings.saturating_sub(1 + narrowing) as u32).clamp(1, LEVEL_MAX)
}
