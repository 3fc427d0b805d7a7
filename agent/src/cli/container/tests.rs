//! Tests of the image's default flags, variables and data directory.

use std::fs;

use super::*;

fn words(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}

fn environment(command: &str, variables: &[(&str, &str)]) -> Environment {
    let variables = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    Environment::new(&words(command), variables.collect())
}

fn rewritten(command: &str, variables: &[(&str, &str)]) -> anyhow::Result<String> {
    Ok(environment(command, variables).rewrite_arguments(&words(command))?[1..].join(" "))
}

#[test]
fn variables_become_flags_before_the_users_flags() {
    let variables = [
        ("CONSUL_DATA_DIR", "/d"),
        ("CONSUL_CONFIG_DIR", "/c"),
        ("CONSUL_BIND_INTERFACE", "lo"),
        ("CONSUL_CLIENT", "-client=0.0.0.0"),
    ];
    assert_eq!(
        rewritten("/bin/docker-entrypoint.sh agent -server", &variables).unwrap(),
        "agent -data-dir=/d -config-dir=/c -bind=127.0.0.1 -client=0.0.0.0 -server"
    );
    assert!(environment("docker-entrypoint.sh agent", &variables).warnings().is_empty());
}

#[test]
fn other_commands_get_no_flags_and_the_agent_names_unused_variables() {
    let variables = [("CONSUL_CLIENT_INTERFACE", "lo")];
    for command in ["docker-entrypoint.sh /bin/consul agent -dev", "lictor agent -dev"] {
        assert_eq!(rewritten(command, &variables).unwrap(), "agent -dev");
        let warnings = environment(command, &variables).warnings();
        assert!(warnings[0].starts_with("CONSUL_CLIENT_INTERFACE is not"), "{warnings:?}");
    }
    assert_eq!(rewritten("docker-entrypoint.sh members", &variables).unwrap(), "members");
    assert_eq!(rewritten("docker-entrypoint.sh -version", &variables).unwrap(), "-version");
}

#[test]
fn unknown_interface_is_an_error() {
    let variables = [("CONSUL_BIND_INTERFACE", "absent0")];
    let error = rewritten("docker-entrypoint.sh agent", &variables).unwrap_err();
    assert!(error.to_string().contains("no interface \"absent0\""), "{error}");
}

#[test]
fn local_config_applies_outside_the_image_with_a_warning() {
    let environment = environment("lictor agent", &[(LOCAL_CONFIG, "{}")]);
    assert_eq!(environment.local_config().unwrap().path, Path::new("/consul/config/local.json"));
    assert!(environment.warnings()[0].starts_with(LOCAL_CONFIG));
}

#[test]
fn configured_data_dir_is_kept_only_if_it_is_a_volume() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name).to_str().unwrap().to_owned();
    let (image, volume) = (path("image"), path("volume"));
    fs::create_dir(&image).unwrap();
    fs::create_dir(&volume).unwrap();
    let chosen = |command: &str, configured: Option<&str>| {
        let mut data_dir = configured.map(str::to_owned);
        environment(command, &[("CONSUL_DATA_DIR", image.as_str())])
            .apply_default_data_dir(&mut data_dir, &mut Vec::new())
            .unwrap();
        data_dir.unwrap_or_default()
    };
    let agent = "docker-entrypoint.sh agent";
    assert_eq!(chosen("lictor agent", None), "");
    assert_eq!(chosen(agent, None), image);
    assert_eq!(chosen(agent, Some(path("absent").as_str())), image);
    assert_eq!(chosen("docker-entrypoint.sh consul agent", Some("absent")), "absent");
    assert_eq!(chosen(agent, Some(volume.as_str())), volume);
    fs::write(path("image/node-id"), "").unwrap();
    assert_eq!(chosen(agent, Some(volume.as_str())), image);
    fs::write(path("volume/node-id"), "").unwrap();
    assert_eq!(chosen(agent, Some(volume.as_str())), volume);
}

/// `/dev/shm` stands in for a volume, because it is a separate and writable file system.
#[test]
fn missing_data_dir_is_kept_if_its_parent_is_a_volume() {
    let image = Path::new("/absent/data");
    assert!(!prefers_image_data_dir(image, Path::new("/dev/shm/absent/consul")));
    assert!(prefers_image_data_dir(image, Path::new("/absent-too/consul")));
}

#[test]
fn secret_with_a_final_line_break_can_be_substituted_into_json() {
    let substituted = "{\n\"a\\\"\": \"key\r\n\",\n\"b\": \"\\\\\",\n\"c\": \"x\\n\"\n}";
    assert_eq!(trim_line_breaks_in_strings(substituted), substituted.replace("\r\n", ""));
}
