//! Layouts written as Go's reference time, `Mon Jan 2 15:04:05 MST 2006`.

use super::{DAYS, MONTHS, Time};
use crate::text::utf8;

/// The placeholders of Go's time layouts, such as `2006` for the year, separated by spaces. Each precedes any other
/// that is a prefix of it.
const ELEMENTS: &str = "January Jan Monday Mon MST 2006 002 __2 _2 01 02 03 04 05 06 15 1 2 3 4 5 PM pm \
    -070000 -07:00:00 -0700 -07:00 -07 Z070000 Z07:00:00 Z0700 Z07:00 Z07";

/// Splits a Go time layout into placeholders, such as `2006` or `Jan`, and single literal characters.
pub(super) fn elements(mut layout: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let literal = layout.chars().next()?.len_utf8();
        let length = match ELEMENTS.split(' ').find(|element| layout.starts_with(element)) {
            Some("Jan" | "Mon") if layout[3..].starts_with(|c: char| c.is_ascii_lowercase()) => literal,
            Some("_2") if layout.starts_with("_2006") => literal,
            Some(element) => element.len(),
            None => fraction_length(layout).unwrap_or(literal),
        };
        let element;
        (element, layout) = layout.split_at(length);
        Some(element)
    })
}

/// Returns the length of the placeholder for fractional seconds, such as `.000` or `.999`, if a Go time layout starts
/// with one.
pub(super) fn fraction_length(layout: &str) -> Option<usize> {
    let [b'.' | b',', digit @ (b'0' | b'9'), ..] = layout.as_bytes() else { return None };
    let rest = layout[1..].trim_start_matches(char::from(*digit));
    (!rest.starts_with(|c: char| c.is_ascii_digit())).then_some(layout.len() - rest.len())
}

pub(super) fn is_offset(element: &str) -> bool {
    element.get(1..3) == Some("07")
}

impl Time {
    pub(crate) fn format(self, layout: &str) -> String {
        elements(layout).map(|element| self.element(element)).collect()
    }

    fn element(self, element: &str) -> String {
        let civil = self.civil;
        let month = MONTHS[civil.month() as usize - 1];
        let day = DAYS[civil.weekday().to_sunday_zero_offset() as usize];
        let width = element.len();
        let number = |number: i16| {
            if element.starts_with('_') { format!("{number:width$}") } else { format!("{number:0width$}") }
        };

        match element {
            "January" => month.into(),
            "Jan" => month[..3].into(),
            "Monday" => day.into(),
            "Mon" => day[..3].into(),
            "2006" => number(civil.year()),
            "06" => number(civil.year().max(0) % 100),
            "1" | "01" => number(civil.month().into()),
            "2" | "02" | "_2" => number(civil.day().into()),
            "002" | "__2" => number(civil.day_of_year()),
            "15" => number(civil.hour().into()),
            "3" | "03" => number(((civil.hour() + 11) % 12 + 1).into()),
            "4" | "04" => number(civil.minute().into()),
            "5" | "05" => number(civil.second().into()),
            "PM" if civil.hour() < 12 => "AM".into(),
            "pm" if civil.hour() < 12 => "am".into(),
            "MST" if self.zone[0] == b' ' => self.offset_as("-0700"),
            "MST" => utf8(self.zone.trim_ascii()).into(),
            _ if is_offset(element) => self.offset_as(element),
            _ if fraction_length(element).is_some() => {
                let all = format!("{}{:09}", &element[..1], civil.subsec_nanosecond());
                let cut = &all[..width.min(all.len())];
                if element.ends_with('9') { cut.trim_end_matches(['0', '.', ',']) } else { cut }.into()
            }
            _ => element.into(),
        }
    }

    fn offset_as(self, element: &str) -> String {
        if self.offset == 0 && element.starts_with('Z') {
            return "Z".into();
        }
        let sign = if self.offset < 0 { '-' } else { '+' };
        let seconds = self.offset.abs();
        let colon = if element.contains(':') { ":" } else { "" };
        let all =
            format!("{sign}{:02}{colon}{:02}{colon}{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        all[..element.len()].into()
    }
}
