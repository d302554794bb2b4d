package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

var custom = flag.Bool("custom", false, "create, get, list, patch, unread: ExternalSecrets instead of Secrets")

// An operation is the request with the index i.
type operation func(cs *kubernetes.Clientset, r *rand.Rand, i int) error

// The name, and the index three times.
const externalSecret = `{"apiVersion":"external-secrets.io/v1","kind":"ExternalSecret",
"metadata":{"name":%q,"labels":{"app":"shop-%d"}},
"spec":{"refreshInterval":"1h","secretStoreRef":{"kind":"ClusterSecretStore","name":"vault"},
"target":{"template":{"data":{"url":"postgres://{{ .username }}:{{ .password }}@db/shop"}}},
"data":[{"secretKey":"username","remoteRef":{"key":"db/%d","property":"username"}},
{"secretKey":"password","remoteRef":{"key":"db/%d","property":"password"}}]}}`

// The status that an operator writes after a sync. The version makes each patch a change.
const syncedStatus = `{"status":{"binding":{"name":%q},"refreshTime":"2026-01-02T03:04:05Z",
"syncedResourceVersion":"1-%d","conditions":[{"type":"Ready","status":"True","reason":"SecretSynced",
"message":"secret synced","lastTransitionTime":"2026-01-02T03:04:05Z"}]}}`

func collection() string {
	if *custom {
		return "/apis/external-secrets.io/v1/namespaces/" + *ns + "/externalsecrets"
	}
	return "/api/v1/namespaces/" + *ns + "/secrets"
}

// customOperation returns what -op does to ExternalSecrets. Responses are read, but not decoded.
func customOperation(ctx context.Context) operation {
	switch *op {
	case "create":
		return func(cs *kubernetes.Clientset, _ *rand.Rand, i int) error {
			index := *start + i
			body := fmt.Appendf(nil, externalSecret, name(index), index, index, index)
			request := cs.CoreV1().RESTClient().Post().AbsPath(collection())
			return request.SetHeader("Content-Type", "application/json").Body(body).Do(ctx).Error()
		}
	case "get":
		return func(cs *kubernetes.Clientset, r *rand.Rand, _ int) error {
			return cs.CoreV1().RESTClient().Get().AbsPath(collection(), name(r.Intn(*objs))).Do(ctx).Error()
		}
	case "list":
		return func(cs *kubernetes.Clientset, _ *rand.Rand, _ int) error {
			return cs.CoreV1().RESTClient().Get().AbsPath(collection()).Do(ctx).Error()
		}
	case "patch":
		return func(cs *kubernetes.Clientset, r *rand.Rand, i int) error {
			target := name(*start + i)
			request := cs.CoreV1().RESTClient().Patch(types.MergePatchType).AbsPath(collection(), target, "status")
			return request.Body(fmt.Appendf(nil, syncedStatus, target, r.Int63())).Do(ctx).Error()
		}
	}
	must(fmt.Errorf("no op %q for custom resources", *op))
	return nil
}

// unread starts one list on each connection and reads none, and reports by how much the processes have grown.
func unread(ctx context.Context, css []*kubernetes.Clientset, ps []proc) {
	out := map[string]any{"op": *op, "conns": *conns}
	for _, p := range ps {
		out["rss_before_"+p.name] = statusMiB(p.pid, "VmRSS:")
	}

	var bodies []io.ReadCloser
	for _, cs := range css {
		body, err := cs.CoreV1().RESTClient().Get().AbsPath(collection()).Stream(ctx)
		must(err)
		bodies = append(bodies, body)
	}
	// The server fills every buffer on the way.
	time.Sleep(3 * time.Second)

	for _, p := range ps {
		out["rss_open_"+p.name] = statusMiB(p.pid, "VmRSS:")
	}
	for _, body := range bodies {
		body.Close()
	}
	emit(out)
}
