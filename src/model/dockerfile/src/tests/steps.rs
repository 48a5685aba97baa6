//! Tests of the instructions that change files.

use super::{actions, options, try_plan};
use crate::{Action, Chmod, Copy, Mount, Network, Options, Run, SCRIPT_PATH, Source};

#[track_caller]
fn run(instructions: &str) -> Run {
    let Some(Action::Run(run)) = actions(instructions).pop() else { panic!("not a RUN") };
    run
}

#[track_caller]
fn copy(instructions: &str) -> Copy {
    let Some(Action::Copy(copy)) = actions(instructions).pop() else { panic!("not a COPY") };
    copy
}

#[test]
fn command_gets_the_variables_and_expands_them_itself() {
    let run = run("ARG A=1\nUSER app\nWORKDIR src\nRUN --network=none echo $A \\\n  # no\n  b");
    assert_eq!(run.argv, ["/bin/sh", "-c", "echo $A   b"]);
    assert_eq!([&run.env["A"], &run.user, &run.workdir], ["1", "app", "/src"]);
    assert_eq!(run.network, Network::None);
}

#[test]
fn heredoc_is_a_script_a_program_or_an_input() {
    assert_eq!(run("RUN <<-EOF\n\ta $B\n\t# c\n\tEOF").argv[2], "a $B\n# c\n");
    let program = run("RUN <<EOF\n#!/bin/python\nEOF");
    assert_eq!(program.argv, [SCRIPT_PATH]);
    assert_eq!(program.script.unwrap(), "#!/bin/python\n");
    let inputs = "cat <<A >a && cat << 'B' >b\n1\nA\n2\nB";
    assert_eq!(run(&format!("RUN {inputs}\nUSER a")).argv[2], inputs);
    for plain in ["echo $((1 << 4))", "cat <<<word", "echo '<<EOF' \"a <<EOF\""] {
        assert_eq!(run(&format!("RUN {plain}")).argv[2], plain);
    }
}

#[test]
fn mounts_have_the_defaults_of_buildkit() {
    let run =
        run("WORKDIR /w\nRUN --mount=target=. --mount=type=cache,dst=c,uid=$UID,sharing=locked \
         --mount=type=secret,id=key --mount=type=secret,id=token,env=T,required \
         --mount=type=tmpfs,target=/t,size=2m --mount=type=ssh true");
    let text = str::to_owned;
    let secret = |id, target: Option<&str>, env: Option<&str>| Mount::Secret {
        id: text(id),
        target: target.map(str::to_owned),
        env: env.map(str::to_owned),
        required: env.is_some(),
        mode: 0o400,
        uid: 0,
        gid: 0,
    };
    let id = text("/w/c (7:0, 755)");
    let expected = [
        Mount::Bind {
            from: Source::Context,
            source: text(""),
            target: text("/w"),
            writable: false,
        },
        Mount::Cache { id, target: text("/w/c"), read_only: false, mode: 0o755, uid: 7, gid: 0 },
        secret("key", Some("/run/secrets/key"), None),
        secret("token", None, Some("T")),
        Mount::Tmpfs { target: text("/t"), size: Some(2 << 20) },
    ];
    assert_eq!(run.mounts, expected);
}

#[test]
fn proxies_and_the_order_of_stages_do_not_change_a_fingerprint() {
    let fingerprint = |text, args| {
        let mut plan = try_plan(text, &options(args)).unwrap();
        plan.stages.pop().unwrap().steps[0].action.fingerprint()
    };
    let direct = "FROM os AS a\nFROM os\nRUN --mount=from=a,dst=/a true";
    let moved = "FROM os AS a\nFROM a AS b\nFROM os\n\nRUN --mount=from=b,dst=/a true";
    assert_eq!(fingerprint(direct, &[]), fingerprint(moved, &[("http_proxy", "proxy")]));
}

#[test]
fn sources_stay_inside_their_tree_and_destinations_are_absolute() {
    let several = copy("WORKDIR /w\nCOPY --chown=$UID:0 ../../etc /a/ . \"b c\" to");
    assert_eq!(several.sources, ["etc", "a", "", "b c"]);
    assert_eq!(several.destination.as_str(), "/w/to");
    assert!(!several.into_directory, "as in BuildKit, the last source wins");
    assert_eq!(several.chown.unwrap(), "7:0");
    for (destination, is_directory) in [("a", false), ("a/", true), (".", true), ("a/.", true)] {
        assert_eq!(copy(&format!(r#"COPY ["x", "{destination}"]"#)).into_directory, is_directory);
    }
    assert_eq!(copy("COPY --parents ./a/./b/../../c ./d /").sources, ["a/./c", "d"]);
}

#[test]
fn copied_heredoc_is_expanded_unless_its_delimiter_is_quoted() {
    let files = copy("COPY <<a <<\"../b\" /to/\n'$UID' \\$UID\na\n$UID\n../b").files;
    let files: Vec<_> = files.iter().map(|file| [&file.name, &file.content]).collect();
    assert_eq!(files, [["a", "'7' $UID\n"], ["b", "$UID\n"]]);
}

#[test]
fn add_unpacks_local_archives_and_not_downloads() {
    let actions = actions("ADD a.tar b https://example.com/..%2Fx%20y.tgz?z=/1 /to/");
    let [Action::Copy(local), Action::Download(remote)] = &actions[..] else { panic!() };
    assert!(local.extract && local.sources == ["a.tar", "b"]);
    assert!(!remote.extract && remote.name == "x y.tgz");
}

#[test]
fn mode_is_octal_or_symbolic() {
    for (text, before, is_directory, after) in [
        ("4750", 0o644, false, 0o4750),
        ("+x", 0o644, false, 0o755),
        ("u=rwX,go=rX", 0o600, false, 0o644),
        ("u=rwX,go=rX", 0o600, true, 0o755),
        ("g+s-w,o-rwx", 0o777, true, 0o2750),
    ] {
        assert_eq!(Chmod::parse(text).unwrap().apply(before, is_directory), after, "{text}");
    }
}

#[test]
fn heredoc_has_no_carriage_returns_if_the_whole_file_has_them() {
    let script = |text: &str| {
        let mut plan = try_plan(text, &options(&[])).unwrap();
        let Action::Run(run) = plan.stages.remove(0).steps.remove(0).action else { panic!() };
        run.argv[2].clone()
    };
    assert_eq!(script("FROM os\r\nRUN <<EOF\r\ntouch /made\r\nEOF"), "touch /made\n");
    assert_eq!(script("FROM os\nRUN <<EOF\nmeant\r\nEOF\n"), "meant\r\n");
}

#[test]
fn variable_of_the_build_needs_an_arg_and_yields_to_an_argument() {
    let variables =
        ["SWELL_COMMIT", "SWELL_REF", "SWELL_BUILD"].map(|it| (it.to_owned(), "build".to_owned()));
    let options = Options { variables: variables.into(), ..options(&[("SWELL_REF", "given")]) };
    let file =
        "FROM os\nARG SWELL_COMMIT=none SWELL_REF\nCOPY a $SWELL_COMMIT-$SWELL_REF-$SWELL_BUILD";
    let mut plan = try_plan(file, &options).unwrap();
    let Action::Copy(copy) = plan.stages.remove(0).steps.remove(0).action else { panic!() };
    assert_eq!(copy.destination, "/build-given-");
    assert!(plan.warnings.is_empty());
}
