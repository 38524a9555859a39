//! Numbers as text, in the form of Lua 5.1.

use crate::doubles::{special, split};

/// Formats a number as `%.14g` does.
pub(super) fn lua_text(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < 1e14 && number != 0.0 {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    let rounded = format!("{number:.13e}");
    let Some((digits, exponent)) = split(&rounded) else { return special(number) };
    if (-4..14).contains(&exponent) {
        return without_zeros(&format!("{number:.*}", (13 - exponent) as usize)).to_owned();
    }
    format!("{}e{exponent:+03}", without_zeros(digits))
}

fn without_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}

/// Takes the place of Luau's `lnumprint.cpp`, which prints up to 17 digits. `..` calls it directly,
/// so no Lua code can change that. A linker takes a file from a library only for missing symbols,
/// and these are the two that the file has.
#[allow(unsafe_code, reason = "Luau has no option for the format of numbers")]
mod for_luau {
    /// Writes at most 21 bytes, and returns their end.
    #[unsafe(export_name = "_Z12luai_num2strPcd")]
    unsafe extern "C" fn number(buffer: *mut u8, number: f64) -> *mut u8 {
        // SAFETY: Luau passes room for 48 bytes.
        unsafe { write(buffer, &super::lua_text(number)) }
    }

    /// Writes at most 20 bytes, and returns their end.
    #[cfg_attr(
        all(target_pointer_width = "64", not(target_vendor = "apple")),
        unsafe(export_name = "_Z12luai_int2strPcl")
    )]
    #[cfg_attr(any(target_pointer_width = "32", target_vendor = "apple"), unsafe(export_name = "_Z12luai_int2strPcx"))]
    unsafe extern "C" fn integer(buffer: *mut u8, number: i64) -> *mut u8 {
        // SAFETY: Luau passes room for 30 bytes.
        unsafe { write(buffer, itoa::Buffer::new().format(number)) }
    }

    unsafe fn write(buffer: *mut u8, text: &str) -> *mut u8 {
        // SAFETY: the callers have room for their texts.
        unsafe {
            buffer.copy_from_nonoverlapping(text.as_ptr(), text.len());
            buffer.add(text.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doubles::redis_text;

    #[test]
    fn each_form_has_its_digits_and_its_exponents() {
        for (number, of_lua, of_redis) in [
            (0.1 + 0.2, "0.3", "0.30000000000000004"),
            (-0.0, "-0", "0"),
            (1e14, "1e+14", "100000000000000"),
            (99_999_999_999_999.9, "1e+14", "99999999999999.9"),
            (0.00001, "1e-05", "0.00001"),
            (1e-7, "1e-07", "1e-7"),
            (-f64::MIN_POSITIVE, "-2.2250738585072e-308", "-2.2250738585072014e-308"),
            (f64::NEG_INFINITY, "-inf", "-inf"),
        ] {
            assert_eq!((lua_text(number).as_str(), redis_text(number).as_str()), (of_lua, of_redis));
        }
    }
}
