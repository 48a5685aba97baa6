//! The scrubber on one core, fed as the shim feeds it, with every encoding of every secret and all known formats.

use std::{hint::black_box, time::Instant};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use fastrand::Rng;

use crate::{Setup, goal::Goal, report::Report, sample::ms};
use swell_model::scrub::Scrubber;

const ROUNDS: usize = 5;

/// The most that one read of a pipe returns.
const READ_BYTES: usize = 64 << 10;

/// Makes a line of output.
type Line = fn(&mut Rng) -> String;

const OUTPUTS: [(&str, Line); 3] = [
    ("a compiler's output", |random| {
        format!("\x1b[1;32m   Compiling\x1b[0m part-{} v0.1.{} (/workspace/src/lib.rs) \"done\"\n", random.u32(..), random.u8(..))
    }),
    ("base64", base64_line),
    ("hex", |random| format!("{:032x}{:032x}\n", random.u128(..), random.u128(..))),
];

fn base64_line(random: &mut Rng) -> String {
    STANDARD.encode([(); 48].map(|()| random.u8(..))) + "\n"
}

pub fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[]);
    let mut random = Rng::with_seed(1);
    let mut secrets: Vec<String> = (0..63).map(|_| (0..40).map(|_| random.char('!'..='~')).collect()).collect();
    // As long as an RSA key of 4,096 bits.
    secrets.push((0..50).map(|_| base64_line(&mut random)).collect());
    let began = Instant::now();
    let long = Scrubber::new(&secrets);
    report.alone("patterns of 64 secrets", &[ms(began.elapsed())], "ms", None, "made while the command starts")?;
    ensure!(long.scrub_text(&STANDARD.encode(&secrets[0])).contains("[masked secret]"), "a secret is not masked");
    // The shortest value decides how many places of the output are looked at.
    let short = Scrubber::new(secrets.iter().map(String::as_str).chain(["t0p-s3cr"]));
    let scrubbers = [("no secrets", Scrubber::default()), ("64 secrets", long), ("and one of 8 bytes", short)];
    for (output, line) in OUTPUTS {
        let mut text = String::new();
        while text.len() < if setup.quick { 1 << 20 } else { 128 << 20 } {
            text.extend((0..1000).map(|_| line(&mut random)));
            text += &secrets[random.usize(..secrets.len())];
        }
        for (given, scrubber) in &scrubbers {
            let rates: Vec<_> = (0..setup.rounds(ROUNDS)).map(|_| megabytes_a_second(scrubber.clone(), &text)).collect();
            report.alone(&format!("{output}, {given}"), &rates, "MB/s", Some(Goal::Min(100.0)), "")?;
        }
    }
    Ok(())
}

fn megabytes_a_second(mut scrubber: Scrubber, text: &str) -> f64 {
    let (began, mut out) = (Instant::now(), Vec::new());
    for bytes in text.as_bytes().chunks(READ_BYTES) {
        scrubber.push(bytes, &mut out);
        black_box(&mut out).clear();
    }
    text.len() as f64 / 1e6 / began.elapsed().as_secs_f64()
}
