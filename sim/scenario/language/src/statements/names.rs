//! The syntax of names and targets: how a script declares a name, and how it selects members.

use super::disks::DISK_FAULT;
use crate::ast::{Revision, Target};
use crate::lexer::{TokenKind, is_identifier, lex};
use crate::limits::HOSTS_MAX;
use crate::syntax::*;
use crate::value::{value_for, word_for, words};

/// Words that a statement could confuse with a member's name. The keywords of statements, roles
/// and disk faults are reserved too. A word that is added here makes every scenario invalid that
/// uses it as a name.
const RESERVED: &str = "clients never freeze freeze-wall wipe in exits running ready finding \
    same-data different-data same-cluster different-cluster no-leader reads-succeed members term \
    learner prefix serializable keys nobody";

/// The words that select members by their role.
const ROLES: [(&str, Target); 8] = [
    ("all", Target::All),
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("followers", Target::Followers),
    ("minority", Target::Minority),
    ("majority", Target::Majority),
    ("any", Target::Any),
    ("rest", Target::Rest),
];

/// A host's name, or a role.
pub const TARGET: Custom<Target> = Custom {
    parse: |parser| target(parser, |_| true),
    print: |target| match target {
        Target::Name(name) => format!(" {name}"),
        Target::Clients => " clients".to_owned(),
        role => format!(" {}", word_for(&ROLES, role)),
    },
    words: || words(&ROLES).to_vec(),
};
pub const TARGETS: Many<Custom<Target>> = Many(TARGET);
/// A target that selects a single host.
pub const ONE: Custom<Target> = Custom { parse: |parser| target(parser, Target::is_one), ..TARGET };

/// A member's name, or a name that `let` has bound.
pub const MEMBER: Custom<String> =
    name(|parser| parser.word_of("a member", &[&parser.members[..], &parser.bound].concat()));
/// The name of a snapshot that an earlier line has saved or imported.
pub const SAVED: Custom<String> =
    name(|parser| parser.word_of("a saved snapshot", &parser.backups.clone()));
/// The name under which a snapshot is saved or imported.
pub const NEW_SNAPSHOT: Custom<String> =
    name(|parser| plain::<String>("a name for the snapshot").parse(parser));
/// The name of a watch that an earlier line has opened.
pub const WATCH: Custom<String> = name(|parser| match parser.watches.clone() {
    none if none.is_empty() => invalid(parser.column(), "open a watch first: `watch k as=w`"),
    names => parser.word_of("an open watch", &names),
});
/// The name that `as=` gives to a watch. A script may give it again.
pub const NEW_WATCH: Custom<String> = name(|parser| {
    let name = plain::<String>("a name for the watch").parse(parser)?;
    if !parser.watches.contains(&name) {
        parser.watches.push(name.clone());
    }
    Ok(name)
});
/// The name that `as=` gives to the revision in a response. A script may give it again.
pub const NEW_REVISION: Custom<String> = name(|parser| {
    // A `-` would read as an offset, and `compact physical` as a compaction at that revision.
    let is_name = |word: &String| is_identifier(word, "") && word != "physical";
    let what = "a revision's name must have only letters and digits, as in `as=write1`, and \
                must not be `physical`";
    Check(plain::<String>("a name for the revision"), is_name, what).parse(parser)
});
/// A number, or a name that `as=` has given, with an optional offset.
pub const REVISION: Custom<Revision> = custom(revision, |revision| match revision {
    Revision { after: None, offset } => format!(" {offset}"),
    Revision { after: Some(name), offset: 0 } => format!(" {name}"),
    Revision { after: Some(name), offset } => format!(" {name}{offset:+}"),
});
pub const NEW_MEMBER: Custom<String> = name(|parser| declare(parser, |parser| &mut parser.members));
pub const NEW_APP: Custom<String> = name(|parser| declare(parser, |parser| &mut parser.apps));
/// The name that `let` binds. A script may bind the same name again.
pub const BINDING: Custom<String> = name(|parser| {
    let is_bound = parser.bound.iter().any(|name| parser.peek_word() == Some(name));
    if is_bound { MEMBER.parse(parser) } else { declare(parser, |parser| &mut parser.bound) }
});

