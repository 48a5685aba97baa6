//! Source code with many mutants in it at once: the body of a function becomes a `match` with an arm for each mutated body. Knows nothing
//! of compilers and tests.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Range,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

/// The environment variable with the number of the mutant that is switched on.
pub const SELECTOR: &str = "MUTANT";

/// Begins the line that a program prints on standard error when it first enters a function, before that function's number.
pub const ENTERED: &str = "entered function ";

/// One of the mutants that cargo-mutants lists.
#[derive(Debug)]
pub struct Mutant {
    /// Its place in the list.
    pub number: usize,
    pub name: String,
    /// The bytes of the file that it replaces.
    span: Range<usize>,
    replacement: String,
}

/// A function with mutants.
#[derive(Debug)]
pub struct Function {
    /// That of the first mutant that was listed in it.
    pub number: usize,
    pub mutants: Vec<Mutant>,
    /// The bytes between its braces.
    body: Range<usize>,
}

/// A file with mutants.
#[derive(Debug)]
pub struct SourceFile {
    /// Relative to the checkout.
    pub path: String,
    text: String,
    /// By the beginning of their bodies, which do not overlap.
    functions: BTreeMap<usize, Function>,
}

/// The text of a file with switches.
pub struct Switched {
    pub text: String,
    pub arms: Vec<Arm>,
}

/// One body of a function with a switch.
pub struct Arm {
    pub bytes: Range<usize>,
    /// The number of its mutant; `None` for the original body.
    pub mutant: Option<usize>,
}

impl Switched {
    /// The arm that has this byte.
    pub fn arm_at(&self, byte: usize) -> Option<&Arm> {
        self.arms.iter().find(|arm| arm.bytes.contains(&byte))
    }
}

/// The function that all switches ask, for the root of a crate with so many mutants.
pub fn switch(mutants: usize) -> String {
    format!(
        r#"
fn active_mutant(function: usize) -> usize {{
    use std::sync::{{LazyLock, atomic::{{AtomicBool, Ordering}}}};
    static MUTANT: LazyLock<usize> = LazyLock::new(|| std::env::var("{SELECTOR}").map_or(usize::MAX, |text| text.parse().unwrap()));
    static IS_ENTERED: [AtomicBool; {mutants}] = [const {{ AtomicBool::new(false) }}; {mutants}];
    if !IS_ENTERED[function].swap(true, Ordering::Relaxed) {{
        eprintln!("\n{ENTERED}{{function}}");
    }}
    *MUTANT
}}
"#
    )
}

/// Groups what `cargo mutants --list --json` printed by file. Leaves out the mutants that cannot have a switch.
pub fn source_files(listed: &[Value], read: impl Fn(&str) -> Result<String>) -> Result<Vec<SourceFile>> {
    let mut files = BTreeMap::new();
    for (number, mutant) in listed.iter().enumerate() {
        let path = mutant["file"].as_str().context("cargo-mutants lists a mutant without a file")?;
        let file = match files.entry(path) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(SourceFile { path: path.to_owned(), text: read(path)?, functions: BTreeMap::new() }),
        };
        file.add(number, mutant);
    }
    Ok(files.into_values().collect())
}

impl SourceFile {
    /// Returns `None` if the mutant cannot have a switch.
    fn add(&mut self, number: usize, listed: &Value) -> Option<()> {
        let body = self.switchable_body(&listed["function"])?;
        let span = self.bytes(&listed["span"]).filter(|span| body.start <= span.start && span.end <= body.end)?;
        let is_nested = |other: &Function| other.body != body && other.body.start < body.end && body.start < other.body.end;
        if self.functions.values().any(is_nested) {
            return None;
        }
        let (name, replacement) = (listed["name"].as_str()?.to_owned(), listed["replacement"].as_str()?.to_owned());
        let function = self.functions.entry(body.start).or_insert(Function { number, mutants: Vec::new(), body });
        function.mutants.push(Mutant { number, name, span, replacement });
        Some(())
    }

    /// Goes by the layout of rustfmt. A `const fn` cannot ask the switch, and the arms of one that returns `impl Trait` would differ in type.
    fn switchable_body(&self, function: &Value) -> Option<Range<usize>> {
        let whole = self.bytes(&function["span"])?;
        let mut start = whole.start;
        for line in self.text[whole.clone()].split_inclusive('\n') {
            start += line.len();
            if line.trim_start().starts_with("//") {
                continue;
            }
            if line.contains("const fn ") || function["return_type"].as_str()?.contains("impl") {
                return None;
            }
            if line.ends_with("{\n") {
                return Some(start..whole.end - "}".len());
            }
        }
        None
    }

