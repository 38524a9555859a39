//! Geospatial commands. A point is a member of a sorted set, and [`earth`] makes its score.
//! [`search`] finds the members in an area.

mod earth;
mod search;

use bytes::Bytes;
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::arguments::float;
use super::{Answer, open, query, sorted_sets, update};
use crate::commands::{Command, Keys, is};
use crate::refusal::Refusal;
use crate::value::Value;
use earth::Point;
use search::Form;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "GEOADD",
        "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
        "3.2.0",
        "Adds members with their positions to a sorted set.",
        add,
    ),
    query("GEOPOS", "key [member [member ...]]", "3.2.0", "Returns the positions of members.", |arguments, view| {
        describe(arguments, view, |point| point.map_or(Value::NullArray, coordinates))
    }),
    query("GEOHASH", "key [member [member ...]]", "3.2.0", "Returns the geohashes of members.", |arguments, view| {
        describe(arguments, view, |point| point.map_or(Value::Null, |point| Value::text(point.geohash())))
    }),
    query("GEODIST", "key member other [M | KM | FT | MI]", "3.2.0", "Returns the distance of two members.", distance),
    query(
        "GEOSEARCH",
        "key origin place area size unit [option ...]",
        "6.2.0",
        "Returns the members in an area: FROMMEMBER or FROMLONLAT, then BYRADIUS or BYBOX.",
        |arguments, view| search::run(arguments, view, Form::Search),
    ),
    update(
        "GEOSEARCHSTORE",
        "destination source origin place area size unit [option ...]",
        "6.2.0",
        "Stores the result of GEOSEARCH.",
        |arguments, view| search::run(arguments, view, Form::SearchAndStore),
    )
    .with_keys(Keys::First(2)),
    update(
        "GEORADIUS",
        "key longitude latitude radius unit [option ...] [STORE key | STOREDIST key]",
        "3.2.0",
        "Returns or stores the members around a position.",
        |arguments, view| search::run(arguments, view, Form::AroundPoint { may_store: true }),
    )
    .with_keys(Keys::FirstAndStored(5)),
    query(
        "GEORADIUS_RO",
        "key longitude latitude radius unit [option ...]",
        "3.2.10",
        "Like GEORADIUS, but cannot store.",
        |arguments, view| search::run(arguments, view, Form::AroundPoint { may_store: false }),
    ),
    update(
        "GEORADIUSBYMEMBER",
        "key member radius unit [option ...] [STORE key | STOREDIST key]",
        "3.2.0",
        "Returns or stores the members around a member.",
        |arguments, view| search::run(arguments, view, Form::AroundMember { may_store: true }),
    )
    .with_keys(Keys::FirstAndStored(4)),
    query(
        "GEORADIUSBYMEMBER_RO",
        "key member radius unit [option ...]",
        "3.2.10",
        "Like GEORADIUSBYMEMBER, but cannot store.",
        |arguments, view| search::run(arguments, view, Form::AroundMember { may_store: false }),
    ),
];

fn add(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let count = arguments[1..].iter().take_while(|word| ["NX", "XX", "CH"].iter().any(|flag| is(word, flag))).count();
    let (key_and_flags, members) = arguments.split_at(1 + count);
    let has = |flag| key_and_flags[1..].iter().any(|word| is(word, flag));
    let ((members, []), false) = (members.as_chunks(), has("NX") && has("XX")) else {
        return Err(Refusal::SYNTAX.into());
    };
    let mut of_zadd = key_and_flags.to_vec();
    for [longitude, latitude, member] in members {
        of_zadd.extend([point(longitude, latitude)?.score().to_string().into(), member.clone()]);
    }
    sorted_sets::zadd(&of_zadd, view)
}

fn describe(arguments: &[Bytes], view: &mut Overlay, describe: impl Fn(Option<Point>) -> Value) -> Answer {
    let set = open(view, &arguments[0], Kind::SortedSet)?;
    let scores = arguments[1..].iter().map(|member| set.score(member)).collect::<Result<Vec<_>, _>>()?;
    Ok(Value::Array(scores.into_iter().map(|score| describe(score.map(Point::of_score))).collect()))
}

fn distance(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let unit_m = match &arguments[3..] {
        [] => 1.0,
        [unit] => meters_of(unit)?,
        _ => return Err(Refusal::SYNTAX.into()),
    };
    let set = open(view, &arguments[0], Kind::SortedSet)?;
    let Some((one, other)) = set.score(&arguments[1])?.zip(set.score(&arguments[2])?) else { return Ok(Value::Null) };
    Ok(rounded(Point::of_score(one).distance_to(Point::of_score(other)) / unit_m))
}

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Refusal> {
    let point = Point { longitude: float(longitude)?, latitude: float(latitude)? };
    let Point { longitude, latitude } = point;
    let invalid = || Refusal::error(format_args!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}"));
    point.is_valid().then_some(point).ok_or_else(invalid)
}

fn meters_of(unit: &[u8]) -> Result<f64, Refusal> {
    let units = [("M", 1.0), ("KM", 1_000.0), ("FT", 0.3048), ("MI", 1_609.34)];
    let found = units.into_iter().find(|(name, _)| is(unit, name)).map(|(_, meters)| meters);
    found.ok_or(Refusal::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn rounded(distance: f64) -> Value {
    Value::text(format!("{distance:.4}"))
}

fn coordinates(point: Point) -> Value {
    let text = |degrees: f64| format!("{degrees:.17}").trim_end_matches('0').trim_end_matches('.').to_owned();
    Value::Array(vec![Value::Double(text(point.longitude)), Value::Double(text(point.latitude))])
}
