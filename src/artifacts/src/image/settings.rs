//! Reads the `config` object of an image. Each field that is set either reaches the [`Image`], or
//! is listed in [`Image::ignored`].

use nix::sys::signal::Signal;
use oci_spec::image::Config;
use serde::Deserialize as _;
use serde_json::Value;

use super::error::{ImageError, invalid};
use swell_values::{
    image::{CONFIG_BYTES_MAX, ENV_BYTES_MAX, HealthCheck, Image},
    text::cut,
    units::Millis,
};

/// Maximum number of exposed ports to keep. It is above what a service may have, so that none
/// silently loses some.
const PORTS_MAX: usize = 64;
/// Limits on the list of ignored fields.
const IGNORED_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;
/// Docker's default timeout of a health check, and the longest timeout of a probe.
const CHECK_TIMEOUT: Millis = Millis::from_secs(30);
const CHECK_TIMEOUT_MAX: Millis = Millis::from_secs(600);

/// Adds the settings in `written` to an image.
pub(super) fn with_config(written: &Value, mut image: Image) -> Result<Image, ImageError> {
    let config = Option::<Config>::deserialize(written).map_err(invalid)?.unwrap_or_default();
    image.command =
        [config.entrypoint(), config.cmd()].into_iter().flatten().flatten().cloned().collect();
    image.entry_words = Some(config.entrypoint().as_ref().map_or(0, Vec::len));
    image.config = Some(bounded_json(written)?);
    image.folder = config.working_dir().clone().unwrap_or_default();
    image.user = config.user().clone().unwrap_or_default();
    image.volumes = config.volumes().iter().flatten().cloned().collect();
    image.stop_signal = config.stop_signal().as_deref().and_then(signal_name);
    image.health_check = health_check(&written["Healthcheck"]).map(Box::new);

    let variables = config.env().clone().unwrap_or_default();
    check_size(&image, &variables)?;
    let pairs = variables
        .iter()
        .filter_map(|variable| variable.split_once('='))
        .filter(|(name, _)| !name.is_empty());
    image.env = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

    // oci-spec lists the ports in a random order.
    let mut exposed = config.exposed_ports().clone().unwrap_or_default();
    exposed.sort_unstable();
    let ports = exposed.iter().filter_map(|port| port.trim_end_matches("/tcp").parse().ok());
    image.ports = ports.take(PORTS_MAX).collect();

    let of_check = set_fields(&written["Healthcheck"]).map(|name| format!("Healthcheck.{name}"));
    let fields = set_fields(written).cloned().chain(of_check);
    let ignored = fields.filter(|name| !is_honored(name, &image, written)).take(IGNORED_MAX);
    image.ignored = ignored.map(|name| cut(&name, NAME_BYTES_MAX)).collect();
    Ok(image)
}

/// The `config` object of an image. None if version 0.1.0 imported the image.
pub fn config_of(image: &Image) -> Option<Value> {
    serde_json::from_str(image.config.as_deref()?).ok()
}

/// The text of `written`, which is always an object. Labels that do not fit are left out, because
/// they change nothing that runs.
fn bounded_json(written: &Value) -> Result<String, ImageError> {
    let mut fields = written.as_object().cloned().unwrap_or_default();
    if written.to_string().len() > CONFIG_BYTES_MAX {
        fields.remove("Labels");
    }
    let text = Value::Object(fields).to_string();
    if text.len() > CONFIG_BYTES_MAX {
        return Err(invalid(format!("its settings exceed {CONFIG_BYTES_MAX} bytes")));
    }
    Ok(text)
}

fn check_size(image: &Image, variables: &[String]) -> Result<(), ImageError> {
    let mut texts = vec![&image.folder, &image.user];
    texts.extend(variables.iter().chain(&image.command).chain(&image.volumes));
    texts.extend(image.health_check.iter().flat_map(|check| &check.command));

    let bytes: usize = texts.iter().map(|text| text.len() + 1).sum();
    if bytes > ENV_BYTES_MAX || texts.iter().any(|text| text.contains('\0')) {
        return Err(invalid(format!(
            "its environment and command exceed {ENV_BYTES_MAX} bytes, or have a zero byte"
        )));
    }
    Ok(())
}