    /// cargo-mutants counts lines and characters from 1.
    fn bytes(&self, span: &Value) -> Option<Range<usize>> {
        let byte = |position: &Value| {
            let [line, column] = ["line", "column"].map(|part| usize::try_from(position[part].as_u64()?).ok()?.checked_sub(1));
            let line_start: usize = self.text.split_inclusive('\n').take(line?).map(str::len).sum();
            Some(line_start + self.text[line_start..].chars().take(column?).map(char::len_utf8).sum::<usize>())
        };
        Some(byte(&span["start"])?..byte(&span["end"])?)
    }

    /// Its functions that still have a mutant.
    pub fn functions(&self) -> impl Iterator<Item = &Function> {
        self.functions.values().filter(|function| !function.mutants.is_empty())
    }

    /// Takes out the mutants with these numbers.
    pub fn remove(&mut self, numbers: &BTreeSet<usize>) -> Vec<Mutant> {
        let is_named = |mutant: &mut Mutant| numbers.contains(&mutant.number);
        self.functions.values_mut().flat_map(|function| function.mutants.extract_if(.., is_named)).collect()
    }

    /// Its text with a switch in each of its [`functions`](Self::functions).
    pub fn switched(&self) -> Switched {
        let (mut text, mut arms, mut copied) = (String::new(), Vec::new(), 0);
        for Function { number, mutants, body } in self.functions() {
            text += &format!("{}match crate::active_mutant({number}) {{\n", &self.text[copied..body.start]);
            let mut add_arm = |pattern: String, body: &str, mutant| {
                let start = text.len();
                text += &format!("{pattern} => {{\n{body}}}\n");
                arms.push(Arm { bytes: start..text.len(), mutant });
            };
            for Mutant { number, span, replacement, .. } in mutants {
                let (before, after) = (&self.text[body.start..span.start], &self.text[span.end..body.end]);
                add_arm(number.to_string(), &format!("{before}{replacement} {after}"), Some(*number));
            }
            add_arm("_".to_owned(), &self.text[body.clone()], None);
            text += "}\n";
            copied = body.end;
        }
        Switched { text: text + &self.text[copied..], arms }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SOURCE: &str =
        "/// As in {\nfn sum(a: u8) -> u8 {\n    \"ä\".len() + a\n}\n\nconst fn twice(a: u8) -> u8 {\n    a + a\n}\n";

    fn listed(function: [usize; 2], return_type: &str, (line, column): (usize, usize), replacement: &str) -> Value {
        let at = |line, column| json!({ "line": line, "column": column });
        json!({
            "name": replacement, "file": "a.rs", "replacement": replacement,
            "span": { "start": at(line, column), "end": at(line, column + 1) },
            "function": { "return_type": return_type, "span": { "start": at(function[0], 1), "end": at(function[1], 2) } },
        })
    }

    fn file(listed: &[Value]) -> SourceFile {
        source_files(listed, |_| Ok(SOURCE.to_owned())).unwrap().remove(0)
    }

    #[test]
    fn each_mutant_is_an_arm_until_it_is_removed() {
        let mut file = file(&[listed([1, 4], "-> u8", (3, 15), "-"), listed([1, 4], "-> u8", (3, 15), "*")]);
        let switched = file.switched();
        let arm_of = |text| switched.arm_at(switched.text.find(text).unwrap()).unwrap().mutant;
        assert_eq!([arm_of(".len() -"), arm_of(".len() *"), arm_of(".len() +")], [Some(0), Some(1), None]);

        assert_eq!(file.remove(&[0].into()).len(), 1);
        let body = "match crate::active_mutant(0) {\n1 => {\n    \"ä\".len() *  a\n}\n_ => {\n    \"ä\".len() + a\n}\n}\n";
        assert_eq!(file.switched().text, SOURCE.replace("    \"ä\".len() + a\n", body));
        file.remove(&[1].into());
        assert_eq!(file.switched().text, SOURCE);
    }

    #[test]
    fn mutant_that_would_fail_to_compile_because_of_its_switch_gets_none() {
        let file = file(&[listed([6, 8], "-> u8", (7, 7), "-"), listed([1, 4], "-> impl Copy", (3, 15), "-")]);
        assert_eq!(file.switched().text, SOURCE);
    }
}
