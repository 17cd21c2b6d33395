#!/usr/bin/env bash
# KubeRay 1.8.0: if the answer to the creation of a head pod is lost, a second one stays for good.
#
# Expected: after a connection to the API server has broken, a RayCluster still gets one head pod.
# Instead: the pod has a generated name, and the operator tries again before its cache shows the
# first. It then finds two head pods, and asks a person to delete one.
# Why it matters: any restart of an API server can do that, and the cluster is not reconciled again.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

# It forwards the operator's requests. It drops one answer, and delays the events of pods.
go_program <<'END'
package main

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

type late struct{ io.ReadCloser }

func (body late) Read(buffer []byte) (int, error) {
	defer time.Sleep(time.Second)
	return body.ReadCloser.Read(buffer)
}

func main() {
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(os.Args[2])))
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	var hasLost atomic.Bool
	proxy.ModifyResponse = func(answer *http.Response) error {
		if request := answer.Request; strings.HasSuffix(request.URL.Path, "/pods") {
			if request.Method == "POST" && !hasLost.Swap(true) {
				return io.ErrUnexpectedEOF
			} else if request.URL.Query().Has("watch") {
				answer.Body = late{answer.Body}
			}
		}
		return nil
	}
	http.HandleFunc("/", func(writer http.ResponseWriter, request *http.Request) {
		request.Header.Set("Authorization", "Bearer secret")
		proxy.ServeHTTP(writer, request)
	})
	check(http.ListenAndServe(os.Args[1], nil))
}
END

module=github.com/ray-project/kuberay/ray-operator
mkdir ray
cd ray
get "KubeRay 1.8.0" build_go "$work/operator" $module $module@v1.8.0
config=$(go list -m -f '{{.Dir}}' $module)/config
cd "$work"
get "Kubernetes 1.34.3" micromamba create -qy -p "$work/kube" -c conda-forge \
    kubernetes-server=1.34.3 kubernetes-client=1.34.3
start_etcd 3.7.4

echo secret,admin,1,system:masters >tokens.csv
free_port
server=https://127.0.0.1:$port
kube/bin/kube-apiserver --etcd-servers "http://$endpoint" --bind-address 127.0.0.1 \
    --secure-port "$port" --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --cert-dir certs --token-auth-file tokens.csv --disable-admission-plugins ServiceAccount \
    --service-account-issuer finding --service-account-key-file certs/apiserver.key \
    --service-account-signing-key-file certs/apiserver.key >apiserver.log 2>&1 &
started=($! "${started[@]}")
free_port
"$program" "127.0.0.1:$port" "$server" 2>proxy.log &
started=($! "${started[@]}")

export HOME=$work KUBECONFIG=$work/kubeconfig PATH=$work/kube/bin:$PATH
kubectl config set-cluster finding --server "http://127.0.0.1:$port" >/dev/null
kubectl config set-context finding --cluster finding >/dev/null
kubectl config use-context finding >/dev/null
for _ in $(seq 60); do
    ! kubectl apply --server-side -f "$config/crd/bases" \
        -f "$config/samples/ray-cluster.sample.yaml" >apply.log 2>&1 || break
    sleep 1
done

./operator --enable-leader-election=false --metrics-addr 0 --health-probe-bind-address 0 \
    >operator.log 2>&1 &
started=($! "${started[@]}")
sleep 40

observe() {
    echo "head pods: $(kubectl get pods -l ray.io/node-type=head -o name | wc -l)"
    grep -o -m 1 'Please delete extra head pods' operator.log | head -n 1
}
shows observe <<'END'
head pods: 2
Please delete extra head pods
END
