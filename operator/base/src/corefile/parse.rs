//! Parses the structure of a Corefile (Caddy 1 syntax) without interpreting directives.
//!
//! The parser is stricter than CoreDNS in two ways: quotes must be closed, and server blocks must
//! have braces. The operator could not safely append its own block to a file that breaks these
//! rules.

use std::{iter::Peekable, ops::Range, str::CharIndices, vec};

use super::EditError;

/// The top-level items of a Corefile or an imported file.
#[derive(Debug, Default)]
pub(super) struct Corefile {
    /// Server blocks and snippets.
    pub(super) blocks: Vec<Block>,
    /// Line and pattern of each import.
    pub(super) imports: Vec<(usize, String)>,
}

/// A server block, or a snippet.
#[derive(Debug)]
pub(super) struct Block {
    /// The zones as written. For a snippet, its name in parentheses.
    pub(super) keys: Vec<String>,
    /// The tokens of each directive, including any nested block.
    pub(super) directives: Vec<Vec<String>>,
    /// 1-based number of the first line.
    pub(super) line: usize,
    /// Byte range from the first key to the closing brace.
    pub(super) range: Range<usize>,
}

impl Block {
    /// Returns whether the block contains `directive`.
    pub(super) fn has_directive(&self, directive: &str) -> bool {
        self.directives.iter().any(|words| words[0] == directive)
    }
}

/// A word or a quoted string.
struct Token {
    text: String,
    line: usize,
    begins_line: bool,
    range: Range<usize>,
}

type Tokens = Peekable<vec::IntoIter<Token>>;

/// Parses `text`. `file` is used only in errors.
pub(super) fn parse(file: &str, text: &str) -> Result<Corefile, EditError> {
    let mut tokens = tokenize(file, text)?.into_iter().peekable();
    let mut found = Corefile::default();
    while let Some(first) = tokens.next() {
        if first.text != "import" || !first.begins_line {
            found.blocks.push(parse_block(file, first, &mut tokens)?);
            continue;
        }
        let mut argument = || tokens.next_if(|token| !token.begins_line);
        match (argument(), argument()) {
            (Some(pattern), None) => found.imports.push((first.line, pattern.text)),
            _ => return Err(EditError::new(file, first.line, "import takes one file or snippet")),
        }
    }
    Ok(found)
}

/// Parses the block that starts with the token `first`.
fn parse_block(file: &str, first: Token, tokens: &mut Tokens) -> Result<Block, EditError> {
    let (line, start) = (first.line, first.range.start);
    let refuse = |line, what: &str| EditError::new(file, line, what);
    let (mut keys, mut has_comma, mut token) = (Vec::new(), true, first);
    while token.text != "{" {
        if token.begins_line && !has_comma {
            return Err(refuse(line, "a server block needs braces"));
        }
        let key = token.text.strip_suffix(',');
        has_comma = key.is_some();
        keys.push(key.unwrap_or(&token.text).to_owned());
        token = tokens.next().ok_or_else(|| refuse(line, "a server block needs braces"))?;
    }
    if has_comma && !keys.is_empty() {
        return Err(refuse(token.line, "a zone is missing after the comma"));
    }
    // A snippet (a named, reusable block) can hold arbitrary text. It therefore ends at the
    // matching brace, even in the middle of a line.
    let is_snippet = matches!(&keys[..], [name] if name.starts_with('(') && name.ends_with(')'));
    let (mut directives, mut depth) = (Vec::<Vec<String>>::new(), 0_usize);
    for token in tokens {
        let is_new = directives.is_empty() || (depth == 0 && token.begins_line);
        match token.text.as_str() {
            "{" => depth += 1,
            "}" if depth > 0 => depth -= 1,
            "}" if is_new || is_snippet => {
                return Ok(Block { keys, directives, line, range: start..token.range.end });
            }
            "}" => return Err(refuse(token.line, "a closing brace needs a line of its own")),
            _ => {}
        }
        // A directive's opening brace may be on the next line.
        if is_new && (directives.is_empty() || token.text != "{") {
            directives.push(Vec::new());
        }
        if let Some(words) = directives.last_mut() {
            words.push(token.text);
        }
    }
    Err(refuse(line, "the brace of this block is not closed"))
}

/// Splits text into tokens. `#` starts a comment that runs to the end of the line. Inside a word,
/// the comment runs only to the next whitespace.
fn tokenize(file: &str, text: &str) -> Result<Vec<Token>, EditError> {
    let mut tokens = Vec::new();
    let (mut line, mut in_comment, mut begins_line) = (1, false, true);
    let mut word: Option<Token> = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        if c == '\r' || (at == 0 && c == '\u{feff}') {
            continue;
        }
        if c.is_whitespace() {
            in_comment &= word.is_none() && c != '\n';
            tokens.extend(word.take());
            line += usize::from(c == '\n');
            begins_line |= c == '\n';
            continue;
        }
        in_comment |= c == '#';
        if in_comment {
            continue;
        }
        let end = at + c.len_utf8();
        if let Some(word) = &mut word {
            word.text.push(c);
            word.range.end = end;
            continue;
        }
        let mut token = Token { text: c.to_string(), line, begins_line, range: at..end };
        begins_line = false;
        if c == '"' {
            let Some((quoted, end)) = read_quoted_string(&mut chars) else {
                return Err(EditError::new(file, line, "this quote is not closed"));
            };
            line += quoted.matches('\n').count();
            (token.text, token.range.end) = (quoted, end);
            tokens.push(token);
        } else {
            word = Some(token);
        }
    }
    tokens.extend(word);
    Ok(tokens)
}

/// Reads a quoted string. Returns its content and the offset after the closing quote. A backslash
/// escapes only quotes.
fn read_quoted_string(chars: &mut CharIndices<'_>) -> Option<(String, usize)> {
    let (mut text, mut is_escaped) = (String::new(), false);
    for (at, c) in chars {
        match c {
            '\\' if !is_escaped => is_escaped = true,
            '"' if !is_escaped => return Some((text, at + 1)),
            _ => {
                if is_escaped && c != '"' {
                    text.push('\\');
                }
                text.push(c);
                is_escaped = false;
            }
        }
    }
    None
}
