//! Tests of finding and grouping errors, with the formats of each supported language.

use super::{counts::ErrorCounts, scanner::Scanner};
use swell_values::units::Timestamp;
use swell_wire::processes::{ERROR_KINDS_MAX, PrintedError};

/// Output, and the one error that it contains.
const FORMATS: &[(&str, &str)] = &[
    (
        r#"ERROR Internal Server Error: /checkout
Traceback (most recent call last):
  File "/srv/releases/0a1f/shop/views.py", line 9, in checkout
    return rate(cart)
           ^^^^^^^^^^
  File "/srv/releases/0a1f/shop/tax.py", line 41, in rate
10.0.0.1 - - "GET / HTTP/1.1" 200 -
  File "/srv/releases/0a1f/.venv/lib/python3.11/site-packages/maps.py", line 2, in get
KeyError: 'tax_region'"#,
        "KeyError: 'tax_region' at shop/tax.py:41",
    ),
    (
        "\x1b[31mTypeError: rate is not a function\x1b[0m
    at each (/srv/releases/0a1f/node_modules/lists/index.js:3:1)
    at new Promise (<anonymous>)
    at async total (file:///srv/releases/0a1f/tax.mjs:41:7)
    at /srv/releases/0a1f/server.js:5:3 {
  [cause]: Error: inner
}",
        "TypeError: rate is not a function at tax.mjs:41",
    ),
    (
        "/usr/lib/ruby/3.1.0/set.rb:5:in `fetch': key not found: :region (KeyError)
\tfrom app/tax.rb:41:in `rate'
\tfrom app/job.rb:3:in `<main>'",
        "KeyError: key not found: :region at app/tax.rb:41",
    ),
    (
        "Shop::OutOfStock (no pears):\n  \napp/models/cart.rb:41:in 'Cart#add'",
        "Shop::OutOfStock (no pears) at app/models/cart.rb:41",
    ),
    (
        "Exception in thread \"main\" java.lang.RuntimeException: job failed
\tat shop.Jobs.run(Jobs.java:9) ~[app.jar:1.0]
Caused by: java.lang.NumberFormatException: empty
\tat java.base/java.lang.Integer.parseInt(Integer.java:668)
\tat shop.Tax.rate(Tax.java:41)
\tat shop.Jobs.run(Jobs.java:7)
\t... 3 more",
        "java.lang.NumberFormatException: empty at Tax.java:41",
    ),
    (
        "2027/01/02 10:00:00 http: panic serving 10.0.0.1:4: assignment to entry in nil map
goroutine 7 [running]:
net/http.(*conn).serve.func1()
\t/usr/local/go/src/net/http/server.go:1850 +0xbf
panic({0x6, 0x7})
\t/usr/local/go/src/runtime/panic.go:890 +0x262
main.rate(...)
\t/workspace/tax.go:41 +0x1d",
        "panic serving 10.0.0.1:4: assignment to entry in nil map at tax.go:41",
    ),
    (
        "thread 'main' (7) panicked at src/tax.rs:41:5:\nno region\nnote: run with a backtrace",
        "panic: no region at src/tax.rs:41",
    ),
    (
        "PHP Fatal error:  Uncaught TypeError: no region in /app/vendor/maps/Map.php:3
Stack trace:
#0 /app/Tax.php(41): Map->get()
#1 {main}",
        "TypeError: no region at /app/Tax.php:41",
    ),
    (
        r#"{"level":50,"msg":"job","err":{"stack":"Error: no region\n    at f (tax.js:41:7)"}}"#,
        "Error: no region at tax.js:41",
    ),
    (
        r#"{"level":"error","msg":"job","error":"no","stacktrace":"main.rate\n\tshop/tax.go:41"}"#,
        "job: no at shop/tax.go:41",
    ),
    ("job 7 failed\ngoroutine 1 [running]:\nmain.f()\n\ttax.go:41", "job 7 failed at tax.go:41"),
    (r#"{"severity":"ERROR","message":"no region"}"#, "no region"),
    ("2027-01-02 10:00:00 [ERROR] no region", "[ERROR] no region"),
];

fn counted(output: &str) -> ErrorCounts {
    let mut scanner = Scanner::default();
    let mut found: Vec<_> = output.lines().flat_map(|line| scanner.read(line)).collect();
    found.extend(scanner.flush());

    let mut counts = ErrorCounts::default();
    for occurrence in found {
        counts.add(occurrence, Timestamp(0), Timestamp(0));
    }
    counts
}

fn new_errors(old: &str, new: &str) -> Vec<PrintedError> {
    counted(new).except(&counted(old).kinds(), Timestamp(0))
}

fn traceback(file: &str, line: u32, message: &str) -> String {
    format!("Traceback (most recent call last):\n  File \"{file}\", line {line}, in f\n{message}\n")
}

#[test]
fn each_format_gives_its_message_and_the_innermost_own_frame() {
    for (output, expected) in FORMATS {
        let errors = new_errors("", &format!("{output}\n").repeat(3));
        let [error] = errors.as_slice() else { panic!("{output}\n{errors:#?}") };
        let place = error.example.location.as_ref();
        let place = place.map(|place| format!(" at {}:{}", place.file, place.line));
        assert_eq!(format!("{}{}", error.example.message, place.unwrap_or_default()), *expected);
        assert_eq!(error.count, 3, "{output}");
    }
}

#[test]
fn stack_trace_does_not_count_as_many_lines_of_work() {
    for (output, _) in FORMATS {
        let mut scanner = Scanner::default();
        for line in format!("{output}\nINFO job 1 done\n").repeat(10).lines() {
            scanner.read(line);
        }
        scanner.flush();
        let entries = scanner.take_entries();
        assert!((20..=30).contains(&entries), "{entries}: {output}");
    }
}

#[test]
fn ordinary_output_has_no_errors() {
    let output = r#"INFO retrying after TimeoutError: slow
10.0.0.1 - - "GET /ERROR HTTP/1.1" 404 "KeyError: x"
Listening: yes
at 10:30:00
(node:7) DeprecationWarning: old
    at f (app.js:1:1)
{"level":"info","msg":"0 errors","error":null}"#;
    assert_eq!(new_errors("", output), []);
}

#[test]
fn error_is_known_despite_other_ids_lines_and_files_but_not_with_another_message() {
    let old = traceback("/srv/releases/0a/a.py", 1, "ValueError: order 17 of 9f2c-abcd");
    let moved = traceback("/srv/releases/1b/b.py", 7, "ValueError: order 4 of 77aa-0e1f");
    assert_eq!(new_errors(&old, &moved), []);
    assert_eq!(new_errors(&old, &traceback("a.py", 1, "ValueError: no region")).len(), 1);
}

#[test]
fn messages_with_names_become_one_kind() {
    let names = ["ann", "bob", "cy", "dee", "eve", "flo"];
    let output = names.map(|name| traceback("a.py", 1, &format!("KeyError: {name}"))).concat();
    assert_eq!(new_errors("", &output)[0].count, 6);
    assert_eq!(new_errors(&output, &traceback("a.py", 2, "KeyError: gus")), []);
}

#[test]
fn wrapped_connection_error_is_one_connection_error() {
    let cause = traceback("db.py", 1, "ConnectionRefusedError: 111");
    let wrapper = traceback("job.py", 1, "JobFailed: 7");
    let link = "During handling of the above exception, another exception occurred:";
    let errors = new_errors("", &format!("{cause}\n{link}\n\n{wrapper}"));
    assert!(matches!(errors.as_slice(), [error] if error.is_connection_error), "{errors:?}");
}

#[test]
fn flood_of_distinct_lines_is_bounded_and_displaces_no_trace() {
    let mut output = traceback("a.py", 1, "KeyError: 1");
    for length in 1..1000 {
        output += &format!("ERROR {}\n", "é".repeat(length));
    }
    assert_eq!(counted(&output).kinds().len(), ERROR_KINDS_MAX);
    assert_eq!(new_errors("", &output)[0].example.message, "KeyError: 1");
}
