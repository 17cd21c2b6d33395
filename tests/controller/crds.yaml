apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: vaults.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {plural: vaults, kind: Vault}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: vaults}
webhooks:
  - name: vaults.example.test
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {name: webhook, namespace: system, path: /validate}}
    rules: [{apiGroups: [example.test], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [vaults]}]
