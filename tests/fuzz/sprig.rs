//! Fuzz target for the parsers behind the Sprig template functions.

use lictor_template::{Query, Source, Template, Value};

/// Passes the two halves of the input to a template as the variables `first` and `second`.
struct Halves<'a>(&'a str, &'a str);

impl Source for Halves<'_> {
    fn query_result(&self, _: &Query) -> Option<&Value> {
        None
    }

    fn variable(&self, name: &str) -> Option<String> {
        Some(String::from(if name == "first" { self.0 } else { self.1 }))
    }

    fn now(&self) -> i64 {
        0
    }
}

/// Expressions that are true for every input that they accept.
const PROPERTIES: [&str; 4] = [
    "eq (sprig_b32enc $a | sprig_b32dec | sprig_b64enc) (sprig_b64enc $a)",
    "eq (sprig_clean $a | sprig_clean) (sprig_clean $a)",
    "sprig_semverCompare $b (sprig_semver $b | print)",
    "eq (sprig_regexSplit `,` $a -1 | sprig_join `,`) $a",
];
/// Expressions that may fail, but must not panic.
const CALLS: [&str; 8] = [
    "sprig_wrapWith (len $b) $b $a",
    "sprig_b32dec $a",
    "sprig_semverCompare $a $b",
    "sprig_urlParse $a | sprig_urlJoin",
    "sprig_toDate $a $b | sprig_dateModify $b | sprig_date $a",
    "sprig_snakecase $a | sprig_camelcase",
    "sprig_abbrevboth (sprig_int $b) (len $b) $a",
    "sprig_divf $a $b | sprig_addf $a | sprig_mulf $b",
];

/// Calls the functions with the first line of the input and with the rest.
pub(crate) fn check_sprig_parsers(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (first, second) = text.split_once('\n').unwrap_or((&*text, ""));
    let evaluate = |expression: &str| {
        let text = ["{{$a := env `first`}}{{$b := env `second`}}{{", expression, "}}"].concat();
        let template = Template::parse(&text, ("{{", "}}")).expect("the template is valid");
        template.render(&Halves(first, second), false).text.ok()
    };
    for property in PROPERTIES {
        assert_ne!(evaluate(property).as_deref(), Some("false"), "{property}");
    }
    for call in CALLS {
        evaluate(call);
    }
}
