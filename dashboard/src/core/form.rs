//! URL-encoded forms.

use rpc::endpoint::percent_decode;
use types::{ApiError, Code};

/// The fields of a form. Line ends are LF, as the user typed them.
#[derive(Default)]
pub(crate) struct Form(Vec<(String, String)>);

impl Form {
    pub(crate) fn parse(body: &[u8]) -> Result<Form, ApiError> {
        let decode = |text: &str| Some(percent_decode(&text.replace('+', " "))?.replace("\r\n", "\n"));
        let field = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            decode(name).zip(decode(value))
        };
        let fields = str::from_utf8(body).ok().and_then(|text| text.split_terminator('&').map(field).collect());
        fields.map(Form).ok_or_else(|| ApiError::new(Code::Syntax, "the form is not URL-encoded UTF-8"))
    }

    /// A field exactly as it was sent; empty if it is absent.
    pub(crate) fn raw(&self, name: &str) -> &str {
        self.0.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value)
    }

    /// A field without surrounding whitespace.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, ApiError> {
        Some(self.text(name)).filter(|text| !text.is_empty()).ok_or_else(|| ApiError::invalid(name, "is required"))
    }

    /// A whole number; `None` if the field is empty.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u32>, ApiError> {
        let text = Some(self.text(name)).filter(|text| !text.is_empty());
        text.map(str::parse).transpose().map_err(|_| ApiError::invalid(name, "must be a whole number"))
    }

    /// A duration such as `15m`, in seconds.
    pub(crate) fn seconds(&self, name: &str) -> Result<Option<u32>, ApiError> {
        let text = Some(self.text(name)).filter(|text| !text.is_empty());
        text.map(types::units::seconds)
            .transpose()
            .map_err(|error| ApiError::invalid(name, &format!("cannot be read: {error}")))
    }

    /// A choice of `on` or `off`.
    pub(crate) fn switch(&self, name: &str) -> Option<bool> {
        types::units::switch(self.text(name)).ok()
    }

    /// The words of a field, separated by commas or spaces.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        self.raw(name).split([',', ' ']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
    }

    /// Refuses a destructive action unless the user has typed this name.
    pub(crate) fn confirm(&self, name: &str) -> Result<(), ApiError> {
        if self.text("confirm") == name {
            return Ok(());
        }
        Err(ApiError::new(Code::Validation, "the name does not match, so nothing was changed")
            .hint(format!("type {name} to confirm")))
    }
}

#[cfg(test)]
mod tests {
    use rpc::endpoint::percent_encode;

    use super::*;

    #[test]
    fn fields_are_decoded_and_bad_ones_refused() {
        let form = Form::parse(b"a=1+%2B+1&b=x%0D%0Ay&n=+7&empty").unwrap();
        assert_eq!([form.raw("a"), form.raw("b"), form.raw("empty"), form.raw("absent")], ["1 + 1", "x\ny", "", ""]);
        assert_eq!((form.number("n"), form.number("empty")), (Ok(Some(7)), Ok(None)));
        assert!(form.number("a").is_err() && form.required("empty").is_err() && form.confirm("blog").is_err());
        assert!([&b"a=%"[..], b"a=%ff", b"a=\xff"].iter().all(|body| Form::parse(body).is_err()));
    }

    #[test]
    fn fuzz_form_returns_any_value_and_survives_any_body() {
        let mut rng = stdx::Rng::new(30);
        let pieces = ["%", "&", "=", "+", "%4", "a", "\u{e9}", "\n", "\0", " "];
        for _ in 0..20_000 {
            let text: String = (0..rng.index(12)).map(|_| pieces[rng.index(pieces.len())]).collect();
            let _ = Form::parse(text.as_bytes());
            let body = format!("x=1&value={}&y=2", percent_encode(&text));
            assert_eq!(Form::parse(body.as_bytes()).unwrap().raw("value"), text);
        }
    }
}
