// A Kubernetes controller for the tests of `detsim sweep --kubernetes`. It builds with the go.mod of
// docs/applications/controller.
//
// A Vault gets a volume claim and a StatefulSet. Once its pods are ready, it gets a ConfigMap. A webhook
// keeps the field "tier" from changing.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const finalizer = "example.test/claim"

var bug = flag.String("bug", "", "claim-by-name, ignored-error or endless")

type reconciler struct{ client.Client }

func newVault() *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{"apiVersion": "example.test/v1", "kind": "Vault"}}
}

func (r reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	vault := newVault()
	if err := r.Get(ctx, request.NamespacedName, vault); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if vault.GetDeletionTimestamp() != nil {
		return ctrl.Result{}, r.finalize(ctx, vault)
	}
	if controllerutil.AddFinalizer(vault, finalizer) {
		return ctrl.Result{}, r.Update(ctx, vault)
	}
	if *bug == "endless" {
		vault.Object["status"] = map[string]any{"seen": time.Now().Format(time.RFC3339Nano)}
		return ctrl.Result{}, r.Status().Update(ctx, vault)
	}
	return ctrl.Result{}, r.provide(ctx, vault)
}

func (r reconciler) finalize(ctx context.Context, vault *unstructured.Unstructured) error {
	selector := client.MatchingLabels{"uid": string(vault.GetUID())}
	if *bug == "claim-by-name" {
		// The bug: a later Vault may have the same name.
		selector = client.MatchingLabels{"vault": vault.GetName()}
	}
	if err := r.DeleteAllOf(ctx, &corev1.PersistentVolumeClaim{}, client.InNamespace(vault.GetNamespace()), selector); err != nil {
		return err
	}
	controllerutil.RemoveFinalizer(vault, finalizer)
	return client.IgnoreNotFound(r.Update(ctx, vault))
}

func (r reconciler) provide(ctx context.Context, vault *unstructured.Unstructured) error {
	named := metav1.ObjectMeta{Namespace: vault.GetNamespace(), Name: vault.GetName()}
	labels := map[string]string{"vault": vault.GetName()}
	size, _, _ := unstructured.NestedInt64(vault.Object, "spec", "replicas")

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: named}
	claim.Labels = map[string]string{"vault": vault.GetName(), "uid": string(vault.GetUID())}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	if err := ctrl.SetControllerReference(vault, claim, r.Scheme()); err != nil {
		return err
	}
	if r.Get(ctx, client.ObjectKeyFromObject(claim), &corev1.PersistentVolumeClaim{}) != nil {
		if err := r.Create(ctx, claim); err != nil {
			return err
		}
	}

	set := &appsv1.StatefulSet{ObjectMeta: named}
	_, err := controllerutil.CreateOrUpdate(ctx, r, set, func() error {
		set.Spec.Replicas = new(int32(size))
		if set.Spec.Selector == nil {
			set.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
			set.Spec.Template.Labels = labels
			set.Spec.Template.Spec.Containers = []corev1.Container{{Name: "vault", Image: "vault:1"}}
		}
		return ctrl.SetControllerReference(vault, set, r.Scheme())
	})
	if err != nil || int64(set.Status.ReadyReplicas) != size || set.Status.ObservedGeneration != set.Generation {
		return err
	}

	members := &corev1.ConfigMap{ObjectMeta: named}
	_, err = controllerutil.CreateOrUpdate(ctx, r, members, func() error {
		members.Data = map[string]string{"ready": fmt.Sprint(size)}
		return ctrl.SetControllerReference(vault, members, r.Scheme())
	})
	if *bug == "ignored-error" {
		// The bug: nothing makes the controller try again.
		return nil
	}
	return err
}

func validate(_ context.Context, request admission.Request) admission.Response {
	var old, changed struct{ Spec struct{ Tier string } }
	if json.Unmarshal(request.OldObject.Raw, &old) == nil && json.Unmarshal(request.Object.Raw, &changed) == nil && old != changed {
		return admission.Denied("the tier cannot change")
	}
	return admission.Allowed("")
}

func main() {
	flag.Parse()
	ctrl.SetLogger(zap.New())
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		Client:  client.Options{Cache: &client.CacheOptions{Unstructured: true}},
		Metrics: metrics.Options{BindAddress: "0"},
	})
	if err != nil {
		log.Fatal(err)
	}
	manager.GetWebhookServer().Register("/validate", &admission.Webhook{Handler: admission.HandlerFunc(validate)})
	err = ctrl.NewControllerManagedBy(manager).For(newVault()).
		Owns(&appsv1.StatefulSet{}).Owns(&corev1.ConfigMap{}).Owns(&corev1.PersistentVolumeClaim{}).
		Complete(reconciler{manager.GetClient()})
	if err != nil {
		log.Fatal(err)
	}
	if err := manager.Start(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}
