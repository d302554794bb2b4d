// Prints, as lines of JSON, what Kubernetes itself knows about stored objects.
//
//	stored paths NAMESPACE   what TestEtcdStoragePath creates, and the key at which it expects each object
//	stored versions          an object with every field set in each version of each kind, as it would be stored,
//	                         and as it is read in the newest version
package main

import (
	"encoding/json"
	"log"
	"os"
	"testing"

	"k8s.io/apimachinery/pkg/api/apitesting/roundtrip"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/test/integration/etcd"
)

func main() {
	switch {
	case len(os.Args) == 3 && os.Args[1] == "paths":
		paths(os.Args[2])
	case len(os.Args) == 2 && os.Args[1] == "versions":
		versions()
	default:
		log.Fatal("usage: stored paths NAMESPACE | stored versions")
	}
}

func paths(namespace string) {
	for resource, data := range etcd.GetEtcdStorageDataForNamespace(namespace) {
		line(map[string]any{
			"apiVersion": resource.GroupVersion().String(),
			"resource":   resource.Resource,
			"object":     json.RawMessage(data.Stub),
			"key":        data.ExpectedEtcdPath,
		})
	}
}

func versions() {
	scheme, codecs := legacyscheme.Scheme, legacyscheme.Codecs
	filled := roundtrip.NewCompatibilityTestOptions(scheme).Complete(&testing.T{}).FilledObjects
	for kind, object := range filled {
		newest := kind.GroupVersion()
		for _, other := range scheme.VersionsForGroupKind(kind.GroupKind()) {
			if version.CompareKubeAwareVersionStrings(other.Version, newest.Version) > 0 {
				newest = other
			}
		}
		isListed := scheme.Recognizes(kind.GroupVersion().WithKind(kind.Kind + "List"))
		_, isObject := object.(metav1.Object)
		if newest == kind.GroupVersion() || !isListed || !isObject {
			continue
		}
		// No server stores an object without its defaults. The name tells the version.
		scheme.Default(object)
		*object.(metav1.ObjectMetaAccessor).GetObjectMeta().(*metav1.ObjectMeta) = metav1.ObjectMeta{Name: kind.Version}
		stored := must(runtime.Encode(protobuf.NewSerializer(scheme, scheme), object))
		read := must(runtime.Decode(codecs.UniversalDecoder(), stored))
		line(map[string]any{
			"stored": stored,
			"read":   json.RawMessage(must(runtime.Encode(codecs.LegacyCodec(newest), read))),
		})
	}
}

func line(members map[string]any) {
	must(os.Stdout.Write(append(must(json.Marshal(members)), '\n')))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
