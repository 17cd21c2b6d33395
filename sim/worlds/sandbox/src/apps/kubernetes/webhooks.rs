//! Sets up a controller's admission and conversion webhooks as envtest does: it gets a certificate, and
//! the manifests name its address instead of a Service.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use detsim_servers::tls::{AUTHORITY, CERTIFICATE, KEY, Tls};
use serde_json::{Value, json};

/// Where controller-runtime looks for its certificate, and on which port it then listens.
const DIRECTORY: &str = "tmp/k8s-webhook-server/serving-certs";
const PORT: u16 = 9443;

fn pem(name: &str) -> &'static str {
    let file = Tls::get().files().iter().find(|(own, _)| *own == name);
    &file.expect("the shared certificate has this file").1
}

/// The files of a certificate that is valid for every host's address.
pub fn certificate() -> [(String, Bytes); 2] {
    [("tls.crt", CERTIFICATE), ("tls.key", KEY)]
        .map(|(name, source)| (format!("{DIRECTORY}/{name}"), pem(source).into()))
}

/// The manifests with their webhooks at this address. `None` if they have none, or are no YAML.
pub fn redirect(manifests: &str, address: &str) -> Option<String> {
    let text = Some(manifests).filter(|text| text.contains("clientConfig"))?;
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(text).ok()?;
    objects.retain(Value::is_object);
    objects.iter_mut().for_each(|object| redirect_object(object, address));
    // kubectl reads a sequence of JSON objects from a file with any name.
    Some(objects.iter().map(|object| format!("{object}\n")).collect())
}

fn redirect_object(object: &mut Value, address: &str) {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let webhooks: Vec<&mut Value> = match &*kind {
        "CustomResourceDefinition" => {
            object.pointer_mut("/spec/conversion/webhook").into_iter().collect()
        }
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            elements(object, "webhooks").collect()
        }
        "List" => return elements(object, "items").for_each(|item| redirect_object(item, address)),
        _ => return,
    };
    for config in webhooks.into_iter().filter_map(|webhook| webhook.get_mut("clientConfig")) {
        if let Some(service) = config.get("service") {
            let path = service["path"].as_str().unwrap_or_default();
            let url = format!("https://{address}:{PORT}{path}");
            *config = json!({ "url": url, "caBundle": BASE64_STANDARD.encode(pem(AUTHORITY)) });
        }
    }
}

fn elements<'a>(
    object: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_services_of_webhooks_are_replaced() {
        let manifests = "kind: ValidatingWebhookConfiguration\nwebhooks:\n\
            - clientConfig: {service: {name: w, path: /check}}\n- clientConfig: {url: 'https://a'}\n\
            ---\n---\nkind: ConfigMap\ndata: {clientConfig: 'yes'}\n";
        let text = redirect(manifests, "10.0.0.4").unwrap();
        let objects = Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));
        assert_eq!(objects[0]["webhooks"][0]["clientConfig"]["url"], "https://10.0.0.4:9443/check");
        assert_eq!(objects[0]["webhooks"][1]["clientConfig"], json!({"url": "https://a"}));
        assert_eq!(objects[1..], [json!({"kind": "ConfigMap", "data": {"clientConfig": "yes"}})]);
        assert_eq!(redirect("kind: ConfigMap", "10.0.0.4"), None);
    }
}