fn is_honored(field: &str, image: &Image, written: &Value) -> bool {
    let is_too_high = |id: &str| id.parse::<u64>().is_ok_and(|id| id > u64::from(u16::MAX));
    match field {
        "Cmd" | "Entrypoint" | "Env" | "Healthcheck" | "Volumes" | "WorkingDir" => true,
        "User" => !image.user.split(':').any(is_too_high),
        "ExposedPorts" => {
            written[field].as_object().is_some_and(|all| all.len() == image.ports.len())
        }
        "StopSignal" => image.stop_signal.is_some(),
        "Healthcheck.Test" | "Healthcheck.Timeout" => {
            image.health_check.is_some() || written["Healthcheck"]["Test"][0] == "NONE"
        }
        _ => false,
    }
}

/// Docker writes all of its fields, and gives the unused ones an empty value.
fn set_fields(object: &Value) -> impl Iterator<Item = &String> {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    };
    let fields = object.as_object().into_iter().flatten();
    fields.filter(move |(_, value)| is_set(value)).map(|(name, _)| name)
}

fn signal_name(written: &str) -> Option<String> {
    let signal = match written.parse::<i32>() {
        Ok(number) => Signal::try_from(number),
        Err(_) => format!("SIG{}", written.to_ascii_uppercase().trim_start_matches("SIG")).parse(),
    };
    signal.ok().map(|signal| signal.as_str().to_owned())
}

fn health_check(written: &Value) -> Option<HealthCheck> {
    let test = Vec::<String>::deserialize(&written["Test"]).ok()?;
    let (kind, words) = test.split_first()?;
    let command = match kind.as_str() {
        _ if words.is_empty() => return None,
        "CMD" => words.to_vec(),
        "CMD-SHELL" => vec!["/bin/sh".to_owned(), "-c".to_owned(), words.join(" ")],
        _ => return None,
    };

    let nanoseconds = written["Timeout"].as_u64().filter(|nanoseconds| *nanoseconds > 0);
    let timeout = nanoseconds.map_or(CHECK_TIMEOUT, |nanoseconds| Millis(nanoseconds / 1_000_000));
    Some(HealthCheck { command, timeout: timeout.min(CHECK_TIMEOUT_MAX) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_field_that_is_set_is_honored_or_listed() {
        let config = json!({
            "StopSignal": "3", "Volumes": { "/data": {} }, "Tty": false, "Future": "x",
            "Healthcheck": { "Test": ["CMD-SHELL", "a || b"], "Retries": 5, "Interval": 0 },
            "ExposedPorts": { "80/tcp": {}, "53/udp": {}, "81": {} },
        });
        let image = with_config(&config, Image::default()).unwrap();
        assert_eq!(image.stop_signal.unwrap(), "SIGQUIT");
        assert!(image.volumes.contains("/data"));
        assert_eq!(image.ports, [80, 81].into());
        assert_eq!(image.health_check.unwrap().command, ["/bin/sh", "-c", "a || b"]);
        assert_eq!(
            Vec::from_iter(image.ignored),
            ["ExposedPorts", "Future", "Healthcheck.Retries"]
        );

        let unusable = json!({ "StopSignal": "SIGRTMIN+3", "User": "100000", "Volumes": null });
        let image = with_config(&unusable, Image::default()).unwrap();
        assert_eq!(Vec::from_iter(image.ignored), ["StopSignal", "User"]);
        let empty = with_config(&Value::Null, Image::default()).unwrap();
        assert_eq!(empty.for_service(), Image { entry_words: Some(0), ..Image::default() });
    }

    #[test]
    fn image_keeps_what_a_dockerfile_inherits() {
        let config = json!({
            "Env": ["B=1", "A=2"], "Entrypoint": ["init", "--"], "Cmd": ["serve"],
            "Shell": ["bash", "-c"], "OnBuild": ["RUN true"], "Volumes": { "/data": {} },
        });
        let image = with_config(&config, Image::default()).unwrap();
        assert_eq!(image.entry_point().unwrap(), ["init", "--"]);
        assert_eq!(config_of(&image), Some(config));
    }
}
