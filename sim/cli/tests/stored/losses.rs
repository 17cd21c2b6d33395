//! Compares stored JSON with what today's detsim has loaded from it, value by value.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A stored field that today's detsim deliberately does not load: its path, and the reason. `[]` in
/// a path stands for any index.
pub type Dropped = (&'static str, &'static str);

/// The stored values that were not loaded as they are, with one example for each path.
#[derive(Debug, Default)]
pub struct Losses {
    missing: BTreeMap<String, String>,
    changed: BTreeMap<String, String>,
}

impl Losses {
    /// Notes each value of `stored` that `loaded` lacks or has changed. Only objects may gain
    /// something. `source` names the stored file in messages.
    pub fn compare(&mut self, source: &str, stored: &Value, loaded: &Value) {
        self.compare_at("", source, stored, loaded);
    }

    fn compare_at(&mut self, path: &str, source: &str, stored: &Value, loaded: &Value) {
        match (stored, loaded) {
            (Value::Object(stored), Value::Object(loaded)) => {
                for (key, stored) in stored {
                    let path = format!("{path}.{key}");
                    if let Some(loaded) = loaded.get(key) {
                        self.compare_at(&path, source, stored, loaded);
                    } else {
                        let example = || format!("{source} has {:.200}", stored.to_string());
                        self.missing.entry(path).or_insert_with(example);
                    }
                }
            }
            (Value::Array(stored), Value::Array(loaded)) if stored.len() == loaded.len() => {
                let path = format!("{path}[]");
                for (stored, loaded) in stored.iter().zip(loaded) {
                    self.compare_at(&path, source, stored, loaded);
                }
            }
            _ if stored == loaded => {}
            // A sentence of an older format is loaded with a kind or a reason that it did not state.
            (Value::String(_), _)
                if ["kind", "reason"]
                    .iter()
                    .any(|key| *loaded == json!({*key: "unstated", "text": stored})) => {}
            _ => {
                let [stored, loaded] = [stored, loaded].map(Value::to_string);
                let example = format!("{source} has {stored:.200}, loaded as {loaded:.200}");
                self.changed.entry(path.to_owned()).or_insert(example);
            }
        }
    }

    /// Asserts that nothing has changed, and that exactly the `dropped` fields are missing.
    #[track_caller]
    pub fn assert_only(mut self, dropped: &[Dropped]) {
        for (path, reason) in dropped {
            let loss = self.missing.remove(*path);
            assert!(loss.is_some(), "{path} is not missing, though the test says: {reason}");
        }
        assert!(self.missing.is_empty() && self.changed.is_empty(), "{self:#?}");
    }
}

#[test]
fn every_kind_of_loss_is_noticed() {
    let stored = json!({"a": [{"b": 1, "c": null}, {"b": 2}], "d": [1, 2], "e": "x", "f": 1});
    let loaded = json!({"a": [{"b": 1}, {"b": 3}], "d": [1], "e": {}, "f": 1, "new": 1});
    let mut losses = Losses::default();
    losses.compare("it", &stored, &loaded);
    assert_eq!(Vec::from_iter(losses.missing.keys()), [".a[].c"]);
    assert_eq!(Vec::from_iter(losses.changed.keys()), [".a[].b", ".d", ".e"]);
}
