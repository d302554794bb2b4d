//! Go's `time.Parse`.

use std::ops::RangeInclusive;

use jiff::civil::Date;

use super::layout::{elements, fraction_length, is_offset};
use super::{DAYS, MONTHS, Time, abbreviation};

impl Time {
    pub(crate) fn parse(layout: &str, text: &str) -> Option<Self> {
        let mut reader = Reader { rest: text, ..Reader::default() };
        let mut elements = elements(layout).peekable();
        while let Some(element) = elements.next() {
            if element == " " && elements.peek() == Some(&" ") {
                continue;
            }
            reader.element(element)?;
            // Seconds may have a fraction that the layout does not mention.
            if matches!(element, "5" | "05")
                && elements.peek().is_none_or(|next| fraction_length(next).is_none())
            {
                reader.fraction(usize::MAX);
            }
        }
        reader.finish()
    }
}

/// The unread text, and the parts of a time that have been read so far.
#[derive(Default)]
struct Reader<'t> {
    rest: &'t str,
    year: i16,
    month: Option<i16>,
    day: Option<i16>,
    day_of_year: Option<i16>,
    hour: i16,
    minute: i16,
    second: i16,
    nanosecond: i32,
    afternoon: Option<bool>,
    offset: i32,
    zone: &'t str,
}

impl<'t> Reader<'t> {
    /// Consumes the text for one element of a Go time layout, or returns `None` if it does not fit. An element is a
    /// literal, or a part of the reference time `Mon Jan 2 15:04:05 MST 2006` that stands for the same part of the
    /// input.
    fn element(&mut self, element: &str) -> Option<()> {
        // `number` reads a number with a length in the given range and at most the given value, so `01` needs two
        // digits and `1` only one. `name` reads one of a list of names, or its first three letters, and returns its
        // index.
        let width = element.len();
        match element {
            "January" | "Jan" => self.month = Some(self.name(&MONTHS, width == 3)? + 1),
            "Monday" | "Mon" => _ = self.name(&DAYS, width == 3)?,
            "2006" => self.year = self.number(4..=4, 9999)?,
            // Two-digit years cover 1969 to 2068.
            "06" => self.year = (self.number(2..=2, 99)? + 31) % 100 + 1969,
            "1" | "01" => self.month = Some(self.number(width..=2, 12)?),
            "2" | "02" => self.day = Some(self.number(width..=2, 31)?),
            "_2" => self.day = Some(self.space().number(1..=2, 31)?),
            "002" => self.day_of_year = Some(self.number(3..=3, 366)?),
            "__2" => self.day_of_year = Some(self.space().space().number(1..=3, 366)?),
            "15" => self.hour = self.number(1..=2, 23)?,
            "3" | "03" => self.hour = self.number(width..=2, 12)?,
            "4" | "04" => self.minute = self.number(width..=2, 59)?,
            "5" | "05" => self.second = self.number(width..=2, 59)?,
            "PM" | "pm" => {
                let afternoon = self.literal(element).is_some();
                self.afternoon = Some(afternoon);
                if !afternoon {
                    self.literal(if element == "PM" { "AM" } else { "am" })?;
                }
            }
            "MST" => {
                let length = self.rest.bytes().take_while(u8::is_ascii_uppercase).count();
                self.zone = self
                    .take(length)
                    .filter(|zone| length == 3 || (matches!(length, 4 | 5) && zone.ends_with('T')))?;
            }
            " " if self.rest.is_empty() || self.rest.starts_with(' ') => {
                self.rest = self.rest.trim_start_matches(' ')
            }
            _ if is_offset(element) => self.offset(element)?,
            _ if fraction_length(element).is_some() => {
                // `.000` requires exactly that many digits, whereas `.999` accepts any number or none.
                let is_fixed = element.ends_with('0');
                let length = self.fraction(if is_fixed { width - 1 } else { usize::MAX });
                if is_fixed && length != Some(width) {
                    return None;
                }
            }
            _ => self.literal(element)?,
        }
        Some(())
    }

    fn take(&mut self, length: usize) -> Option<&'t str> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(length)?;
        Some(taken)
    }

    fn literal(&mut self, text: &str) -> Option<()> {
        self.rest = self.rest.strip_prefix(text)?;
        Some(())
    }

    fn space(&mut self) -> &mut Self {
        self.literal(" ");
        self
    }

    /// Consumes a number whose length is within `digits` and whose value is at most `most`.
    fn number(&mut self, digits: RangeInclusive<usize>, most: i16) -> Option<i16> {
        let length = self.rest.bytes().take(*digits.end()).take_while(u8::is_ascii_digit).count();
        self.take(length)?.parse().ok().filter(|number| digits.contains(&length) && *number <= most)
    }

    fn name(&mut self, names: &[&str], short: bool) -> Option<i16> {
        let mut names = (0..).zip(names.iter().map(|name| if short { &name[..3] } else { *name }));
        let (index, name) = names.find(|(_, name)| {
            self.rest.get(..name.len()).is_some_and(|text| text.eq_ignore_ascii_case(name))
        })?;
        self.take(name.len()).map(|_| index)
    }

    /// Consumes a fraction of a second with up to `most` digits, and returns its length with the separator.
    fn fraction(&mut self, most: usize) -> Option<usize> {
        let digits =
            self.rest.strip_prefix(['.', ','])?.bytes().take(most).take_while(u8::is_ascii_digit).count();
        let text = (0 < digits).then(|| self.take(1 + digits))??;
        self.nanosecond = format!("{:0<9.9}", &text[1..]).parse().ok()?;
        Some(text.len())
    }

    fn offset(&mut self, element: &str) -> Option<()> {
        if element.starts_with('Z') && self.literal("Z").is_some() {
            return Some(());
        }
        let sign = self.literal("+").map(|()| 1).or_else(|| self.literal("-").map(|()| -1))?;
        self.offset = sign * 3600 * i32::from(self.number(2..=2, 24)?);
        for (_, unit) in element.matches("00").zip([60, 1]) {
            self.literal(if element.contains(':') { ":" } else { "" })?;
            self.offset += sign * unit * i32::from(self.number(2..=2, 60)?);
        }
        Some(())
    }

    /// Assembles the time. Fails if text is left over, or if the day of the year contradicts the month or day.
    fn finish(self) -> Option<Time> {
        let mut date =
            Date::new(self.year, self.month.unwrap_or(1) as i8, self.day.unwrap_or(1) as i8).ok()?;
        if let Some(day) = self.day_of_year {
            date = date.with().day_of_year(day).build().ok()?;
        }

        let agrees = |given: Option<i16>, own: i8| given.is_none_or(|given| given == i16::from(own));
        let hour = match self.afternoon {
            Some(true) if self.hour < 12 => self.hour + 12,
            Some(false) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let civil = date.at(hour as i8, self.minute as i8, self.second as i8, self.nanosecond);
        let zone = abbreviation(if self.zone.is_empty() && self.offset == 0 { "UTC" } else { self.zone });
        let valid = self.rest.is_empty() && agrees(self.month, date.month()) && agrees(self.day, date.day());
        valid.then_some(Time { civil, offset: self.offset, zone })
    }
}