/// The syntax of a name that `parse` reads. The name is printed in quotes only if it would not read
/// back as one word. `TEXT` would also quote a name like `a|b`, and the printed script would then
/// be invalid, because `backup` and `watch-cancel` accept only a name without quotes.
pub const fn name(parse: Parse<String>) -> Custom<String> {
    custom(parse, |name| {
        let word = TokenKind::Word(name.clone());
        match lex(name) {
            Ok(line) if line.tokens.iter().any(|token| token.kind == word) => format!(" {name}"),
            _ => QUOTED.print(name),
        }
    })
}

fn revision(parser: &mut Parser) -> Parsed<Revision> {
    let word = parser.peek_word().unwrap_or_default();
    let (name, offset) = word.split_at(word.find(['+', '-']).unwrap_or(word.len()));
    let offset = if offset.is_empty() { Ok(0) } else { offset.parse() };
    let after = parser.revisions.iter().find(|known| *known == name).cloned();
    if after.is_some()
        && let Ok(offset) = offset
    {
        parser.advance();
        return Ok(Revision { after, offset });
    }
    let what = "a revision (a number, or a name that `as=` gave to an earlier request)";
    plain::<i64>(what).parse(parser).map(Revision::from)
}

/// Parses a declared name, or one of the roles that `is_allowed` accepts.
fn target(parser: &mut Parser, is_allowed: fn(&Target) -> bool) -> Parsed<Target> {
    let word = parser.peek_word().unwrap_or_default();
    let host = parser.is_host(word).then(|| Target::Name(word.to_owned()));
    if let Some(target) = host.or_else(|| value_for(&ROLES, word).filter(is_allowed)) {
        parser.advance();
        return Ok(target);
    }
    let allowed = ROLES.iter().filter(|(_, role)| is_allowed(role));
    let roles: Vec<&str> = allowed.map(|(word, _)| *word).collect();
    let what = format!("a member ({}) or {}", parser.members.join(", "), roles.join(", "));
    let hosts: Vec<String> = parser.hosts().cloned().collect();
    parser.note_expected(&what, hosts.iter().map(String::as_str).chain(roles));
    Err(Failure::Mismatch)
}

/// Takes a new name and adds it to `names`. The name stays declared even if the rest of the line is
/// wrong, so that later lines report no further errors.
fn declare(parser: &mut Parser, names: fn(&mut Parser) -> &mut Vec<String>) -> Parsed<String> {
    let word = parser.peek_word().unwrap_or_default().to_owned();
    if !is_identifier(&word, "-_") {
        parser.note_expected("a name like `n1`", []);
        return Err(Failure::Mismatch);
    }
    if parser.is_host(&word) {
        return invalid(parser.column(), format!("`{word}` is already declared"));
    }
    // A stored plan may have a host named `partition`, and renaming a host would change the run.
    let statements = super::keywords().filter(|keyword| *keyword != "partition");
    let keywords = statements.chain(TARGET.words()).chain(DISK_FAULT.keywords());
    if keywords.chain(RESERVED.split(' ')).any(|keyword| keyword == word) {
        return invalid(parser.column(), format!("`{word}` is a keyword: choose another name"));
    }
    names(parser).push(word.clone());
    if parser.members.len() + parser.apps.len() > HOSTS_MAX {
        return invalid(parser.column(), format!("this is past the limit of {HOSTS_MAX} hosts"));
    }
    parser.advance();
    Ok(word)
}

/// Checks that each variable in `text`, such as `${n1.peer}`, names a declared host and one of its
/// properties: `peer`, `client`, `host` or `port`. The error shows only the two common ones.
pub fn check_variables(parser: &Parser, text: &str) -> Valid {
    let is_valid = |part: &str| {
        let variable = part.split_once('}').and_then(|(inside, _)| inside.split_once('.'));
        variable.is_some_and(|(name, what)| {
            parser.is_host(name) && matches!(what, "peer" | "client" | "host" | "port")
        })
    };
    let what = "expected `${MEMBER.peer}` or `${MEMBER.client}` with a declared member";
    if text.split("${").skip(1).all(is_valid) { Ok(()) } else { Err(what.to_owned()) }
}
