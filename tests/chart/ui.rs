//! Checks the values that enable and expose the servers' web UI.

use crate::{helm, rejection, run};

#[test]
#[ignore = "needs helm"]
fn ui_is_enabled_by_default() {
    let helm = helm();
    for (setting, is_served, has_service) in [
        ("ui.enabled=-", true, true),
        ("ui.service.enabled=false", true, false),
        ("ui.enabled=false,ui.ingress.enabled=true", false, false),
        ("global.enabled=false,server.enabled=true", false, false),
    ] {
        let render = run(&helm, "template", "default", &[&format!("--set={setting}")]);
        let render = render.unwrap_or_else(|error| panic!("{setting}: {error}"));
        assert_eq!(render.contains("\"ui_config\""), is_served, "{setting}");
        assert_eq!(render.contains("name: lictor-ui\n"), has_service, "{setting}");
    }
}

#[test]
#[ignore = "needs helm"]
fn rejects_incomplete_ingress_and_metrics_settings() {
    let helm = helm();
    for (setting, says) in [
        ("ui.ingress.enabled=true", "needs ui.ingress.hosts"),
        ("ui.metrics.baseURL=\"prometheus:9090\"", "/ui/metrics/baseURL"),
        ("ui.ingress.hosts=[{\"host\":\"a\",\"path\":\"/ui\"}]", "'path' not allowed"),
    ] {
        let rejection = rejection(&helm, &[setting]);
        assert!(rejection.contains(says), "{setting}: {rejection}");
    }
}
