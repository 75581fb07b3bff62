//! Reads JSON text without rounding its numbers.

use std::str::FromStr;

use super::DynamicValue;

/// Reads JSON, and keeps all digits of its numbers.
impl FromStr for DynamicValue {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut value: Self = serde_json::from_str(text)?;
        value.restore_numbers(&mut numbers_in(text));
        Ok(value)
    }
}

impl DynamicValue {
    /// Lists and objects keep the order of the text, and repeated keys, so each number meets its literal.
    fn restore_numbers<'a>(&mut self, literals: &mut impl Iterator<Item = &'a str>) {
        match self {
            Self::List(items) => items.iter_mut().for_each(|item| item.restore_numbers(literals)),
            Self::Object(fields) => {
                fields.iter_mut().for_each(|(_, value)| value.restore_numbers(literals));
            }
            Self::Negative(_) | Self::Unsigned(_) | Self::Float(_) => {
                if let Some(literal) = literals.next() {
                    *self = Self::number(literal);
                }
            }
            Self::Null | Self::Bool(_) | Self::LongNumber(_) | Self::Text(_) => {}
        }
    }

    fn number(literal: &str) -> Self {
        let is_integer = !literal.contains(['.', 'e', 'E']);
        let is_exact =
            |float: &f64| significant_digits(&format!("{float:e}")) == significant_digits(literal);

        match (literal.parse(), literal.parse(), literal.parse().ok().filter(is_exact)) {
            (Ok(number), ..) => Self::Unsigned(number),
            (_, Ok(number @ ..0), _) => Self::Negative(number),
            (.., Some(float)) if !is_integer || float == 0.0 => Self::Float(float),
            _ => Self::LongNumber(literal.into()),
        }
    }
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').into()
}

/// Returns the numbers of valid JSON text as they are written.
fn numbers_in(text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_separator = move |character: char| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || !matches!(character, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
    };

    // `true` and `false` leave an `e`.
    text.split(is_separator).filter(|word| !matches!(*word, "" | "e"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_digits_among_texts_and_words() {
        let text = concat!(
            r#"{"1":"2 \" 3\\","a":[true,false,null,-0.0,0.1,1e300,-7],"a":25000000000000000000,"#,
            r#""b":-25000000000000000000,"c":[1234.123456789012345678,1e-999],"#,
            r#""d":1000000000000000000000000000000000000000}"#,
        );
        assert_eq!(text.parse::<DynamicValue>().unwrap().to_string(), text);
    }

    #[test]
    fn only_a_number_that_a_float_changes_is_long() {
        let parse = |text: &str| text.parse::<DynamicValue>().unwrap();
        assert_eq!(parse("12.50"), DynamicValue::Float(12.5));
        assert_eq!(parse("1E+2"), DynamicValue::Float(100.0));

        let long = "1.000000000000000001";
        assert_eq!(parse(long), DynamicValue::LongNumber(long.into()));
    }
}
