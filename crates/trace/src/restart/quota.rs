//! Whether a quota that rejects one more pod has room for all new pods once the old ones are gone. Pure.

use serde_json::Value as Json;

use crate::cluster::object::{items, string};

/// Whether `wanted` new pods fit, according to the `message` that has refused one, without the pods with the specs `old`.
pub(super) fn has_room(message: &str, old: &[Json], wanted: usize) -> bool {
    let lists = || {
        let (requested, rest) = message.split_once(", requested: ")?.1.split_once(", used: ")?;
        let (used, limited) = rest.split_once(", limited: ")?;
        Some([requested, used, limited].map(|list| list.split(',').filter_map(|it| it.split_once('='))))
    };
    let Some([requested, used, limited]) = lists() else { return true };
    let wanted = f64::from(u32::try_from(wanted).unwrap_or(u32::MAX));
    requested.zip(used).zip(limited).all(|(((name, requested), (_, used)), (_, limited))| {
        let [Some(requested), Some(used), Some(limited)] = [requested, used, limited].map(amount) else {
            return true;
        };
        let freed: f64 = old.iter().map(|spec| usage(spec, name)).sum();
        (used - freed).max(0.0) + wanted * requested <= limited * (1.0 + ROUNDING)
    })
}

/// Covers the error of sums of thousandths.
const ROUNDING: f64 = 1e-9;

/// What a pod counts towards the quota's resource `name`.
fn usage(spec: &Json, name: &str) -> f64 {
    let (field, resource) = match name.split_once('.') {
        _ if matches!(name, "pods" | "count/pods") => return 1.0,
        Some((field @ ("requests" | "limits"), resource)) => (field, resource),
        _ => ("requests", name),
    };
    let of = |it: &Json| amount(string(&it["resources"][field][resource]));
    let (mut sidecars, mut peak) = (0.0, 0.0_f64);
    for container in items(&spec["initContainers"]) {
        let own = of(container).unwrap_or_default();
        peak = peak.max(sidecars + own);
        sidecars += if container["restartPolicy"] == "Always" { own } else { 0.0 };
    }
    let running = sidecars + items(&spec["containers"]).iter().filter_map(of).sum::<f64>();
    of(spec).unwrap_or(peak.max(running)) + amount(string(&spec["overhead"][resource])).unwrap_or_default()
}

/// The approximate value of a canonical quantity.
fn amount(text: &str) -> Option<f64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let (base, prefix) = suffix.strip_suffix('i').map_or((1000_f64, suffix), |it| (1024.0, it));
    let powers = [("m", -1), ("", 0), ("k", 1), ("K", 1), ("M", 2), ("G", 3), ("T", 4), ("P", 5), ("E", 6)];
    Some(number.parse::<f64>().ok()? * base.powi(powers.iter().find(|it| it.0 == prefix)?.1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_old_pods_free_only_what_they_hold() {
        let container =
            |memory: &str| json!({"resources": {"requests": {"cpu": "100m"}, "limits": {"memory": memory}}});
        let plain = json!({"containers": [container("128Mi")]});
        let initialized = json!({"initContainers": [container("256Mi")], "containers": [container("128Mi")]});
        for (name, [requested, used, limited], old, wanted, expected) in [
            ("pods", ["1", "2", "2"], vec![&plain], 1, true),
            ("pods", ["1", "1", "0"], vec![&plain], 1, false),
            ("pods", ["1", "3", "2"], vec![&plain], 1, false),
            ("cpu", ["100m", "300m", "300m"], vec![&plain; 3], 3, true),
            ("requests.cpu", ["200m", "300m", "400m"], vec![&plain; 3], 3, false),
            ("limits.memory", ["128Mi", "928Mi", "1Gi"], vec![&plain], 1, true),
            ("limits.memory", ["256Mi", "928Mi", "1Gi"], vec![&plain], 1, false),
            ("limits.memory", ["256Mi", "1Gi", "1Gi"], vec![&initialized], 1, true),
            ("requests.memory", ["256Mi", "800Mi", "1Gi"], vec![&plain], 1, false),
        ] {
            let message = format!(
                "pods \"a\" is forbidden: exceeded quota: q, requested: {name}={requested}, used: {name}={used}, \
                 limited: {name}={limited}"
            );
            let old = Vec::from_iter(old.into_iter().cloned());
            assert_eq!(has_room(&message, &old, wanted), expected, "{message}");
        }
    }
}
