//! Projects for the JVM that Maven or Gradle builds into an executable JAR.

use super::{Miss, Outcome};
use crate::{
    project::Project,
    providers::app::App,
    text::{capture, words},
    versions::Language,
};

const JAVA: Language = Language {
    tool: "java",
    version_files: &[".java-version"],
    ask: &["javac", "--version"],
    installer: None,
    known: &["21", "25", "17", "11", "8"],
};
const MANIFESTS: [&str; 5] =
    ["pom.xml", "build.gradle.kts", "build.gradle", "settings.gradle.kts", "settings.gradle"];
/// The ways in which build files name the release of Java.
const RELEASE: &str = concat!(
    r"(?:<java\.version>|<maven\.compiler\.(?:release|target)>|JavaLanguageVersion\.of\(|",
    r#"jvmToolchain\(|sourceCompatibility *= *(?:JavaVersion\.VERSION_|['"])?|"#,
    r"java\.runtime\.version *= *)(?:1[._])?(\d+)",
);

/// Builds the project, and starts its largest JAR.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let manifest = project.first_of(&MANIFESTS).ok_or(Miss::Absent)?;
    let mut app = App::new(project, "Java", manifest);
    habits(&mut app);
    let is_maven = manifest == "pom.xml";
    let pin = JAVA
        .pinned(project)
        .or(capture(RELEASE, &project.read_all(&["system.properties", manifest])));
    let has_maven = is_maven && project.view.version(&["mvn", "--version"]).is_some();
    let version = pin.as_deref().map(long_term_release).or((!has_maven).then_some(JAVA.known[0]));
    app.web.image = version.map(|version| format!("eclipse-temurin:{version}-jre"));

    let output = if is_maven {
        build_with_maven(&mut app, version)
    } else {
        build_with_gradle(&mut app, version)
    };
    app.draft.build.cache_key = project.locate(manifest);
    // Checks of licenses and of style read every file outside their tool's own directory.
    app.draft.build.cache_folder = Some(if is_maven { "target/.cache" } else { ".gradle/.cache" });
    if app.depends_on(r"io\.quarkus") {
        app.package(format!(
            "cp -R {}/quarkus-app/. $OUT",
            if is_maven { "target" } else { "build" }
        ));
        app.web.command = words("java -Dquarkus.http.port=${port.http} -jar quarkus-run.jar");
    } else {
        // The JAR keeps its path, because a Procfile may name it.
        app.package(format!(
            "jar=$(ls -S {output}/*.jar */{output}/*.jar 2>/dev/null | head -n 1)"
        ));
        app.package("install -D \"$jar\" \"$OUT/$jar\" && ln -s \"$jar\" $OUT/app.jar");
        app.web.command = words("java -jar app.jar");
        if !app.dependencies.contains("springframework.boot") {
            app.draft.check("service.web.command: the largest JAR must contain its dependencies");
            app.listen_as_coded();
        }
    }
    Ok(app.finish())
}

/// The first release at or after `version` that still has images.
fn long_term_release(version: &str) -> &'static str {
    let major = version.split('.').next().and_then(|major| major.parse().ok()).unwrap_or(21);
    let releases = [(8, "8"), (11, "11"), (17, "17"), (21, "21")];
    releases.into_iter().find(|(release, _)| *release >= major).map_or("25", |(_, name)| name)
}

/// Returns the directory of the JARs.
fn build_with_maven(app: &mut App<'_>, version: Option<&str>) -> &'static str {
    app.draft.build.image = version.map(|version| format!("maven:3-eclipse-temurin-{version}"));
    app.run("mvn --batch-mode -Dmaven.repo.local=$XDG_CACHE_HOME/maven -DskipTests package");
    "target"
}

/// Returns the directory of the JARs.
fn build_with_gradle(app: &mut App<'_>, version: Option<&str>) -> &'static str {
    let wrapper = app.project.read("gradle/wrapper/gradle-wrapper.properties");
    let gradle =
        capture(r"gradle-(\d+)\.", &wrapper).map(|major| format!("{major}-")).unwrap_or_default();
    app.draft.build.image = version.map(|version| format!("gradle:{gradle}jdk{version}"));
    app.run("gradle --no-daemon --gradle-user-home $XDG_CACHE_HOME/gradle assemble");
    "build/libs"
}

/// Finds the framework. False if the application is not for the JVM.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    if app.project.first_of(&MANIFESTS).is_none() {
        return false;
    }
    app.dependencies = app.project.code(r"(^|/)(pom\.xml|build\.gradle(\.kts)?)$");
    app.code = app.project.code(r"\.(java|kt)$");
    if !app.dependencies.contains("springframework.boot") {
        return true;
    }
    app.draft.kind = "Spring Boot".to_owned();
    if app.is_scripted() {
        app.web.set("SERVER_PORT", "${port.http}");
    }
    if app.dependencies.contains("starter-actuator") {
        app.web.probe.path = Some("/actuator/health".to_owned());
    }
    if app.depends_on("h2|hsqldb") {
        app.draft.check_code("the project has an embedded database, whose data each deploy loses");
    } else {
        app.implied.push("SPRING_DATASOURCE_URL");
    }
    true
}
