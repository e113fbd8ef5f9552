//! The argument of `--chmod`: an octal mode, or clauses such as `u=rwX,go-w`.

/// The kind of file whose mode is changed. `X` depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// A directory.
    Directory,
    /// Any other file.
    File,
}

/// Applies `change` to `mode`. Returns `None` if it is invalid.
#[must_use]
pub fn apply(change: &str, mode: u32, target: Target) -> Option<u32> {
    if change.starts_with(|c: char| c.is_ascii_digit()) {
        return u32::from_str_radix(change, 8).ok().filter(|mode| *mode <= 0o7777);
    }
    change.split(',').try_fold(mode, |mode, clause| apply_clause(clause, mode, target))
}

fn apply_clause(clause: &str, mut mode: u32, target: Target) -> Option<u32> {
    const OPERATORS: [char; 3] = ['+', '-', '='];
    let (users, mut rest) = clause.split_at(clause.find(OPERATORS)?);
    let mask =
        |c| [('u', 0o4700), ('g', 0o2070), ('o', 0o1007), ('a', 0o7777)].into_iter().find(|(user, _)| *user == c);
    let mask = users.chars().try_fold(0, |all, c| Some(all | mask(c)?.1))?;
    let mask = if users.is_empty() { 0o7777 } else { mask };
    while !rest.is_empty() {
        let (operator, tail) = rest.split_at(1);
        let (permissions, tail) = tail.split_at(tail.find(OPERATORS).unwrap_or(tail.len()));
        let bits = |c| match c {
            'r' => Some(0o444),
            'w' => Some(0o222),
            'x' => Some(0o111),
            'X' => Some(if target == Target::Directory || mode & 0o111 != 0 { 0o111 } else { 0 }),
            's' => Some(0o6000),
            't' => Some(0o1000),
            'u' => Some((mode >> 6 & 7) * 0o111),
            'g' => Some((mode >> 3 & 7) * 0o111),
            'o' => Some((mode & 7) * 0o111),
            _ => None,
        };
        let bits = permissions.chars().try_fold(0, |all, c| Some(all | bits(c)?))? & mask;
        mode = match operator {
            "+" => mode | bits,
            "-" => mode & !bits,
            _ => mode & !mask | bits,
        };
        rest = tail;
    }
    Some(mode)
}
